"""Groups the failures of many runs into bugs, for searches, nights and `serve`.

    FinishedRun   the result of one run                       run 7 is invalid
    Failure       one symptom: what went wrong                a lost write
    Occurrence    a failure in one run, and what it followed  run 7 lost a write after the leader's power was cut
    BugKey        a symptom, and the *class* of its trigger   a lost write, a power failure
    Reduction     an attempt to find a short schedule         "power off the leader, 5 times" loses a write too
    Bug           one or more keys, with their occurrences and reductions

The classes are: no fault, a maintenance operation, a network or process fault, a power failure, and a disk fault. Only
a search of real nodes has them, since only it plays one episode at a time and reduces what it finds. The rules are:

1. Occurrences with the same key are one bug.
2. If the schedule for key A also produces key B, of the same class, in at least half of its runs, A and B are one bug.
   `ShortSchedule.produced` makes an exception for a schedule that seems to set off two bugs.
3. Without classes, a bug that violates no invariant joins one that has all its symptoms, as it does within a run.
4. Nothing else merges, except that a night joins the bugs that it has traced to the same commit.

Forms of the client that a reduction has not been able to remove become part of its key. Occurrences that did
not use them are then another bug.

Add no rule that shortens the list (results/analysis/likeness.py says why). If a run had several kinds of
fault, the class may be unknown. Only a reduction of that same run can establish it, or a Raft scenario that shows the
same symptom after one of its possible classes.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Final

import msgspec

from raftstorm.checkers.limits import Limit
from raftstorm.results.analysis import triggers
from raftstorm.results.analysis.failure_signature import (
    BugKey,
    Failure,
    FailureGroup,
    severity,
)
from raftstorm.results.analysis.likeness import (
    Repeats,
    is_same,
)
from raftstorm.results.analysis.same_failure import combine_groups, redundant_groups
from raftstorm.results.bugs.finished_run import FinishedRun
from raftstorm.results.bugs.occurrences import Occurrence, occurrences_in, whole_occurrences
from raftstorm.results.bugs.short_schedule import ShortSchedule

CARRIED_OVER: Final = -1
"""The `source` of a reduction that was taken over from an earlier night's search."""


