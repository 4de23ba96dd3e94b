"""After `kill -9` of the harness at a random moment, the history can be checked and `raftstorm clean` removes the rest.

Half of the runs use the default faults and are killed at any time. The others use every kind at a high rate, and are
killed while faults are active. This tries eighteen more moments per backend:

    pytest -n 1 -m slow tests/end_to_end/cleanup
"""

from __future__ import annotations

import json
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from random import Random

import docker
import pytest

from raftstorm.checkers.history import decode
from raftstorm.harness.backends.local import run_directories
from tests.command import clean_run, command
from tests.end_to_end.cleanup.machine import check_unchanged, machine, processes_of, shared_memory
from tests.end_to_end.processes import leftovers, lines, start, wait
from tests.hosts import Hosts, hosts

pytestmark = [pytest.mark.docker, pytest.mark.usefixtures("node_image")]

MAIN_S = 8.0
LONGEST_S = 16.0
"""Longer than the main phase, so that some kills happen during checking."""
CROWDED = ["--nemesis", "all", "--nemesis-interval", "1"]
QUICK = (4, 5)
"""One moment during start-up, and one among faults."""
MOMENTS = [
    pytest.param(number, marks=[] if number in QUICK else [pytest.mark.slow], id=f"moment{number}")
    for number in range(20)
]


@pytest.fixture(scope="module")
def plain_hosts(node_image: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Hosts]:
    with hosts(["h1", "h2", "h3"], node_image, tmp_path_factory.mktemp("hosts")) as created:
        yield created


@pytest.mark.parametrize("moment", MOMENTS)
@pytest.mark.parametrize(
    ("backend", "more"), [pytest.param("docker", ["--tcpdump"], marks=pytest.mark.slow), ("local", [])]
)
def test_killed_at_a_random_moment(
    tmp_path: Path,
    name: str,
    engine: docker.DockerClient,
    backend: str,
    more: list[str],
    moment: int,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    before, others, temporary = machine(), shared_memory(), tmp_path / "tmp"
    temporary.mkdir()
    monkeypatch.setenv("TMPDIR", str(temporary))
    monkeypatch.setattr(tempfile, "tempdir", None)  # release this process's own resources
    seen = kill(tmp_path, name, moment, "--cluster", backend, "--nodes", "3", *more)
    pids, stood = processes_of(name).keys(), leftovers(engine, name)
    code = clean_run(name)
    out, err = capsys.readouterr()
    assert code == 0, err
    if is_crowded(moment):
        assert stood if backend == "docker" else ("local cluster" in out and name in out)
    assert leftovers(engine, name) == []
    assert processes_of(name) == {}
    assert [file for file, pid in shared_memory().items() if pid in pids and file not in others] == []
    assert [path for path in temporary.rglob("*") if path.name != run_directories.base().name] == []
    check_unchanged(before)
    check_history(tmp_path, name, seen, capsys)


@pytest.mark.slow
@pytest.mark.parametrize("moment", MOMENTS)
def test_killed_on_plain_hosts(
    tmp_path: Path, name: str, plain_hosts: Hosts, moment: int, capsys: pytest.CaptureFixture[str]
) -> None:
    here, before, path = machine(), plain_hosts.states(), plain_hosts.inventory()
    seen = kill(tmp_path, name, moment, "--cluster", "ssh", "--inventory", path, "--tcpdump")
    code = command("clean", "--inventory", path)
    out, err = capsys.readouterr()
    assert code == 0, err
    if is_crowded(moment):
        result = [line.partition(" the run ")[0] for line in out.splitlines()]
        assert result == [f"removed from h{number}" for number in (1, 2, 3)]
    assert plain_hosts.changes(before) == []
    assert (command("clean", "--inventory", path), *capsys.readouterr()) == (0, "nothing was left behind\n", "")
    check_unchanged(here)
    check_history(tmp_path, name, seen, capsys)


def is_crowded(moment: int) -> bool:
    """Return True for the moments that use every kind of fault."""
    return moment % 2 == 1


def kill(folder: Path, name: str, moment: int, *backend: str) -> int:
    """Start a run and kill it after a delay that `moment` determines. Return the number of recorded events."""
    crowded = is_crowded(moment)
    many = CROWDED if crowded else []
    arguments = [*backend, *many, "--time-limit", str(MAIN_S), "--rate", "60", "--seed", str(moment), "--name", name]
    process = start(folder, "run", *arguments)
    if crowded:
        wait(lambda: lines(history_of(folder, name)) > 0, "the first event", process)
    longest_s = MAIN_S if crowded else LONGEST_S
    time.sleep(Random(moment).uniform(0.0, longest_s))  # this delay is the moment under test
    seen = lines(history_of(folder, name))
    process.kill()
    process.communicate()
    return seen


def check_history(folder: Path, name: str, seen: int, capsys: pytest.CaptureFixture[str]) -> None:
    """Verify that the recorded history can be checked, and that checking does not change it."""
    history = history_of(folder, name)
    recorded = history.read_bytes() if history.exists() else b""
    capsys.readouterr()
    code = command("check", str(history.parent), "--json")
    out, err = capsys.readouterr()
    assert "Traceback" not in err
    decoded = decode(recorded)
    assert len(decoded.events) >= seen
    assert code in ((0, 2) if decoded.events else (2, 3)), err
    if decoded.events:
        assert json.loads(out.splitlines()[-1])["operations"]["total"] == len(decoded.operations)
    assert (history.read_bytes() if history.exists() else b"") == recorded


def history_of(folder: Path, name: str) -> Path:
    return folder / "results" / "runs" / name / "history.jsonl"
