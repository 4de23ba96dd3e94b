"""Groups the failures of a search into bugs (`list_bugs`), and chooses which to reduce (`waiting_for_reduction`).

    TrialOutcome  the result of one run                       run 7 is invalid
    Failure       one symptom: what went wrong                a lost write
    Occurrence    a failure in one run, and what it followed  run 7 lost a write after the leader's power was cut
    Key           a symptom, and the *class* of its trigger   a lost write, a power failure
    Reduction     an attempt to find a short schedule         "power off the leader, 5 times" loses a write too
    Bug           one or more keys, with their occurrences and reductions

The classes are: no fault, a maintenance operation, a network or process fault, a power failure, and a disk fault.
There are three rules:

1. Occurrences with the same key are one bug.
2. If the schedule for key A also produces key B, of the same class, in at least half of its runs, A and B are one bug.
   `ShortSchedule.produced` makes an exception for a schedule that seems to set off two bugs.
3. Nothing else merges.

Forms of the client that a reduction has not been able to remove become part of its key. Occurrences that did
not use them are then another bug.

Add no rule that shortens the list (results/analysis/likeness.py says why). If a run had several kinds of
fault, the class may be unknown. Only a reduction of that same run can establish it, or a Raft scenario that shows the
same symptom after one of its possible classes.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final

import msgspec

from raftstorm.checkers.limits import Limit
from raftstorm.checkers.raft.scenario_log import reached_in, violated_in
from raftstorm.harness.shrink.real.trials import PATIENT_TRIALS
from raftstorm.harness.trials.occurrences import Area, EpisodeOfRun, Key, Occurrence, occurrences_in
from raftstorm.harness.trials.trial import TrialOutcome
from raftstorm.results.analysis import triggers
from raftstorm.results.analysis.failure_signature import DELETED_VALUE as DELETED_VALUE
from raftstorm.results.analysis.failure_signature import (
    Failure,
    severity,
)
from raftstorm.results.analysis.likeness import (
    Repeats,
    is_obscured_by,
    is_same,
)
from raftstorm.results.nightly.journal_entry import ShortSchedule

CARRIED_OVER: Final = -1
"""The `source` of a reduction that was taken over from an earlier night's search."""
MAX_ATTEMPTS: Final = 2
"""The most reductions for one key. If the first finds no schedule, another run with that key may do better."""


