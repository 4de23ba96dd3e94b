"""Triggers of real nodes, in virtual time against a fake cluster whose servers log at given times."""

import re
from dataclasses import dataclass, field, replace

import pytest

from raftstorm.checkers.checker import Recording
from raftstorm.checkers.coverage.fault_coverage import FaultCoverage
from raftstorm.checkers.history import History
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis import Heal, Inject, Nemesis, load_kinds
from raftstorm.harness.plugins.node.capabilities import Evidence, NodeEvent
from raftstorm.harness.run.planning import read_plan
from raftstorm.harness.schedules import script_from_history
from raftstorm.harness.world.virtual import VirtualWorld
from tests.harness.nemesis.fakes import FakeCluster, FakeRecorder
from tests.harness.nemesis.test_nemesis import Stage

RECOVERY_S = 1.0


@dataclass
class LoggingCluster(FakeCluster):
    lines: list = field(default_factory=list)
    """Each is the time in seconds, the node, and the text or the crash point."""
    frozen: set = field(default_factory=set)

    @property
    def capabilities(self):
        return replace(super().capabilities, triggers=self)

    async def wait(self, name, step, stop, *, freeze):
        for at_s, node, text in self.lines:
            left_s = at_s - self.world.now() / 1e9
            matches = text not in step.other_than if step.disk_call else re.search(step.pattern, text)
            if node == name and left_s > 0 and matches:
                if await self.world.wait(stop, left_s):
                    return None
                self.frozen |= {name} if freeze else set()
                await self.world.sleep(0.001)
                return NodeEvent(name, {"point" if step.disk_call else "line": text}, (1,) if freeze else ())
        await stop
        return None

    async def thaw(self, event):
        if event.frozen:
            self.frozen.discard(event.node)
            self.stopped.discard(event.node)  # SIGCONT also ends a pause

    async def kill(self, names):
        self.calls.append(f"kill {' '.join(names)}{' frozen' if self.frozen >= set(names) else ''}")
        return await super().kill(names)

    async def restart(self, names, *, prove=True):
        self.calls.append(f"start {' '.join(names)} at {self.world.now() / 1e9:.0f}")
        self.down -= set(names)
        await self.world.sleep(RECOVERY_S)
        return Evidence(effective=not self.down & set(names))

    async def resume(self, names):
        assert self.stopped >= set(names), "the pause was cut short"
        self.frozen -= set(names)
        return await super().resume(names)


def play(lines, *script):
    world = VirtualWorld(0)
    cluster, recorder = LoggingCluster(world, lines=lines), FakeRecorder(world)
    kinds = load_kinds(["partition", "kill", "pause", "trigger"])
    stage = Stage(world, cluster, recorder, Nemesis(world, kinds, cluster.capabilities, recorder, cluster.statuses))
    stage.play(*sorted(script, key=lambda timed: timed[0]))
    assert not cluster.frozen
    return stage


def trigger(fault, *steps, until=10.0, **details):
    tables = [{"on": "log vote", "do": "kill", "for": 2.0} | step for step in steps or [{}]]
    return (0.0, Inject("trigger", id=fault, exact={"steps": tables, **details})), (until, Heal(fault))


def actions(stage):
    begun = (event for event in stage.recorder.events if event.type == "ok" and event.value["action"] == "begin")
    return [(event.f, *event.value["targets"]) for event in begun if "triggered_by" in event.value]


def test_the_action_is_an_ordinary_fault_on_the_frozen_server():
    stage = play([(1, "n2", "nothing"), (2, "n3", "cast a vote"), (3, "n2", "vote")], *trigger("f1"))
    assert stage.recorder.lines == ["f1 begin ok", "f1-1 begin ok", "f1-1 end ok", "f1 end ok", "heal ok"]
    assert stage.recorder.events[1].evidence == {"node": "n3", "line": "cast a vote", "fault": "f1-1"}
    assert [call for call in stage.cluster.calls if " " in call] == ["kill n3 frozen", "start n3 at 4"]
    effects = {event.fault: event.effects for event in stage.recorder.events if event.fault}
    assert effects == {"f1": [], "f1-1": ["stops-process"]}


@pytest.mark.parametrize(
    ("steps", "expected"),
    [
        ([{}], [("kill", "n1")]),
        ([{"do": "pause"}], [("pause", "n1")]),
        ([{"node": "n3"}], [("kill", "n3")]),
        ([{"node": "follower", "target": "leader"}], [("kill", "n1")]),
        ([{"target": "others"}], [("kill", "n2", "n3", "n4", "n5")]),
        ([{"do": "isolate", "node": "n3"}], [("partition", "n1", "n2", "n3", "n4", "n5")]),
        ([{}, {"on": "healed", "do": "pause"}], [("kill", "n1"), ("pause", "n1")]),
        ([{}, {"on": "applied", "target": "n5"}], [("kill", "n1"), ("kill", "n5")]),
        ([{}, {"node": "same"}], [("kill", "n1"), ("kill", "n1")]),
    ],
)
def test_steps_choose_their_nodes(steps, expected):
    lines = [(1, "n1", "vote"), (1, "n2", "vote"), (2, "n3", "vote"), (3.5, "n1", "vote")]
    assert actions(play(lines, *trigger("f1", *steps))) == expected


