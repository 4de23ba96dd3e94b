"""What a failed run keeps: stacks, data, and the set-up for a bug report."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import subprocess
import tarfile
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftstorm.harness.run.real import node_data, stacks
from raftstorm.results.analysis.same_failure import failure_groups
from raftstorm.results.nightly.artifacts import link_or_copy, run_files
from raftstorm.results.nightly.bug_report import report_blocks, write_bug_report
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.views.report.page import render
from raftstorm.results.views.summary import summary
from tests.end_to_end.processes import finish, run, start
from tests.harness.backends.compose.conftest import compose_installed  # noqa: F401
from tests.harness.systems.custom import dictionary

WRITES_FILES = """
import os
os.chdir(os.environ["DATA"])
open("state", "w").write("torn")
open("login", "w").write(os.environ["LOGIN"])
os.mkdir("empty")
os.symlink("/etc/hostname", "link")
os.mknod("socket", 0o140600)
""" + dictionary.SERVER.replace('"127.0.0.1"', 'os.environ["LISTEN"]')
CLIENT = """
from raftstorm.client import check, parameter
import helper
class Mine(DictionaryClient):
    password = parameter("none", env="LOGIN")
    @check
    def all_is_well(self, operations):
        "Nobody needs asking."
        return None if self.password == "none" else "ask @someone"
class Local(ClientSystem):
    async def start(self, node):
        variables = {**self.server_environment, "DATA": node.layout.data, "LISTEN": "127.0.0.1"}
        command = [node.layout.python, "-c", open("server.txt").read(), str(node.layout.client_port)]
        return await start_server(node, command, environment=variables)
SYSTEM = Local(Mine)
"""
TASK = """
import json, pathlib, sys
from raftstorm.harness.batch.cluster_task import Experiment, ClusterTask, Script, execute_task
from raftstorm.harness.run.progress import Progress, quiet_display
options = json.loads(sys.argv[1])
experiment = Experiment(seed=1, results=".", name="run", system=options["system"], compose=options.get("compose"))
execute_task(ClusterTask(experiment, options, 1, {}, Script(), path=pathlib.Path("run")), quiet_display(Progress()))
"""
SHORT = ["run", "--name=it", "--nemesis=none", "--time-limit=1", "--no-final-restart", "--concurrency=4"]
SOURCE = "self.server.write(key, value)"
LOCAL = ["--system=system.py", "--cluster=local", "--nodes=1"]


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "system.py").write_text(Path(dictionary.__file__).read_text() + CLIENT)
    (tmp_path / "server.txt").write_text(WRITES_FILES)
    (tmp_path / "helper.py").touch()
    return RunFolder(tmp_path / "results/runs/it")


def files_with(directory, text):
    return [file.name for file in directory.rglob("*") if file.is_file() and text.encode() in file.read_bytes()]


def check_quoted_sources(directory, phrases, **options):
    """Performs one run as the shrinker does. Only its local bug report may quote the test's files."""
    options |= {"nemesis": "none", "time-limit": 1, "final-restart": False, "param": ["password=hunter2"]}
    assert finish(start(directory, json.dumps(options), program=TASK))[0] == 0
    folder = RunFolder(directory / "run")
    write_bug_report(folder, failure_groups(RunInfo(), folder.stored_verdict())[0].primary)
    render(folder.path)
    assert [phrase for phrase in phrases if phrase not in folder.text_of("bug-report.md")] == []
    assert (files_with(folder.path, SOURCE), files_with(folder.path, "hunter2")) == (["bug-report.md"], [])
    link_or_copy(folder.path / "bug-report.md", directory / "artifact/bug-report.md")
    assert [files_with(directory / "artifact", text) for text in (SOURCE, "## Steps")] == [[], ["bug-report.md"]]


@pytest.mark.processes
def test_only_the_local_bug_report_quotes_the_client_and_the_servers(tmp_path, folder):
    check_quoted_sources(tmp_path, ["LOGIN=[masked password]"], system="system.py", cluster="local", nodes=1)


def check_failed_run(folder, prefix, phrases, omitted):
    assert folder.run()["data"] == {
        "n1": {
            "files": {f"{prefix}state": 4},
            "omitted": {f"{prefix}login": "has a masked value", f"{prefix}link": "a link", **omitted},
        }
    }
    assert (folder.path / f"nodes/n1/data/{prefix}state").read_text() == "torn"
    assert f'href="nodes/n1/data/{prefix}state"' in folder.report_path.read_text()
    assert "state" not in [file.name for file in run_files(folder.path.parent, folder.name)]
    assert [file for file in folder.path.rglob("*") if file.is_file() and b"hunter2" in file.read_bytes()] == []
    assert (folder.path / f"nodes/n1/data/{prefix}empty").is_dir()
    assert "files is incomplete" in summary(folder.stored_verdict(), folder.report_path)
    assert files_with(folder.path, SOURCE) == []
    (folder.path / "reproducer.toml").write_text("seed = 1")
    report = "\n".join(report_blocks(folder, failure_groups(RunInfo(), folder.stored_verdict())[0].primary))
    phrases += ['Check "all is well" failed', "`ask @someone`", "- `helper.py`"]
    assert "finds nothing. Nobody needs asking." in report
    assert [phrase for phrase in phrases if phrase not in report] == []


@pytest.mark.processes
def test_only_a_failed_run_keeps_its_files_and_a_replay_asks_for_the_password(tmp_path, folder):
    assert run(tmp_path, *SHORT, *LOCAL, "--param=password=hunter2")[0] == 1
    check_failed_run(folder, "", ["- `server.txt`"], {})
    code, _, error = run(tmp_path, "replay", "it", "--system=system.py")
    assert (code, "add --param password=VALUE" in error) == (3, True), error
    assert run(tmp_path, "replay", "it", "--system=system.py", "--param=password=none", "--runs=1")[0] in (0, 2)
    assert [*(folder.path.parent / "latest").glob("nodes/*/data")] == []


