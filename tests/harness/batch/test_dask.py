"""Batches on a Dask cluster whose scheduler and two workers are child processes of the test."""

from __future__ import annotations

import json
import os
import re
import shlex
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
from unittest.mock import Mock

import pytest

from raftstorm.harness.backends.selection import load_backend
from raftstorm.harness.errors import RaftstormError
from raftstorm.harness.plugins.install_advice import install_command
from raftstorm.harness.plugins.node.bundle import shipped_source
from raftstorm.results.bugs.finished_run import RUN_LINES, Outcome
from raftstorm.results.nightly.journal_entry import CellRun, run_id
from raftstorm.results.nightly.reader import ENTRY_LINES, read_entries
from tests.command import command
from tests.harness.backends.compose.conftest import compose_installed  # noqa: F401 (a fixture)
from tests.harness.nightly.repository import LATEST
from tests.harness.nightly.small_server import change, create_compose

pytestmark = pytest.mark.processes

needs_dask = pytest.mark.skipif(
    find_spec("distributed") is None, reason="Dask is not installed: pip install distributed"
)

WORKERS = (("--no-nanny",), ())
"""The options of each worker. A test kills the first; the second has a nanny, as by default."""
RUNS = 8
NIGHTLY_CONFIG = """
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


class Cluster(NamedTuple):
    address: str
    workers: list[subprocess.Popen[bytes]]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    folder = tmp_path_factory.mktemp("dask")
    with ExitStack() as stack:
        address = stack.enter_context(scheduler(folder))
        workers = [stack.enter_context(worker(folder, address, *options)) for options in WORKERS]
        from distributed import Client

        with Client(address, set_as_default=False) as client:
            client.wait_for_workers(len(WORKERS), timeout=120)
        yield Cluster(address, workers)


@contextmanager
def scheduler(folder: Path) -> Iterator[str]:
    """Start a scheduler and yield its address."""
    file = folder / "scheduler.json"

    def address() -> str:
        """Return an empty string until the file is complete."""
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
    """Run a Dask command in its own process group."""
    whole = [sys.executable, "-m", "dask", *arguments, "--host", "127.0.0.1", "--no-dashboard"]
    environment = {
        **os.environ,
        "DASK_DISTRIBUTED__WORKER__PROFILE__ENABLED": "False",
    }  # the profiler would sample a hundred times a second
    with (folder / "log").open("ab") as log:
        process = subprocess.Popen(whole, stdout=log, stderr=log, start_new_session=True, env=environment)
    try:
        yield process
    finally:
        kill(process)


def kill(process: subprocess.Popen[bytes]) -> None:
    if process.returncode is None:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def until(holds: Callable[[], bool], timeout_s: float = 120) -> None:
    end_s = time.monotonic() + timeout_s
    while not holds():
        assert time.monotonic() < end_s
        time.sleep(0.05)


def journal() -> list[CellRun]:
    return [
        ended for path in Path("results/nights").glob("2*/journal.jsonl") for ended in read_entries(path, ENTRY_LINES)
    ]


@pytest.mark.slow
@needs_dask
@pytest.mark.usefixtures("in_tmp_path")
def test_killed_worker_neither_loses_nor_repeats_a_run(cluster: Cluster) -> None:
    Path("night.toml").write_text(NIGHTLY_CONFIG.format(runs=RUNS))
    Path("faults.toml").write_text(FAULTS)
    Path("our_node").symlink_to(shipped_source())
    arguments = [sys.executable, "-m", "raftstorm", "nightly", "night.toml", "--workers", cluster.address]
    with Path("output").open("wb") as output:
        process = subprocess.Popen(arguments, stdout=output, stderr=output)
    until(lambda: len(journal()) >= 3 or process.poll() is not None)
    kill(cluster.workers[0])
    assert process.wait() == 1, Path("output").read_text()
    ended = {run_id(one): one for one in journal()}
    assert len(ended) == len(journal())
    ended = {run: one for run, one in ended.items() if run[0] != "changed" or one.seed == 1}  # others measure its rate
    assert set(ended) == {("changed", 0), ("real", 0)} | {("quick", number) for number in range(RUNS)}
    found = ended.pop(("changed", 0))
    assert {one.outcome for one in ended.values()} == {Outcome.VALID}
    assert found.outcome is Outcome.INVALID
    assert found.run is not None
    assert found.command.endswith("--node-source our_node")
    (folder,) = Path("results/nights").glob(f"2*/{found.run}")
    run = json.loads((folder / "run.json").read_bytes())
    assert (run["options"]["node-source"], run["name"]) == ("our_node", folder.name)
    assert (folder / "report.html").exists()
    assert command("check", str(folder)) == 1


@pytest.mark.slow
@needs_dask
@pytest.mark.usefixtures("in_tmp_path")
def test_a_search_keeps_the_runs_that_it_had_finished_on_a_lost_machine(tmp_path: Path) -> None:
    cell = (
        'name = "s"\ncluster = "local"\nnodes = 3\nexplore = "5m"\ntime-limit = 4\nscenario = "none"\nnemesis = "pause"'
    )
    Path("night.toml").write_text(f"[[cell]]\n{cell}\n")
    folder = tmp_path / "machine"
    folder.mkdir()
    with scheduler(folder) as address, worker(folder, address, "--no-nanny"), Path("output").open("wb") as output:
        arguments = [sys.executable, "-m", "raftstorm", "nightly", "night.toml", "--workers", address]
        process = subprocess.Popen(arguments, stdout=output, stderr=output)
        until(lambda: process.poll() is not None or any(map(Path.read_text, folder.glob("*/*/*/*/trials.jsonl"))), 240)
        time.sleep(3)
    assert process.wait() == 3, Path("output").read_text()
    [record] = LATEST.glob("search-*.jsonl")
    assert read_entries(record, RUN_LINES)[0].main_phase.writes > 0
    assert not [*LATEST.glob("runs/*-search")]


@needs_dask
def test_workers_may_start_after_the_scheduler(tmp_path: Path) -> None:
    from raftstorm.harness.batch.dask.executor import connect

    with scheduler(tmp_path) as address, worker(tmp_path, address, "--no-nanny"), connect(address) as cluster:
        cluster.check_backend(load_backend("sim"), "Cell a")


@needs_dask
@pytest.mark.usefixtures("in_tmp_path")
def test_workers_with_a_different_build_are_refused(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    Path("night.toml").write_text('[[cell]]\nname = "a"\ncluster = "sim"\n')
    monkeypatch.setattr("raftstorm.harness.batch.dask.executor.source_fingerprint", lambda: "changed")
    assert command("nightly", "night.toml", "--workers", cluster.address) == 3
    output = capsys.readouterr().err
    assert re.fullmatch(r"raftstorm: Worker tcp\S+ has a different build of raftstorm: .*\n", output)
    assert not Path("results").exists()


@pytest.mark.slow
@needs_dask
@pytest.mark.docker
@pytest.mark.usefixtures("in_tmp_path", "compose_installed")
def test_a_compose_project_travels_to_the_worker(cluster: Cluster, node_image: str) -> None:
    """The workers have another working directory, so the relative paths of the cell mean nothing to them."""
    create_compose(node_image)
    commit = change("Break reads", "# READ", "return -1")
    Path("night.toml").write_text("expected = ['never written']\n" + Path("night.toml").read_text())  # no shrinking
    assert command("nightly", "night.toml", "--workers", cluster.address) == 0
    [entry] = read_entries(LATEST / "journal.jsonl", ENTRY_LINES)
    assert (entry.outcome, entry.tested.commit) == (Outcome.INVALID, commit)
    run = json.loads((LATEST / entry.run / "run.json").read_text())
    assert (run["options"]["compose"], run["options"]["system"]) == ("compose.yml", "system.py")
    assert (run["tested"]["commit"], run["tested"]["built"]) == (commit, run["images"]["db"]["id"])


@pytest.mark.slow
@needs_dask
@pytest.mark.docker
@pytest.mark.usefixtures("in_tmp_path", "compose_installed")
def test_a_failure_that_a_search_found_on_workers_replays(cluster: Cluster, node_image: str, capsys) -> None:
    create_compose(node_image)
    change("Break reads", "# READ", "return -1")
    options = ["--compose=compose.yml", "--system=system.py", "--nemesis=pause", "--time-limit=4", "--keep-going"]
    assert command("explore", *options, "--runs=3", "--name=s", "--workers", cluster.address) == 1
    output = capsys.readouterr().out
    assert "3 runs (3 invalid" in output
    line = next(line for line in output.splitlines() if "raftstorm run " in line)  # each class of trigger has one
    assert command(*shlex.split(line.partition("raftstorm ")[2])) == 1
    [with_faults] = Path("results/explore/s/runs").glob("trial-2-*")
    assert "end_when" in (with_faults / "schedule.toml").read_text()
    assert command("replay", str(with_faults), "--compose=compose.yml", "--system=system.py") == 1


@needs_dask
@pytest.mark.parametrize(
    ("backend", "message"),
    [
        ("docker", "Cell a uses the docker backend, which no worker at tcp://HOST:8786 can run."),
        ("compose", "Cell a uses the compose backend, which no worker at tcp://HOST:8786 can run."),
        ("ssh", "Cell a uses the ssh backend, which cannot be combined with --workers."),
    ],
)
def test_unsupported_backend(backend: str, message: str) -> None:
    from raftstorm.harness.batch.dask.executor import DaskCluster, Machine

    workers = DaskCluster(Mock(), "tcp://HOST:8786", {"one": Machine(2, {"sim", "local"})})
    for supported in ("sim", "local"):
        workers.check_backend(load_backend(supported), "Cell b")
    with pytest.raises(RaftstormError) as error:
        workers.check_backend(load_backend(backend), "Cell a")
    assert str(error.value) == message


def test_dask_not_installed(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    monkeypatch.setitem(sys.modules, "distributed", None)
    for module in ("executor", "worker"):
        monkeypatch.delitem(sys.modules, f"raftstorm.harness.batch.dask.{module}", raising=False)
    assert command("nightly", "night.toml", "--workers", "tcp://127.0.0.1:8786") == 3
    assert capsys.readouterr().err == (
        f"raftstorm: --workers requires Dask, which is not installed: `{install_command('distributed')}`.\n"
    )


@needs_dask
@pytest.mark.usefixtures("in_tmp_path")
@pytest.mark.parametrize("listens", [False, True])
def test_unresponsive_scheduler(
    listens: bool, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The port is either closed or belongs to a server that never responds."""
    monkeypatch.setattr("raftstorm.harness.batch.dask.executor.CONNECT_TIMEOUT_S", 1)
    Path("night.toml").write_text('[[cell]]\nname = "a"\ncluster = "sim"\n')
    with socket.socket() as other:
        other.bind(("127.0.0.1", 0))
        if listens:
            other.listen()
        address = f"tcp://127.0.0.1:{other.getsockname()[1]}"
        assert command("nightly", "night.toml", "--workers", address) == 3
    assert (
        capsys.readouterr().err
        == f"raftstorm: No Dask scheduler responds at {address}: start one, or correct --workers.\n"
    )
    assert not Path("results").exists()


@needs_dask
def test_invalid_address(capsys: pytest.CaptureFixture[str]) -> None:
    assert command("nightly", "night.toml", "--workers", "here") == 3
    assert capsys.readouterr().err == (
        "raftstorm: --workers must be the address of a Dask scheduler, such as tcp://HOST:8786, not 'here'.\n"
    )


@needs_dask
@pytest.mark.usefixtures("in_tmp_path")
def test_explore_finds_the_same_failures_on_workers(cluster: Cluster, capsys: pytest.CaptureFixture[str]) -> None:
    Path("our_node").symlink_to(shipped_source())
    options = ["--bug", "never-sync", "--node-source", "our_node", "--seed", "1", "--runs", "2", "--time-limit", "2"]

    def digests(*executor: str) -> dict[int, str]:
        assert command("explore", *options, *executor, "--keep-going", "--json") == 1
        findings = json.loads(capsys.readouterr().out)["findings"]
        assert all(Path(finding["run"], "report.html").exists() for finding in findings)
        return {finding["seed"]: finding["digest"] for finding in findings}

    assert digests("--name", "remote", "--workers", cluster.address) == digests("--name", "local", "--jobs", "1")