def test_an_action_takes_a_healing_node_and_the_healing_resumes_after_it():
    kill = (0.5, Inject("kill", id="f2", exact={"nodes": ["n2"]})), (1.0, Heal("f2"))
    stage = play([(1.4, "n2", "vote")], *trigger("f1", {"for": 4.0}), *kill)
    assert [call for call in stage.cluster.calls if " " in call][1:] == [
        "start n2 at 1", "kill n2 frozen", "start n2 at 5", "start n2 at 6",
    ]  # fmt: skip
    assert not [line for line in stage.recorder.lines if "fail" in line]


@pytest.mark.parametrize(("kind", "details"), [("kill", {"nodes": ["n2"]}), ("partition", {"groups": [["n2"]]})])
def test_a_step_can_wait_for_the_node_that_was_absent_when_its_trigger_began(kind, details):
    (_, begin), end = trigger("f1", {"node": "absent"})
    outage = (0.0, Inject(kind, id="f2", exact=details)), (1.0, Heal("f2"))
    stage = play([(3, "n1", "vote"), (4, "n2", "vote")], (0.5, begin), end, *outage)
    assert actions(stage) == [("kill", "n2")]


def test_a_node_that_another_fault_has_just_paused_stays_paused():
    pause = (0.9995, Inject("pause", id="f2", exact={"nodes": ["n2"]})), (3.0, Heal("f2"))
    assert actions(play([(1, "n2", "vote"), (5, "n2", "vote")], *trigger("f1"), *pause)) == [("kill", "n2")]


def test_two_triggers_on_one_line_take_the_node_once():
    stage = play([(1, "n2", "vote")], *trigger("f1", {"do": "pause"}), *trigger("f2"))
    assert actions(stage) == [("pause", "n2")]


@pytest.mark.parametrize(
    ("steps", "expected"), [(1, [["sync a"], ["sync b"]]), (2, [["sync a", "sync b"]]), (3, [["sync a", "sync b"]] * 2)]
)
def test_crash_points_are_repeated_only_after_a_trigger_has_run_out_of_them(steps, expected):
    calls = [(start_s + at_s, "n2", f"sync {file}") for start_s in (0, 20) for at_s, file in enumerate("aaabbb", 1)]
    chain = [{"on": "disk sync", "for": 0.1}] * steps
    (_, second), second_end = trigger("f2", *chain, until=30.0)
    stage = play(calls, *trigger("f1", *chain), (20.0, second), second_end)
    fired = [event.evidence["steps"] for event in stage.recorder.events if "steps" in (event.evidence or {})]
    assert [[step["point"] for step in each] for each in fired] == expected


def test_the_end_of_a_trigger_heals_its_action():
    stage = play([(1, "n2", "vote")], *trigger("f1", {"for": 60.0}, until=3.0))
    assert "start n2 at 3" in stage.cluster.calls


@pytest.mark.parametrize(("optional", "verdict"), [(False, "unknown"), (True, "valid")])
def test_a_trigger_that_never_fires_is_reported(optional, verdict):
    stage = play([], *trigger("f1", optional=optional))
    assert stage.recorder.lines == ["f1 begin fail no-effect", "heal ok"]
    result = FaultCoverage().check(
        Recording(history=History(stage.recorder.events), requested_faults=["trigger"]), None
    )
    assert result.verdict == verdict
    assert result.details["warnings"] == ["A trigger did not fire, waiting for 'log vote'."]


def test_a_replay_repeats_the_trigger_and_not_its_action():
    begin, end = trigger("f1", optional=True)
    history = History(play([(4, "n2", "vote")], begin, end).recorder.events)
    [span] = script_from_history(history, begins_ns=0, ends_ns=20 * 10**9).spans
    assert (span.fault.kind, span.at_s, span.until_s) == ("trigger", 0, 10)
    assert span.fault.exact == {"steps": begin[1].exact["steps"]}


def plan_for(tmp_path, cluster, on, do, copies=1):
    table = f"[[fault]]\nkind = 'trigger'\nat = 1\nuntil = 2\nsteps = [{{on = '{on}', do = '{do}', for = 1}}]\n"
    (tmp_path / "schedule.toml").write_text(table * copies)
    return read_plan({"cluster": cluster, "schedule": str(tmp_path / "schedule.toml")})


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("local", "log (", "kill"), "is not a regular expression"),
        (("local", "log ", "kill"), "'on' of a step"),
        (("local", "commit", "kill"), "Only the simulator can wait for 'commit'"),
        (("local", "elected", "drop"), "Only the simulator has the action 'drop'"),
        (("local", "elected", "kill", 17), "more than 16 triggers at 1 s"),
        (("local", "disk open", "kill"), "the call of a disk event"),
        (("local", "elected", "clock"), "The action 'clock' of a trigger is invalid"),
        (("sim", "disk sync", "kill"), "Only real nodes can wait for 'disk sync'"),
        (("sim", "elected", "eio"), "Only real nodes have the action 'eio'"),
        (("sim", "log vote", "kill"), "Simulated nodes have no log"),
    ],
)
def test_a_step_that_cannot_run_is_refused(tmp_path, arguments, message):
    with pytest.raises(BadInput, match=message):
        plan_for(tmp_path, *arguments)


def test_real_nodes_have_no_random_triggers(tmp_path):
    assert set(plan_for(tmp_path, "local", "elected", "isolate").kinds) == {"trigger", "partition"}
    assert set(plan_for(tmp_path, "local", "elected", "hold").kinds) == {"trigger", "packets"}
    with pytest.raises(BadInput, match="give a trigger its 'steps'"):
        read_plan({"cluster": "local", "nemesis": "trigger"})
