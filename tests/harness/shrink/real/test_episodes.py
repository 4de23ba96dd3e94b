"""Shrinking dense schedules by kind of episode, against a fake cluster in which each episode may hit a race."""

from collections import Counter
from dataclasses import replace

import pytest

from raftstorm.checkers.faults.effects import Effect
from raftstorm.checkers.history import History
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.commands import Load
from raftstorm.harness.nemesis.program import Until, sleeps_s
from raftstorm.harness.schedules import Bounds, from_timetable, read_script
from raftstorm.harness.schedules.observed_conditions import with_observed_conditions
from raftstorm.harness.schedules.passes import keep_faults, repeat
from raftstorm.harness.schedules.writing import write_with_repeats
from raftstorm.harness.shrink.real.candidate import up_to_failure
from raftstorm.harness.shrink.real.episodes import backgrounds_of, into_episodes
from raftstorm.harness.shrink.real.recording import Recording
from raftstorm.harness.shrink.real.settings import Setting
from raftstorm.results.analysis.rates import Rate
from tests.harness.search.test_bugs import finding, outcome
from tests.harness.shrink.real.test_search import BOTH, Cluster, timeline, unknown
from tests.sampling import slow_after
from tests.spans import span

FAILED_OVER = Until(new_leader=True)


def fault(kind, at_s, until_s, node="leader", **more):
    return span(at_s, until_s, kind, exact={"nodes": [node]}, end_when=FAILED_OVER, **more)


DENSE = from_timetable(tuple(fault(kind, number, number + 0.5) for number, kind in enumerate("abcdefgh" * 6)))


def episodes_of(script):
    grouped = into_episodes(script)
    return [(each.name, len(each.faults)) for each in grouped.episodes], [each.id for each in backgrounds_of(grouped)]


def test_a_label_begins_an_episode_and_otherwise_overlaps_do():
    faults = [fault("kill", 1, 3, "follower-2"), fault("pause", 2, 4), fault("kill", 5, 6, "follower-1")]
    expected = [("kill 1 follower and pause the leader", 2), ("kill 1 follower", 1)]
    assert episodes_of(from_timetable(faults)) == (expected, [])
    labelled = from_timetable((replace(faults[0], episode="all three"), *faults[1:]))
    assert episodes_of(repeat(labelled, 2, 0)) == ([("all three", 3)] * 2, [])


def test_a_fault_that_lasts_throughout_does_not_join_the_episodes():
    grouped = into_episodes(from_timetable((fault("clock", 0, 60), *DENSE.spans)))
    assert len(grouped.episodes) == 48
    script = repeat(keep_faults(grouped, {"f1", "f2"}), 2, 0)
    assert [(each.fault.kind, each.until_s) for each in script.spans] == [("clock", 2.5), ("a", 1), ("a", 2)]


@pytest.mark.parametrize("seed", slow_after(1, range(3)))
@pytest.mark.parametrize(("needed", "chance"), [("c", 0.07), ("c", 1.0), ("g", 0.3), ("cg", 0.3)])
def test_the_needed_kinds_are_repeated_until_they_fail_reliably(needed, chance, seed):
    def behavior(schedule):
        counts = Counter(each.fault.kind for each in schedule.script.spans if each.end_when == FAILED_OVER)
        return 1 - (1 - chance) ** min(counts[kind] for kind in needed)

    recording = Recording(timeline=timeline(), length_s=48, episodes=into_episodes(DENSE), related_ids=["f11-1"])
    shrunk = Cluster(behavior, recording, seed=seed).shrinker.shrink()
    assert shrunk.schedule.script.kinds == tuple(needed)
    assert (shrunk.rate.runs, shrunk.rate.failed >= 4) == (5, True)
    assert behavior(shrunk.schedule) > 0.6
    assert chance < 1 or shrunk.schedule.recipe == "c the leader, once"


def test_a_recorded_fault_keeps_the_conditions_of_its_schedule():
    recorded = from_timetable((span(7, 9, "b", id="f2.2"),))
    assert with_observed_conditions(recorded, History([]), 0, DENSE).spans[0].end_when == FAILED_OVER


