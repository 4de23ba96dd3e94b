"""The search, against a fake cluster that fails with a seeded probability and takes virtual time."""

from __future__ import annotations

import tomllib
from collections import Counter
from dataclasses import replace
from itertools import groupby
from pathlib import Path
from random import Random
from types import SimpleNamespace

import msgspec
import pytest

from raftstorm.client import parameter
from raftstorm.harness.batch.cluster_task import ClusterTask
from raftstorm.harness.batch.progress import BatchProgress
from raftstorm.harness.nemesis.commands import Load
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.schedules import Script, from_timetable
from raftstorm.harness.schedules.observed_conditions import TIMEOUT_S
from raftstorm.harness.shrink.real.attempt import Attempt, Target, _option_lines
from raftstorm.harness.shrink.real.candidate import Schedule, rescaled, schedule_of, whole_timeline, with_faults
from raftstorm.harness.shrink.real.guesses import list_guesses
from raftstorm.harness.shrink.real.recorded_faults import Timeline
from raftstorm.harness.shrink.real.recording import Recording
from raftstorm.harness.shrink.real.search import INTERRUPTED, OUT_OF_TIME, Rate, RealShrinker
from raftstorm.harness.shrink.real.settings import Setting, options_without, settings_of
from raftstorm.results.analysis.failure_signature import ObservedFailure
from raftstorm.results.analysis.triggers import CLASSES, NETWORK_OR_PROCESS
from raftstorm.results.bugs.finished_run import FinishedRun, Outcome
from tests.harness.search.test_bugs import as_deleted_value, finding, outcome, runs
from tests.sampling import slow_after
from tests.spans import span

STARTUP_S = 15


def recorded(kind, at_s, until_s, role="follower-1"):
    return span(at_s, until_s, kind, exact={"nodes": [role]}, id=kind)


def timeline(*spans, changes=(), operations=()):
    """Whatever its role, each target was n2."""
    by_role = from_timetable(spans, changes, operations)
    by_name = by_role.map_faults(
        lambda fault: replace(fault, exact={"nodes": ["n2"]}) if fault.id == fault.kind else fault
    )
    return Timeline(by_role, by_name)


# Twelve faults of 3 s, named a to l. The anomaly is during h.
SPANS = [recorded(kind, 2 + 4.5 * number, 5 + 4.5 * number) for number, kind in enumerate("abcdefghijkl")]
RUN = Recording(
    timeline=timeline(*SPANS),
    length_s=60,
    final_restart=True,
    failed_s=35.5,
)


def needs(kinds, probability=1.0):
    return lambda schedule: probability * (set(kinds) <= set(schedule.script.kinds))


def longest_s(schedule):
    return max((round(fault.until_s - fault.at_s, 2) for fault in schedule.script.spans), default=0)


LOST = outcome(0, [finding("lost", "cut")])
CRASH, BOTH = runs("crash/cut", "lost/cut crash/cut")
TARGET, VALID, STOPPED = (
    Target(ObservedFailure(finding("lost").failure)),
    FinishedRun(seed=1, outcome=Outcome.VALID),
    object(),
)


def unknown(reason="too few writes", error=None):
    return FinishedRun(seed=1, outcome=Outcome.UNKNOWN, reasons=(reason,), error=error)


class Cluster:
    """Stands in for the workers. `behavior` maps a schedule to the probability of the failure, or to an outcome."""

    def __init__(self, behavior, recording=RUN, *, seed=0, budget_s=3600, jobs=1, target=TARGET, **options):
        self.behavior, self.rng, self.now_s, self.attempts, self.jobs = behavior, Random(seed), 0, [], jobs
        self.progress, self.batches, self.aborted = (
            BatchProgress(now_s=lambda: self.now_s, budget_s=budget_s),
            [],
            False,
        )
        schedules = self.schedules = {}

        class Shrinker(RealShrinker):
            def _plan_task(self, number, schedule):
                schedules[number] = schedule
                return super()._plan_task(number, schedule)

        template = ClusterTask(Experiment(), {}, 0, {}, Script())
        self.shrinker = Shrinker(self, template, Path(), recording, target, self.progress, **options)

    def run(self, attempts, tick):
        self.batches.append(len(attempts))
        for attempt in attempts:
            schedule = self.schedules[attempt.number]
            self.now_s += STARTUP_S + schedule.time_limit_s
            if (result := self.behavior(schedule)) is STOPPED:
                return
            if not isinstance(result, FinishedRun):
                result = LOST if self.rng.random() < result else VALID
            self.attempts.append((self.progress.phase, schedule, result is LOST))
            yield attempt, result

    def stop(self, *, abort):
        self.aborted = abort