@pytest.mark.docker
@pytest.mark.usefixtures("compose_installed")
def test_a_service_keeps_only_the_files_that_the_run_wrote(tmp_path, folder, node_image):
    (tmp_path / "seed").mkdir()
    (tmp_path / "seed/old").write_text("from before the run")
    os.utime(tmp_path / "seed/old", (1e9, 1e9))
    service = {
        "image": node_image,
        "command": ["python3", "/server.txt", "8080"],
        "expose": [8080],
        "environment": {"DATA": "/store", "LISTEN": "0.0.0.0", "LOGIN": "${LOGIN}"},
        "volumes": ["./seed:/store", "./server.txt:/server.txt:ro"],
    }
    (tmp_path / "compose.yml").write_text(json.dumps({"services": {"n1": service}}))
    code, *output = run(
        tmp_path, *SHORT, "--compose=compose.yml", "--system=system.py:Mine", "--param=password=hunter2"
    )
    assert code == 1, output
    check_failed_run(folder, "store/", ["- `seed/`"], {"store/old": "was there before the run"})
    check_quoted_sources(
        tmp_path, ["python3 /server.txt 8080", "server.serve_forever()"], compose="compose.yml", system="system.py:Mine"
    )


def test_the_limit_names_what_it_leaves_out_and_ignores_preallocated_space(tmp_path, monkeypatch):
    monkeypatch.setattr(node_data, "MAX_BYTES", 10)
    copy = node_data.DataCopy(tmp_path / "data")
    for name, content in {"wal": b"ab" + bytes(8), "db": b"1234567", "large": b"12", "../outside": b""}.items():
        if copy.admits(name, len(content)):
            copy.add(name, content)
    pipe = tarfile.TarInfo("pipe")
    pipe.type = tarfile.FIFOTYPE
    copy.add("pipe", (pipe, None))
    assert (copy.sizes, [*copy.omitted]) == ({"wal": 10, "db": 7}, ["large"])
    assert (tmp_path / "data/wal").read_bytes() == b"ab" + bytes(8)


def test_an_archive_keeps_its_hard_links_and_sparse_files(tmp_path, monkeypatch):
    monkeypatch.setattr(node_data, "MAX_BYTES", 10)
    content = b"ab".ljust(2 * node_data.CHUNK_BYTES, b"\0") + b"c\0"
    (tmp_path / "wal").write_bytes(content)
    (tmp_path / "link").hardlink_to(tmp_path / "wal")
    with tarfile.open(tmp_path / "tar", "w") as archive:
        for name in ("wal", "link"):
            archive.add(tmp_path / name, name)
    copy = node_data.DataCopy(tmp_path / "data")
    with tarfile.open(tmp_path / "tar", "r|") as archive:
        for entry in archive:
            copy.add(entry.name, (entry, archive))
    assert (tmp_path / "data/link").samefile(tmp_path / "data/wal")
    assert (tmp_path / "data/wal").read_bytes() == content


@pytest.mark.slow
@pytest.mark.processes
def test_a_hung_server_gets_its_threads_recorded_and_the_clients_connections_counted(tmp_path, folder):
    hang = "import time\nserver.register_function(lambda k, v: time.sleep(999) if os.path.exists('hang') else data.update({k: v}), 'write')\n"  # noqa: E501
    timer = "import threading\nthreading.Timer(6, open, ['hang', 'w']).start()\n"
    (tmp_path / "server.txt").write_text(WRITES_FILES.replace('print("serving"', f'{hang}{timer}print("serving"'))
    with (tmp_path / "system.py").open("a") as file:
        file.write("SYSTEM.startup_timeout_s = Local.startup_timeout_s = 20\n")
    code, *output = run(tmp_path, *SHORT, *LOCAL, "--time-limit=8")
    assert (code, "still held connections to n1" in " ".join("".join(output).split())) == (1, True), output
    assert "ESTAB" in (folder.path / "nodes/n1/stacks.log").read_text()
    assert 'href="nodes/n1/stacks.log"' in folder.report_path.read_text()


@pytest.mark.processes
@pytest.mark.parametrize(
    ("program", "may_end", "ends"), [("gofmt", True, True), ("gofmt", False, False), ("cat", True, False)]
)
def test_only_a_program_that_prints_its_stacks_gets_sigquit(tmp_path, monkeypatch, program, may_end, ends):
    if not shutil.which(program):
        pytest.skip(f"{program} is not installed")

    def shell(command):
        return asyncio.to_thread(subprocess.run, command, shell=True, capture_output=True, text=True)

    log = tmp_path / "log"
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.DEVNULL}
    with log.open("w") as output, subprocess.Popen([program], stderr=output, **pipes) as server:
        server.stdin.write(b" " * 2**21)  # returns once the program is reading
        monkeypatch.setattr(stacks, "server_pids", lambda node: asyncio.sleep(0, [server.pid]))
        node = SimpleNamespace(name="n1", control=SimpleNamespace(run=shell))
        capture = stacks.StackCapture([node], RunFolder(tmp_path), lambda name: asyncio.to_thread(log.read_text))
        assert asyncio.run(capture.would_end_a_server()) == (program == "gofmt")
        asyncio.run(capture.take(may_end_servers=may_end))
        text = (tmp_path / "nodes/n1/stacks.log").read_text()
        assert f"thread {server.pid} ({program}), state " in text
        assert ("goroutine 1 " in text, server.poll() is not None) == (ends, ends)
