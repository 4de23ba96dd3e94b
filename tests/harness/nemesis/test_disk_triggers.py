"""Triggers at single disk calls, in one run of the bundled node on local faulty disks."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from raftstorm.checkers.faults.effects import Effect
from raftstorm.harness.nemesis import load_kinds
from raftstorm.harness.nemesis.variant_subset import without_effects
from raftstorm.harness.run.real.crash_points import read_crash_points
from tests.harness.nemesis.test_disks_on_nodes import needs_faulty_disks

ACTIONS = ("stall", "power", "eio", "kill", "enospc", "pause", "terminate")
STEP = "{{on = 'disk {} wal-*', node = 'n{}', do = '{}', for = 0.3}}"


def test_a_kind_can_be_limited_to_its_harmless_variants():
    kinds = load_kinds(["disk", "replace", "kill"])
    unwanted = {Effect.DAMAGES_FILES, Effect.REPLACES_NODE}
    shapes = {name.rpartition("-")[0] for name in without_effects(kinds["disk"], unwanted).variants}
    assert shapes == {"slow", "full", "write-fails", "sync-fails", "read-fails"}
    assert without_effects(kinds["replace"], unwanted) is None
    assert without_effects(kinds["kill"], unwanted) is kinds["kill"]


@pytest.mark.slow
@pytest.mark.processes
@needs_faulty_disks
def test_every_action_meets_the_call_that_the_step_waited_for(tmp_path):
    steps = [
        STEP.format("write" if action == "enospc" else "sync", 1 + number % 3, action)
        for number, action in enumerate(ACTIONS)
    ]
    schedule = tmp_path / "schedule.toml"
    schedule.write_text(f"[[fault]]\nkind = 'trigger'\nat = 0.5\nuntil = 19\nsteps = [{', '.join(steps)}]\n")
    options = "--cluster local --nodes 3 --time-limit 20 --rate 30 --sync-delay 10ms --name one"
    command = [Path(sys.executable).with_name("raftstorm"), "run", *options.split(), "--schedule", schedule]
    result = subprocess.run([*command, "--results", tmp_path], capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr

    [history] = tmp_path.glob("one/history*")
    events = [json.loads(line) for line in history.read_text().splitlines()]
    faults = [event for event in events if event.get("fault") and event["type"] == "ok"]
    evidence = {(event["fault"], event["value"]["action"]): event["evidence"] for event in faults}
    [fired] = [each["steps"] for each in evidence.values() if "steps" in each]
    steps = dict(zip(ACTIONS, fired, strict=True))
    for action in ("stall", "power", "eio", "enospc"):
        step = steps[action]
        assert evidence[step["fault"], "begin"][step["node"]]["point"] == step["point"]
    assert evidence[steps["stall"]["fault"], "end"]["n1"]["slowest_sync_s"] >= 0.008
    assert evidence[steps["power"]["fault"], "begin"]["n2"]["semantics"] == "posix", "the schedule names none"
    assert {event["value"]["semantics"] for event in faults if "steps" in event["value"]} == {"posix"}
    seen = {(each.node, each.point) for each in read_crash_points(tmp_path / "one")}
    assert {(step["node"], step["point"]) for step in fired} <= seen
