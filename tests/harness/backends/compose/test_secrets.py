"""Planted secrets reach no file of a run or of a nightly result, and no output."""

from __future__ import annotations

import gzip
import json
import shlex
import zipfile
from pathlib import Path

import pytest

from tests.end_to_end.processes import run
from tests.harness.systems.custom import dictionary

pytestmark = [pytest.mark.docker, pytest.mark.usefixtures("compose_installed")]

# Every value is made up, and has one of these marks in all of its spellings.
MARKS = ("zq7dotenv", "zq7envfile", "zq7file", "zq7shell", "plainword", "zq7inline", "zq7argument")
SERVER = """
import json, os, sys, urllib.parse
values = [os.environ["DSN"], os.environ["API_KEY"], os.environ["WORD"], open("/run/secrets/tls").read()]
values += [os.environ["INLINE_PASSWORD"], *sys.argv[2:]]
print("panic: cannot use", values, json.dumps(values), urllib.parse.quote(os.environ["DSN"]), flush=True)
""" + dictionary.SERVER.replace("127.0.0.1", "0.0.0.0").replace(
    "data.__setitem__", "lambda key, value: data.update({key: value}) if value % 2 else open(os.environ['DSN'])"
)
CLIENT = """
import os
from raftstorm.client import parameter
class Mine(DictionaryClient):
    token = parameter("")
    login = parameter("")
    failure_log_patterns = ["panic"]
    def connect(self):
        assert self.token == os.environ["MY_TOKEN"]
        assert self.login == "me/zq7" + "inline-4"
        super().connect()
    def write(self, key, value):
        try:
            super().write(key, value)
        except Exception as error:
            raise OSError(f"{error} with {self.token}") from error
del DictionaryClient
"""
NIGHT = """expected = ["node-failed"]  # so that it is not shrunk
[[cell]]
name = "mine"
compose = "compose.yml"
system = "system.py"
param = ["token=zq7shell-9", "login=me/zq7inline-4"]
nemesis = "none"
time-limit = 1
runs = 1
"""


@pytest.fixture
def project(tmp_path, node_image, monkeypatch):
    service = {
        "image": node_image,
        "command": ["python3", "-c", SERVER, "8080", "--requirepass", "zq7argument-5"],
        "expose": [8080],
        "environment": {"DSN": "db://me:${DB_PASSWORD}@db", "WORD": "${ADMIN_PASS}", "INLINE_PASSWORD": "zq7inline-4"},
        "env_file": "db.env",
        "secrets": ["tls"],
    }
    files = {
        "compose.yml": json.dumps({"services": {"db": service}, "secrets": {"tls": {"file": "tls.key"}}}),
        ".env": "DB_PASSWORD='zq7dotenv\"<é&'\nADMIN_PASS=plainword\n",
        "db.env": "API_KEY=zq7envfile-3\n",
        "tls.key": "first line of zq7file\nsecond line of zq7file\n",
        "system.py": Path(dictionary.__file__).read_text().partition("class Dictionary(")[0] + CLIENT,
        "night.toml": NIGHT,
    }
    for name, text in files.items():
        (tmp_path / name).write_text(text, "utf-8")
    monkeypatch.setenv("MY_TOKEN", "zq7shell-9")
    return tmp_path


def content(path):
    if zipfile.is_zipfile(path):
        with zipfile.ZipFile(path) as archive:
            return b"".join(map(archive.read, archive.namelist()))
    data = path.read_bytes()
    return gzip.decompress(data) if data.startswith(b"\x1f\x8b") else data


def leaks(directory, output):
    texts = {str(path): content(path) for path in directory.rglob("*") if path.is_file()} | {"output": output.encode()}
    return [(name, mark) for name, text in texts.items() for mark in MARKS if mark.encode() in text]


def test_a_nightly_result_has_no_secret_and_its_run_replays(project):
    code, *night = run(project, "nightly", "night.toml")
    assert code == 0, night
    failure = next(project.glob("results/**/nodes/db/node.log")).parents[2]
    assert "me:[masked DB_PASSWORD]@db" in (failure / "nodes/db/node.log").read_text()
    assert "[masked MY_TOKEN]" in (failure / "client.log").read_text()

    summary = run(project, "check", str(failure), "--system", "system.py")[1]
    _, *replay = shlex.split(summary.partition("Replay:")[2].splitlines()[0])
    code, *replayed = run(project, *replay, "--tcpdump")
    assert (code, "Reproduced" in "".join(replayed)) == (1, True), replayed
    assert leaks(project / "results", "".join([*night, summary, *replayed])) == []
