"""A stored simulation replays, and says whether it is still the same run."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from raftstorm.harness.run.planning import read_plan
from raftstorm.harness.shrink.replay.planning import plan_replay
from raftstorm.harness.time_travel.reopen_at_anomaly import reopen_request
from raftstorm.results.storage.migration.simulations import migrate_simulator_options
from raftstorm.results.storage.store import RunFolder
from tests.command import command
from tests.released.conftest import releases_with

IDENTICAL = "The simulation is identical to the recording."
DIFFERS = "The simulation differs from the recording."


def replay(name: str, capsys: pytest.CaptureFixture[str]) -> str:
    assert command("replay", name, "--results", "runs") in (0, 1)
    return capsys.readouterr().out


@pytest.fixture
def reworded(stored: Path, capsys: pytest.CaptureFixture[str]) -> Path:
    """A run of today's simulator with another digest, as if another installation had described its faults."""
    assert command("replay", "triggers", "--results", "runs", "--name", "reworded") == 0
    assert DIFFERS in capsys.readouterr().out
    path = Path("runs/reworded/run.json")
    run = json.loads(path.read_text())
    run["simulation"]["digest"] = "0" * 16
    path.write_text(json.dumps(run))
    return path.parent


@pytest.mark.heavy
@releases_with("runs/triggers")
def test_the_records_decide_if_the_digests_differ(reworded: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert IDENTICAL in replay(reworded.name, capsys)


@pytest.mark.heavy
@releases_with("runs/triggers")
@pytest.mark.parametrize("file", ["history.jsonl", "status.jsonl", "nodes/n1/trace.jsonl", "nodes/n2/node.log"])
def test_one_line_less_is_a_difference(reworded: Path, file: str, capsys: pytest.CaptureFixture[str]) -> None:
    path = reworded / file
    path.write_bytes(b"".join(path.read_bytes().splitlines(keepends=True)[:-1]))
    assert DIFFERS in replay(reworded.name, capsys)


@pytest.mark.heavy
@releases_with("runs/triggers")
def test_an_older_simulation_still_confirms_a_fix(stored: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert command("replay", "invalid", "--results", "runs", "--bug", "none", "--jobs", "1") == 0
    output = capsys.readouterr().out
    assert DIFFERS in output
    assert "Gone: " in output


@pytest.mark.heavy
@releases_with("search-that-learned")
def test_a_run_of_the_first_simulator_says_that_it_differs(stored: Path, capsys: pytest.CaptureFixture[str]) -> None:
    output = replay("invalid", capsys)
    assert DIFFERS in output
    assert "the raftstorm version differs: recorded 0.1.0" in output
    assert "need not be fixed" in " ".join(output.split())


@pytest.mark.parametrize(
    ("options", "is_simulated", "migrated"),
    [
        ({}, True, {"final-restart": False}),
        ({"simulator-version": 1, "final-restart": None}, True, {"final-restart": False}),
        ({"simulator-version": 1, "final-restart": True}, True, {"final-restart": True}),
        ({"simulator-version": 2}, True, {}),
        ({}, False, {}),
    ],
)
def test_only_the_first_simulator_had_no_final_restart(options: dict, is_simulated: bool, migrated: dict) -> None:
    assert migrate_simulator_options(options, is_simulated=is_simulated) == migrated


@pytest.mark.parametrize(
    ("version", "nemesis", "recorded", "today"),
    [
        ("0.11.0", "none", "random-faults on", "random-faults off"),
        ("0.3.0", "none", "drawn on", "random-faults off"),
        ("0.3.0", "kill", "drawn on", "random-faults on"),
        ("0.11.0", "kill", "random-faults on", "random-faults on"),
        ("0.12.0", "none", "random-faults on", "random-faults on"),
        ("0.15.0", "none", "run until answer", "run until response"),
    ],
)
def test_a_stored_command_does_what_it_did(
    version: str, nemesis: str, recorded: str, today: str, tmp_path: Path
) -> None:
    options = read_plan({"cluster": "sim", "seed": 1, "nemesis": [nemesis]}).experiment.stored_options()
    commands = [{"event": 9, "at_ns": 5, "do": recorded.split()}]
    simulation = {"asked": options, "findings": [], "by_hand": commands, "stood_ns": 7}
    run = {"format": 1, "version": version, "options": options, "simulation": simulation}
    (tmp_path / "run.json").write_text(json.dumps(run))
    folder = RunFolder(tmp_path)
    assert plan_replay(folder, {}, tmp_path)[0].request.commands[0].words == tuple(today.split())
    assert reopen_request(folder, folder, "", {}).opening.commands[0].do == tuple(today.split())