def test_without_a_related_fault_the_run_up_to_its_failure_comes_first_and_then_the_suspect():
    cluster = Cluster(lambda schedule: needs("h")(schedule) * (longest_s(schedule) > 2))
    shrunk = cluster.shrinker.shrink()
    assert ["".join(schedule.script.kinds) for _, schedule, _ in cluster.attempts[:2]] == ["", "abcdefgh"]
    assert [(fault.fault.kind, fault.at_s, fault.until_s) for fault in cluster.attempts[2][1].script.spans] == [
        ("h", 3, 8)
    ]
    assert (str(shrunk.schedule), longest_s(shrunk.schedule), shrunk.rate) == ("1 fault, 4 s", 2.4, Rate(5, 5))
    assert cluster.now_s < 420 + 75
    assert cluster.shrinker.caveat is None


@pytest.mark.heavy
@pytest.mark.parametrize("seed", slow_after(1, range(5)))
@pytest.mark.parametrize("kinds", ["", "h", "gh", "bh", "c", "ak"])
def test_exactly_the_necessary_faults_remain_although_attempts_fail_at_random(kinds, seed):
    cluster = Cluster(needs(kinds, 0.9), seed=seed, budget_s=10_000)
    shrunk = cluster.shrinker.shrink()
    assert shrunk.schedule.script.kinds == tuple(kinds)
    assert shrunk.schedule.time_limit_s < 20
    # Two unlucky attempts would keep the restart.
    assert not Cluster(needs(kinds), budget_s=10_000).shrinker.shrink().schedule.final_restart


@pytest.mark.parametrize("seed", range(5))
def test_the_rate_counts_only_runs_after_the_search(seed):
    cluster = Cluster(needs("h", 0.6), seed=seed)
    shrunk = cluster.shrinker.shrink()
    fresh = [failed for phase, each, failed in cluster.attempts if phase == "measuring" and each == shrunk.schedule]
    assert shrunk.rate == Rate(sum(fresh), 5)
    assert len(fresh) == 5


def test_a_short_candidate_that_was_only_lucky_is_given_up():
    def behavior(schedule):
        return needs("h")(schedule) * (longest_s(schedule) >= 5 or cluster.progress.phase != "measuring")

    cluster = Cluster(behavior)
    shrunk = cluster.shrinker.shrink()
    assert any(failed and longest_s(each) < 2 for _, each, failed in cluster.attempts)
    assert (longest_s(shrunk.schedule), shrunk.rate) == (5, Rate(5, 5))


@pytest.mark.parametrize("removes_settings", [True, False], ids=["shrink", "search"])
def test_the_user_hears_when_the_result_is_good_enough_to_confirm_a_fix(removes_settings):
    cluster, said = Cluster(needs("h"), removes_settings=removes_settings), []
    cluster.progress.echo = said.append
    cluster.shrinker.shrink()
    assert any(text.startswith("this fails in 5 of 5 runs. To skip") for text in said) == removes_settings


def test_a_different_failure_is_not_accepted():
    shrunk = Cluster(lambda schedule: needs("gh")(schedule) or CRASH).shrinker.shrink()
    assert shrunk.schedule.script.kinds == ("g", "h")


