"""A copy of each release's bundled node still works as `--node-source`."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.sampling import slow_after

pytestmark = pytest.mark.processes

REPOSITORY = Path(__file__).parents[2]


@pytest.fixture(params=slow_after(1, ["485d4cf", "07b4c14", "eebfded9", "4354899c"]), autouse=True)
def released_node(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Extracts the release's node from the Git history to ./node."""
    command = ["git", "-C", REPOSITORY, "archive", "--prefix=node/", f"{request.param}:node_image"]
    archive = subprocess.run(command, capture_output=True, check=False)
    if archive.returncode:
        pytest.skip(f"this checkout does not contain commit {request.param}")
    subprocess.run(["tar", "-x", "-C", tmp_path], input=archive.stdout, check=True)
    monkeypatch.chdir(tmp_path)


def run(options: str) -> str:
    """Returns the verdict of a run of the copy."""
    command = f"-m raftstorm run --json --node-source node --nodes 3 --seed 1 --rate 50 --workload register {options}"
    process = subprocess.run([sys.executable, *command.split()], capture_output=True, text=True, check=False)
    assert process.returncode in (0, 1, 2), process.stderr
    return str(json.loads(process.stdout.splitlines()[-1])["verdict"])


def test_simulation_with_faults_is_valid() -> None:
    # Users may import by the deployed name, and this module has been renamed since.
    with Path("node/driver/node.py").open("a") as module:
        module.write("import node_image.replica.answers\n")
    assert run("--cluster sim --nemesis kill,partition --nemesis-interval 2 --time-limit 10") == "valid"


def test_simulation_finds_an_injected_bug() -> None:
    assert run("--cluster sim --nemesis kill --nemesis-interval 1 --time-limit 10 --bug never-sync") == "invalid"


@pytest.mark.skipif(sys.platform != "linux", reason="the local backend needs Linux")
def test_local_processes_serve_requests() -> None:
    assert run("--cluster local --nemesis none --time-limit 2") != "invalid"  # a busy machine may make it unknown
    events = map(json.loads, Path("results/runs/latest/history.jsonl").read_text().splitlines())
    assert any(event["type"] == "ok" and event["f"] == "write" for event in events)
