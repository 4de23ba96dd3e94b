"""Which candidates the shrinker tries, and the schedules that they stand for."""

from dataclasses import replace
from math import inf

import pytest

from raftstorm.harness.nemesis.commands import Load
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.schedules import from_timetable
from raftstorm.harness.schedules.passes import relax_power
from raftstorm.harness.shrink.real.candidate import (
    Candidate,
    Schedule,
    ending_at,
    rescaled,
    schedule_of,
    whole_timeline,
    with_faults,
)
from raftstorm.harness.shrink.real.episodes import into_episodes
from raftstorm.harness.shrink.real.guesses import list_guesses
from raftstorm.harness.shrink.real.lengths import repeated, shorter, with_ample_time
from raftstorm.harness.shrink.real.recording import Recording
from tests.harness.shrink.real.test_search import RUN, recorded, timeline
from tests.spans import span

A = recorded("a", 20, 24)
ONE = Recording(timeline=timeline(A), length_s=60)
SCRIPTED = replace(ONE, timeline=timeline(A, operations=[Invocation(f="read", key="r0", time=10**9, process=0)]))


def derived(recording, faults="a", *, gap_s=inf, stretch=1, end_s=inf, **fields):
    candidate = ending_at(with_faults(whole_timeline(recording), faults, recording), end_s)
    return replace(rescaled(candidate, gap_s=gap_s, stretch=stretch), **fields)


def guesses(recording):
    return [*dict.fromkeys(list_guesses(recording, 25))]


def layout(candidate, recording):
    schedule = schedule_of(candidate, recording)
    faults = [f"{fault.fault.kind} {fault.at_s:g}-{fault.until_s:g}" for fault in schedule.script.spans]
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
        ({"faults": "", "gap_s": 3}, ONE, "9 s"),
        ({"gap_s": 3, "stretch": 0.5}, SCRIPTED, "a 20-24, 60 s"),
    ],
)
def test_a_candidate_compresses_the_recorded_timeline(changes, recording, expected):
    assert layout(derived(recording, **changes), recording) == expected


def test_a_pause_of_the_load_that_outlasts_the_end_is_over_before_each_repetition():
    recording = replace(ONE, timeline=timeline(A, changes=[(21, Load(0)), (40, Load(9))]), rate=50)
    schedule = schedule_of(derived(recording, end_s=30, repeats=2), recording)
    loads = [(at_s, load.per_second) for at_s, load in schedule.script.timetable.changes]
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
    assert [layout(each, recording) for each in shorter(derived(recording, **changes), recording)] == expected


def test_the_repetitions_are_given_up_first():
    assert next(shorter(derived(ONE, gap_s=3, repeats=3), ONE)) == derived(ONE, gap_s=3)


@pytest.mark.parametrize(
    ("faults", "recording", "repeats"),
    [("a", RUN, 3), ("abc", RUN, 3), ("abcd", RUN, 1), ("", RUN, 1), ("a", SCRIPTED, 1)],
)
def test_only_a_few_faults_without_scripted_operations_are_repeated(faults, recording, repeats):
    assert repeated(derived(recording, faults)).repeats == repeats


@pytest.mark.parametrize(
    ("until_s", "length_s", "expected"), [(21, 60, "a 3-8, 11 s"), (30, 60, "a 3-18, 21 s"), (60, 60, "a 3-43, 43 s")]
)
def test_a_guess_gives_its_fault_ample_time_within_the_length_of_the_recording(until_s, length_s, expected):
    recording = Recording(timeline=timeline(recorded("a", 20, until_s)), length_s=length_s)
    assert layout(with_ample_time(derived(recording, gap_s=3), recording), recording) == expected


def test_the_run_up_to_its_failure_is_followed_by_the_likeliest_faults():
    schedules = [schedule_of(each, RUN) for each in guesses(RUN)]
    kinds = ["".join(fault.kind for fault in each.script.faults) for each in schedules]
    assert kinds == ["abcdefgh", "h", "g", "f", "", "h", "gh", "hhh", "abcdefghijkl", "abcdefghijkl"]
    assert [at for at, each in enumerate(schedules) if each.final_restart] == [4, 5, 8, 9]


def test_a_fault_that_repeats_a_likelier_one_is_not_guessed_again():
    recording = Recording(
        timeline=timeline(span(2, 3, "a", id="f1"), span(30, 35, "a", id="f2")), length_s=60, failed_s=31
    )
    assert {"f1"} not in [each.fault_ids for each in guesses(recording)]


def test_only_a_trigger_with_pinned_steps_is_pinned():
    trigger = span(1, 2, "trigger", exact={"steps": [{"on": "disk"}]}, id="f1")
    pinned = {"f1": {"steps": [{"on": "disk sync"}]}}
    recording = Recording(timeline=timeline(trigger, recorded("a", 5, 6)), pinned=pinned, length_s=9)
    alone = [each.script.faults[0].exact for each in guesses(recording) if len(each.fault_ids) == 1]
    assert alone[:3] == [pinned["f1"], {"nodes": ["follower-1"]}, trigger.fault.exact]


def test_a_relaxed_script_has_the_default_power_failures():
    strict = from_timetable([span(1, 2, "power", "all", strict=True)])
    assert (strict.has_strict_power, relax_power(strict).has_strict_power) == (True, False)


def labelled(*names):
    return [span(at_s, at_s + 0.5, "kill", "leader", episode=name) for at_s, name in enumerate(names, 1)]


SLOW_LINKS = span(0, 9, "packets", exact={"links": [["n1", "n2"]], "delay_s": 0.1})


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
    assert Schedule(from_timetable(tuple(faults)), 9, final_restart).recipe == recipe


def test_episodes_are_repeated_but_their_background_is_not():
    script = into_episodes(from_timetable((SLOW_LINKS, *labelled("kill"))))
    script = script.with_episodes(replace(each, took_s=4) for each in script.episodes)
    recording = Recording(timeline=timeline(), length_s=9, episodes=script)
    assert layout(Candidate(script, repeats=2), recording) == "packets 0.5-1.51, kill 0.5-1, kill 1-1.5, 8 s"
