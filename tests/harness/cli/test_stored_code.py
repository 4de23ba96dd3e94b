"""Opening a result that someone else made runs none of its code."""

import json
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest

from raftstorm.harness.errors import UntrustedCode
from raftstorm.harness.provenance.stored_code import Origin, require_trusted, sign
from tests.command import command
from tests.paths import ROOT
from tests.released.archives import RELEASED

pytestmark = pytest.mark.processes

CODE = "open('marker', 'w').close()\nraise SystemExit\n"
FIELDS = {
    "system": "theirs/code.py",
    "system module": "theirs.code:SYSTEM",
    "plugin": ["theirs/code.py:X"],
    "checker": ["theirs/code.py:X"],
    "workload": ["theirs/code.py:X"],
    "nemesis": ["theirs/code.py:X"],
    "node-source": "theirs",
    "node-command": "touch marker",
    "server": "theirs/server",
    "upgrade-to": "theirs/server",
    "compose": "theirs/compose.yml",
    "inventory": "theirs/hosts.toml",
    "image": "theirs",
}
EXECUTING = [
    "replay runs/invalid",
    "replay runs/local",
    "shrink runs/invalid",
    "pinpoint runs/invalid",
    "live runs/invalid",
    "explore --resume search --runs 1",
]
READING = [
    "check runs/invalid",
    "report runs/invalid",
    "export runs/invalid",
    "schedule runs/invalid",
    "runs --results runs",
    "compare runs/invalid runs/invalid",
    "bugs hunt forget-vote --runs-per-bug 2 --minutes-per-bug 1 --jobs 1 --store hunt.jsonl",
]


@pytest.fixture(autouse=True)
def download(tmp_path, monkeypatch):
    """Results from another machine, next to code that leaves a marker."""
    shutil.copytree(RELEASED / "version_0_3_0", tmp_path / "download")
    monkeypatch.chdir(tmp_path / "download")
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    shutil.copytree(ROOT / "node_image", "theirs", ignore=shutil.ignore_patterns("__pycache__"))
    Path("theirs/__init__.py").write_text(CODE)
    Path("theirs/code.py").write_text(CODE)
    Path("theirs/server").write_text("#!/bin/sh\ntouch marker\n")
    Path("theirs/server").chmod(0o755)


def plant(option):
    for path in map(Path, ("runs/invalid/run.json", "runs/local/run.json", "search/explore.json", "hunt.jsonl")):
        text = path.read_text()
        stored, end = json.JSONDecoder().raw_decode(text)
        stored["options"] |= option
        stored.get("simulation", {}).get("asked", {}).update(option)
        path.write_text(json.dumps(stored) + text[end:])


@pytest.mark.parametrize("field", FIELDS)
def test_no_command_runs_what_a_field_names(field, capsys):
    plant({field.split()[0]: FIELDS[field]})
    for words in EXECUTING:
        assert command(*words.split()) == 3, words
        value = FIELDS[field] if isinstance(FIELDS[field], str) else FIELDS[field][0]
        assert capsys.readouterr().err.endswith(f"raftstorm {words} --{field.split()[0]} {shlex.quote(value)}\n")
    for words in READING:
        command(*words.split())
        assert "bug in raftstorm" not in capsys.readouterr().err, words
    assert not Path("marker").exists()


@pytest.mark.parametrize("words", [each for each in EXECUTING if "local" not in each])
def test_the_printed_command_runs_the_code(words, capsys):
    """This also shows that the marker can appear."""
    plant({"system": "theirs/code.py"})
    assert command(*words.split()) == 3
    command(*shlex.split(capsys.readouterr().err.rpartition("raftstorm ")[2]))
    assert Path("marker").exists()


@pytest.mark.parametrize(
    "line",
    [
        'notify = "touch marker"',
        'requires = {"touch marker" = "1"}',
        'build = "touch marker"',
        'system = "theirs/code.py"',
    ],
)
def test_a_resumed_night_runs_nothing_from_its_stored_configuration(line, capsys):
    [stored] = Path("nights").glob("2*/night.toml")
    text = stored.read_text()
    stored.write_text(f"{line}\n{text}" if "notify" in line else f"{text}\n{line}\n")
    assert command("nightly", "night.toml", "--resume", "--results", "nights") == 3
    assert capsys.readouterr().err.endswith(f"raftstorm nightly {stored} --resume --results nights\n")
    assert not Path("marker").exists()


def test_a_night_resumes_with_a_configuration_that_the_user_names():
    [stored] = Path("nights").glob("2*/night.toml")
    stored.write_text(f'notify = "touch marker"\n{stored.read_text()}')
    assert command("nightly", str(stored), "--resume", "--results", "nights") == 1
    assert Path("marker").exists()


def is_trusted(options, signatures=None):
    try:
        require_trusted(options, {}, Origin(signatures))
    except UntrustedCode:
        return False
    return True


def test_a_signature_holds_for_one_user_value_and_directory(tmp_path, monkeypatch):
    options = {"system": "theirs/code.py", "node-source": str(Path("theirs").absolute())}
    signatures = sign(options)
    assert is_trusted(options, signatures)
    assert not is_trusted(options | {"system": "other.py"}, signatures)
    assert not is_trusted(options | {"plugin": ["theirs/code.py"]}, signatures | {"plugin": signatures["system"]})
    monkeypatch.chdir("theirs")
    assert not is_trusted(options, signatures)
    assert is_trusted({"node-source": options["node-source"]}, signatures)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "another user"))
    assert not is_trusted({"node-source": options["node-source"]}, signatures)


def test_files_that_git_tracks_are_trusted_but_commands_and_hosts_are_not():
    options = {"system": "theirs/code.py:X", "node-source": "theirs", "server": "theirs/server"}
    subprocess.run(["git", "init", "-q"], check=True)
    assert not any(is_trusted({name: value}) for name, value in options.items())
    subprocess.run(["git", "add", "theirs", "hosts.toml"], check=True)
    assert is_trusted(options)
    assert not is_trusted({"plugin": ["theirs/code.py:X", "one_file.py:X"]})
    assert not is_trusted({"node-command": "theirs/server"})
    assert not is_trusted({"inventory": "hosts.toml"})


def test_a_result_without_signatures_is_not_trusted():
    assert not is_trusted({"node-source": "theirs"}, signatures=None)


def test_the_users_own_run_and_search_need_no_naming():
    Path("mine.py").write_text("from raftstorm.harness.systems.raft import SYSTEM\n")
    options = "--cluster sim --system mine.py --nodes 3 --time-limit 2 --rate 50 --workload register --seed 1"
    assert command("run", *options.split(), "--nemesis", "none", "--name", "mine") == 0
    assert command("replay", "mine") == 0
    assert command("explore", *options.split(), "--runs", "1", "--jobs", "1", "--name", "mine") in (0, 2)
    assert command("explore", "--resume", "results/explore/mine", "--runs", "1", "--jobs", "1") in (0, 2)
