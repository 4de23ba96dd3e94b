"""Complete runs on the local backend through the command line, and their cleanup."""

from __future__ import annotations

import json
import platform
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import decode
from raftstorm.harness.backends.local import run_directories
from raftstorm.harness.backends.local.run_processes import run_processes
from tests.command import command
from tests.end_to_end.processes import ROOT, finish, lines, run, run_extended, start, wait

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(platform.system() != "Linux", reason="local processes need Linux"),
]

LOCAL = ["--cluster", "local", "--nodes", "3", "--rate", "60"]
Here = Callable[..., tuple[int, str, str]]


@dataclass
class Machine:
    """An isolated environment without a Docker engine."""

    folder: Path
    environment: Mapping[str, str]

    def run(self, *arguments: str) -> tuple[int, str, str]:
        return run(self.folder, *arguments, environment=self.environment)

    def start(self, *arguments: str) -> subprocess.Popen[str]:
        return start(self.folder, *arguments, environment=self.environment)

    def left(self) -> list[Path]:
        """Return the remaining run directories."""
        return [path for base in self.folder.glob(f"tmp/{run_directories.base().name}") for path in base.iterdir()]

    def run_folder(self, name: str) -> Path:
        return self.folder / "results" / "runs" / name

    def recorded(self, name: str) -> dict[str, Any]:
        recorded: dict[str, Any] = json.loads((self.run_folder(name) / "run.json").read_text())
        return recorded


@contextmanager
def machine_at(folder: Path) -> Iterator[Machine]:
    (folder / "tmp").mkdir()
    machine = Machine(folder, {"DOCKER_HOST": "unix:///nowhere/docker.sock", "TMPDIR": str(folder / "tmp")})
    yield machine
    for left in machine.left():
        run_directories.remove(left)


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[Machine]:
    with machine_at(tmp_path) as machine:
        yield machine


