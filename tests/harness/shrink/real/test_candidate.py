"""Which candidates the shrinker tries, and the schedules that they stand for."""

from dataclasses import replace

import pytest

from raftstorm.harness.nemesis.commands import Load
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.schedules import Script, ScriptedFault
from raftstorm.harness.schedules.timeline import TimedCommand
from raftstorm.harness.shrink.real.candidate import FaultSelection, Schedule, schedule_of
from raftstorm.harness.shrink.real.episodes import split_episodes
from raftstorm.harness.shrink.real.recorded_faults import RecordedFault
from raftstorm.harness.shrink.real.recording import Recording
from raftstorm.harness.shrink.real.timeline_search import TimelineCandidates, repeated, with_ample_time
from tests.harness.shrink.real.test_search import RUN, recorded

ONE = Recording(faults=[recorded("a", 20, 24)], length_s=60)
SCRIPTED = replace(ONE, operations=[Invocation(f="read", key="r0", time=10**9, process=0)])
FIRST = frozenset({0})


def shorter(candidate, recording):
    return TimelineCandidates(recording).shorter(candidate)


def guesses(recording):
    return [*dict.fromkeys(TimelineCandidates(recording).guesses())]


def layout(candidate, recording):
    schedule = schedule_of(candidate, recording)
    faults = [f"{fault.kind} {fault.at_s:g}-{fault.until_s:g}" for fault in schedule.script.faults]
    return ", ".join([*faults, f"{schedule.time_limit_s:g} s", *["restart"] * schedule.final_restart])


@pytest.mark.parametrize(
    ("changes", "recording", "expected"),
    [
        ({}, ONE, "a 20-24, 60 s"),
        ({"gap_s": 3}, ONE, "a 3-7, 10 s"),
        ({"gap_s": 3, "stretch": 0.5}, ONE, "a 3-5, 8 s"),
        ({"gap_s": 3, "stretch": 0.01}, ONE, "a 3-3.04, 6.04 s"),
        ({"gap_s": 3, "repeats": 2}, ONE, "a 3-7, a 13-17, 20 s"),
        ({"end_s": 22}, ONE, "a 20-22, 22 s"),
        ({"end_s": 15}, ONE, "15 s"),
        ({"faults": frozenset(), "gap_s": 3}, ONE, "9 s"),
        ({"gap_s": 3, "stretch": 0.5}, SCRIPTED, "a 20-24, 60 s"),
    ],
)
def test_a_candidate_compresses_the_recorded_timeline(changes, recording, expected):
    assert layout(replace(FaultSelection(FIRST), **changes), recording) == expected


def test_a_pause_of_the_load_that_outlasts_the_end_is_over_before_each_repetition():
    recording = replace(ONE, loads=[TimedCommand(21, Load(0)), TimedCommand(40, Load(9))], rate=50)
    schedule = schedule_of(FaultSelection(FIRST, end_s=30, repeats=2), recording)
    loads = [(each.at_s, each.command.per_second) for each in schedule.script.timed_commands]
    assert (loads, schedule.time_limit_s) == ([(21, 0), (30, 50), (52, 0), (61, 50)], 62)


@pytest.mark.parametrize(
    ("changes", "recording", "expected"),
    [
        ({"gap_s": 3}, ONE, ["a 1.5-3.5, 5 s", "a 1.5-5.5, 7 s", "a 3-5, 8 s"]),
        ({"gap_s": 0.75, "stretch": 0.2}, ONE, []),
        ({"gap_s": 1, "stretch": 0.2}, ONE, []),
        ({"gap_s": 0.75, "stretch": 0.2, "final_restart": True}, ONE, ["a 0.8-1.6, 2.3 s"]),
        ({}, SCRIPTED, ["a 20-24, 30 s"]),
        ({"gap_s": 3}, SCRIPTED, ["a 20-24, 30 s"]),
        ({}, ONE, ["a 3-5, 8 s", "a 3-7, 10 s", "a 8-10, 18 s", "a 8-12, 20 s", "a 20-24, 30 s"]),
    ],
)
def test_shorter_candidates_save_notable_time_and_the_shortest_comes_first(changes, recording, expected):
    assert [layout(each, recording) for each in shorter(FaultSelection(FIRST, **changes), recording)] == expected


