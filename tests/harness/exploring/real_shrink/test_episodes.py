"""Shrinking dense schedules by kind of episode, against a fake cluster in which each episode may hit a race."""

from collections import Counter
from dataclasses import replace
from itertools import chain, repeat

import pytest

from raftstorm.checkers.fault_effects import Effect
from raftstorm.checkers.history import History
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.exploring.real_shrink.episode_search import EpisodeShrinker
from raftstorm.harness.exploring.real_shrink.episodes import play, split_episodes
from raftstorm.harness.exploring.real_shrink.recording import RecordedFault, Recording
from raftstorm.harness.exploring.real_shrink.settings import Setting
from raftstorm.harness.exploring.real_shrink.trials import Outcome
from raftstorm.harness.nemesis.commands import Load
from raftstorm.harness.nemesis.schedule import Condition
from raftstorm.harness.run.config.experiment import Experiment
from raftstorm.harness.schedules import Script, ScriptedFault
from raftstorm.harness.schedules.observed_conditions import with_observed_conditions
from raftstorm.harness.schedules.timeline import TimedCommand
from tests.harness.exploring.real_shrink.test_search import Cluster

FAILED_OVER = Condition(new_leader=True)


def fault(kind, at_s, until_s, node="leader", **more):
    return ScriptedFault(at_s, until_s, kind, exact={"nodes": [node]}, end_when=FAILED_OVER, **more)


DENSE = Script(tuple(fault(kind, number, number + 0.5) for number, kind in enumerate("abcdefgh" * 6)))


def test_a_label_begins_an_episode_and_otherwise_overlaps_do():
    faults = [fault("kill", 1, 3, "follower-2"), fault("pause", 2, 4), fault("kill", 5, 6, "follower-1")]
    kinds = [each.kind for each in split_episodes(Script(tuple(faults)))]
    assert kinds == ["kill follower and pause leader", "kill follower"]
    [episode] = split_episodes(Script((replace(faults[0], episode="all three"), *faults[1:])))
    script, _ = play([episode] * 2)
    assert [(each.kind, len(each.faults)) for each in split_episodes(script)] == [("all three", 3)] * 2


def test_a_fault_that_lasts_throughout_does_not_join_the_episodes():
    first, *others, background = split_episodes(Script((fault("clock", 0, 60), *DENSE.faults)))
    assert len(others) == 47
    script, length_s = play([first, first, background])
    assert [(each.kind, each.until_s) for each in script.faults] == [("clock", length_s), ("a", 1), ("a", 2)]


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize(("needed", "chance"), [("c", 0.07), ("c", 1.0), ("g", 0.3), ("cg", 0.3)])
def test_the_needed_kinds_are_repeated_until_they_fail_reliably(needed, chance, seed):
    def behavior(schedule):
        counts = Counter(each.kind for each in schedule.script.faults if each.end_when == FAILED_OVER)
        return 1 - (1 - chance) ** min(counts[kind] for kind in needed)

    recording = Recording(faults=(), length_s=48, episodes=split_episodes(DENSE), related=["f11-1"])
    cluster = Cluster(behavior, seed=seed)
    shrunk = EpisodeShrinker(cluster.shrinker.runner, recording, Experiment(), cluster.progress).shrink()
    assert shrunk.schedule.script.kinds == tuple(needed)
    assert (shrunk.rate.runs, shrunk.rate.failed >= 4) == (5, True)
    assert behavior(shrunk.schedule) > 0.6
    assert chance < 1 or shrunk.schedule.recipe == "c leader, 3 times"


def test_a_recorded_fault_keeps_the_conditions_of_its_schedule():
    recorded = Script((ScriptedFault(7, 9, "b", note="f2.2 exact"),))
    assert with_observed_conditions(recorded, History([]), 0, DENSE).faults[0].end_when == FAILED_OVER


