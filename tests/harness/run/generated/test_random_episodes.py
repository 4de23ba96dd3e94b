"""The episodes of a default run, against systems that differ in how and whether they fail over."""

from itertools import pairwise
from math import inf

import pytest

from raftstorm.checkers.cluster.fault_intervals import injected_faults
from raftstorm.checkers.events import EventType
from raftstorm.checkers.faults.fault_event import Action, fault_events
from raftstorm.checkers.units import NS
from raftstorm.harness.plugins.system import Status
from raftstorm.harness.schedules import Bounds, read_script, write_script
from tests.harness.run.generated.cases import Case, Misbehaviour
from tests.harness.run.generated.running import run_case
from tests.harness.run.generated.system import System

KINDS = ("kill", "partition", "pause")


def failing_over_after(seconds, declared_s=None):
    class Replicated(System):
        failover_timeout_s = declared_s
        lost_s = inf

        def begin(self, affected, names):
            primary = self.primary
            evidence = super().begin(affected, names)
            self.primary = primary
            if primary in names:
                self.lost_s = self.now_s
            return evidence

        async def work(self):
            while True:
                await self.world.sleep(0.1)
                away = self.down | self.paused
                others = [node for node in self.case.servers if node not in away]
                if self.primary in away and others and self.now_s >= self.lost_s + seconds:
                    self.primary = others[0]

    return Replicated


def default_run(shape, system=System, *, kinds=KINDS, seed=1, misbehaviour=None, **options):
    case = Case(seed, shape, ("register",), (), misbehaviour, final_restart=False)
    return run_case(case, system, nemesis=kinds, **{"time_limit": 30, "call_timeout": 1} | options)


def main_s(outcome):
    main = outcome.run["phases"][0]
    return (main["end"] - main["begin"]) / NS


def failover_of(outcome):
    return next(each["outcome"] for each in outcome.verdict["promises"] if each["name"] == "failover")


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("shape", "system", "kinds", "length_s"),
    [
        ("primary", failing_over_after(0.8), KINDS, (30, 35)),
        ("primary", failing_over_after(30), KINDS, (55, 62)),
        ("primary", failing_over_after(inf), KINDS, (70, 77)),
        ("symmetric", System, KINDS, (30, 35)),
        ("one node", System, ("kill", "pause"), (30, 35)),
        ("tiers", System, ("kill", "pause"), (30, 35)),
    ],
    ids=["quick failover", "slow failover", "fixed leader", "no leader", "one node", "tiers"],
)
def test_every_kind_occurs_several_times_and_each_fault_has_a_target(shape, system, kinds, length_s):
    outcome = default_run(shape, system, kinds=kinds)
    faults = injected_faults(outcome.history.nemesis)
    assert outcome.verdict["verdict"] == "valid"
    assert ({fault.kind for fault in faults}, len(faults) >= 6) == (set(kinds), True)
    assert not [each for each in fault_events(outcome.history.nemesis, Action.BEGIN) if each.type is EventType.FAIL]
    assert length_s[0] <= main_s(outcome) < length_s[1]


@pytest.mark.heavy
@pytest.mark.parametrize(
    ("seconds", "declared_s", "status"), [(30, 60, "held"), (50, 60, "held"), (inf, 20, "violated")]
)
def test_the_first_episode_tests_a_declared_failover_whatever_the_time_limit(seconds, declared_s, status):
    outcome = default_run("primary", failing_over_after(seconds, declared_s))
    assert (outcome.script.episodes[0].name, failover_of(outcome)) == ("isolate the leader", status)


@pytest.mark.heavy
def test_an_episode_begins_only_once_writes_are_served_again():
    outcome = default_run("primary", failing_over_after(0.8))
    times_ns = {}
    for event in fault_events(outcome.history.nemesis):
        times_ns.setdefault(event.fault, []).append(event.time)
    served_ns = [op.invoke.time for op in outcome.history.operations if op.invoke.f != "read" and op.outcome == "ok"]
    for before, after in pairwise(outcome.script.episodes):
        healed_ns = max(times_ns[fault.id][-1] for fault in before.faults)
        assert any(healed_ns <= time_ns <= times_ns[after.faults[0].id][0] for time_ns in served_ns), after.name


@pytest.mark.heavy
def test_the_seed_chooses_the_episodes():
    def names(seed):
        outcome = default_run("primary", failing_over_after(0.3), seed=seed, time_limit=20, rate=10)
        return [episode.name for episode in outcome.script.episodes]

    assert names(1) == names(1) != names(2)


def test_a_cluster_that_does_not_recover_gets_no_further_fault():
    class Declares(System):
        recovery_timeout_s = 5

    broken = Misbehaviour("fail", ("write", "cas"), None, "all", after=0, ends="next restart")
    outcome = default_run("symmetric", Declares, misbehaviour=broken)
    assert outcome.verdict["verdict"] == "invalid"
    assert len(injected_faults(outcome.history.nemesis)) <= len(outcome.script.episodes[0].faults)


@pytest.mark.parametrize("options", [{"nemesis_interval": 2}, {"schedule_shape": "swizzled"}, {"time_limit": 5}])
def test_a_short_run_or_an_option_that_describes_a_timetable_gets_one(options):
    assert default_run("symmetric", kinds=("kill",), **{"time_limit": 20, "rate": 5} | options).script is None


@pytest.mark.heavy
@pytest.mark.parametrize(("failover_s", "rate"), [(0.3, 20), (4.5, 20), (0.3, 2), (inf, 20)])
def test_the_stored_program_has_every_fault_of_the_history_and_can_be_read(tmp_path, failover_s, rate):
    outcome = default_run("primary", failing_over_after(failover_s), time_limit=20, rate=rate)
    (tmp_path / "schedule.toml").write_text(write_script(outcome.script))
    stored = read_script(str(tmp_path / "schedule.toml"), Bounds(("n1", "n2", "n3"), 1000))
    injected = [(fault.id, fault.kind) for fault in injected_faults(outcome.history.nemesis)]
    assert [(fault.id, fault.kind) for fault in stored.faults] == injected
    assert {kind for _, kind in injected} == set(KINDS)


@pytest.mark.heavy
def test_a_leader_that_is_seen_late_or_never_replaced_is_still_a_target():
    class LateAndFixed(failing_over_after(inf)):
        async def status(self, world, node, *, timeout_s):
            status = await super().status(world, node, timeout_s=timeout_s)
            return status and (Status(role="replica") if 0.2 < self.now_s < 3 or status.role != "leader" else status)

    names = [episode.name for episode in default_run("primary", LateAndFixed).script.episodes]
    assert sum("leader" in name for name in names) >= 3
