"""Nights on a Dask cluster: a scheduler and two workers, all of them processes of this test."""

from __future__ import annotations

import json
import os
import re
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from importlib.util import find_spec
from pathlib import Path
from typing import NamedTuple

import pytest

from raftstorm.harness.errors import RaftstormError
from raftstorm.harness.nightly.matrix import Cell
from raftstorm.harness.node.bundle import shipped_source
from raftstorm.harness.run.config.experiment import Experiment
from raftstorm.results.nightly.journal_entry import JournalEntry, Outcome, decode_entries, run_id
from tests.command import command

needs_dask = pytest.mark.skipif(
    find_spec("distributed") is None, reason="Dask is not installed: pip install distributed"
)

WORKERS = (("--no-nanny",), ())
"""Options of each. The first is killed; the second is as Dask starts them, with a process that looks after it."""
RUNS = 8
NIGHT = """
[[cell]]
name = "quick"
cluster = "sim"
runs = {runs}
time-limit = 3
rate = 40
workload = "register"
nemesis = "none"

[[cell]]
name = "changed"
cluster = "sim"
runs = 1
seed = 1
time-limit = 3
rate = 40
workload = "register"
nemesis = "none"
bug = "short-majority"
node-source = "our_node"

[[cell]]
name = "real"
cluster = "local"
nodes = 3
runs = 1
time-limit = 3
rate = 40
workload = "register"
schedule = "faults.toml"
"""
FAULTS = '[[fault]]\nkind = "pause"\nat = 1.0\nfor = 0.5\nnodes = ["n1"]\n'


class DaskCluster(NamedTuple):
    address: str
    workers: list[subprocess.Popen[bytes]]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DaskCluster]:
    folder = tmp_path_factory.mktemp("dask")
    with ExitStack() as stack:
        address = stack.enter_context(scheduler(folder))
        workers = [stack.enter_context(worker(folder, address, *options)) for options in WORKERS]
        from distributed import Client

        with Client(address, set_as_default=False) as client:
            client.wait_for_workers(len(WORKERS), timeout=120)
        yield DaskCluster(address, workers)


@contextmanager
def scheduler(folder: Path) -> Iterator[str]:
    """Its address."""
    file = folder / "scheduler.json"

    def address() -> str:
        """Nothing while the file is not there, or written in part."""
        with suppress(OSError, ValueError):
            return str(json.loads(file.read_bytes())["address"])
        return ""

    with dask(folder, "scheduler", "--port", "0", "--scheduler-file", str(file)):
        until(lambda: address() != "")
        yield address()


def worker(folder: Path, address: str, *options: str) -> AbstractContextManager[subprocess.Popen[bytes]]:
    return dask(folder, "worker", address, "--nthreads", "1", "--local-directory", str(folder), *options)


@contextmanager
def dask(folder: Path, *arguments: str) -> Iterator[subprocess.Popen[bytes]]:
    """With what it starts itself it is a group of its own."""
    whole = [sys.executable, "-m", "dask", *arguments, "--host", "127.0.0.1", "--no-dashboard"]
    calm = {
        **os.environ,
        "DASK_DISTRIBUTED__WORKER__PROFILE__ENABLED": "False",
    }  # else they look a hundred times a second
    with (folder / "log").open("ab") as log:
        process = subprocess.Popen(whole, stdout=log, stderr=log, start_new_session=True, env=calm)
    try:
        yield process
    finally:
        kill(process)


def kill(process: subprocess.Popen[bytes]) -> None:
    if process.returncode is None:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def until(holds: Callable[[], bool], most_s: float = 120) -> None:
    end_s = time.monotonic() + most_s
    while not holds():
        assert time.monotonic() < end_s
        time.sleep(0.05)


def journal() -> list[JournalEntry]:
    return [
        ended for path in Path("results/nights").glob("2*/journal.jsonl") for ended in decode_entries(path.read_bytes())
    ]


