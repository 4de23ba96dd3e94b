"""What a search records about a reduced schedule."""

from types import SimpleNamespace

import msgspec
import pytest

from raftstorm.harness.schedules import from_timetable
from raftstorm.harness.search.real.short_schedule import short_schedule_of
from raftstorm.harness.shrink.real.attempt import Attempt
from raftstorm.harness.shrink.real.search import Rate, Shrunk
from raftstorm.results.bugs.main_phase import MainPhase, Played
from raftstorm.results.bugs.occurrences import occurrences_in
from tests.harness.search.real.test_reducer import KILL, POWER, crash, lost, runs_with
from tests.spans import span

UNKNOWN = (*POWER, "kill")
REACH = MainPhase(seconds=1, episodes=tuple(Played("family", name, 1, True, labels={name: 1}) for name in "ab"))


def recorded(*findings, episodes=(), faults=(), main_phase=None):
    """Returns the record after one attempt for each finding. The search itself has shown the first."""
    runs = runs_with(*findings)
    schedule = SimpleNamespace(
        script=from_timetable([*faults, *(span(at, at + 1, "any", episode=name) for at, name in enumerate(episodes))]),
        recipe="",
        scenarios=(),
    )
    attempts = [Attempt(run.number, schedule, None, run, [*occurrences_in([run])]) for run in runs]
    [source] = occurrences_in([msgspec.structs.replace(runs[0], main_phase=main_phase)])
    return short_schedule_of(source, Shrunk(schedule, Rate(), attempts[0], attempts, needs_strict_power=False))


@pytest.mark.parametrize(
    ("attempts", "shares"),
    [([KILL], []), ([POWER, ("failover", *KILL), KILL], [0.67]), ([UNKNOWN, UNKNOWN, KILL], [1])],
)
def test_only_the_most_frequent_known_class_of_trigger_counts(attempts, shares):
    record = recorded(*(lost(after=after) for after in attempts))
    assert (record.circumstances, record.specific) == (KILL, None)
    assert [share for _, share in record.symptoms] == shares


@pytest.mark.parametrize(
    ("episodes", "main_phase", "labels"),
    [(["b"], REACH, {"b": 1}), (["new"], REACH, {"a": 1}), ([], REACH, {}), (["b"], None, {})],
)
def test_the_labels_to_avoid_are_those_of_its_episode_or_else_of_the_suspect(episodes, main_phase, labels):
    finding = crash(KILL, hides_others=True, episode=0)
    assert recorded(finding, episodes=episodes, main_phase=main_phase).labels == labels


@pytest.mark.parametrize(("details", "is_silent"), [(None, False), ({"silent": True}, True)])
def test_a_silent_drop_is_noted(details, is_silent):
    assert recorded(lost(), faults=(span(0, 1, "reset", exact=details),)).needs_silent_drop is is_silent