@pytest.mark.parametrize(
    ("variant", "exact", "kind"),
    [
        ("leader", None, "any leader"),
        (None, {"nodes": ["n1", "n2", "follower-2"]}, "any n* follower"),
        (None, {"groups": [["leader", "follower-1"], ["follower-2"]]}, "any leader+follower follower"),
        (None, {"links": [["leader", "follower-1"], ["leader", "follower-2"]]}, "any leader->follower"),
        (None, {"links": [["n1", "n2"]], "delay_s": 0.1}, "slow links"),
        (None, {"steps": [{"on": "elected", "do": "kill"}] * 2}, "kill on elected"),
    ],
)
def test_an_episode_without_a_label_is_named_after_what_it_does_to_whom(variant, exact, kind):
    assert split_episodes(Script((ScriptedFault(1, 2, "any", variant, exact),)))[0].kind == kind


@pytest.mark.parametrize(
    ("faults", "expected"),
    [
        ([(0, 9, ""), (1, 2, "x"), (3, 4, "y")], [("x", 1), ("y", 1), ("a leader throughout", 1)]),
        ([(0, 3, ""), (1, 2, "x"), (3, 4, "y")], [("a leader", 1), ("x", 1), ("y", 1)]),
        ([(0, 9, "x"), (1, 2, "y")], [("x", 1), ("y", 1)]),
        ([(0, 1, "x"), (2, 9, ""), (3, 4, "y")], [("x", 2), ("y", 1)]),
        ([(0, 99, "x"), (1, 98, ""), *[(n, n + 1, "") for n in range(2, 8)]], [("x", 8)]),
        ([(0, 9, ""), (1, 2, ""), (3, 4, "")], [("a leader", 3)]),
    ],
)
def test_with_labels_only_a_fault_that_precedes_and_outlasts_them_all_is_a_background(faults, expected):
    script = Script(tuple(fault("a", at_s, until_s, episode=label) for at_s, until_s, label in faults))
    assert [(each.kind, len(each.faults)) for each in split_episodes(script)] == expected


def test_a_change_of_the_load_moves_with_its_episode():
    loads = (TimedCommand(4, Load(0)), TimedCommand(7, Load(50)))
    script = Script((fault("a", 1, 2, episode="busy"), fault("b", 5, 6, episode="idle")), timed_commands=loads)
    busy, idle = split_episodes(script)
    assert (busy.length_s, busy.loads, idle.length_s, idle.loads) == (3, (), 4, loads)
    played, length_s = play([idle, idle])
    assert [each.at_s for each in played.faults] == [1.5, 5.5]
    assert ([each.at_s for each in played.timed_commands], length_s) == ([0.5, 3.5, 4.5, 7.5], 8.5)
    unlabelled = replace(script, faults=tuple(replace(each, episode="") for each in script.faults))
    assert [each.loads for each in split_episodes(unlabelled)] == [(), ()]


def test_a_background_alone_lasts_as_long_as_it_did():
    background = split_episodes(Script((fault("clock", 0, 60), *DENSE.faults)))[-1]
    assert play([background._replace(took_s=20)])[1] == 20.5


RECORDING = Recording(faults=(), length_s=48, episodes=split_episodes(DENSE), related=["f3"])


def shrink(behavior, recording=RECORDING, **options):
    """`behavior` takes the number of faults of each kind, and the schedule."""
    cluster = Cluster(lambda schedule: behavior(Counter(each.kind for each in schedule.script.faults), schedule))
    shrinker = EpisodeShrinker(cluster.shrinker.runner, recording, Experiment(), cluster.progress, **options)
    return shrinker.shrink(), [schedule for _, schedule, _ in cluster.trials]


def test_a_failure_that_needs_no_fault_is_found_at_once_and_one_that_is_gone_has_no_result():
    shrunk, trials = shrink(lambda counts, _: True)
    assert (shrunk.schedule.recipe, len(trials)) == ("no fault", 6)
    shrunk, trials = shrink(lambda counts, _: False)
    assert shrunk is None
    assert ["".join(each.script.kinds) for each in trials] == ["", "c", "ac", *["c", "ac", "abcd", "abcdefgh"] * 2]
    assert [each.time_limit_s for each in trials if each.script.kinds == ("c",)] == [26, 51, 101]


