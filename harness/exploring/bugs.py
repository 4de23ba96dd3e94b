"""Groups the failures of a search into bugs, by three rules:

1. A failure's key is its symptom and the class of its trigger.
2. Two keys of one class are one bug if a reduced schedule for one produces the other in at least half of its runs,
   and does not seem to set off two bugs (`ShortSchedule.produced`).
3. Nothing else merges.

A bug that is listed twice costs its reader a minute, but merging two bugs hides one. So add no rule that shortens the
list. Where a run does not show the class, it is unknown, and only the reduction of that very run decides it.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

import msgspec

from raftstorm.harness.exploring.trial import Finding, Outcome
from raftstorm.results.analysis import triggers
from raftstorm.results.analysis.failure_signature import Failure, FailureGroup, harm_of, severity
from raftstorm.results.nightly.journal_entry import ShortSchedule

CARRIED_OVER: Final = -1
DELETED_VALUE: Final = "deleted-value"
"""A search adds this symptom if a deleted value returns. A checker's name for that depends on who has read it."""
MAX_ATTEMPTS: Final = 2
"""A failure that did not recur gets another reduction if another run shows it."""


class Key(NamedTuple):
    symptom: tuple[str, ...]
    trigger: str
    """The class of the trigger. It is empty in the simulator."""