def test_what_the_failure_needs_besides_faults_is_kept():
    shrunk = Cluster(lambda schedule: needs("h")(schedule) * schedule.final_restart).shrinker.shrink()
    assert (shrunk.schedule.script.kinds, shrunk.schedule.final_restart) == (("h",), True)
    shrunk = Cluster(
        lambda schedule: any(f.fault.kind == "h" and f.at_s > 30 for f in schedule.script.spans)
    ).shrinker.shrink()
    assert shrunk.schedule.script.kinds == ("h",)
    assert shrunk.schedule.time_limit_s < 45
    shrunk = Cluster(
        lambda schedule: any(f.exact == {"nodes": ["n2"]} for f in schedule.script.faults)
    ).shrinker.shrink()
    assert [fault.exact for fault in shrunk.schedule.script.faults] == [{"nodes": ["n2"]}]


@pytest.mark.parametrize(("budget_s", "runs"), [(105, 0), (165, 2), (245, 5), (300, 5)])
def test_the_budget_is_kept_and_measuring_comes_before_reducing(budget_s, runs):
    cluster = Cluster(needs("h"), budget_s=budget_s, overtime_s=0)
    shrunk = cluster.shrinker.shrink()
    assert cluster.now_s <= budget_s
    assert (shrunk.schedule.script.kinds, shrunk.rate) == (("h",), Rate(runs, runs))
    assert cluster.shrinker.caveat == OUT_OF_TIME


def test_the_runs_own_schedule_is_tried_even_if_time_is_up():
    cluster = Cluster(needs("ah"), replace(RUN, related_ids=["c"], needs_faults=True), budget_s=50)
    assert cluster.shrinker.shrink().schedule.script.kinds == tuple("abcdefgh")
    assert ["".join(schedule.script.kinds) for _, schedule, _ in cluster.attempts[:3]] == ["", "c", "abcdefgh"]
    cluster = Cluster(lambda schedule: unknown(), budget_s=80)
    assert cluster.shrinker.shrink() is None
    assert cluster.shrinker.what_was_tried == "its own schedule was inconclusive in 1 run (too few writes)"


@pytest.mark.parametrize(("truth", "kinds"), [("power", ("h",)), ("none", ())])
def test_a_wrong_guess_of_the_class_is_refuted_unless_the_run_had_a_failure_of_that_class_too(truth, kinds):
    [failed] = runs(f"lost/{truth}")
    guessed = Target(ObservedFailure(finding("lost").failure, classes=(NETWORK_OR_PROCESS,)))
    for classes, expected in ((CLASSES, kinds), (guessed.observation.classes, None)):
        recording = replace(RUN, related_ids=["c"], needs_faults=True, classes=classes)
        shrunk = Cluster(lambda each: needs(kinds)(each) and failed, recording, target=guessed).shrinker.shrink()
        assert (shrunk and shrunk.schedule.script.kinds) == expected


def test_a_race_is_seldom_said_to_need_a_fault_and_a_fault_that_is_needed_always_is():
    def claims_fault(behavior, seed):
        recording = replace(RUN, related_ids=["c"], needs_faults=True)
        shrunk = Cluster(behavior, recording, seed=seed, budget_s=600, removes_settings=False).shrinker.shrink()
        return shrunk and bool(shrunk.schedule.script.faults) and not shrunk.unconfirmed

    races = [claims_fault(lambda each: 1 - 0.93**each.time_limit_s, seed) for seed in range(40)]
    assert sum(map(bool, races)) <= 2
    assert all(claims_fault(needs("c", 0.8), seed) for seed in range(10))
    assert not claims_fault(lambda each: needs("c")(each) or CRASH, 0)  # without faults, another bug took it down


def test_only_the_necessary_settings_remain():
    parameters = {"threshold": parameter(8192, safe=(20,)), "tick": parameter(9, safe=(1,)), "user": parameter("")}
    system = SimpleNamespace(with_parameters=lambda _: system, parameters=lambda: parameters)
    recorded = Experiment(param=("threshold=20", "tick=1", "user=me"), workload=("set", "counter"), rate=400, keys=9)

    def behavior(schedule):
        options = msgspec.to_builtins(recorded) | options_without(recorded, schedule.removed)
        return needs("h")(schedule) * ("threshold=20" in options["param"] and options["rate"] == 400)

    shrunk = Cluster(behavior, replace(RUN, settings=settings_of(recorded, system, "counter"))).shrinker.shrink()
    expected = {"param": ["threshold=20", "user=me"], "workload": ["counter"], "keys": 5}
    assert (options_without(recorded, shrunk.schedule.removed), shrunk.rate) == (expected, Rate(5, 5))