@needs_dask
@pytest.mark.usefixtures("in_a_folder_of_its_own")
def test_a_worker_that_is_killed_costs_no_run_and_none_is_made_twice(cluster: DaskCluster) -> None:
    Path("night.toml").write_text(NIGHT.format(runs=RUNS))
    Path("faults.toml").write_text(FAULTS)
    Path("our_node").symlink_to(shipped_source())
    arguments = [sys.executable, "-m", "raftstorm", "nightly", "night.toml", "--workers", cluster.address]
    with Path("said").open("wb") as said:
        night = subprocess.Popen(arguments, stdout=said, stderr=said)
    until(lambda: len(journal()) >= 3 or night.poll() is not None)
    kill(cluster.workers[0])
    assert night.wait() == 1, Path("said").read_text()
    ended = {run_id(one): one for one in journal()}
    assert len(ended) == len(journal())
    assert set(ended) == {("changed", 0), ("real", 0)} | {("quick", number) for number in range(RUNS)}
    found = ended.pop(("changed", 0))
    assert {one.came for one in ended.values()} == {Outcome.VALID}
    assert found.came is Outcome.INVALID
    assert found.run is not None
    assert found.command.endswith("--node-source our_node")
    (folder,) = Path("results/nights").glob(f"2*/{found.run}")
    run = json.loads((folder / "run.json").read_bytes())
    assert (run["options"]["node-source"], run["name"]) == ("our_node", folder.name)
    assert (folder / "report.html").exists()
    assert command("check", str(folder)) == 1


@needs_dask
def test_workers_may_come_a_moment_after_their_scheduler(tmp_path: Path) -> None:
    from raftstorm.harness.batch.dask.executor import connect

    with scheduler(tmp_path) as address, worker(tmp_path, address, "--no-nanny"), connect(address) as cluster:
        cluster.check([Cell("a", Experiment(cluster="sim"), None, 1)])


@needs_dask
@pytest.mark.usefixtures("in_a_folder_of_its_own")
def test_workers_with_other_sources_are_refused(
    cluster: DaskCluster, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    Path("night.toml").write_text('[[cell]]\nname = "a"\ncluster = "sim"\n')
    monkeypatch.setattr("raftstorm.harness.batch.dask.executor.own_sources", lambda: "changed")
    assert command("nightly", "night.toml", "--workers", cluster.address) == 3
    said = capsys.readouterr().err
    assert re.fullmatch(r"raftstorm: The worker tcp\S+ has other sources of raftstorm than this machine: .*\n", said)
    assert not Path("results").exists()


@needs_dask
@pytest.mark.parametrize(
    ("place", "why"),
    [
        ("docker", "The cell a needs a Docker engine, and no worker at tcp://HOST:8786 has one."),
        ("ssh", "The cell a has hosts of its own, which workers do not reach: leave --workers out."),
    ],
)
def test_a_cell_that_no_worker_can_make(place: str, why: str) -> None:
    from raftstorm.harness.batch.dask.executor import DaskCluster, Machine

    workers = DaskCluster(None, "tcp://HOST:8786", {"one": Machine(2, {"sim", "local"})})
    workers.check([Cell("b", Experiment(cluster=fine), None, 1) for fine in ("sim", "local")])
    with pytest.raises(RaftstormError) as error:
        workers.check([Cell("a", Experiment(cluster=place), None, 1)])
    assert str(error.value) == why


def test_without_the_extra(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    monkeypatch.setitem(sys.modules, "distributed", None)
    monkeypatch.delitem(sys.modules, "raftstorm.harness.batch.dask.executor", raising=False)
    assert command("nightly", "night.toml", "--workers", "tcp://127.0.0.1:8786") == 3
    assert capsys.readouterr().err == (
        "raftstorm: --workers takes Dask, which is not installed: pip install distributed.\n"
    )


@needs_dask
@pytest.mark.usefixtures("in_a_folder_of_its_own")
@pytest.mark.parametrize("listens", [False, True])
def test_nobody_who_answers(listens: bool, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    """Whether nobody listens, or something that is no scheduler and says nothing."""
    monkeypatch.setattr("raftstorm.harness.batch.dask.executor.ANSWER_S", 1)
    Path("night.toml").write_text('[[cell]]\nname = "a"\ncluster = "sim"\n')
    with socket.socket() as other:
        other.bind(("127.0.0.1", 0))
        if listens:
            other.listen()
        address = f"tcp://127.0.0.1:{other.getsockname()[1]}"
        assert command("nightly", "night.toml", "--workers", address) == 3
    assert capsys.readouterr().err == f"raftstorm: No Dask scheduler answers at {address}.\n"
    assert not Path("results").exists()


@needs_dask
def test_what_is_no_address(capsys: pytest.CaptureFixture[str]) -> None:
    assert command("nightly", "night.toml", "--workers", "here") == 3
    assert capsys.readouterr().err == (
        "raftstorm: --workers takes the address of a Dask scheduler, such as tcp://HOST:8786, not 'here'.\n"
    )