@pytest.mark.parametrize(
    ("variant", "exact", "kind"),
    [
        ("leader", None, "any leader"),
        (None, {"nodes": ["n1", "n2", "follower-2"]}, "any 2 nodes and 1 follower"),
        (None, {"groups": [["leader", "follower-1"], ["follower-2"]]}, "any the leader and 1 follower from 1 follower"),
        (
            None,
            {"links": [["leader", "follower-1"], ["leader", "follower-2"]]},
            "any on the links from the leader to 2 followers",
        ),
        (None, {"links": [["n1", "n2"]], "delay_s": 0.1}, "slow links"),
        (None, {"steps": [{"on": "elected", "do": "kill"}] * 2}, "kill on elected"),
    ],
)
def test_an_episode_without_a_label_is_named_after_what_it_does_to_whom(variant, exact, kind):
    assert into_episodes(from_timetable((span(1, 2, "any", variant, exact),))).episodes[0].name == kind


@pytest.mark.parametrize(
    ("faults", "expected"),
    [
        ([(0, 9, ""), (1, 2, "x"), (3, 4, "y")], ([("x", 1), ("y", 1)], ["f1"])),
        ([(0, 3, ""), (1, 2, "x"), (3, 4, "y")], ([("a the leader", 1), ("x", 1), ("y", 1)], [])),
        ([(0, 9, "x"), (1, 2, "y")], ([("x", 1), ("y", 1)], [])),
        ([(0, 1, "x"), (2, 9, ""), (3, 4, "y")], ([("x", 2), ("y", 1)], [])),
        ([(0, 99, "x"), (1, 98, ""), *[(n, n + 1, "") for n in range(2, 8)]], ([("x", 8)], [])),
        ([(0, 9, ""), (1, 2, ""), (3, 4, "")], ([("a the leader (3 faults)", 3)], [])),
    ],
)
def test_with_labels_only_a_fault_that_precedes_and_outlasts_them_all_is_a_background(faults, expected):
    spans = [fault("a", at_s, until_s, episode=label, id=f"at {at_s}") for at_s, until_s, label in faults]
    assert episodes_of(from_timetable(spans)) == expected


def test_a_change_of_the_load_moves_with_its_episode():
    spans = (fault("a", 1, 2, episode="busy"), fault("b", 5, 6, episode="idle"))
    script = into_episodes(from_timetable(spans, [(4, Load(0)), (7, Load(50))]))
    assert [sleeps_s(each.steps) for each in script.episodes] == [3, 4]
    played = repeat(keep_faults(script, {"f2"}), 2, 0)
    assert [each.at_s for each in played.spans] == [1.5, 5.5]
    assert [at_s for at_s, _ in played.timetable.changes] == [0.5, 3.5, 4.5, 7.5]


RECORDING = Recording(timeline=timeline(), length_s=48, episodes=into_episodes(DENSE), related_ids=["f3"])


def shrink(behavior, recording=RECORDING, **options):
    """`behavior` takes the number of faults of each kind, and the schedule."""
    cluster = Cluster(
        lambda each: behavior(Counter(fault.kind for fault in each.script.faults), each), recording, **options
    )
    return cluster.shrinker.shrink(), [schedule for _, schedule, _ in cluster.attempts]


def having_begun(episodes):
    return replace(RECORDING, timeline=timeline(*RECORDING.episodes.spans[:episodes]))


def test_the_schedule_of_a_run_that_ended_early_has_only_the_episodes_that_it_began():
    assert up_to_failure(having_begun(3)).script.episodes == RECORDING.episodes.episodes[:3]


def test_a_failure_that_needs_no_fault_is_found_at_once_and_one_that_is_gone_has_no_result():
    shrunk, attempts = shrink(lambda counts, _: True)
    assert ({each.recipe for each in attempts}, shrunk.schedule.time_limit_s) == ({"no fault"}, 2.2)
    shrunk, attempts = shrink(lambda counts, _: False, having_begun(48))
    assert shrunk is None
    first_round = ["", "", "c", "c", "ch", "abcdefgh"]
    assert ["".join(each.script.kinds) for each in attempts] == [*first_round, *["c", "ch", "cfgh", "abcdefgh"] * 2]
    assert [each.time_limit_s for each in attempts if each.script.kinds == ("c",)] == [2, 26, 51, 101]


@pytest.mark.parametrize(("needed", "short_enough_s", "repeats"), [(2, 0, 3), (5, 0, 7), (2, 30, 25), (90, 0, 100)])
def test_the_repetitions_are_reduced_for_as_long_as_the_failure_stays(needed, short_enough_s, repeats):
    shrunk, _ = shrink(lambda counts, _: counts["c"] >= needed, short_enough_s=short_enough_s)
    assert shrunk.schedule.recipe == f"c the leader, {repeats} times"


def test_an_unreliable_schedule_gets_more_repetitions():
    first = iter([True])
    shrunk, _ = shrink(
        lambda counts, _: counts["c"] > 1 and (next(first, False) or counts["c"] >= 100), short_enough_s=30
    )
    assert (shrunk.schedule.recipe, shrunk.rate.failed) == ("c the leader, 100 times", 5)