def test_parallel_attempts_give_the_same_result():
    alone, cluster = Cluster(needs("gh")), Cluster(needs("gh"), jobs=3, budget_s=100_000)
    assert cluster.shrinker.shrink()[:2] == alone.shrinker.shrink()[:2]
    assert (max(alone.batches), max(cluster.batches)) == (1, 3)


def abort():
    raise KeyboardInterrupt


@pytest.mark.parametrize(
    ("event", "attempts", "caveat"),
    [
        (lambda: STOPPED, 1, INTERRUPTED),
        (abort, 1, INTERRUPTED),
        (lambda: unknown(error="The engine is gone."), 3, "its runs could not start: The engine is gone"),
    ],
)
def test_a_search_that_is_stopped_keeps_its_best_result(event, attempts, caveat):
    cluster = Cluster(lambda schedule: event() if len(cluster.attempts) > 2 else needs("h")(schedule))
    shrunk = cluster.shrinker.shrink()
    assert (shrunk.schedule.script.kinds, shrunk.rate.runs) == (("h",), 0)
    assert (len(cluster.attempts) - 2, cluster.shrinker.caveat) == (attempts, caveat)
    assert cluster.aborted is (event is abort)


def test_a_failure_that_never_recurs_has_no_result():
    cluster = Cluster(lambda schedule: 0)
    assert cluster.shrinker.shrink() is None
    assert sum(len(schedule.script.faults) == 12 for _, schedule, _ in cluster.attempts) == 6


@pytest.mark.parametrize(
    ("changes", "first"),
    [
        ({}, ("h",)),
        ({"failed_s": 10.2}, ("b",)),
        ({"failed_s": 11.1}, ("c",)),
        ({"related_ids": ["d"]}, ("d",)),
        ({"timeline": timeline(recorded("a", 30, 40), recorded("b", 33, 34.5, "leader"))}, ("b",)),
        ({"timeline": timeline()}, ()),
    ],
)
def test_the_first_guess(changes, first):
    recording = replace(RUN, **changes)
    assert schedule_of(list_guesses(recording, 25)[0 if recording.related_ids else 1], recording).script.kinds == first


def test_compression_keeps_overlaps_and_load_changes():
    spans = [recorded("a", 20, 24), recorded("b", 22, 23, "n2"), recorded("c", 40, 40.001)]
    faults = timeline(*spans, changes=[(21, Load(0)), (32, Load(9))])
    recording = Recording(timeline=faults._replace(roles_without_leader={"b": {"nodes": ["follower-1"]}}), length_s=60)
    schedule = schedule_of(rescaled(whole_timeline(recording), gap_s=2, stretch=0.5), recording)
    assert [(each.at_s, each.until_s) for each in schedule.script.spans] == [(2, 4), (3, 3.5), (6, 6.01)]
    assert ([at_s for at_s, _ in schedule.script.timetable.changes], schedule.time_limit_s) == ([2.5, 5], 8)
    # A role would wait for the leader that the first fault has removed. Alone, the fault finds one.
    assert schedule.script.faults[1].exact == {"nodes": ["n2"]}
    assert with_faults(whole_timeline(recording), {"b"}, recording).script.faults[0].exact == {"nodes": ["follower-1"]}


def test_scripted_operations_keep_their_timing():
    operations = [Invocation(f="read", key="r0", time=seconds * 10**9, process=0) for seconds in (34, 59)]
    shrunk = Cluster(needs("h"), replace(RUN, timeline=timeline(*SPANS, operations=operations))).shrinker.shrink()
    assert [(fault.at_s, fault.until_s) for fault in shrunk.schedule.script.spans] == [(33.5, 36.5)]
    assert shrunk.schedule.script.operations == (operations[0],)


