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

from raftstorm.checkers.models import Action
from raftstorm.checkers.objects.lifetimes import NEVER, Empty, Life, Lives
from raftstorm.checkers.objects.outcome import Contradiction, once
from raftstorm.checkers.objects.segment_tree import Counts

Due = tuple[int, Sequence[Action]]
"""An element's removal deadline, and the actions that impose it."""


class Dues:
    """The removal deadlines of the lost elements."""

    def __init__(self, lives: Lives, due: Mapping[object, Due]) -> None:
        """Computes the slack. Elements missing from `due` have no deadline."""
        self.takings = sorted(take.invoked for take in lives.unknown_takes)
        self._lost = [life for life in lives if life.lost]
        self._due = {life.element: due[life.element][0] for life in self._lost if life.element in due}
        deadlines = sorted(self._due.values())
        slack = [at - bisect_right(deadlines, begin) for at, begin in enumerate(self.takings)]
        self._slack = Counts([*slack, len(self.takings) - len(deadlines)])

    def can_be_met(self) -> bool:
        return self._slack.least(0, len(self.takings) + 1) >= 0

    def moments(self, lives: Lives) -> list[int]:
        """Returns the event moments at which the container can have been empty, in order."""
        lost = sorted(self._lost, key=lambda life: life.added_by)
        found: list[int] = []
        present = 0
        for moment in uncovered([life for life in lives if not life.lost], events_of(lives)):
            while present < len(lost) and lost[present].added_by <= moment:
                self._lower(lost[present])
                present += 1
            if self._can_be_empty(moment):
                found.append(moment)
        return found

    def _lower(self, life: Life) -> None:
        """Counts the element for every j that did not include it yet. Past values of j are never queried again."""
        due = self._due.get(life.element, NEVER)
        end = bisect_left(self.takings, due) if due < NEVER else len(self.takings) + 1
        self._slack.add(0, end, -1)

    def _can_be_empty(self, moment: int) -> bool:
        return self._slack.least(bisect_right(self.takings, moment), len(self.takings) + 1) >= 0


def events_of(lives: Lives) -> list[int]:
    """Returns the moments at which any bound changes, in order."""
    found = {empty.begin for empty in lives.empties}
    for life in lives:
        found |= {life.added_from, life.added_by, life.taken_from, life.taken_by}
    found |= {take.invoked for take in lives.unknown_takes}
    found.discard(NEVER)
    return sorted(found)


def uncovered(lives: Iterable[Life], events: Iterable[int]) -> Iterator[int]:
    """Yields the moments at which no element is certainly present."""
    steps = [(life.added_by, 1) for life in lives if life.added_by < life.taken_from]
    steps += [(life.taken_from, -1) for life in lives if life.added_by < life.taken_from]
    steps.sort()
    present = at = 0
    for moment in events:
        while at < len(steps) and steps[at][0] <= moment:
            present += steps[at][1]
            at += 1
        if not present:
            yield moment


def choose(lives: Lives, possible: Sequence[int]) -> bool:
    """Gives each empty observation its first feasible moment. Returns False if one has none."""
    for empty in lives.empties:
        at = bisect_left(possible, empty.begin)
        empty.moment = possible[at] if at < len(possible) else NEVER
    return all(empty.moment < empty.end for empty in lives.empties)


def hasten(lives: Lives, due: Mapping[object, Due]) -> None:
    """Sets the deadline of each element that must be removed, and assigns indeterminate removals to lost ones."""
    empties = sorted(lives.empties, key=lambda empty: empty.moment)
    moments = [empty.moment for empty in empties]
    scheduled: list[tuple[int, Life]] = []
    for life in lives:
        if life.taken_by < NEVER:
            continue
        end, cause = due.get(life.element, (NEVER, ()))
        at = bisect_left(moments, life.added_by)
        if at < len(empties) and empties[at].due < end:
            end, cause = empties[at].due, (empties[at].action,)
        if end == NEVER:
            life.stays()
        else:
            life.because = cause
            scheduled.append((end, life))
    scheduled.sort(key=lambda each: each[0])
    removals = iter(lives.unknown_takes)
    for end, life in scheduled:
        if life.lost:
            take = next(removals)
            life.taken(take, take.invoked, end)
        elif life.taken_from < end:
            life.taken_by = end


def never_empty(lives: Lives) -> Contradiction:
    """Builds the contradiction for an empty observation that has no feasible moment."""
    empty = min((empty for empty in lives.empties if empty.moment >= empty.end), key=lambda empty: empty.end)
    present = cover((life for life in lives if not (life.lost and lives.unknown_takes)), empty)
    blamed = list(lives) if present is None else present
    return Contradiction(once([empty.action, *(action for life in blamed for action in life.actions())]))


def cover(lives: Iterable[Life], empty: Empty) -> list[Life] | None:
    """Returns a few elements whose presence covers the whole observation, or None if there are none."""
    present = sorted(lives, key=lambda life: life.added_by)
    chain: list[Life] = []
    at, moment = 0, empty.begin
    longest: Life | None = None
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
