"""After a signal or the death of a worker, a command with several runs ends, and leaves no cluster behind."""

import json
import os
import signal
import sys

import psutil
import pytest

from benchmarks.raft_invariants import system
from raftstorm.harness.backends.local import run_directories
from tests.end_to_end.processes import finish, lines, start, wait

pytestmark = [pytest.mark.processes, pytest.mark.skipif(sys.platform != "linux", reason="needs the local backend")]

CLUSTER = ["--cluster=local", "--nodes=3", f"--system={system.__file__}:TEXTBOOK"]
LONG = ["--time-limit=1000", "--rate=30", "--nemesis=none", "--workload=register"]
NIGHT = """
[[cell]]
name = "long"
cluster = "local"
nodes = 3
runs = 2
time-limit = 1000
rate = 30
nemesis = "none"
workload = "register"
"""
COMMANDS = {
    "series": ["run", *CLUSTER, *LONG, "--runs=5", "--jobs=2"],
    "list": ["run", *CLUSTER, "--scenario=all", "--jobs=2"],
    "search": ["explore", *CLUSTER, *LONG, "--scenario=none", "--minutes=60", "--jobs=1"],
    "night": ["nightly", "night.toml", "--jobs=1"],
}
slow = pytest.mark.slow


def histories(folder):
    return [path for path in folder.glob("results/**/history.jsonl") if "latest" not in path.parts and lines(path) > 20]


def begin(folder, command):
    """Returns the process once its clusters are under way, and their directories."""
    (folder / "night.toml").write_text(NIGHT)
    process = start(folder, *COMMANDS[command], "--json")
    clusters = 2 if command in ("series", "list") else 1
    wait(lambda: len(histories(folder)) >= clusters, "the clusters serve", process)
    family = {child.pid for child in psutil.Process(process.pid).children(recursive=True)}
    owners = {path: int((path / "owner").read_text().split("/")[-2]) for path in run_directories.in_use()}
    ours = {path: owner for path, owner in owners.items() if owner in family}
    assert len(ours) == clusters
    return process, ours


@pytest.mark.parametrize(
    ("command", "number"),
    [
        ("series", signal.SIGINT),
        ("list", signal.SIGTERM),
        pytest.param("search", signal.SIGTERM, marks=slow),
        pytest.param("night", signal.SIGTERM, marks=slow),
    ],
)
def test_one_signal_stops_every_run_and_starts_no_other(tmp_path, command, number):
    process, clusters = begin(tmp_path, command)
    process.send_signal(number)
    code, out, err = finish(process)
    assert code in (2, 130), out + err
    assert not any(path.exists() for path in clusters)
    if command in ("series", "list"):
        assert [bool(run["interrupted"]) for run in json.loads(out)["runs"]] == [True, True]


@pytest.mark.parametrize("command", ["night", pytest.param("series", marks=slow), pytest.param("search", marks=slow)])
def test_the_cluster_of_a_killed_worker_is_removed(tmp_path, command):
    process, clusters = begin(tmp_path, command)
    path, worker = next(iter(clusters.items()))
    os.kill(worker, signal.SIGKILL)
    wait(lambda: not path.exists(), "the cluster is removed")
    if command == "night":
        wait(lambda: len(histories(tmp_path)) > 1, "the night goes on", process)
    if command != "series":  # that ends by itself
        process.terminate()
    code, _, err = finish(process)
    assert command == "night" or "A worker process died" in err
    assert command != "series" or "run 1: unknown, interrupted" in err
    assert code != 0
    assert not any(path.exists() for path in clusters)


@slow
@pytest.mark.parametrize("command", ["list", "night"])
def test_workers_remove_their_clusters_if_the_command_is_killed(tmp_path, command):
    process, clusters = begin(tmp_path, command)
    process.kill()
    finish(process)
    wait(lambda: not any(path.exists() for path in clusters), "the clusters are removed")
