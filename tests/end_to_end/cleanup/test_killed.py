"""`kill -9` of the harness at random moments: what was recorded can be read and judged, `raftstorm clean` removes the
rest, and this machine, or the hosts, are as they were before.

Half of the runs have the usual faults, and are killed at any time from before their beginning to their judging. The
others have every kind of fault that there is, many at a time, and are killed while these come and go.

    pytest -n 1 -m slow tests/end_to_end/cleanup     eighteen moments more for each place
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
from raftstorm.harness.cluster.local import run_directories
from tests.command import command
from tests.end_to_end.cleanup.machine import check_as_before, machine, processes_of, shared_memory
from tests.harness.whole_runs import left, lines, start, wait
from tests.hosts import Hosts, hosts

pytestmark = [pytest.mark.docker, pytest.mark.usefixtures("node_image")]

MAIN_S = 8.0
LONGEST_S = 16.0
"""Longer than the run that is killed takes: some moments lie in judging."""
CROWDED = ["--nemesis", "all", "--nemesis-interval", "1"]
QUICK = (4, 5)
"""One while the cluster comes up, one among faults."""
MOMENTS = [
    pytest.param(number, marks=[] if number in QUICK else [pytest.mark.slow], id=f"moment{number}")
    for number in range(20)
]


@pytest.fixture(scope="module")
def plain_hosts(node_image: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Hosts]:
    with hosts(["h1", "h2", "h3"], node_image, tmp_path_factory.mktemp("hosts")) as made:
        yield made


@pytest.mark.parametrize("moment", MOMENTS)
@pytest.mark.parametrize(("place", "more"), [("docker", ["--tcpdump"]), ("local", [])])
def test_killed_at_a_random_moment(
    tmp_path: Path,
    name: str,
    engine: docker.DockerClient,
    place: str,
    more: list[str],
    moment: int,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    before, others, temporary = machine(), shared_memory(), tmp_path / "tmp"
    temporary.mkdir()
    monkeypatch.setenv("TMPDIR", str(temporary))
    monkeypatch.setattr(tempfile, "tempdir", None)  # what this process has taken for it
    seen = kill(tmp_path, name, moment, "--cluster", place, "--nodes", "3", *more)
    pids, stood = processes_of(name).keys(), left(engine, name)
    code = command("clean")
    out, err = capsys.readouterr()
    assert code == 0, err
    if is_crowded(moment):
        assert stood if place == "docker" else f"local clusters: {name}" in out
    assert left(engine, name) == []
    assert processes_of(name) == {}
    assert [file for file, pid in shared_memory().items() if pid in pids and file not in others] == []
    assert [path for path in temporary.rglob("*") if path.name != run_directories.base().name] == []
    check_as_before(before)
    judge(tmp_path, name, seen, capsys)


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
        told = [line.partition(" the run ")[0] for line in out.splitlines()]
        assert told == [f"removed from h{number}" for number in (1, 2, 3)]
    assert plain_hosts.changes(before) == []
    assert (command("clean", "--inventory", path), *capsys.readouterr()) == (0, "nothing was left behind\n", "")
    check_as_before(here)
    judge(tmp_path, name, seen, capsys)


def is_crowded(moment: int) -> bool:
    """Then it comes among faults: the whole cluster is there."""
    return moment % 2 == 1


def kill(folder: Path, name: str, moment: int, *place: str) -> int:
    """A run, after a while that the moment's number decides. How many events were recorded by then."""
    crowded = is_crowded(moment)
    many = CROWDED if crowded else []
    arguments = [*place, *many, "--time-limit", str(MAIN_S), "--rate", "60", "--seed", str(moment), "--name", name]
    process = start(folder, "run", *arguments)
    if crowded:
        wait(lambda: lines(history_of(folder, name)) > 0, "the first event", process)
    longest_s = MAIN_S if crowded else LONGEST_S
    time.sleep(Random(moment).uniform(0.0, longest_s))  # the moment itself: nothing is waited for
    seen = lines(history_of(folder, name))
    process.kill()
    process.communicate()
    return seen


def judge(folder: Path, name: str, seen: int, capsys: pytest.CaptureFixture[str]) -> None:
    """What was recorded can be read, is judged, and stays as it was."""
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
