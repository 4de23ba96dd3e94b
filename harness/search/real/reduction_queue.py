"""Chooses which failure a search reduces or measures next."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from typing import Final

from raftstorm.checkers.raft.scenario_log import reached_in, violated_in
from raftstorm.harness.shrink.real.attempt import PATIENT_ATTEMPTS
from raftstorm.results.analysis import triggers
from raftstorm.results.analysis.failure_signature import BugKey
from raftstorm.results.analysis.likeness import Repeats, is_obscured_by, is_same
from raftstorm.results.bugs.bug_list import Reduction, key_with_forms, ranked_bugs
from raftstorm.results.bugs.finished_run import FinishedRun
from raftstorm.results.bugs.occurrences import Area, EpisodeOfRun, Occurrence, occurrences_in

MAX_REDUCTIONS: Final = 2
"""The most reductions for one key. If the first finds no schedule, another run with that key may do better."""


def reductions_in(area: Area, reductions: Sequence[Reduction]) -> int:
    """Counts the reductions that were for an area, or that have given it a schedule."""
    count = 0
    for reduction in reductions:
        areas = [Area.of(reduction.failure, reduction.trigger)]
        if schedule := reduction.schedule:
            areas.append(Area.of(schedule.failure, schedule.trigger))
        count += area in areas
    return count


def waiting_for_measurement(
    outcomes: Sequence[FinishedRun], reductions: Sequence[Reduction]
) -> list[tuple[Occurrence, bool]]:
    """Returns a failure of each scenario whose bug lacks a reliable schedule, and whether it has had a reduction.

    One scenario may show by chance what another shows every time. So the bugs take turns, and a scenario whose
    first attempts did not fail gets a second reduction after all the others."""
    waiting = []
    for bug in (bug for bug in ranked_bugs(outcomes, reductions) if not bug.is_reliable):
        by_scenario: dict[tuple[str, ...], list[Occurrence]] = defaultdict(list)
        for each in bug.occurrences:
            if reached_in(each.outcome.scenarios):
                by_scenario[violated_in(each.outcome.scenarios)].append(each)
        turn = sum(any(map(each.was_for, bug.occurrences)) for each in reductions)
        for alike in by_scenario.values():
            earlier = [each for each in reductions if any(map(each.was_for, alike))]
            is_settled = any(each.schedule or each.attempts >= PATIENT_ATTEMPTS for each in earlier)
            if len(earlier) < MAX_REDUCTIONS and not is_settled:
                waiting.append((bool(earlier), turn, alike[0]))
    return [(each, was_tried) for was_tried, _, each in sorted(waiting, key=lambda entry: entry[:2])]


def waiting_for_reduction(outcomes: Sequence[FinishedRun], reductions: Sequence[Reduction]) -> list[Occurrence]:
    """Returns the occurrences of the bugs without a schedule, in the order in which to reduce them.

    An episode of a run is reduced only once, and at most MAX_REDUCTIONS episodes are reduced for one key."""
    reduced_episodes: set[EpisodeOfRun] = set()
    reduced_episodes_by_key: dict[BugKey, set[EpisodeOfRun]] = defaultdict(set)
    for occurrence in occurrences_in(outcomes):
        if any(each.was_for(occurrence) and not key_with_forms(occurrence, each) for each in reductions):
            reduced_episodes.add(occurrence.origin)
            reduced_episodes_by_key[occurrence.key].add(occurrence.origin)

    waiting = []
    reduced = [reduction.schedule.observation for reduction in reductions if reduction.schedule]
    for bug in ranked_bugs(outcomes, reductions):
        if bug.schedule is not None:
            continue
        for occurrence in bug.occurrences:
            may_be_reduced = len(reduced_episodes_by_key[occurrence.key]) < MAX_REDUCTIONS
            is_obscured = any(is_obscured_by(occurrence.observation, seen) for seen in reduced)
            if may_be_reduced and not is_obscured and occurrence.origin not in reduced_episodes:
                waiting.append(occurrence)
    return sorted(waiting, key=lambda occurrence: _urgency(occurrence, reductions))


def _urgency(occurrence: Occurrence, reductions: Sequence[Reduction]) -> tuple[object, ...]:
    """Areas take turns, each with its clearest example in the whole search.

    A vague anomaly or an unknown class goes last, because it mostly turns out to be one of the others."""
    observation, is_unknown = occurrence.observation, occurrence.key.trigger == triggers.UNKNOWN
    was_tried = any(reduction.failure.symptom == occurrence.failure.symptom for reduction in reductions)
    was_tried |= any(
        each.schedule and is_same(each.schedule.observation, observation, Repeats.TEST) for each in reductions
    )
    turn = reductions_in(occurrence.area, reductions)
    has_known_forms = any(each.kept_forms and {*each.kept_forms} <= {*occurrence.forms} for each in reductions)
    obscurity = (
        observation.is_vague,
        is_unknown,
        was_tried,
        observation.obscurity,
        not occurrence.listed.has_one_suspect,
    )
    return occurrence.listed.limit is not None, has_known_forms, turn, not occurrence.may_fail_any_run, obscurity