def test_a_failure_that_is_left_to_chance_gets_several_chances_in_one_run():
    def chance(schedule):
        hits = [fault.kind for fault in schedule.script.faults].count("h")
        return 1.0 if len(schedule.script.faults) == 12 else 1 - 0.65**hits

    results = [Cluster(chance, seed=seed).shrinker.shrink() for seed in range(12)]
    repeated = [each for each in results if [fault.kind for fault in each.schedule.script.faults] == ["h"] * 3]
    assert len(repeated) >= 3
    first, second, _ = repeated[0].schedule.script.spans
    assert first.until_s < second.at_s


def test_a_trigger_keeps_the_outage_that_it_waits_for_and_is_aimed_at_the_blamed_point():
    step = {"on": "disk sync", "node": "absent", "do": "power", "for": 0.05}
    written = span(35, 39, "trigger", exact={"steps": [step]}, id="f9")
    pinned = {"f9": {"steps": [step | {"points": ["sync db"]}]}}
    recording = replace(RUN, timeline=timeline(*SPANS, written), pinned=pinned, related_ids=["f9"])
    cluster = Cluster(lambda schedule: any("points" in str(each.exact) for each in schedule.script.faults), recording)
    shrunk = cluster.shrinker.shrink()
    assert [fault.kind for fault in shrunk.schedule.script.faults] == ["h", "trigger"]
    assert shrunk.schedule.script.faults[1].exact["steps"][0]["points"] == ["sync db"]
    assert not any(schedule.script.kinds == ("trigger",) for _, schedule, _ in cluster.attempts)


@pytest.mark.parametrize(
    ("rate", "text"),
    [
        (Rate(), "failed during the search, but its rate was not measured"),
        (Rate(4, 5, 1), "fails in 4 of 5 runs (1 inconclusive)"),
        (Rate(0, 1), "failed during the search, but then in 0 of 1 run"),
    ],
)
def test_a_rate_says_what_was_measured(rate, text):
    assert rate.of_schedule == text


def test_an_inconclusive_run_counts_against_the_rate():
    once = iter([unknown()])
    cluster = Cluster(lambda each: next(once, 1) if cluster.progress.phase == "measuring" else needs("h")(each))
    assert cluster.shrinker.shrink().rate == Rate(4, 5, 1)


def test_the_progress_follows_the_steps_and_every_attempt_is_reported():
    cluster, lines = Cluster(needs("h"), replace(RUN, settings=[Setting("rate", "--rate 9")])), []
    cluster.progress.echo = lines.append
    cluster.shrinker.shrink()
    phases = [phase for phase, _ in groupby(phase for phase, _, _ in cluster.attempts)]
    assert phases == ["reproducing", "reducing faults", "reducing time", "measuring", "reducing settings", "measuring"]
    lines = [line for line in lines if not line.startswith("this fails")]
    assert [line.split()[1] for line in lines] == [str(number + 1) for number in range(len(cluster.attempts))]
    assert len(cluster.shrinker.attempts) == len(cluster.attempts)


@pytest.mark.parametrize(
    ("recording", "budget_s", "attempts"),
    [
        (RUN, 80, "its failure did not recur in 1 run of its own schedule, or in 1 run of parts of it"),
        (RUN, 30, "its own schedule was never run, and 1 run of parts of it did not fail alike"),
        (RUN, 1, "no run was completed"),
    ],
)
def test_what_was_tried_in_vain_is_counted(recording, budget_s, attempts):
    cluster = Cluster(lambda schedule: 0, recording, budget_s=budget_s, overtime_s=0)
    assert (cluster.shrinker.shrink(), cluster.shrinker.what_was_tried) == (None, attempts)


def test_errors_end_the_search_only_if_they_follow_each_other():
    cluster = Cluster(lambda schedule: unknown(error="No port.") if len(cluster.attempts) % 3 == 1 else 1)
    cluster.shrinker.shrink()
    assert cluster.shrinker.caveat is None