@pytest.mark.parametrize(
    ("needed", "shortens", "repeats"), [(1, True, 3), (5, True, 7), (1, False, 50), (90, True, 100)]
)
def test_the_repetitions_are_reduced_for_as_long_as_the_failure_stays(needed, shortens, repeats):
    shrunk, _ = shrink(lambda counts, _: counts["c"] >= needed, shortens=shortens)
    assert shrunk.schedule.recipe == f"c leader, {repeats} times"


def test_an_unreliable_schedule_gets_more_repetitions():
    first = iter([True])
    shrunk, _ = shrink(lambda counts, _: counts["c"] and (next(first, False) or counts["c"] >= 100), shortens=False)
    assert (shrunk.schedule.recipe, shrunk.rate.failed) == ("c leader, 100 times", 5)


def test_of_several_episodes_of_a_kind_one_remains():
    shrunk, _ = shrink(lambda counts, _: counts["g"] and counts["h"])
    assert shrunk.schedule.recipe == "g leader, 3 times; h leader, 3 times"


@pytest.mark.parametrize("is_needed", [True, False])
def test_a_background_and_a_setting_stay_only_if_they_are_needed(is_needed):
    setting = Setting("rate", "--rate 9")
    episodes = split_episodes(Script((fault("clock", -1, 60), *DENSE.faults)))
    recording = replace(RECORDING, episodes=episodes, related=["f1", "f4"], settings=[setting])
    shrunk, trials = shrink(
        lambda counts, schedule: counts["c"] and (not is_needed or (counts["clock"] and not schedule.removed)),
        recording,
    )
    assert trials[1].script.kinds == ("c", "clock")
    assert shrunk.schedule.script.kinds == (("c", "clock") if is_needed else ("c",))
    assert (shrunk.schedule.removed, shrunk.rate.runs) == (set() if is_needed else {setting}, 5)


def test_the_first_guess_has_only_the_failing_workload_and_the_quickest_episode_with_the_same_faults():
    faults = (
        fault("a", 0, 9, episode="long"),
        fault("b", 10, 10.5, episode="other"),
        fault("a", 11, 12, episode="brief"),
    )
    workload = Setting("workload", "--workload set", "set")
    settings = [workload, Setting("rate", "--rate 9")]
    recording = Recording(faults=(), length_s=13, episodes=split_episodes(Script(faults)), settings=settings)
    _, (_, focused, alone, *_) = shrink(lambda counts, _: False, recording)
    assert (focused.recipe, focused.removed) == ("brief, 25 times", {workload})
    assert (alone.recipe, alone.removed) == ("long, 25 times", set())


def test_a_blamed_trigger_is_also_tried_at_its_crash_point():
    written = ScriptedFault(1, 2, "trigger", exact={"steps": [{"on": "disk"}]}, note="f1", episode="strike")
    trigger = RecordedFault(written, written, written, pinned_steps=[{"on": "disk sync"}] * 8)
    recording = Recording(faults=[trigger], length_s=3, episodes=split_episodes(Script((written,))))
    shrunk, _ = shrink(lambda _, schedule: schedule.pinned, recording)
    assert [each.exact for each in shrunk.schedule.script.faults] == [{"steps": [{"on": "disk sync"}]}] * 3


@pytest.mark.parametrize(
    ("by_default", "is_strict", "is_blamed"),
    [(True, False, False), (False, True, True), (Outcome(Verdict.UNKNOWN), True, False)],
)
def test_strict_power_is_blamed_only_if_the_default_has_passed(by_default, is_strict, is_blamed):
    episodes = split_episodes(Script((fault("power", 1, 2, episode="power off", strict=True),)))
    shrunk, _ = shrink(
        lambda counts, schedule: counts["power"] and (schedule.script.has_strict_power or by_default),
        Recording(faults=(), length_s=3, episodes=episodes),
    )
    assert (shrunk.schedule.script.has_strict_power, shrunk.needs_strict_power) == (is_strict, is_blamed)


