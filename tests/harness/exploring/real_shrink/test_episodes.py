"""Shrinking dense schedules by kind of episode, against a fake cluster in which each episode may hit a race."""

from collections import Counter
from dataclasses import replace

import pytest

from raftstorm.checkers.history import History
from raftstorm.harness.exploring.real_shrink.episode_search import EpisodeShrinker
from raftstorm.harness.exploring.real_shrink.episodes import play, split_episodes
from raftstorm.harness.exploring.real_shrink.recording import Recording
from raftstorm.harness.nemesis.schedule import Condition
from raftstorm.harness.run.config.experiment import Experiment
from raftstorm.harness.schedules import Script, ScriptedFault
from raftstorm.harness.schedules.observed_conditions import with_observed_conditions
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
