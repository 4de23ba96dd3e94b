"""Protocol windows are counted without changing a run, and focused triggers interrupt them."""

from __future__ import annotations

import json
import tomllib
from random import Random

import pytest

from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.focused_trigger import FocusedTrigger
from raftstorm.harness.nemesis.trigger import FAULT
from raftstorm.harness.nemesis.variant_subset import VariantSubset
from raftstorm.harness.plugins.fault import ClusterView
from raftstorm.harness.plugins.node.trigger_steps import FOCUS_ACTIONS, FOCUSES, PROTOCOLS
from raftstorm.harness.schedules import from_timetable, write_script
from raftstorm.harness.simulation.simulate import simulate
from raftstorm.harness.simulation.triggers.windows import WINDOWS
from tests.command import command
from tests.harness.simulation.triggers.helpers import fired_steps, plan, step, trigger

VIEW = ClusterView(("n1", "n2", "n3"))
LIGHT = {"rate": 15, "final_restart": False, "node_settings": "snapshot_every_entries=4,trailing_entries=1"}


def test_every_window_is_tracked() -> None:
    assert WINDOWS.keys() == PROTOCOLS.keys()


@pytest.mark.heavy
def test_tracking_does_not_change_a_run() -> None:
    plain, tracked = (
        simulate(plan(nemesis="kill", nemesis_interval=1, **LIGHT), track_windows=track) for track in (False, True)
    )
    assert plain.digest == tracked.digest
    assert not plain.windows
    assert tracked.windows["recovery"]


@pytest.mark.heavy
@pytest.mark.parametrize(("isolated", "diverges"), [("leader", True), ("follower", False)])
def test_only_a_deposed_leader_installs_over_a_divergent_log(isolated: str, diverges: bool) -> None:
    steps = step("commit", "isolate", 2.0, node=isolated), step("applied", "burst"), step("snapshot-install", "power")
    simulated = simulate(plan(trigger(*steps), **LIGHT))
    assert [each["do"] for each in fired_steps(simulated)] == ["isolate", "burst", "power"]
    assert simulated.windows["snapshot-install:crash"] == 1
    assert simulated.windows["divergent-install:crash"] == diverges
    assert not simulated.findings


def test_a_crash_after_the_window_does_not_count() -> None:
    steps = step("commit", "isolate", 2.0, node="follower"), step("snapshot-install", "power", after=0.3)
    simulated = simulate(plan(trigger(*steps), **LIGHT))
    assert len(fired_steps(simulated)) == 2
    assert not simulated.windows["snapshot-install:crash"]


@pytest.mark.heavy
@pytest.mark.parametrize(
    "focus", ["joint-configuration:leader-change", "member-removed:membership-change", "log-repair:late-message"]
)
def test_a_focused_run_reaches_its_window(focus: str) -> None:
    simulated = simulate(
        plan(nemesis="trigger", nemesis_interval=2, focus=focus, seed=2, time_limit=10, rate=15, final_restart=False)
    )
    assert simulated.windows[focus]
    assert not simulated.findings


@pytest.mark.heavy
@pytest.mark.usefixtures("in_tmp_path")
def test_a_focused_run_replays_without_further_options(capsys: pytest.CaptureFixture[str]) -> None:
    options = "--cluster sim --nodes 3 --workload register --nemesis trigger --rate 10 --time-limit 3 --seed 1"
    command("run", *options.split(), "--no-final-restart", "--focus", "recovery:crash", "--name", "focused")
    command("replay", "focused", "--json")
    assert json.loads(capsys.readouterr().out.splitlines()[-1])["replay"]["identical"]


@pytest.mark.heavy
def test_focused_chains_can_be_stored_as_schedules() -> None:
    kind, rng = FocusedTrigger(FAULT, tuple(FOCUSES)), Random(1)
    for focus, (window, _) in [*FOCUSES.items()] * 3:
        chain = kind.plan(focus, VIEW, rng)
        assert window in [each.on for each in chain.steps[1:]]
        [table] = tomllib.loads(write_script(from_timetable((trigger(*chain.describe()["steps"]),))))["fault"]
        assert FAULT.from_schedule({"steps": table["steps"]}, VIEW).steps == chain.steps


def test_focused_chains_use_only_what_an_adapter_supports() -> None:
    supported = ("kill", "isolate", "drop")
    kind, rng = FocusedTrigger(VariantSubset(FAULT, supported), tuple(FOCUSES)), Random(1)
    for focus in FOCUSES:
        chain = kind.plan(focus, VIEW, rng)
        if FOCUSES[focus][0] in [each.on for each in chain.steps]:
            assert {each.do for each in chain.steps} <= {*supported, *FOCUS_ACTIONS}
        else:
            assert chain.steps[0].do in supported


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"focus": "candidacy:crush"}, "candidacy:crash"),
        ({"focus": "candidacy:crash", "nemesis": "kill"}, "add trigger to --nemesis"),
    ],
)
def test_invalid_focus(options: dict[str, str], message: str) -> None:
    with pytest.raises(BadInput, match=message):
        plan(**options)