def test_the_repetitions_are_given_up_first():
    assert next(shorter(FaultSelection(FIRST, 3, repeats=3), ONE)) == FaultSelection(FIRST, 3)


@pytest.mark.parametrize(
    ("faults", "recording", "repeats"),
    [(range(1), RUN, 3), (range(3), RUN, 3), (range(4), RUN, 1), (range(0), RUN, 1), (range(1), SCRIPTED, 1)],
)
def test_only_a_few_faults_without_scripted_operations_are_repeated(faults, recording, repeats):
    assert repeated(FaultSelection(frozenset(faults)), recording).repeats == repeats


@pytest.mark.parametrize(
    ("until_s", "length_s", "expected"), [(21, 60, "a 3-8, 11 s"), (30, 60, "a 3-18, 21 s"), (60, 60, "a 3-43, 43 s")]
)
def test_a_guess_gives_its_fault_ample_time_within_the_length_of_the_recording(until_s, length_s, expected):
    recording = Recording(faults=[recorded("a", 20, until_s)], length_s=length_s)
    assert layout(with_ample_time(FaultSelection(FIRST, 3), recording), recording) == expected


def test_the_run_up_to_its_failure_is_followed_by_the_likeliest_faults():
    schedules = [schedule_of(each, RUN) for each in guesses(RUN)]
    kinds = ["".join(fault.kind for fault in each.script.faults) for each in schedules]
    assert kinds == ["abcdefgh", "h", "g", "f", "", "h", "gh", "hhh", "abcdefghijkl", "abcdefghijkl"]
    assert [at for at, each in enumerate(schedules) if each.final_restart] == [4, 5, 8, 9]


def test_a_fault_that_repeats_a_likelier_one_is_not_guessed_again():
    recording = Recording(faults=[recorded("a", 2, 3), recorded("a", 30, 35)], length_s=60, failed_s=31)
    assert FIRST not in [each.faults for each in guesses(recording)]


def test_only_a_trigger_with_pinned_steps_is_pinned():
    written = ScriptedFault(1, 2, "trigger", exact={"steps": [{"on": "disk"}]}, note="f1")
    trigger = RecordedFault(written, written, written, pinned_steps=[{"on": "disk sync"}])
    recording = Recording(faults=[trigger, recorded("a", 5, 6)], length_s=9)

    def played(faults, **fields):
        return [
            fault.exact for fault in schedule_of(FaultSelection(frozenset(faults), **fields), recording).script.faults
        ]

    assert played({0}) == [{"steps": [{"on": "disk"}]}]
    assert played({0}, pinned=True) == [{"steps": [{"on": "disk sync"}]}]
    assert played({1}, pinned=True) == [{"nodes": ["follower-1"]}]


def test_a_relaxed_candidate_has_the_default_power_failures():
    power = ScriptedFault(1, 2, "power", "all", strict=True)
    recording = Recording(faults=[RecordedFault(power, power, power)], length_s=9)
    strict = [
        schedule_of(FaultSelection(FIRST, relaxed=each), recording).script.has_strict_power for each in (False, True)
    ]
    assert strict == [True, False]


def labelled(*names):
    return [ScriptedFault(at_s, at_s + 0.5, "kill", "leader", episode=name) for at_s, name in enumerate(names, 1)]


SLOW_LINKS = ScriptedFault(0, 9, "packets", exact={"links": [["n1", "n2"]], "delay_s": 0.1})


@pytest.mark.parametrize(
    ("faults", "final_restart", "recipe"),
    [
        ([], False, "no fault"),
        ([], True, "a restart of all nodes at the end"),
        (labelled("kill", "pause", "kill"), False, "kill, 2 times; pause, once"),
        ([SLOW_LINKS, *labelled("kill")], False, "kill, once; slow links throughout"),
    ],
)
def test_a_recipe_counts_the_episodes(faults, final_restart, recipe):
    assert Schedule(Script(tuple(faults)), 9, final_restart).recipe == recipe


def test_episodes_are_repeated_but_their_background_is_not():
    episodes = split_episodes(Script((SLOW_LINKS, *labelled("kill"))))
    recording = Recording(faults=(), length_s=9, episodes=[each._replace(took_s=4) for each in episodes])
    candidate = FaultSelection(frozenset(), episodes=(0, 1), repeats=2)
    assert layout(candidate, recording) == "packets 0-1.52, kill 0.5-1, kill 1.01-1.51, 8 s"