@pytest.fixture
def here(machine: Machine, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Here:
    """Run a command in that environment, in this process."""
    for name, value in machine.environment.items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr(tempfile, "tempdir", None)  # otherwise the cached value is used
    monkeypatch.chdir(machine.folder)

    def do(*arguments: str) -> tuple[int, str, str]:
        return command(*arguments), *capsys.readouterr()

    return do


def test_run_works_without_docker_and_cleans_up_a_killed_run(machine: Machine) -> None:
    history = machine.run_folder("killed") / "history.jsonl"
    process = machine.start("run", *LOCAL, "--time-limit", "60", "--name", "killed")
    wait(lambda: lines(history) > 20, "20 events", process)
    process.kill()
    process.communicate()
    [folder] = machine.left()
    code, out, err = machine.run("run", "--time-limit", "3", "--name", "next", "--json")
    output = json.loads(out.strip().splitlines()[-1])
    assert code in (0, 2), err  # such a short run may not exercise every kind of fault
    assert output["verdict"] != "invalid"
    assert "(--cluster local)" in err.splitlines()[0]
    assert "removed leftovers of a killed run: killed" in err
    recorded = machine.recorded("next")
    assert recorded["options"]["cluster"] == "local"
    assert recorded["engine"].startswith("local processes, Linux")
    assert "trouble" not in recorded
    assert machine.left() == list(run_processes(str(folder))) == []


SCHEDULE = """
[[fault]]
kind = "replace"
at = 1
for = 1
nodes = ["n2"]

[[fault]]
kind = "kill"
at = 3.5
for = 0.5
nodes = ["n1"]
"""


@dataclass
class Kept:
    """A finished run with clock drift and scheduled faults, whose cluster was kept."""

    machine: Machine
    began_ns: int
    code: int
    err: str


@pytest.fixture(scope="module")
def kept(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Kept]:
    with machine_at(tmp_path_factory.mktemp("kept")) as machine:
        (machine.folder / "story.toml").write_text(SCHEDULE)
        requested = ["--drift", "20", "--schedule", "story.toml", "--time-limit", "6", "--seed", "1", "--keep"]
        began_ns = time.monotonic_ns()
        code, _, err = run_extended(
            machine.folder, "run", *LOCAL, *requested, "--name", "kept", environment=machine.environment
        )
        yield Kept(machine, began_ns, code, err)


@pytest.mark.slow
def test_clocks_drift_throughout_the_run(kept: Kept) -> None:
    assert kept.code == 0, kept.err
    recorded = kept.machine.recorded("kept")
    assert "trouble" not in recorded
    assert sorted(round(rate, 1) for rate in recorded["clock_rates"].values()) == [0.8, 1.2, 1.2]
    traces = [path.read_text().splitlines() for path in kept.machine.run_folder("kept").glob("nodes/*/trace.jsonl")]
    assert len(traces) == 3
    for trace in traces:
        result = [json.loads(line)["mono"] for line in trace]
        assert kept.began_ns <= min(result) <= max(result) <= time.monotonic_ns(), "traces use the kernel's clock"


@pytest.mark.slow
def test_lost_node_is_replaced(kept: Kept) -> None:
    """The empty node catches up and responds, and no acknowledged write is lost."""
    assert kept.code == 0, kept.err
    events = decode((kept.machine.run_folder("kept") / "history.jsonl").read_bytes()).events
    lost, back = (event for event in events if event.f == "replace" and event.type is EventType.OK)
    assert lost.evidence["wiped"]["n2"]["files"] > 0
    assert back.evidence["members"] == ["n1", "n2", "n3"]
    written = max(event.log_index or 0 for event in events if event.time < lost.time)
    responses = [event for event in events[back.index :] if event.node == "n2" and event.type is EventType.OK]
    assert any((event.log_index or 0) > written for event in responses)


def test_kept_cluster_runs_until_cleaned(kept: Kept) -> None:
    machine = kept.machine
    [folder] = machine.left()
    ports = {node["name"]: node["port"] for node in machine.recorded("kept")["nodes"]}
    assert f"n1: cd {folder / 'n1'} && $SHELL    client port 127.0.0.1:{ports['n1']}" in kept.err
    # The cluster still commits, so its nodes still reach each other.
    wait(lambda: any(written(port) for port in ports.values()), "a write")
    code, out, err = machine.run("clean")
    assert (code, "removed 1 local cluster: kept" in out) == (0, True), err
    assert machine.left() == list(run_processes(str(folder))) == []


def written(port: int) -> bool:
    request = {"id": 1, "op": "write", "key": "kept", "value": 1, "session": f"s{port}", "seq": 1}
    with socket.create_connection(("127.0.0.1", port), timeout=5) as line, line.makefile("rw") as lines:
        lines.readline()
        print(json.dumps(request), file=lines, flush=True)
        return json.loads(lines.readline())["ok"] is True


def test_sigterm_stops_a_run_cleanly(machine: Machine) -> None:
    history = machine.run_folder("ended") / "history.jsonl"
    process = machine.start("run", *LOCAL, "--time-limit", "300", "--nemesis", "pause", "--name", "ended")
    wait(lambda: lines(history) > 100, "100 events", process)
    process.terminate()
    code, out, err = finish(process)
    assert code == 2, err
    assert "UNKNOWN, interrupted after" in out
    assert "report.html" in out
    assert machine.left() == []


CHANGED = "return 'forty-two' if query[0] == 'r' else self._state.read(query)"
"""A node modification that affects the keys of the register workload."""
WORKLOADS = ("register", "follower-reads")
BEHIND = """
[[fault]]
kind = "partition"
variant = "isolate-one"
at = 0.5
for = 2.5
"""


@pytest.mark.slow
def test_modified_node_and_seeded_bug_are_detected(machine: Machine, here: Here) -> None:
    """Each shows in one workload's reads. The partition guarantees that a follower falls behind."""
    source = machine.folder / "changed"
    shutil.copytree(ROOT / "node_image", source)
    state = source / "replica" / "machine.py"
    text = state.read_text()
    assert "return self._state.read(query)" in text
    state.write_text(text.replace("return self._state.read(query)", CHANGED))
    (machine.folder / "story.toml").write_text(BEHIND)
    requested = [
        "--node-source",
        str(source),
        "--bug",
        "ignore-client-index",
        "--schedule",
        "story.toml",
        "--seed",
        "1",
    ]
    requested += ["--workload", ",".join(WORKLOADS), "--rate", "150", "--time-limit", "5"]
    code, out, err = here("run", *LOCAL, *requested, "--json")
    output = json.loads(out.strip().splitlines()[-1])
    assert (code, output["verdict"]) == (1, "invalid"), err
    found = {name: [each for each in output["anomalies"] if each["checker"].startswith(name)] for name in WORKLOADS}
    assert any("never" in anomaly["kind"] for anomaly in found["register"])
    assert any("process" in anomaly["text"] and anomaly["operations"] for anomaly in found["follower-reads"])
    assert not any("forty-two" in anomaly["text"] for anomaly in found["follower-reads"])
    assert machine.left() == []


def test_node_that_fails_to_start_is_reported(machine: Machine, here: Here) -> None:
    source = machine.folder / "changed"
    shutil.copytree(ROOT / "node_image", source)
    (source / "runtime" / "__main__.py").write_text("raise SystemExit('this node will not start')\n")
    code, _, err = here("run", *LOCAL, "--node-source", str(source))
    assert code == 3
    assert "this node will not start" in err
    assert "Traceback" not in err
    assert machine.left() == []


@pytest.mark.parametrize(
    ("requested", "message"),
    [
        (["--nemesis", "cpu"], "--cluster local cannot do cpu faults"),
        (["--image", "mine"], "--image only applies to containers"),
        (
            ["--tcpdump"],
            "--cluster local cannot do --tcpdump, which captures the nodes' traffic: give --cluster docker.",
        ),
    ],
)
def test_unsupported_options_are_reported(here: Here, requested: list[str], message: str) -> None:
    code, _, err = here("run", *LOCAL, *requested)
    assert (code, err.count("\n")) == (3, 1)
    assert message in err
