"""The plug-ins and pytest examples from a release's manual still run unchanged."""

from __future__ import annotations

import json
import shlex
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.command import RUN_NAME, command
from tests.released.conftest import releases_with

pytestmark = pytest.mark.processes

ENTRY_POINTS = """
[raftstorm.workloads]
my-counters = workload_plug_in:WORKLOAD
[raftstorm.checkers]
quick-reads = checker_plug_in:CHECKER
[raftstorm.faults]
one-processor = fault_plug_in:FAULT
[raftstorm.systems]
pysyncobj = system_plug_in:SYSTEM
"""


def run_with_plug_ins(options: str) -> dict[str, Any]:
    """Returns each checker's verdict. `python -m` finds the plug-ins in the current directory."""
    metadata = Path("examples-1.dist-info")
    metadata.mkdir()
    (metadata / "METADATA").write_text("Metadata-Version: 2.1\nName: examples\nVersion: 1\n")
    if Path("fault_plug_in.py").exists():  # not every release stored the example plug-ins
        (metadata / "entry_points.txt").write_text(ENTRY_POINTS)
    arguments = f"-m raftstorm run --json --nodes 3 --seed 1 --rate 40 --time-limit 4 --name {RUN_NAME} {options}"
    process = subprocess.run([sys.executable, *arguments.split()], capture_output=True, text=True, check=False)
    assert process.returncode in (0, 2), process.stderr  # a busy machine may complete too few operations
    return {row["checker"]: row["verdict"] for row in json.loads(process.stdout.splitlines()[-1])["checkers"]}


@releases_with("workload_plug_in.py")
def test_workload_and_checker(stored: Path) -> None:
    verdicts = run_with_plug_ins("--cluster sim --nemesis none --workload my-counters --checker quick-reads")
    assert verdicts["quick-reads"] == "valid"
    assert {verdict for name, verdict in verdicts.items() if name.startswith("my-counters")} == {"valid"}


@pytest.mark.skipif(sys.platform != "linux", reason="the local backend needs Linux")
@releases_with("server.py", costly=True)
def test_system_and_fault(stored: Path) -> None:
    verdicts = run_with_plug_ins(
        "--cluster local --system pysyncobj --workload register --nemesis one-processor --nemesis-interval 1"
    )
    assert verdicts["register: linearizable"] == "valid"
    events = map(json.loads, Path("results/runs/latest/history.jsonl").read_text().splitlines())
    assert any(event["type"] == "ok" and "one-processor" in event["f"] for event in events)


@pytest.mark.skipif(sys.platform != "linux", reason="the local backend needs Linux")
@releases_with("client_plug_in.py", costly=True)
def test_client_system(stored: Path) -> None:
    verdicts = run_with_plug_ins("--cluster local --system client_plug_in.py --nemesis none")
    assert verdicts["register: linearizable"] == "valid"


@pytest.mark.skipif(sys.platform != "linux", reason="the local backend needs Linux")
@releases_with("one_file.py")
def test_one_file(stored: Path) -> None:
    options = "--cluster local --system one_file.py --param largest=9 --nemesis announce --nemesis-interval 1"
    verdicts = run_with_plug_ins(options)
    assert verdicts["custom: linearizable"] == verdicts["within-bounds"] == "valid"
    events = map(json.loads, Path("results/runs/latest/history.jsonl").read_text().splitlines())
    assert any(event["type"] == "ok" and event["f"] == "announce" for event in events)
    check = [sys.executable, "-m", "raftstorm", "check", "runs/one-file", "--system", "one_file.py"]
    assert subprocess.run(check, capture_output=True, check=False).returncode == 0


@releases_with("adapter.jsonl.xz")
def test_node_protocol(stored: Path) -> None:
    """The simulator sends an adapter the requests that the release sent, and accepts the same responses."""
    adapter = shlex.join([sys.executable, str(Path(__file__).with_name("transcript_adapter.py")), "adapter.jsonl.xz"])
    options = "--seed 2 --nodes 3 --time-limit 8 --rate 20 --keys 1 --workload register --nemesis kill,membership"
    assert command("run", "--node-command", adapter, "--nemesis-interval", "2", *options.split()) == 0


@releases_with("pytest_examples.py", costly=True)
def test_pytest_fixture(stored: Path) -> None:
    Path("pytest.ini").write_text("[pytest]\nraftstorm =\n  cluster=sim\n  nodes=3\n  seed=1\n")
    arguments = [sys.executable, "-m", "pytest", "pytest_examples.py"]
    process = subprocess.run(arguments, capture_output=True, text=True, check=False)
    assert "2 passed" in process.stdout, process.stdout


@pytest.mark.skipif(sys.platform != "linux", reason="the local backend needs Linux")
@releases_with("client_program.py", costly=True)
def test_client_program(stored: Path) -> None:
    verdicts = run_with_plug_ins("--cluster local --nodes 1 --system program_system.py --nemesis none")
    assert verdicts["register: linearizable"] == "valid"