READY = Condition(all_nodes=True)
LAG = (
    ScriptedFault(1, 2, "kill", exact={"nodes": ["follower-2"]}, begin_when=READY, episode="lag, then lead"),
    ScriptedFault(3, 4, "partition", exact={"groups": [["n1"]]}, end_when=Condition(writes=60)),
    ScriptedFault(5, 6, "clock", "strobe-all"),
)


def lagging(*related, **more):
    effects = {"kill": {Effect.STOPS_PROCESS}, "partition": {Effect.CUTS_LINKS}, "clock": {Effect.SKEWS_CLOCK}}
    episodes = split_episodes(Script(LAG))
    return Recording(faults=(), length_s=7, episodes=episodes, related=related, effects=effects, **more)


@pytest.mark.parametrize(
    ("related", "may_hit_all", "kinds"),
    [
        ("f1", [], ["kill a follower"]),
        ("f2.2", ["power"], ["isolate n1 for 60 writes"]),
        ("f2", ["kill"], ["isolate n1 for 60 writes", "kill all nodes"]),
        ("f3", [], []),
    ],
)
def test_the_likeliest_outage_is_tried_alone_and_a_crash_on_all_nodes_if_that_is_allowed(related, may_hit_all, kinds):
    outages = lagging(related, harsher_crashes=dict.fromkeys(may_hit_all, "all")).suspect_outages()
    assert [(each.kind, [fault.begin_when for fault in each.faults]) for each in outages] == [
        (kind, [READY]) for kind in kinds
    ]


def test_a_power_failure_that_tore_a_write_by_chance_becomes_one_that_always_does():
    recording = Recording(
        faults=(),
        length_s=3,
        episodes=split_episodes(Script((ScriptedFault(1, 2, "power", "all", episode="power off all nodes"),))),
        effects={"power": {Effect.STOPS_PROCESS, Effect.LOSES_UNSYNCED_DATA}},
        harsher_crashes={"power": "torn-one"},
    )
    shrunk, _ = shrink(
        lambda _, schedule: any(each.variant == "torn-one" for each in schedule.script.faults), recording
    )
    assert shrunk.schedule.recipe == "power off a node in the middle of a write, 3 times"


@pytest.mark.parametrize(("related", "pins_the_sector"), [(["f1.2"], True), ([], False)])
def test_a_power_failure_that_left_zeros_becomes_one_that_always_does(related, pins_the_sector):
    retried = ScriptedFault(1, 2, "power", exact={"nodes": ["n2"]}, note="f1.2")
    recording = Recording(
        faults=[RecordedFault(retried, retried, retried, zeroed_node="follower-1")],
        length_s=3,
        episodes=split_episodes(Script((ScriptedFault(1, 2, "power", "torn-one", episode="tear a write"),))),
        effects={"power": {Effect.STOPS_PROCESS, Effect.LOSES_UNSYNCED_DATA}},
        harsher_crashes={"power": "torn-one"},
        related=related,
    )
    shrunk, _ = shrink(lambda _, schedule: bool(schedule.script.faults), recording)
    details = {"nodes": ["follower-1"], "torn": "sector"} if pins_the_sector else None
    assert [fault.exact for fault in shrunk.schedule.script.faults] == [details] * 3


def test_an_episode_shrinks_to_the_one_outage_that_it_needs():
    shrunk, _ = shrink(lambda counts, _: counts["partition"], lagging("f2"))
    assert shrunk.schedule.recipe == "isolate n1 for 60 writes, 3 times"


def test_of_two_guesses_that_fail_together_the_one_without_a_second_bug_is_taken():
    def behavior(schedule):
        return bool(schedule.script.faults) and failure(shows_more="partition" in schedule.script.kinds)

    cluster = Cluster(behavior)
    recording = lagging("f2", harsher_crashes={"kill": "all"})
    runner = cluster.shrinker.runner
    runner.concurrency = 3
    shrinker = EpisodeShrinker(runner, recording, Experiment(), cluster.progress, parallel=runner, jobs=3)
    assert shrinker.shrink().schedule.recipe == "kill all nodes, 3 times"


