"""Conditions on a sharded cluster and on triggers, in virtual time with scripted events."""

from types import SimpleNamespace

import pytest

from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.harness.driver.conditions import ClusterConditions
from raftstorm.harness.driver.load.workload_mix import WorkloadMix
from raftstorm.harness.nemesis.commands import Heal, Inject
from raftstorm.harness.nemesis.program import Episode, Until
from raftstorm.harness.plugins.workload import WorkloadOptions
from raftstorm.harness.run.planning import prepare_plan
from raftstorm.harness.schedules import from_timetable
from raftstorm.harness.schedules.episodes import in_a_row
from raftstorm.harness.world.virtual import VirtualWorld
from tests.spans import span

NODES = ["n1", "n2", "n3"]


def seconds_until_healed(fault, faults, leaders_at=lambda second: {}):
    """n2 serves a write each second. `faults` has the id and the value of what the nemesis records at some seconds."""
    world, sent_s = VirtualWorld(0), {}

    def claims():
        leaders = leaders_at(world.now() / 1e9).items()
        return {(group, node) for group, nodes in leaders for node in nodes.split()}

    monitor = SimpleNamespace(view=dict, claims=claims, poll_faster=lambda seconds: None)
    player = ClusterConditions(world, monitor, lambda command: sent_s.setdefault(type(command), world.now() / 1e9))

    def record(**fields):
        for type in (EventType.INVOKE, EventType.OK):
            player.observe(Event(index=0, time=world.now(), type=type, **fields))

    async def main():
        playing = world.spawn(player.play(from_timetable((fault,)).program()), name="schedule")
        for second in range(1, 90):
            await world.sleep(1)
            record(process=0, f="write", value=1, node="n2")
            if second in faults:
                record(process=NEMESIS, f="any", fault=faults[second][0], value=faults[second][1], effects=["any"])
        playing.cancel()

    world.run(main())
    return round(sent_s[Heal])


@pytest.mark.parametrize(("group", "expected_s"), [({"group": "a"}, 10), ({}, 5)])
def test_an_isolated_leader_returns_once_its_group_has_failed_over_although_every_node_leads(group, expected_s):
    def leaders_at(second):
        return {"a": "n1" if second < 10 else "n2", "b": "n2", "c": "n3", "d": "n1" if second < 5 else "n3"}

    fault = span(0, 0.1, "partition", "isolate-leader", end_when=Until(2, new_leader=True, timeout_s=70))
    begun = {"action": "begin", "targets": NODES, "groups": [NODES[:1], NODES[1:]], **group}
    assert seconds_until_healed(fault, {1: ("f1", begun)}, leaders_at) == expected_s


def test_a_leader_that_was_already_replaced_needs_no_second_successor():
    fault = span(0, 0.1, "kill", "leader", end_when=Until(2, new_leader=True, timeout_s=70))
    faults = {1: ("f1", {"action": "begin", "targets": ["n1"]})}
    assert seconds_until_healed(fault, faults, lambda second: {"a": "n1 n2" if second < 1 else "n2"}) == 3


@pytest.mark.parametrize(("actions", "expected_s"), [([], 3), ([(2, 9)], 12), ([(2, 9), (11, 20)], 20)])
def test_a_trigger_stays_armed_for_each_step_and_lets_its_actions_finish(actions, expected_s):
    fault = span(0, 0.1, "trigger", exact={"steps": [{}, {}]}, end_when=Until(fired=True, timeout_s=3))
    faults = {
        second: (f"f1-{number}", {"action": action, "triggered_by": "f1"})
        for number, seconds in enumerate(actions, start=1)
        for second, action in zip(seconds, ("begin", "end"), strict=True)
    }
    assert seconds_until_healed(fault, faults) == expected_s


@pytest.mark.parametrize(
    ("cas_at", "cas_key", "expected_s"),
    [({1, 2, 3}, "r0", 10), ({4, 8, 13}, "r0", 13), ({1, 2}, "r0", 17), ({1, 2, 3}, "other", 10)],
)
def test_a_short_schedule_goes_on_for_a_while_until_the_run_has_enough_operations(cas_at, cas_key, expected_s):
    plan, _ = prepare_plan({"cluster": "sim", "workload": ["register"]})
    shortfall = WorkloadMix(plan.workloads, plan.experiment, WorkloadOptions()).shortfall()
    world = VirtualWorld(0)
    monitor = SimpleNamespace(view=dict, claims=set, leadership=SimpleNamespace(group_statuses=dict))
    player = ClusterConditions(world, monitor, lambda command: None)

    async def serve():
        for second in range(1, 90):
            await world.sleep(1)
            for f, key in [("read", "r0"), ("write", "r0"), *([("cas", cas_key)] if second in cas_at else [])]:
                for type in (EventType.INVOKE, EventType.OK):
                    event = Event(index=0, time=world.now(), type=type, process=0, f=f, key=key, value=1, node="n1")
                    player.observe(event)
                    shortfall.observe(event)

    async def main():
        serving = world.spawn(serve(), name="clients")
        await player.play([], shortfall.remains)
        serving.cancel()
        return round(world.now() / 1e9)

    assert world.run(main()) == expected_s


