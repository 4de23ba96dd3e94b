"""Determines when a container can have been empty, given its indeterminate removals.

Moment m is *covered* if an element with a known removal is certainly present: added_by <= m < taken_from. An empty
response needs an uncovered moment.

Each lost element may be taken by one indeterminate removal, at any time after its invocation. Let the removals be
invoked at u1 < u2 < ... < uk. An element with deadline D (for example, because a later element was dequeued by D) can
use those with u < D. Assigning removals by earliest deadline fails exactly if, for some j from 0 to k, more than j
elements can use at most j removals.

Being empty at moment p gives every lost element with added_by <= p a deadline of at most p + 1. This affects only the
counts for j with u(j+1) > p, so p is feasible if none of them then exceeds j. With several such moments, the count for
j depends only on the last one before u(j+1), so each moment can be tested independently. One pass over the events, with
the slack for each j in a segment tree, takes O(n log n).
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence

from raftstorm.checkers.counterexample import Violation, deduplicate
from raftstorm.checkers.models import Action
from raftstorm.checkers.objects.element_lifetimes import NEVER, EmptyObservation, Lifetime, Lifetimes
from raftstorm.checkers.objects.segment_tree import SegmentTree

Deadline = tuple[int, Sequence[Action]]
"""An element's removal deadline, and the actions that impose it."""


class Deadlines:
    """The removal deadlines of elements that were added but never returned by a successful removal."""

    def __init__(self, lifetimes: Lifetimes, due: Mapping[object, Deadline]) -> None:
        """Computes how many indeterminate removals are spare at each deadline.

        Elements missing from `due` have no deadline.
        """
        self.removal_starts = sorted(take.invoked for take in lifetimes.unknown_takes)
        self._lost = [lifetime for lifetime in lifetimes if lifetime.lost]
        self._due = {lifetime.element: due[lifetime.element][0] for lifetime in self._lost if lifetime.element in due}
        deadlines = sorted(self._due.values())
        slack = [at - bisect_right(deadlines, begin) for at, begin in enumerate(self.removal_starts)]
        self._slack = SegmentTree([*slack, len(self.removal_starts) - len(deadlines)])

    def can_be_met(self) -> bool:
        return self._slack.least(0, len(self.removal_starts) + 1) >= 0

    def moments(self, lifetimes: Lifetimes) -> list[int]:
        """Returns the event moments at which the container can have been empty, in order."""
        lost = sorted(self._lost, key=lambda lifetime: lifetime.added_by)
        found: list[int] = []
        present = 0
        for moment in uncovered([lifetime for lifetime in lifetimes if not lifetime.lost], bound_moments(lifetimes)):
            while present < len(lost) and lost[present].added_by <= moment:
                self._lower(lost[present])
                present += 1
            if self._can_be_empty(moment):
                found.append(moment)
        return found

    def _lower(self, lifetime: Lifetime) -> None:
        """Counts the element against every deadline that did not yet include it.

        Deadlines already passed are never queried again.
        """
        due = self._due.get(lifetime.element, NEVER)
        end = bisect_left(self.removal_starts, due) if due < NEVER else len(self.removal_starts) + 1
        self._slack.add(0, end, -1)

    def _can_be_empty(self, moment: int) -> bool:
        return self._slack.least(bisect_right(self.removal_starts, moment), len(self.removal_starts) + 1) >= 0


def bound_moments(lifetimes: Lifetimes) -> list[int]:
    """Returns the moments at which any bound changes, in order."""
    found = {empty.begin for empty in lifetimes.empties}
    for lifetime in lifetimes:
        found |= {lifetime.added_from, lifetime.added_by, lifetime.taken_from, lifetime.taken_by}
    found |= {take.invoked for take in lifetimes.unknown_takes}
    found.discard(NEVER)
    return sorted(found)


def uncovered(lifetimes: Iterable[Lifetime], events: Iterable[int]) -> Iterator[int]:
    """Yields the moments at which no element is certainly present."""
    steps = [(lifetime.added_by, 1) for lifetime in lifetimes if lifetime.added_by < lifetime.taken_from]
    steps += [(lifetime.taken_from, -1) for lifetime in lifetimes if lifetime.added_by < lifetime.taken_from]
    steps.sort()
    present = at = 0
    for moment in events:
        while at < len(steps) and steps[at][0] <= moment:
            present += steps[at][1]
            at += 1
        if not present:
            yield moment


def schedule_empties(lifetimes: Lifetimes, possible: Sequence[int]) -> bool:
    """Schedules each observation of an empty container at its earliest feasible moment.

    Returns False if that is impossible.
    """
    for empty in lifetimes.empties:
        at = bisect_left(possible, empty.begin)
        empty.moment = possible[at] if at < len(possible) else NEVER
    return all(empty.moment < empty.end for empty in lifetimes.empties)


def assign_deadlines(lifetimes: Lifetimes, due: Mapping[object, Deadline]) -> None:
    """Sets the deadline of each element that must be removed, and assigns indeterminate removals to lost ones."""
    empties = sorted(lifetimes.empties, key=lambda empty: empty.moment)
    moments = [empty.moment for empty in empties]
    scheduled: list[tuple[int, Lifetime]] = []
    for lifetime in lifetimes:
        if lifetime.taken_by < NEVER:
            continue
        end, cause = due.get(lifetime.element, (NEVER, ()))
        at = bisect_left(moments, lifetime.added_by)
        if at < len(empties) and empties[at].due < end:
            end, cause = empties[at].due, (empties[at].action,)
        if end == NEVER:
            lifetime.mark_never_removed()
        else:
            lifetime.causes = cause
            scheduled.append((end, lifetime))
    scheduled.sort(key=lambda each: each[0])
    removals = iter(lifetimes.unknown_takes)
    for end, lifetime in scheduled:
        if lifetime.lost:
            take = next(removals)
            lifetime.taken(take, take.invoked, end)
        elif lifetime.taken_from < end:
            lifetime.taken_by = end


def never_empty(lifetimes: Lifetimes) -> Violation[Action]:
    """Builds the violation for an operation that found the container empty although it cannot have been."""
    empty = min((empty for empty in lifetimes.empties if empty.moment >= empty.end), key=lambda empty: empty.end)
    present = cover((lifetime for lifetime in lifetimes if not (lifetime.lost and lifetimes.unknown_takes)), empty)
    blamed = list(lifetimes) if present is None else present
    return Violation(deduplicate([empty.action, *(action for lifetime in blamed for action in lifetime.actions())]))


def cover(lifetimes: Iterable[Lifetime], empty: EmptyObservation) -> list[Lifetime] | None:
    """Returns a few elements that together keep the container non-empty throughout the observation, or None."""
    present = sorted(lifetimes, key=lambda lifetime: lifetime.added_by)
    chain: list[Lifetime] = []
    at, moment = 0, empty.begin
    longest: Lifetime | None = None
    while moment < empty.end:
        while at < len(present) and present[at].added_by <= moment:
            if longest is None or present[at].taken_from > longest.taken_from:
                longest = present[at]
            at += 1
        if longest is None or longest.taken_from <= moment:
            return None
        chain.append(longest)
        moment = longest.taken_from
    return chain