def test_an_interrupt_between_two_attempts_ends_the_search():
    cluster = Cluster(needs("h"))
    cluster.progress.interrupted = lambda: len(cluster.attempts) == 2
    assert len(cluster.shrinker.shrink().schedule.script.faults) == 8
    assert (len(cluster.attempts), cluster.shrinker.caveat) == (2, INTERRUPTED)


def test_an_unreliable_candidate_is_given_up_before_its_measurement_is_complete():
    cluster = Cluster(lambda each: needs("h")(each) * (cluster.progress.phase != "measuring" or longest_s(each) >= 5))
    cluster.shrinker.shrink()
    measured = Counter(str(schedule) for phase, schedule, _ in cluster.attempts if phase == "measuring")
    assert [*measured.values()] == [2, 5]


def test_a_failure_that_needs_the_default_power_failures_only_loses_the_strict_ones():
    power = span(1, 2, "power", "all", strict=True)
    recording = Recording(timeline=timeline(power), length_s=9)
    shrunk = Cluster(needs(["power"]), recording).shrinker.shrink()
    assert (shrunk.schedule.script.has_strict_power, shrunk.needs_strict_power) == (False, False)


@pytest.mark.parametrize(
    ("workload", "flags"), [("set", ["--workload counter", "--rate 400"]), ("", ["--rate 400"])], ids=["one", "all"]
)
def test_the_failing_workload_the_schedule_and_the_read_mode_are_no_settings(workload, flags):
    experiment = Experiment(workload=("set", "counter"), rate=400, nemesis=("kill",), read_mode="stale", nodes=7)
    assert [each.flags for each in settings_of(experiment, SimpleNamespace(), workload)] == flags


@pytest.mark.parametrize(
    ("result", "text"),
    [
        (VALID, "valid"),
        (unknown(), "unknown (too few writes)"),
        (BOTH, "the same failure (lost, after a network or process fault)"),
        (CRASH, "another failure (crash: nil map, after a network or process fault)"),
    ],
)
def test_an_attempt_is_reported_with_its_outcome(result, text):
    attempt = Attempt(3, Schedule(Script(), 9, False), Path(), result, TARGET.reproductions(result))
    assert str(attempt) == f"attempt 3 (0 faults, 9 s): {text}"


@pytest.mark.parametrize(
    ("has_episodes", "text", "limit_s"), [(False, "kill", 9), (True, "crash, once", 18 + TIMEOUT_S)]
)
def test_a_schedule_names_its_faults_and_episodes_get_time_for_their_waits(has_episodes, text, limit_s):
    script = from_timetable((span(1, 2, "kill", "all", episode="crash" if has_episodes else ""),))
    schedule = Schedule(script, 9, False, frozenset({Setting("rate", "--rate 9")}))
    assert (schedule.description, schedule.options["time-limit"]) == (
        f"1 fault, 9 s: {text}; without --rate 9",
        limit_s,
    )


def test_a_stale_read_does_not_reproduce_a_deleted_value():
    stale = finding("stale", "cut")
    deleted = as_deleted_value(stale)
    target = Target(ObservedFailure(deleted.failure))
    assert [len(target.reproductions(outcome(0, each))) for each in ([stale], [stale, deleted])] == [0, 1]


def test_a_reproducer_keeps_the_options_for_which_a_system_has_its_own_defaults():
    kept = tomllib.loads("".join(_option_lines(Experiment())))
    assert kept == {"workload": [*Experiment().workload], "nodes": Experiment().nodes}


def test_a_fault_that_was_removed_by_luck_is_restored():
    def behavior(schedule):
        return needs("bc")(schedule) or len(cluster.attempts) == 1

    cluster = Cluster(behavior, replace(RUN, related_ids=["c", "b"], needs_faults=True), budget_s=600)
    shrunk = cluster.shrinker.shrink()
    assert ([*cluster.attempts[1][1].script.kinds], {*shrunk.schedule.script.kinds}) == (["c"], {"b", "c"})
    assert shrunk.rate.failed == 5