class Reduction(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One attempt to reduce a failure, as stored in the search's journal of reductions."""

    source: int
    """The number of the run that showed the failure, or CARRIED_OVER."""
    failure: Failure
    trigger: str = ""
    """The class that the failure had in that run, if that is known."""
    attempts: int = msgspec.field(default=0, name="trials")
    schedule: ShortSchedule | None = None
    """None if the failure did not recur."""
    run: str = ""
    """A failing run of the schedule, relative to the search's directory."""
    used_forms: tuple[str, ...] = ()
    """The forms that the failure's operations used in the `source`."""

    @property
    def kept_forms(self) -> tuple[str, ...]:
        """The forms that the failure needs or, if that is open, those that it still used."""
        return (self.schedule.failure.forms or self.schedule.observation.forms) if self.schedule else ()

    @property
    def keys(self) -> set[BugKey]:
        """The keys of the failures that its schedule produces."""
        if self.schedule is None:
            return set()
        return {BugKey(symptom, self.schedule.trigger, self.kept_forms) for symptom in self.schedule.produced}

    def was_for(self, occurrence: Occurrence) -> bool:
        if self.trigger not in ("", occurrence.key.trigger):
            return False
        if self.kept_forms and self.used_forms != occurrence.forms:
            return False
        return self.source == occurrence.outcome.number and self.failure.symptom == occurrence.failure.symptom


@dataclass(eq=False)
class Bug:
    keys: set[BugKey]
    occurrences: list[Occurrence] = field(default_factory=list)
    reductions: list[Reduction] = field(default_factory=list)
    """The reductions that found a schedule for it, the most reliable first."""

    @property
    def schedule(self) -> ShortSchedule | None:
        return self.reductions[0].schedule if self.reductions else None

    @cached_property
    def group(self) -> FailureGroup:
        """The symptoms of all its occurrences. The first names it."""
        return combine_groups(each.group for each in self.occurrences)

    def is_in(self, run: FinishedRun) -> bool:
        """Takes one of the runs that `bugs_in` was given."""
        return any(group.key in self.keys for group in run.groups)

    @property
    def failure(self) -> Failure:
        """The symptom that names the bug, with the class of its trigger."""
        if self.schedule:
            return self.schedule.group.primary
        key = min(self.keys)  # keys with a class are merged only by schedules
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
    def outcomes(self) -> list[FinishedRun]:
        """The runs that showed the bug, each once."""
        by_identity = {id(each.outcome): each.outcome for each in self.occurrences}  # an outcome is not hashable
        return list(by_identity.values())


def list_bugs(occurrences: Iterable[Occurrence], reductions: Sequence[Reduction] = ()) -> list[Bug]:
    """Returns the bugs with a schedule, even if they have no occurrence, and then the others as they first occurred."""
    bugs = _reduced_bugs(reductions)
    bug_with = {key: bug for bug in bugs for key in bug.keys}
    for occurrence in occurrences:
        key = _established_key(occurrence, reductions)
        if key not in bug_with:
            bug_with[key] = Bug({key})
            bugs.append(bug_with[key])
        bug_with[key].occurrences.append(occurrence)
    return _without_redundant(bugs)


def bugs_in(runs: Iterable[FinishedRun]) -> list[Bug]:
    """Returns the bugs of a night's runs."""
    return list_bugs(occurrence for run in runs for occurrence in whole_occurrences(run))


def ranked_bugs(runs: Iterable[FinishedRun], reductions: Sequence[Reduction] = ()) -> list[Bug]:
    """Returns a search's bugs by `rank`, and then by their number of runs. Those that a limit explains go last."""
    bugs = list_bugs(occurrences_in(sorted(runs, key=lambda run: run.number)), reductions)
    bugs.sort(key=lambda bug: (rank(bug.failure, bug.schedule), -len(bug.outcomes), min(bug.keys)))
    return sorted(bugs, key=lambda bug: bug.limit is not None)


def combine_bugs(bugs: Sequence[Bug]) -> Bug:
    """Returns one bug with the name of the first."""
    if len(bugs) == 1:
        return bugs[0]
    return Bug(
        {key for bug in bugs for key in bug.keys},
        [occurrence for bug in bugs for occurrence in bug.occurrences],
        [reduction for bug in bugs for reduction in bug.reductions],
    )


def _without_redundant(bugs: Sequence[Bug]) -> list[Bug]:
    """Applies rule 3."""
    candidates = [bug for bug in bugs if not bug.reductions and not min(bug.keys).trigger]
    parts = {bug: [bug] for bug in bugs}
    for redundant, kept in sorted(redundant_groups([bug.group for bug in candidates]).items()):
        parts[candidates[kept]] += parts.pop(candidates[redundant])
    return [*map(combine_bugs, parts.values())]


def _reduced_bugs(reductions: Sequence[Reduction]) -> list[Bug]:
    """Returns the bugs that have a schedule. By rule 2, schedules that have a key in common belong to one bug."""
    bugs: list[Bug] = []
    for reduction in reductions:
        if reduction.schedule is None:
            continue
        overlapping = [bug for bug in bugs if bug.keys & reduction.keys]
        bugs = [bug for bug in bugs if bug not in overlapping]
        bugs.append(combine_bugs([Bug(reduction.keys, reductions=[reduction]), *overlapping]))
    for bug in bugs:
        bug.reductions.sort(key=repr)  # ties must not depend on the order of the journal
        bug.reductions.sort(key=_reliability, reverse=True)
    return bugs


def _reliability(reduction: Reduction) -> tuple[float, int]:
    """Returns the failure rate of a reduction's schedule, and the number of runs that measured it."""
    schedule = reduction.schedule
    assert schedule is not None
    return schedule.rate.share, schedule.runs


def _established_key(occurrence: Occurrence, reductions: Sequence[Reduction]) -> BugKey:
    """Returns an occurrence's key. An unknown class is replaced if the reductions of its run agree on one."""
    for reduction in sorted(reductions, key=lambda each: not each.was_for(occurrence)):  # its own, then look-alikes
        if key := key_with_forms(occurrence, reduction) or _key_of_scenario(occurrence, reduction):
            return key
    if occurrence.key.trigger != triggers.UNKNOWN:
        return occurrence.key
    keys: set[BugKey] = set()
    for reduction in reductions:
        if reduction.source == occurrence.outcome.number and not reduction.kept_forms:
            keys |= {key for key in reduction.keys if key.symptom == occurrence.key.symptom}
    return keys.pop() if len(keys) == 1 else occurrence.key


def _key_of_scenario(occurrence: Occurrence, reduction: Reduction) -> BugKey | None:
    """Returns the key of a measured scenario that shows the same failure. That needs no reduction of its own."""
    if not (schedule := reduction.schedule) or not schedule.scenarios:
        return None
    key = BugKey(schedule.group.primary.symptom, schedule.trigger, reduction.kept_forms)
    recurs = occurrence.key.symptom == key.symptom and is_same(
        schedule.observation, occurrence.observation, Repeats.TEST
    )
    return key if recurs or reduction.was_for(occurrence) else None


def key_with_forms(occurrence: Occurrence, reduction: Reduction) -> BugKey | None:
    """Returns the key of a reduction that needs forms, if the occurrence has used them and has its symptom."""
    if not (reduction.schedule and reduction.kept_forms and {*reduction.kept_forms} <= {*occurrence.forms}):
        return None
    key = BugKey(occurrence.key.symptom, reduction.schedule.trigger, reduction.kept_forms)
    if reduction.was_for(occurrence):
        return key._replace(symptom=reduction.schedule.group.primary.symptom)
    fits_class = key.trigger == triggers.NO_FAULT or occurrence.key.trigger in (key.trigger, triggers.UNKNOWN)
    return key if fits_class and key in reduction.keys else None


def rank(failure: Failure, schedule: ShortSchedule | None) -> tuple[object, ...]:
    """Returns a sort key that puts the reduced bugs first, then the explained ones, and of each the worst first."""
    # A bug is exotic, and so less severe, if it needs a fault that seldom happens in production.
    is_exotic = bool(schedule and (schedule.needs_strict_power or schedule.needs_silent_drop))
    return schedule is None, not (schedule or failure.rule), severity(failure, failure.trigger, is_exotic=is_exotic)