class Reduction(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One attempt to reduce a failure, as stored in the search's journal of reductions."""

    source: int
    """The number of the run that showed the failure, or CARRIED_OVER if an earlier night reduced it."""
    failure: Failure
    trials: int = 0
    schedule: ShortSchedule | None = None
    """None if the failure did not recur."""
    run: str = ""
    """A failing run of the schedule, relative to the search's directory."""

    def was_for(self, occurrence: Occurrence) -> bool:
        return self.source == occurrence.outcome.number and self.failure.symptom == occurrence.failure.symptom


class Occurrence(NamedTuple):
    """A failure in one run, under one set of circumstances."""

    outcome: Outcome
    group: FailureGroup
    """The failure as the run reports it."""
    finding: Finding
    """The record of the group's clearest symptom."""
    after: tuple[str, ...]

    @property
    def failure(self) -> Failure:
        return next((each for each in self.group.symptoms if each.kind == DELETED_VALUE), self.group.primary)

    @property
    def key(self) -> Key:
        return Key(self.failure.symptom, triggers.class_of(self.after))

    @property
    def place(self) -> tuple[int, int | None]:
        """Its run and its suspect episode. Reducing any failure of one place would run the same trials."""
        return self.outcome.number, self.finding.episode

    @property
    def suspect(self) -> Mapping[str, int]:
        """The labels of the episode that is most likely to have caused it (real_search/avoidance.py)."""
        episodes = self.outcome.reach.episodes if self.outcome.reach else ()
        position = self.finding.episode
        return episodes[position].labels if position is not None and position < len(episodes) else {}


def occurrences_in(outcomes: Iterable[Outcome], *, expected: bool = False) -> Iterator[Occurrence]:
    for outcome in outcomes:
        findings = outcome.expected if expected else outcome.findings
        for group in outcome.expected_groups if expected else outcome.groups:
            finding = next(each for each in findings if each.failure == group.primary)
            yield from (Occurrence(outcome, group, finding, after) for after in finding.after or [()])


@dataclass
class Bug:
    keys: set[Key]
    occurrences: list[Occurrence] = field(default_factory=list)
    reductions: list[Reduction] = field(default_factory=list)
    """Those that gave a schedule, the most reliable first."""

    @property
    def schedule(self) -> ShortSchedule | None:
        return self.reductions[0].schedule if self.reductions else None

    @property
    def failure(self) -> Failure:
        """The symptom that names the bug, with the class of its trigger."""
        if self.schedule:
            return self.schedule.group.primary
        return msgspec.structs.replace(self.occurrences[0].failure, trigger=min(self.keys).trigger)

    @property
    def outcomes(self) -> list[Outcome]:
        return [*{id(each.outcome): each.outcome for each in self.occurrences}.values()]


def list_bugs(outcomes: Iterable[Outcome], reductions: Sequence[Reduction] = ()) -> list[Bug]:
    """Returns the bugs that have a schedule, and then the others, each worst first.

    One that an earlier night has reduced may have no occurrence yet."""
    bugs = _reduced_bugs(reductions)
    for occurrence in occurrences_in(sorted(outcomes, key=lambda outcome: outcome.number)):
        key = _established_key(occurrence, reductions)
        bugs.setdefault(key, Bug({key})).occurrences.append(occurrence)
    # A bug is filed under each of its keys, and listed under the lowest.
    distinct = [bugs[key] for key in sorted(bugs) if key == min(bugs[key].keys)]
    return sorted(distinct, key=lambda bug: (rank(bug.failure, bug.schedule), -len(bug.outcomes)))


def _reduced_bugs(reductions: Sequence[Reduction]) -> dict[Key, Bug]:
    """Applies rule 2: the keys that one schedule produces share a Bug, with all keys that any of them shared before."""
    bugs: dict[Key, Bug] = {}
    for reduction in reductions:
        keys = _keys_of(reduction)
        merged = Bug(set(keys))
        for key in keys & bugs.keys():
            merged.keys |= bugs[key].keys
        bugs |= dict.fromkeys(merged.keys, merged)
    for reduction in sorted(reductions, key=_unreliability):
        if keys := _keys_of(reduction):
            bugs[min(keys)].reductions.append(reduction)
    return bugs


def rank(failure: Failure, schedule: ShortSchedule | None) -> tuple[object, ...]:
    is_exotic = bool(schedule and (schedule.needs_strict_power or schedule.needs_silent_drop))
    return schedule is None, severity(failure, failure.trigger, is_exotic=is_exotic)


def _unreliability(reduction: Reduction) -> tuple[float, int, str]:
    """A sort key: the highest failure rate first, then the most runs. The `repr` only makes the order reproducible."""
    failed, runs = (reduction.schedule.failed, reduction.schedule.runs) if reduction.schedule else (0, 0)
    return -failed / max(runs, 1), -runs, repr(reduction)


def _keys_of(reduction: Reduction) -> set[Key]:
    schedule = reduction.schedule
    return {Key(symptom, schedule.trigger) for symptom in schedule.produced} if schedule else set()


def _established_key(occurrence: Occurrence, reductions: Sequence[Reduction]) -> Key:
    """Returns an occurrence's key. If its class is unknown, the reductions of its own run may have established it."""
    if occurrence.key.trigger != triggers.UNKNOWN:
        return occurrence.key
    own = [each for each in reductions if each.source == occurrence.outcome.number]
    produced = {key for each in own for key in _keys_of(each)}
    keys = [key for key in produced if key.symptom == occurrence.key.symptom]
    return keys[0] if len(keys) == 1 else occurrence.key


def was_tried(failure: Failure, reductions: Sequence[Reduction]) -> bool:
    """Returns True if the symptom has been reduced, or a schedule has shown it, with a trigger of any class."""
    return any(
        each.failure.symptom == failure.symptom or (each.schedule and each.schedule.share_of(failure))
        for each in reductions
    )


class _Urgency(NamedTuple):
    """A sort key for the failures that wait for a reduction. The lowest is next."""

    was_tried: bool
    reductions_of_same_harm: int
    """Wrong data has so many symptoms that it must take turns with crashes and outages."""
    has_known_class: bool
    """Only its own reduction can put a failure of unknown class into the right entry."""


def _was_reduced(occurrence: Occurrence, reductions: Sequence[Reduction]) -> bool:
    return any(reduction.was_for(occurrence) for reduction in reductions)


def waiting_for_reduction(outcomes: Sequence[Outcome], reductions: Sequence[Reduction]) -> list[Occurrence]:
    """Returns the failures that may still get a schedule, in the order in which to reduce them."""
    sources = [each for each in occurrences_in(outcomes) if _was_reduced(each, reductions)]
    reduced_places = {each.place for each in sources}
    places_by_key: dict[Key, set[tuple[int, int | None]]] = defaultdict(set)
    for source in sources:
        places_by_key[source.key].add(source.place)
    harms = Counter(harm_of(each.failure) for each in reductions)

    def is_eligible(occurrence: Occurrence) -> bool:
        return occurrence.place not in reduced_places and len(places_by_key[occurrence.key]) < MAX_ATTEMPTS

    def urgency(occurrence: Occurrence) -> _Urgency:
        return _Urgency(
            was_tried=was_tried(occurrence.failure, reductions),
            reductions_of_same_harm=harms[harm_of(occurrence.failure)],
            has_known_class=occurrence.key.trigger != triggers.UNKNOWN,
        )

    unreduced = [each for bug in list_bugs(outcomes, reductions) if not bug.schedule for each in bug.occurrences]
    return sorted(filter(is_eligible, unreduced), key=urgency)