def test_of_several_episodes_of_a_kind_one_remains():
    shrunk, _ = shrink(lambda counts, _: counts["g"] and counts["h"])
    assert shrunk.schedule.recipe == "g the leader, 3 times; h the leader, 3 times"


@pytest.mark.parametrize("is_needed", [True, False])
def test_a_background_and_a_setting_stay_only_if_they_are_needed(is_needed):
    setting = Setting("rate", "--rate 9")
    episodes = into_episodes(from_timetable((fault("clock", 0, 60), *DENSE.spans)))
    recording = replace(RECORDING, episodes=episodes, related_ids=["f1", "f4"], settings=[setting])
    shrunk, attempts = shrink(
        lambda counts, schedule: counts["c"] and (not is_needed or (counts["clock"] and not schedule.removed)),
        recording,
    )
    assert attempts[2].script.kinds == ("c",)
    assert shrunk.schedule.script.kinds == (("c", "clock") if is_needed else ("c",))
    assert (shrunk.schedule.removed, shrunk.rate.runs) == (set() if is_needed else {setting}, 5)


def test_the_first_guess_has_only_the_failing_workload():
    workload = Setting("workload", "--workload set", "set")
    recording = replace(RECORDING, settings=[workload, Setting("rate", "--rate 9")])
    _, (_, _, once, focused, alone, *_) = shrink(lambda counts, _: False, recording)
    assert (once.recipe, once.removed) == ("c the leader, once", {workload})
    assert (focused.recipe, focused.removed, alone.removed) == (alone.recipe, {workload}, set())


@pytest.mark.parametrize(
    ("by_default", "is_strict", "is_blamed"),
    [(True, False, False), (False, True, True), (unknown(), True, False)],
)
def test_strict_power_is_blamed_only_if_the_default_has_passed(by_default, is_strict, is_blamed):
    episodes = into_episodes(from_timetable((fault("power", 1, 2, episode="power off", strict=True),)))
    shrunk, _ = shrink(
        lambda counts, schedule: counts["power"] and (schedule.script.has_strict_power or by_default),
        Recording(timeline=timeline(), length_s=3, episodes=episodes),
    )
    assert (shrunk.schedule.script.has_strict_power, shrunk.needs_strict_power) == (is_strict, is_blamed)


READY = Until(all_nodes=True)
LAG = (
    span(1, 2, "kill", exact={"nodes": ["follower-2"]}, begin_when=READY, episode="lag, then lead"),
    span(3, 4, "partition", exact={"groups": [["n1"]]}, end_when=Until(writes=60)),
    span(5, 6, "clock", "strobe-all"),
)


def lagging(*related, **more):
    effects = {"kill": {Effect.STOPS_PROCESS}, "partition": {Effect.CUTS_LINKS}, "clock": {Effect.SKEWS_CLOCK}}
    episodes = into_episodes(from_timetable(LAG))
    return Recording(timeline=timeline(), length_s=7, episodes=episodes, related_ids=related, effects=effects, **more)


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
    outages = lagging(related, harsher_crashes=dict.fromkeys(may_hit_all, "all")).substitute_episodes()
    assert [(each.name, each.steps[0], len(each.faults)) for each in outages] == [(kind, READY, 1) for kind in kinds]


def test_a_power_failure_that_tore_a_write_by_chance_becomes_one_that_always_does():
    recording = Recording(
        timeline=timeline(),
        length_s=3,
        episodes=into_episodes(from_timetable((span(1, 2, "power", "all", episode="power off all nodes"),))),
        effects={"power": {Effect.STOPS_PROCESS, Effect.LOSES_UNSYNCED_DATA}},
        harsher_crashes={"power": "torn-one"},
    )
    shrunk, _ = shrink(
        lambda _, schedule: any(each.variant == "torn-one" for each in schedule.script.faults), recording
    )
    assert shrunk.schedule.recipe == "power off a node in the middle of a write, once"


def test_an_episode_shrinks_to_the_one_outage_that_it_needs():
    shrunk, _ = shrink(lambda counts, _: counts["partition"], lagging("f2"))
    assert shrunk.schedule.recipe == "isolate n1 for 60 writes, once"


def test_of_two_guesses_that_fail_together_the_one_without_a_second_bug_is_taken():
    def behavior(schedule):
        return bool(schedule.script.faults) and (BOTH if "partition" in schedule.script.kinds else 1)

    cluster = Cluster(behavior, lagging("f2", harsher_crashes={"kill": "all"}), jobs=4)
    assert cluster.shrinker.shrink().schedule.recipe == "kill all nodes, once"