def test_a_short_schedule_does_not_wait_for_what_only_the_final_reads_do():
    plan, _ = prepare_plan({"cluster": "sim", "workload": ["queue"]})
    shortfall = WorkloadMix(plan.workloads, plan.experiment, WorkloadOptions()).shortfall()
    remained = []
    for f in ("enqueue", "dequeue") * 10:
        for type in (EventType.INVOKE, EventType.OK):
            shortfall.observe(Event(index=0, time=0, type=type, process=0, f=f, key="queue0", value=1, node="n1"))
        remained.append(shortfall.remains())
    assert remained == [True] * 19 + [False]


@pytest.mark.parametrize(("effect", "expected_s"), [("stops-process", 20), ("restarts-process", 7)])
def test_an_outage_lasts_until_a_slow_stop_is_over_but_not_for_a_fault_that_may_need_its_end(effect, expected_s):
    world, sent_s = VirtualWorld(0), {}
    monitor = SimpleNamespace(view=dict, claims=set, leadership=SimpleNamespace(group_statuses=dict))
    player = ClusterConditions(world, monitor, lambda command: sent_s.setdefault(type(command), world.now() / 1e9))
    script = from_timetable((span(0, 3, "partition", end_when=Until()),))

    async def main():
        playing = world.spawn(player.play(script.program()), name="schedule")
        for pause_s, fault, result in ((1, "f1", "ok"), (1, "f2", "invoke"), (18, "f2", "ok")):
            await world.sleep(pause_s)
            fields = {"f": "any", "fault": fault, "value": {"action": "begin"}, "effects": [effect]}
            player.observe(Event(index=0, time=world.now(), type=EventType(result), process=NEMESIS, **fields))
        await world.sleep(1)
        playing.cancel()

    world.run(main())
    assert round(sent_s[Heal]) == expected_s


@pytest.mark.parametrize(("bearable_s", "delays_s"), [(0.04, [0.04]), (0.01, [0.04, 0.01]), (0, [0.04, 0.01])])
def test_a_search_lowers_latency_that_stops_writes_before_its_next_episode(bearable_s, delays_s):
    world, active, delays, at_kill = VirtualWorld(0), {}, [], []

    def record(**fields):
        for type in (EventType.INVOKE, EventType.OK):
            player.observe(Event(index=0, time=world.now(), type=type, **fields))

    def put(command):
        if isinstance(command, Heal):
            active.pop(command.id, None)
        elif command.exact:
            active[command.id] = command.exact["delay_s"]
            delays.append(command.exact["delay_s"])
        else:
            at_kill.append(sum(active.values()))
        action = "end" if isinstance(command, Heal) else "begin"
        record(process=NEMESIS, f="any", fault=command.id, value={"action": action}, effects=["any"])

    leadership = SimpleNamespace(group_statuses=dict, several_leaders=False)
    monitor = SimpleNamespace(view=dict, claims=set, leadership=leadership, is_ready=lambda: True)
    player = ClusterConditions(world, monitor, put, tolerates=object())
    episodes, latency = [Episode("kill", (Inject("kill", "one"),))], Inject("packets", exact={"delay_s": 0.04})
    script = in_a_row(episodes, Until(2, all_nodes=True, timeout_s=3), 60, throughout=latency)

    async def main():
        playing = world.spawn(player.play(script.program()), name="schedule")
        while not playing.done():
            await world.sleep(0.5)
            if sum(active.values()) <= bearable_s:
                record(process=0, f="write", value=1, node="n2")

    world.run(main())
    assert (delays, at_kill, active) == (delays_s, [bearable_s], {})


@pytest.mark.parametrize(("polled_s", "expected_s"), [(0, 2), (3, 3), (99, 3.5)])
def test_an_episode_waits_briefly_for_the_status_of_the_leader_that_has_served_its_writes(polled_s, expected_s):
    world, sent_s = VirtualWorld(0), {}

    def record(**fields):
        for type in (EventType.INVOKE, EventType.OK):
            player.observe(Event(index=0, time=world.now(), type=type, **fields))

    def put(command):
        sent_s[command.id] = world.now() / 1e9
        record(process=NEMESIS, f="any", fault=command.id, value={"action": "begin"}, effects=["any"])

    def claims():
        return set() if 1 < world.now() / 1e9 < polled_s else {("", "n1")}

    monitor = SimpleNamespace(view=dict, claims=claims, poll_faster=lambda seconds: None)
    player = ClusterConditions(world, monitor, put, tolerates=object())

    async def main():
        await player.send(Inject("partition", "isolate-leader", id="f1"), Until())
        await world.sleep(2)
        record(process=0, f="write", value=1, node="n2")
        await player.send(Inject("kill", "leader", id="f2"), Until(writes=1))

    world.run(main())
    assert round(sent_s["f2"], 1) == expected_s
