"""What a search records about a reduced schedule."""

from types import SimpleNamespace

import msgspec
import pytest

from raftstorm.harness.schedules import from_timetable
from raftstorm.harness.search.real.short_schedule import short_schedule_of
from raftstorm.harness.shrink.real.search import Rate, Shrunk
from raftstorm.harness.shrink.real.trials import FinishedTrial
from raftstorm.harness.trials.occurrences import occurrences_in
from raftstorm.harness.trials.reach import Played, Reach
from tests.harness.search.real.test_reducer import KILL, POWER, crash, lost, runs_with
from tests.spans import span

UNKNOWN = (*POWER, "kill")
REACH = Reach(seconds=1, episodes=tuple(Played("family", name, 1, True, labels={name: 1}) for name in "ab"))


def recorded(*findings, episodes=(), faults=(), reach=None):
    """Returns the record after one trial for each finding. The search itself has shown the first."""
    runs = runs_with(*findings)
    schedule = SimpleNamespace(
        script=from_timetable([*faults, *(span(at, at + 1, "any", episode=name) for at, name in enumerate(episodes))]),
        recipe="",
        scenarios=(),
    )
    trials = [FinishedTrial(run.number, schedule, None, run, [*occurrences_in([run])]) for run in runs]
    [source] = occurrences_in([msgspec.structs.replace(runs[0], reach=reach)])
    return short_schedule_of(source, Shrunk(schedule, Rate(), trials[0], trials, needs_strict_power=False))


@pytest.mark.parametrize(
    ("trials", "shares"), [([KILL], []), ([POWER, ("failover", *KILL), KILL], [0.67]), ([UNKNOWN, UNKNOWN, KILL], [1])]
)
def test_only_the_most_frequent_known_class_of_trigger_counts(trials, shares):
    record = recorded(*(lost(after=after) for after in trials))
    assert (record.circumstances, record.specific) == (KILL, None)
    assert [share for _, share in record.symptoms] == shares


@pytest.mark.parametrize(
    ("episodes", "reach", "labels"),
    [(["b"], REACH, {"b": 1}), (["new"], REACH, {"a": 1}), ([], REACH, {}), (["b"], None, {})],
)
def test_the_labels_to_avoid_are_those_of_its_episode_or_else_of_the_suspect(episodes, reach, labels):
    finding = crash(KILL, hides_others=True, episode=0)
    assert recorded(finding, episodes=episodes, reach=reach).labels == labels


@pytest.mark.parametrize(("details", "is_silent"), [(None, False), ({"silent": True}, True)])
def test_a_silent_drop_is_noted(details, is_silent):
    assert recorded(lost(), faults=(span(0, 1, "reset", exact=details),)).needs_silent_drop is is_silent