class Reduction(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One attempt to reduce a failure, as stored in the search's journal of reductions."""

    source: int
    """The number of the run that showed the failure, or CARRIED_OVER."""
    failure: Failure
    trigger: str = ""
    """The class that the failure had in that run, if that is known."""
    trials: int = 0
    schedule: ShortSchedule | None = None
    """None if the failure did not recur."""
    run: str = ""
    """A failing run of the schedule, relative to the search's directory."""
    used_forms: tuple[str, ...] = ()
    """The forms that the failure's operations used in the `source`."""

    @property
    def kept_forms(self) -> tuple[str, ...]:
        """The forms that the failure needs or, if that is open, those that it still used."""
        return (self.schedule.failure.forms or self.schedule.sighting.forms) if self.schedule else ()

    @property
    def keys(self) -> set[Key]:
        """The keys of the failures that its schedule produces."""
        if self.schedule is None:
            return set()
        return {Key(symptom, self.schedule.trigger, self.kept_forms) for symptom in self.schedule.produced}

    def was_for(self, occurrence: Occurrence) -> bool:
        if self.trigger not in ("", occurrence.key.trigger):
            return False
        if self.kept_forms and self.used_forms != occurrence.forms:
            return False
        return self.source == occurrence.outcome.number and self.failure.symptom == occurrence.failure.symptom


@dataclass
class Bug:
    keys: set[Key]
    occurrences: list[Occurrence] = field(default_factory=list)
    reductions: list[Reduction] = field(default_factory=list)
    """The reductions that found a schedule for it, the most reliable first."""

    @property
    def schedule(self) -> ShortSchedule | None:
        return self.reductions[0].schedule if self.reductions else None

    @property
    def failure(self) -> Failure:
        """The symptom that names the bug, with the class of its trigger."""
        if self.schedule:
            return self.schedule.group.primary
        key = min(self.keys)  # the only key, since keys are merged only by schedules
        return msgspec.structs.replace(self.occurrences[0].failure, trigger=key.trigger)

    @property
    def is_reliable(self) -> bool:
        return self.schedule is not None and self.schedule.rate.share > 1 / 2

    @property
    def limit(self) -> Limit | None:
        """The limit that explains all its occurrences, unless its schedule needs none of that limit's faults."""
        limits = [each.listed.limit for each in self.occurrences]
        if not limits or not all(limits) or (limit := limits[0]) is None:
            return None
        is_refuted = self.schedule and limit.faults and {*limit.faults}.isdisjoint(self.schedule.circumstances)
        return None if is_refuted else limit

    @property
    def outcomes(self) -> list[TrialOutcome]:
        """The runs that showed the bug, each once."""
        by_identity = {id(each.outcome): each.outcome for each in self.occurrences}  # an outcome is not hashable
        return list(by_identity.values())


def list_bugs(outcomes: Iterable[TrialOutcome], reductions: Sequence[Reduction] = ()) -> list[Bug]:
    """Returns the bugs by `rank`, and those of equal rank by their number of runs. Those that a limit explains go last.

    A bug that was carried over from an earlier night is included even if it has no occurrence."""
    bugs = _reduced_bugs(reductions)
    for occurrence in occurrences_in(sorted(outcomes, key=lambda outcome: outcome.number)):
        key = _established_key(occurrence, reductions)
        bug = next((bug for bug in bugs if key in bug.keys), None)
        if bug is None:
            bugs.append(Bug({key}, [occurrence]))
        else:
            bug.occurrences.append(occurrence)
    bugs.sort(key=lambda bug: (rank(bug.failure, bug.schedule), -len(bug.outcomes), min(bug.keys)))
    return sorted(bugs, key=lambda bug: bug.limit is not None)


def _reduced_bugs(reductions: Sequence[Reduction]) -> list[Bug]:
    """Returns the bugs that have a schedule. By rule 2, schedules that have a key in common belong to one bug."""
    bugs: list[Bug] = []
    for reduction in reductions:
        if reduction.schedule is None:
            continue
        merged = Bug(reduction.keys, reductions=[reduction])
        overlapping = [bug for bug in bugs if bug.keys & reduction.keys]
        for bug in overlapping:
            merged.keys |= bug.keys
            merged.reductions += bug.reductions
            bugs.remove(bug)
        bugs.append(merged)
    for bug in bugs:
        bug.reductions.sort(key=repr)  # ties must not depend on the order of the journal
        bug.reductions.sort(key=_reliability, reverse=True)
    return bugs


def _reliability(reduction: Reduction) -> tuple[float, int]:
    """Returns the failure rate of a reduction's schedule, and the number of runs that measured it."""
    schedule = reduction.schedule
    assert schedule is not None
    return schedule.rate.share, schedule.runs


def _established_key(occurrence: Occurrence, reductions: Sequence[Reduction]) -> Key:
    """Returns an occurrence's key. An unknown class is replaced if the reductions of its run agree on one."""
    for reduction in sorted(reductions, key=lambda each: not each.was_for(occurrence)):  # its own, then look-alikes
        if key := _key_with_forms(occurrence, reduction) or _key_of_scenario(occurrence, reduction):
            return key
    if occurrence.key.trigger != triggers.UNKNOWN:
        return occurrence.key
    keys: set[Key] = set()
    for reduction in reductions:
        if reduction.source == occurrence.outcome.number and not reduction.kept_forms:
            keys |= {key for key in reduction.keys if key.symptom == occurrence.key.symptom}
    return keys.pop() if len(keys) == 1 else occurrence.key


def _key_of_scenario(occurrence: Occurrence, reduction: Reduction) -> Key | None:
    """Returns the key of a measured scenario that shows the same failure. That needs no reduction of its own."""
    if not (schedule := reduction.schedule) or not schedule.scenarios:
        return None
    key = Key(schedule.group.primary.symptom, schedule.trigger, reduction.kept_forms)
    recurs = occurrence.key.symptom == key.symptom and is_same(schedule.sighting, occurrence.sighting, Repeats.TEST)
    return key if recurs or reduction.was_for(occurrence) else None


def _key_with_forms(occurrence: Occurrence, reduction: Reduction) -> Key | None:
    """Returns the key of a reduction that needs forms, if the occurrence has used them and has its symptom."""
    if not (reduction.schedule and reduction.kept_forms and {*reduction.kept_forms} <= {*occurrence.forms}):
        return None
    key = Key(occurrence.key.symptom, reduction.schedule.trigger, reduction.kept_forms)
    if reduction.was_for(occurrence):
        return key._replace(symptom=reduction.schedule.group.primary.symptom)
    fits_class = key.trigger == triggers.NO_FAULT or occurrence.key.trigger in (key.trigger, triggers.UNKNOWN)
    return key if fits_class and key in reduction.keys else None


def rank(failure: Failure, schedule: ShortSchedule | None) -> tuple[object, ...]:
    """Returns a sort key that puts the reduced bugs first, then the explained ones, and of each the worst first."""
    # A bug is exotic, and so less severe, if it needs a fault that seldom happens in production.
    is_exotic = bool(schedule and (schedule.needs_strict_power or schedule.needs_silent_drop))
    return schedule is None, not (schedule or failure.rule), severity(failure, failure.trigger, is_exotic=is_exotic)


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
    outcomes: Sequence[TrialOutcome], reductions: Sequence[Reduction]
) -> list[tuple[Occurrence, bool]]:
    """Returns a failure of each scenario whose bug lacks a reliable schedule, and whether it has had an attempt.

    One scenario may show by chance what another shows every time. So the bugs take turns, and a scenario whose
    first trials did not fail gets a second attempt after all the others."""
    waiting = []
    for bug in (bug for bug in list_bugs(outcomes, reductions) if not bug.is_reliable):
        by_scenario: dict[tuple[str, ...], list[Occurrence]] = defaultdict(list)
        for each in bug.occurrences:
            if reached_in(each.outcome.scenarios):
                by_scenario[violated_in(each.outcome.scenarios)].append(each)
        turn = sum(any(map(each.was_for, bug.occurrences)) for each in reductions)
        for alike in by_scenario.values():
            attempts = [each for each in reductions if any(map(each.was_for, alike))]
            is_settled = any(each.schedule or each.trials >= PATIENT_TRIALS for each in attempts)
            if len(attempts) < MAX_ATTEMPTS and not is_settled:
                waiting.append((bool(attempts), turn, alike[0]))
    return [(each, was_tried) for was_tried, _, each in sorted(waiting, key=lambda entry: entry[:2])]


