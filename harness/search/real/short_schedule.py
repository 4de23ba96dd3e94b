"""Turns the shrinker's result into a `ShortSchedule`, the record that a search stores for a reduced failure.

A failure's *circumstances* are what it came after, such as a failover. They determine the *class of its trigger*, such
as a power failure (results/analysis/triggers.py). `source` is the failure as the search first found it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from statistics import mode

from msgspec.structs import replace

from raftstorm.checkers.faults.effects import SILENT
from raftstorm.harness.schedules import write_script
from raftstorm.harness.shrink.real.attempt import Target
from raftstorm.harness.shrink.real.search import Shrunk
from raftstorm.results.analysis import triggers
from raftstorm.results.analysis.failure_signature import Failure
from raftstorm.results.bugs.occurrences import Occurrence, occurrences_in
from raftstorm.results.bugs.short_schedule import ShortSchedule


def short_schedule_of(source: Occurrence, shrunk: Shrunk) -> ShortSchedule:
    """Returns the record of a reduced schedule. It has what the attempts showed, which may be less than `source`."""
    example = shrunk.example.reproductions[0]
    episode_names = list(dict.fromkeys(episode.name for episode in shrunk.schedule.script.episodes))
    common = _common_circumstances(shrunk)
    script = shrunk.schedule.script
    return ShortSchedule(
        failure=replace(example.group.primary, forms=shrunk.needed_forms),
        text=write_script(script) if script.faults or script.operations else "",
        options={},
        size=str(shrunk.schedule),
        failed=shrunk.rate.failed,
        runs=shrunk.rate.runs,
        recipe=shrunk.schedule.recipe,
        episodes=tuple(episode_names),
        scenarios=shrunk.schedule.scenarios,
        circumstances=tuple(sorted(common)),
        symptoms=tuple(_symptom_shares(shrunk, triggers.harshest_class(common)).items()),
        labels=dict(_labels_to_avoid(source, episode_names)) if example.primary.hides_others else {},
        needs_strict_power=shrunk.needs_strict_power,
        unconfirmed=shrunk.unconfirmed or (bool(script.faults) and triggers.NO_FAULT in common),
        needs_silent_drop=any((fault.exact or {}).get(SILENT) for fault in script.faults),
        specific=None
        if example.failure == example.group.primary
        else replace(example.failure, forms=shrunk.needed_forms),
        observation=Target(source.observation).narrowed_to(example.observation, shrunk.needed_forms),
    )


def _common_circumstances(shrunk: Shrunk) -> set[str]:
    """Returns the circumstances that a schedule's failures share. Only their most frequent class of trigger counts."""
    failures = [failure for attempt in shrunk.attempts for failure in attempt.reproductions]
    known_classes = [failure.key.trigger for failure in failures if failure.key.trigger != triggers.UNKNOWN]
    usual_class = mode(known_classes) if known_classes else triggers.UNKNOWN
    circumstances = [set(failure.after) for failure in failures if failure.key.trigger == usual_class]
    return set.intersection(*circumstances)


def _symptom_shares(shrunk: Shrunk, trigger: str) -> dict[Failure, float]:
    """Returns the share of a schedule's attempts that showed each symptom, with this or an unknown class."""
    if len(shrunk.attempts) < 2:  # a single attempt shows no rate
        return {}
    failures = []
    attempts_by_symptom: dict[tuple[str, ...], set[int]] = defaultdict(set)
    for occurrence in occurrences_in(attempt.outcome for attempt in shrunk.attempts):
        if occurrence.key.trigger in (trigger, triggers.UNKNOWN):
            failures.append(occurrence.failure)
            attempts_by_symptom[occurrence.failure.symptom].add(occurrence.outcome.number)
    return {failure: round(len(attempts_by_symptom[failure.symptom]) / len(shrunk.attempts), 2) for failure in failures}


def _labels_to_avoid(source: Occurrence, episode_names: Sequence[str]) -> Mapping[str, int]:
    """Returns the labels by which later runs can avoid the episodes of a schedule (avoidance.py)."""
    if not episode_names or source.outcome.main_phase is None:
        return {}
    for episode in source.outcome.main_phase.episodes:
        if episode.name in episode_names:
            return episode.labels
    return source.suspect  # the shrinker has made up a new episode, which has no labels of its own
