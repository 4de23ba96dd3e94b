"""Triggers are generated, validated, exported and shrunk like other faults."""

from __future__ import annotations

import json
import re
import shlex
import tomllib
from pathlib import Path
from random import Random
from typing import Any

import pytest

from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.trigger import FAULT, restrict_steps, simpler_steps
from raftstorm.harness.plugins.fault import ClusterView
from raftstorm.harness.plugins.node.trigger_steps import ACTIONS, EVENTS, MESSAGE_KINDS
from raftstorm.harness.schedules import from_timetable, write_script
from raftstorm.harness.simulation.interface import MessageKind
from raftstorm.node_image.raft.log import Log
from tests.command import command
from tests.harness.simulation.triggers.helpers import step, trigger

pytestmark = pytest.mark.usefixtures("in_tmp_path")
VIEW = ClusterView(("n1", "n2", "n3", "n4", "n5"))
SHORT = ("--cluster", "sim", "--nodes", "3", "--workload", "register", "--rate", "20", "--seed", "1")


@pytest.mark.heavy
def test_random_chains_cover_every_event_and_action_and_stay_valid_when_reduced() -> None:
    rng = Random(1)
    chains = [FAULT.plan(variant, VIEW, rng) for variant in ACTIONS for _ in range(40)]
    assert MessageKind.__args__ == MESSAGE_KINDS
    assert {len(chain.steps) for chain in chains} == {2, 3}
    assert {each.on for chain in chains for each in chain.steps} == set(EVENTS)
    assert {each.do for chain in chains for each in chain.steps[1:]} == set(FAULT.variants) == set(ACTIONS)
    for chain in chains:
        [table] = tomllib.loads(write_script(from_timetable((trigger(*chain.describe()["steps"]),))))["fault"]
        assert FAULT.from_schedule({"steps": table["steps"]}, VIEW).steps == chain.steps
        for steps in simpler_steps(table["steps"]):
            FAULT.from_schedule({"steps": steps}, VIEW)
        if steps := restrict_steps(table["steps"], {"n2": "n1", "n4": "n2", "n5": "n3"}):
            FAULT.from_schedule({"steps": steps}, ClusterView(("n1", "n2", "n3")))


@pytest.mark.parametrize(
    ("steps", "message"),
    [
        ([], "at least one step"),
        ([{"on": "commit", "do": "kill"}], "for"),
        ([step("comit", "kill")], "did you mean 'commit'?"),
        ([step("commit", "kill", target="n9")], "'target' of a step has no 'n9'"),
        ([step("commit", "kill", target="peer")], "has no peer"),
        ([step("commit", "kill", only="vote")], "'only' and 'direction' apply to"),
        ([step("commit", "reconfigure")], "needs 'voters'"),
        ([step("commit", "replay", age=11)], "age"),
        ([step("healed", "kill")], "no previous step"),
    ],
)
def test_invalid_steps_are_rejected(steps: list[dict[str, Any]], message: str) -> None:
    with pytest.raises(BadInput, match=re.escape(message)):
        FAULT.from_schedule({"steps": steps}, VIEW)


def test_real_nodes_refuse_triggers(capsys: pytest.CaptureFixture[str]) -> None:
    assert command("run", "--cluster", "local", "--nemesis", "trigger") == 3
    assert "--cluster sim" in capsys.readouterr().err


def fired(run: str) -> list[Any]:
    events = map(json.loads, Path(f"results/runs/{run}/history.jsonl").read_text().splitlines())
    begun = [event for event in events if event["f"] == "trigger" and event["type"] == "ok"]
    return [(event["value"]["steps"], event["evidence"]) for event in begun if event["value"]["action"] == "begin"]


@pytest.mark.heavy
def test_exported_triggers_fire_at_the_same_events() -> None:
    assert command("run", *SHORT, "--time-limit", "10", "--nemesis", "trigger", "--swarm", "--name", "first") == 0
    assert command("schedule", "first", "--operations", "--out", "s.toml") == 0
    arguments = shlex.split(Path("s.toml").read_text().splitlines()[1].removeprefix("# raftstorm "))
    assert command(*arguments, "--name", "second") == 0
    assert fired("first")
    assert fired("second") == fired("first")


@pytest.mark.processes
def test_shrinking_removes_needless_steps_and_settings(monkeypatch: pytest.MonkeyPatch) -> None:
    merge = Log.merge

    def reject_duplicates(self: Log, previous_index: int, previous_term: int, entries: Any) -> Any:
        assert previous_index >= self.committed
        return merge(self, previous_index, previous_term, entries)

    monkeypatch.setattr(Log, "merge", reject_duplicates)
    steps = (
        step("commit", "duplicate", target="all", only="timeout_now"),
        step("commit", "replay", 1.0, target="all", age=0.5, skip=1),
        step("commit", "slow-disk"),
    )
    Path("s.toml").write_text(write_script(from_timetable((trigger(*steps, at_s=1.0, until_s=2.5),))))
    options = ("--time-limit", "2.5", "--node-settings", "max_pending=500")
    assert command("run", *SHORT, *options, "--schedule", "s.toml", "--name", "r") == 1
    assert command("shrink", "r", "--jobs", "1") == 0
    text = Path("results/runs/r-small/schedule.toml").read_text()
    [fault] = tomllib.loads(text)["fault"]
    assert fault["steps"] == [step("commit", "replay", 1.0, target="all", age=0.5)]
    assert "--node-settings" not in text
