"""Tests `run --schedule` validation and the export by `raftstorm schedule`."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from raftstorm.harness.run.planning import build_experiment, read_plan
from tests.command import command
from tests.paths import manual_page
from tests.spans import span

SECOND = 1_000_000_000
RUN = {
    "options": {"workload": ["register"], "nodes": 3, "time-limit": 20.0, "bug": "ack-before-sync", "keep": True},
    "phases": [{"name": "main", "begin": 2 * SECOND, "end": 22 * SECOND}],
}
PAUSE = {"action": "begin", "kind": "pause", "variant": "leader", "targets": ["n2"]}
EVENTS: list[dict[str, Any]] = [
    {"time": 2.5, "process": 0, "type": "invoke", "f": "cas", "key": "r0", "value": [None, 1]},
    {"time": 2.7, "process": 0, "type": "ok", "f": "cas", "key": "r0", "value": [None, 1]},
    {"time": 3, "process": "nemesis", "type": "invoke", "f": "pause", "fault": "f1", "value": PAUSE},
    {"time": 3.25, "process": "nemesis", "type": "ok", "f": "pause", "fault": "f1", "value": PAUSE},
    {
        "time": 5,
        "process": "nemesis",
        "type": "invoke",
        "f": "pause",
        "fault": "f1",
        "value": PAUSE | {"action": "end"},
    },
    {"time": 6, "process": 13, "type": "invoke", "f": "read", "key": "r0", "value": None, "read": "lease"},
    {"time": 23, "process": 1, "type": "invoke", "f": "read", "key": "r0", "value": None, "read": "lease"},
]


pytestmark = pytest.mark.usefixtures("in_tmp_path")


def record(run: dict[str, Any], events: list[dict[str, Any]]) -> None:
    folder = Path("results/runs/made")
    folder.mkdir(parents=True)
    (folder / "run.json").write_text(json.dumps(run))
    lines = [json.dumps(event | {"index": at, "time": int(event["time"] * SECOND)}) for at, event in enumerate(events)]
    (folder / "history.jsonl").write_text("".join(f"{line}\n" for line in lines))


@pytest.mark.parametrize(
    ("text", "options", "sentence"),
    [
        ('kind = "kill"\nnodes = ["n6"]', [], "at [[fault]] 1 (line 1): there is no node 'n6'"),
        ('kind = "kill"\nnodes = ["n5"]', ["--nodes", "3"], "there is no node 'n5': the nodes are n1, n2, n3."),
        ('kind = "kill"\nvariant = "all"', ["--time-limit", "2"], "it ends at 3 s, but the main phase at 2 s"),
        (
            'kind = "kill"\nvariant = "all"\n[[operation]]\nat = 1\nprocess = 0\nf = "read"\nkey = "f0"',
            ["--workload", "register"],
            "at [[operation]] 1 (line 6): no workload of this run has operations on the key 'f0'.",
        ),
    ],
)
def test_an_invalid_schedule_is_rejected(
    text: str, options: list[str], sentence: str, capsys: pytest.CaptureFixture[str]
) -> None:
    Path("s.toml").write_text(f"[[fault]]\nat = 1\nfor = 2\n{text}\n")
    Path("e.toml").write_text('schedule = "s.toml"\n')
    for arguments in (["--schedule", "s.toml"], ["e.toml"]):
        assert command("run", *arguments, *options) == 3
        message = capsys.readouterr().err.strip()
        assert sentence in message
        assert len(message.splitlines()) == 1
    assert not Path("results").exists()


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("head", "value", "warns"),
    [
        ("", "", True),
        ("", "value_json = 'null'", False),
        ("# A schedule of format 1, written by raftstorm 0.2.0", "", False),
    ],
)
def test_a_write_without_a_value_runs(head: str, value: str, warns: bool, capsys: pytest.CaptureFixture[str]) -> None:
    Path("s.toml").write_text(f'{head}\n[[operation]]\nat = 0.5\nprocess = 0\nf = "write"\nkey = "r0"\n{value}\n')
    options = "--cluster sim --nodes 3 --seed 1 --time-limit 1 --workload register --schedule s.toml"
    assert command("run", *options.split()) == 2  # one operation is too few for a verdict
    assert ("(line 2): the write has no 'value'" in capsys.readouterr().err) == warns


def test_the_schedule_determines_the_fault_kinds() -> None:
    Path("s.toml").write_text('[[fault]]\nat = 1\nfor = 2\nkind = "kill"\nvariant = "all"\n')
    assert build_experiment({"schedule": "s.toml", "nemesis": "clock,pause"}).nemesis == ("kill",)


def test_an_exported_schedule_is_valid() -> None:
    record(RUN, EVENTS)
    assert command("schedule", "made", "--operations", "--out", "s.toml") == 0
    text = Path("s.toml").read_text().splitlines()
    options = "--workload register --nodes 3 --time-limit 20.0 --bug ack-before-sync"
    assert text[:2] == ["# The run made. This command replays it:", f"# raftstorm run --schedule s.toml {options}"]
    script = read_plan({"schedule": "s.toml", "workload": "register", "nodes": 3, "time-limit": 20.0}).script
    assert script is not None
    assert script.spans == [span(1.25, 3.0, "pause", exact={"nodes": ["n2"]}, id="f1")]
    operations = [(operation.process, operation.f, operation.value, operation.read) for operation in script.operations]
    assert operations == [(0, "cas", [None, 1], None), (13, "read", None, "lease")]
    assert [operation.time for operation in script.operations] == [SECOND // 2, 4 * SECOND]


def test_operations_are_written_only_on_request(capsys: pytest.CaptureFixture[str]) -> None:
    record(RUN, EVENTS)
    assert command("schedule", "made") == 0
    written = capsys.readouterr().out
    assert "[[fault]]  # f1 leader" in written
    assert "[[operation]]" not in written


def test_a_run_that_was_killed_began_with_its_first_operation(capsys: pytest.CaptureFixture[str]) -> None:
    record({"options": RUN["options"]}, EVENTS)
    assert command("schedule", "made") == 0
    assert "at = 0.75\nuntil = 2.5\n" in capsys.readouterr().out


def test_a_run_without_faults_is_reported(capsys: pytest.CaptureFixture[str]) -> None:
    record(RUN, EVENTS[:2])
    assert command("schedule", "made") == 3
    assert "No fault took effect in made, so there is nothing to write" in capsys.readouterr().err


def test_the_documented_example_is_valid() -> None:
    text = (manual_page("schedules.md")).read_text()
    Path("s.toml").write_text(text.split("```toml\n")[1].split("```")[0])
    script = read_plan({"schedule": "s.toml"}).script
    assert script is not None
    assert script.kinds == ("clock", "kill", "partition")
    assert len(script.operations) == 3


def test_the_export_includes_a_fault_after_the_time_limit_and_the_final_restart() -> None:
    late = [event | {"time": event["time"] + 20} for event in EVENTS[2:4]]
    phases = [{"name": "main", "begin": 2 * SECOND, "end": 24 * SECOND}]
    phases += [{"name": "restarting all nodes", "begin": 25 * SECOND, "end": 26 * SECOND}]
    record(RUN | {"phases": phases}, [*EVENTS[:2], *late])
    assert command("schedule", "made", "--out", "s.toml") == 0
    assert {"--final-restart", "21.25"} <= {*Path("s.toml").read_text().split()}
    script = read_plan({"schedule": "s.toml", "time-limit": 21.25, "cluster": "sim"}).script
    assert [(fault.fault.kind, fault.at_s, fault.until_s) for fault in script.spans] == [("pause", 21, 21.25)]