def test_an_episode_of_several_faults_may_be_played_only_once():
    script = lagging().episodes
    recording = replace(lagging("f3"), episodes=script.with_episodes([replace(script.episodes[0], took_s=3)]))
    assert shrink(lambda counts, _: len(counts) == 3, recording)[0].schedule.recipe == "lag, then lead, once"


def test_an_episode_loses_the_kinds_of_fault_that_it_does_not_need():
    shrunk, _ = shrink(lambda counts, _: counts["clock"] and counts["partition"], lagging("f3"))
    assert (shrunk.schedule.script.kinds, shrunk.schedule.script.spans[0].begin_when) == (
        ("clock", "partition"),
        READY,
    )


@pytest.mark.parametrize("times", [1, 2, 7])
def test_a_file_gives_a_count_for_a_repeated_episode(tmp_path, times):
    faults = (fault("pause", 0, 60, "n3"), fault("kill", 2.1, 3, episode="x"), fault("pause", 3.3, 4.07))
    loads = ((1.7, Load(0)), (4.3, Load(50)))
    script = repeat(into_episodes(from_timetable(faults, loads)), times, 0)
    file = tmp_path / "schedule.toml"
    file.write_text(write_with_repeats(script))
    assert (file.read_text().count("[[fault]]"), file.read_text().count("[[load]]")) == (3, 2)
    assert read_script(str(file), Bounds(("n1", "n2", "n3"), 60)).timetable == script.numbered().timetable


@pytest.mark.parametrize(
    ("table", "error"),
    [
        ("at = 0, for = 4, times = 0", "2 or more"),
        ("at = 0, for = 4, times = 9", "ends at 35 s"),
        ("at = 0, for = 4, times = 999999999", "more than"),
        ("at = 5, for = 4, times = 2", "begins in its period"),
        ("at = 1, for = 1, times = 2", "n1 is held"),
    ],
)
def test_a_bad_repetition_is_refused(tmp_path, table, error):
    file = tmp_path / "schedule.toml"
    file.write_text(f'repeat = [{{{table}}}]\n[[fault]]\nat = 1\nfor = 2\nkind = "kill"\nnodes = ["n1"]')
    with pytest.raises(BadInput, match=error):
        read_script(str(file), Bounds(("n1",), 20))


@pytest.mark.parametrize("runs", [2, 5])
def test_the_caller_chooses_how_many_runs_are_measured(runs):
    assert shrink(lambda counts, _: counts["c"], measured_runs=runs)[0].rate == Rate(runs, runs)


def test_fewer_repetitions_that_prove_unreliable_are_taken_back_even_without_time_to_measure_again():
    short = []

    def behavior(schedule):
        if 1 < len(schedule.script.faults) < 10:
            short.append(schedule)
            if len(short) == 3:
                cluster.progress.budget_s = 0
        return len(schedule.script.faults) > 1 and len(short) < 3

    cluster = Cluster(behavior, replace(RECORDING, related_ids=["f11-1"]))
    shrunk = cluster.shrinker.shrink()
    assert (len(short), shrunk.schedule.recipe) == (3, "c the leader, 25 times")


@pytest.mark.parametrize(("first", "recipe"), [(0, "once"), (1, "6 times"), (4, "13 times"), (20, "25 times")])
@pytest.mark.parametrize("budget_s", [86, 3600], ids=["two guesses", "measured"])
def test_a_schedule_is_cut_to_what_its_rate_needs(first, recipe, budget_s):
    failed = outcome(0, [finding("lost", "cut", episode=first)])
    recording = replace(RECORDING, needs_faults=True)
    shrunk, _ = shrink(
        lambda counts, _: counts["c"] > first and failed, recording, budget_s=budget_s, short_enough_s=60
    )
    assert shrunk.schedule.recipe == shrunk.example.schedule.recipe == f"c the leader, {recipe}"


@pytest.mark.parametrize("disk_ids", [{"f3", ""}, {"f3"}])
def test_a_doubtful_class_is_first_tried_without_power_or_disk_faults(disk_ids):
    recording = replace(RECORDING, related_ids=["f3", "f2", ""], disk_ids=frozenset(disk_ids), final_restart=True)
    shrunk, attempts = shrink(lambda counts, _: counts["b"], recording)
    assert {(each.script.kinds, each.final_restart) for each in attempts} == {((), False), (("b",), False)}
    assert shrunk.schedule.script.kinds == ("b",)