def waiting_for_reduction(outcomes: Sequence[TrialOutcome], reductions: Sequence[Reduction]) -> list[Occurrence]:
    """Returns the occurrences of the bugs without a schedule, in the order in which to reduce them.

    An episode of a run is reduced only once, and at most MAX_ATTEMPTS episodes are reduced for one key."""
    reduced_episodes: set[EpisodeOfRun] = set()
    reduced_episodes_by_key: dict[Key, set[EpisodeOfRun]] = defaultdict(set)
    for occurrence in occurrences_in(outcomes):
        if any(each.was_for(occurrence) and not _key_with_forms(occurrence, each) for each in reductions):
            reduced_episodes.add(occurrence.origin)
            reduced_episodes_by_key[occurrence.key].add(occurrence.origin)

    waiting = []
    reduced = [reduction.schedule.sighting for reduction in reductions if reduction.schedule]
    for bug in list_bugs(outcomes, reductions):
        if bug.schedule is not None:
            continue
        for occurrence in bug.occurrences:
            has_attempts_left = len(reduced_episodes_by_key[occurrence.key]) < MAX_ATTEMPTS
            is_obscured = any(is_obscured_by(occurrence.sighting, seen) for seen in reduced)
            if has_attempts_left and not is_obscured and occurrence.origin not in reduced_episodes:
                waiting.append(occurrence)
    return sorted(waiting, key=lambda occurrence: _urgency(occurrence, reductions))


def _urgency(occurrence: Occurrence, reductions: Sequence[Reduction]) -> tuple[object, ...]:
    """Areas take turns, each with its clearest example in the whole search.

    A vague anomaly or an unknown class goes last, because it mostly turns out to be one of the others."""
    sighting, is_unknown = occurrence.sighting, occurrence.key.trigger == triggers.UNKNOWN
    was_tried = any(reduction.failure.symptom == occurrence.failure.symptom for reduction in reductions)
    was_tried |= any(each.schedule and is_same(each.schedule.sighting, sighting, Repeats.TEST) for each in reductions)
    turn = reductions_in(occurrence.area, reductions)
    has_known_forms = any(each.kept_forms and {*each.kept_forms} <= {*occurrence.forms} for each in reductions)
    obscurity = sighting.is_vague, is_unknown, was_tried, sighting.obscurity, not occurrence.listed.has_one_suspect
    return occurrence.listed.limit is not None, has_known_forms, turn, not occurrence.may_fail_any_run, obscurity