def failure(**fields):
    return Outcome(Verdict.INVALID, reproduced=True, **fields)


@pytest.mark.parametrize(("episode", "recipe"), [(0, "once"), (1, "3 times"), (3, "4 times")])
def test_an_episode_of_several_faults_is_played_once_if_it_fails_at_once(episode, recipe):
    recording = replace(lagging("f3"), episodes=[lagging().episodes[0]._replace(took_s=3)])
    shrunk, _ = shrink(lambda counts, _: counts["clock"] and failure(episode=episode), recording)
    assert shrunk.schedule.recipe == f"lag, then lead, {recipe}"


@pytest.mark.parametrize("is_frugal", [False, True])
@pytest.mark.parametrize(
    ("later_episode", "needed", "repeats"),
    [(0, 1, 3), (4, 1, 6), (0, 4, 6)],
    ids=["late-by-chance", "always-late", "fewer-are-unreliable"],
)
def test_one_late_failure_does_not_decide_the_repetitions(later_episode, needed, repeats, is_frugal):
    episodes = chain([4], repeat(later_episode))
    recording = replace(RECORDING, episodes=[each._replace(took_s=2) for each in RECORDING.episodes])

    def behavior(counts, _):
        return counts["c"] >= needed and failure(episode=next(episodes))

    shrunk, _ = shrink(behavior, recording, trial_s=12, is_frugal=is_frugal)
    assert shrunk.schedule.recipe == f"c leader, {repeats} times"
    assert shrunk.rate.failed == shrunk.rate.runs >= 2


@pytest.mark.parametrize(("is_frugal", "runs"), [(False, 5), (True, 2)])
def test_a_frugal_measurement_ends_once_the_schedule_is_known_to_be_reliable(is_frugal, runs):
    shrunk, _ = shrink(lambda counts, _: counts["c"], is_frugal=is_frugal)
    assert (shrunk.rate.failed, shrunk.rate.runs) == (runs, runs)


@pytest.mark.parametrize(("lucky_symptoms", "wastes_trials"), [(1, False), (3, True)])
def test_a_guess_that_was_only_lucky_gives_way_to_another_that_failed_with_it(lucky_symptoms, wastes_trials):
    partitions = []

    def behavior(schedule):
        if "partition" in schedule.script.kinds:
            partitions.append(schedule)
            return len(partitions) == 1 and failure(symptoms=lucky_symptoms)
        return bool(schedule.script.faults) and failure(symptoms=2)

    cluster = Cluster(behavior)
    recording = lagging("f2", harsher_crashes={"kill": "all"})
    runner = cluster.shrinker.runner
    runner.concurrency = 3
    options = {"parallel": runner, "jobs": 3, "shortens": False}
    shrunk = EpisodeShrinker(runner, recording, Experiment(), cluster.progress, **options).shrink()
    assert (shrunk.schedule.script.kinds, shrunk.rate.failed, len(partitions) > 1) == (("kill",), 5, wastes_trials)


def test_fewer_repetitions_that_prove_unreliable_are_taken_back_even_without_time_to_measure_again():
    short = []

    def behavior(schedule):
        if 0 < len(schedule.script.faults) < 10:
            short.append(schedule)
            if len(short) == 3:
                cluster.progress.budget_s = 0
        return bool(schedule.script.faults) and len(short) < 3

    cluster = Cluster(behavior)
    recording = Recording(faults=(), length_s=48, episodes=split_episodes(DENSE), related=["f11-1"])
    shrunk = EpisodeShrinker(cluster.shrinker.runner, recording, Experiment(), cluster.progress).shrink()
    assert (len(short), shrunk.schedule.recipe) == (3, "c leader, 25 times")
