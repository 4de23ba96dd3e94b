"""`raftstorm init` without a compose file."""

import re
import subprocess
from pathlib import Path

import pytest

from raftstorm.harness.nightly.config import read_config
from raftstorm.harness.plugins.node.bundle import deployed_files, node_files, shipped_source
from tests.command import command_output

pytestmark = pytest.mark.usefixtures("in_tmp_path")


def names():
    return sorted(path.name for path in Path().iterdir())


def test_the_node_is_copied():
    assert command_output("init")[0] == 0
    assert names() == [".gitignore", "gate.toml", "night.toml", "node_image"]
    assert deployed_files(Path("node_image")) == node_files(shipped_source())
    assert [*Path().rglob("__pycache__")] == []


def test_the_copy_has_only_the_server():
    command_output("init")
    packages = {"driver", "raft", "replica", "runtime", "storage"}
    files = {"Dockerfile", "README.md", "__init__.py", "raftctl.py"}
    assert {path.name for path in Path("node_image").iterdir()} == packages | files
    sources = node_files(Path("node_image"))
    assert [path for path, text in sources.items() if re.search(rb'inject|\bvariant|\bbugs\b|"bug"', text)] == []


@pytest.mark.heavy
def test_a_deliberate_bug_is_injected_into_the_copy():
    command_output("init")
    run = [
        "run",
        "--cluster",
        "sim",
        "--seed",
        "2",
        "--rate",
        "50",
        "--node-source",
        "node_image",
        "--bug",
        "forget-vote",
    ]
    code, out, _ = command_output(*run)
    assert (code, "Vote persistence" in out) == (1, True)
    for path in Path("node_image").rglob("*.py"):
        path.write_text(path.read_text().replace("Outbox", "Mailbox"))
    code, _, err = command_output(*run)
    assert (code, "The bug forget-vote cannot be injected into this node" in err) == (3, True)


@pytest.mark.processes
def test_each_cell_but_the_canary_tests_the_copy():
    command_output("init")
    subprocess.run(["git", "init", "-q"], check=True)
    Path("night.toml").write_text(Path("night.toml").read_text().replace('cluster = "docker"', 'cluster = "local"'))
    cells = read_config("night.toml").cells
    expected = ["canary", "simulated", "scenarios", "docker/partition+clock", "docker/kill+pause+power"]
    assert [cell.name for cell in cells] == expected
    assert {Path(cell.experiment.node_source).resolve() for cell in cells[1:]} == {Path("node_image").resolve()}


@pytest.mark.processes
def test_a_copy_that_nights_would_not_find_is_refused(monkeypatch):
    subprocess.run(["git", "init", "-q"], check=True)
    Path("raft").mkdir()
    monkeypatch.chdir("raft")
    code, _, err = command_output("init")
    assert (code, "at the top" in err, names()) == (3, True, [])
    monkeypatch.chdir("..")
    assert command_output("init")[0] == 0


def test_nothing_is_overwritten():
    Path("node_image").mkdir()
    Path(".gitignore").write_text("mine\n")
    code, out, _ = command_output("init")
    assert (code, "Kept the existing node_image/" in out) == (0, True)
    assert ([*Path("node_image").iterdir()], Path(".gitignore").read_text()) == ([], "mine\n")
    code, _, err = command_output("init")
    assert (code, "already exist" in err) == (3, True)


def test_a_compose_file_that_was_not_named_is_pointed_out():
    Path("compose.yaml").touch()
    code, _, err = command_output("init")
    assert (code, "--compose compose.yaml" in err, names()) == (3, True, ["compose.yaml"])


@pytest.mark.parametrize("option", ["--services=db", "--client=./client"])
def test_options_for_a_compose_file_need_one(option):
    code, _, err = command_output("init", option)
    assert (code, "--compose" in err, names()) == (3, True, [])
