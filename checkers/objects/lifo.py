"""Decides linearizability of stacks with distinct elements in O(n log n), unless indeterminate pops interfere.

Lee and Mathur (arXiv 2410.04581) repeatedly remove elements that can be at the bottom, in O(n log n);
Abdulla et al. (arXiv 2509.17795) do it in O(n^2) and show errors in earlier algorithms. A full proof follows, in the
terms of element_lifetimes.py. Elements that are never popped stay to the end, which is as if they were popped after
everything else, in some order.

1. Loose elements. If a.taken_from < a.added_by there is a moment at which a can be pushed and popped at once. This is
   unobservable: a can be left out, and put back into any linearization of the rest.

2. Cover. Every other element covers the moments a.added_by <= m < a.taken_from: it is certainly inside then. The stack
   can have been empty only at moments that nothing covers. Let p be such a moment. Each element lies before it
   (a.taken_from <= p) or after it (a.added_by > p). Take a linearization of the elements before p, alone, and put what
   happens after p at p, in its order: that is allowed, for their `added_from` and `taken_from` are at most p. Likewise
   those after p, alone, from p on. One after the other they are a linearization of both with the stack empty at p. So
   both sides can be checked separately, and an empty pop needs an uncovered moment.

3. Bottom. Let no moment between s, the smallest `added_by`, and t, the largest `taken_from`, be uncovered. Then the
   stack is never empty between them, and the element at its bottom was pushed before s and popped after t:
   a.added_from < s and t < a.taken_by. If there is no such element, there is no linearization. If a is any such
   element, then the others have a linearization exactly if all have: put a's push just before the event s, and its pop
   at t; what the others do before it or after it can as well happen just then, in its order, since none has to be done
   before s (its `added_by` is not smaller) and none begins after t (its `taken_from` is not larger). So a is taken
   away; what is no longer covered then splits the rest, by 2.

4. Speed. Covered moments are counts in a tree (segment_tree.py): taking a away lowers a range, and what falls to 0 is
   found in it and never looked at again. Parts only become smaller: s grows, t shrinks; so a.added_from < s and
   t < a.taken_by stay true once they are, and each is found once, by the smallest `added_from` of a range of
   elements, and then, among those, the largest `taken_by`.

5. Indeterminate pops may have popped elements with no known pop. (a) If it works without them, it works.
   (b) If it does not even without these elements, it does not: a linearization of the whole gives one without
   them. (c) In between, indeterminate pops are given to the elements that had to go because one below them was popped,
   then to those that are in the way still; if that works, that is the witness. Otherwise NotApplicable.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import accumulate, islice
from typing import Final

from raftstorm.checkers.models import Action
from raftstorm.checkers.objects.element_lifetimes import NEVER, Lifetime, Lifetimes
from raftstorm.checkers.objects.empty_intervals import bound_moments, cover, schedule_empties, uncovered
from raftstorm.checkers.objects.outcome import Linearizable, NotApplicable, Outcome, Violation
from raftstorm.checkers.objects.segment_tree import NONE, SegmentTree

AT_THE_END: Final = NEVER - 1
"""The notional removal time of elements that are never popped."""
MAX_ROUNDS: Final = 16
"""The maximum number of rounds of assigning indeterminate pops to blocking elements."""
NAME: Final = "elements that can be at the bottom, log-linear (after Lee and Mathur)"


def decide(actions: Sequence[Action]) -> Outcome:
    """Decides linearizability, or raises NotApplicable if this algorithm does not apply."""
    lifetimes = Lifetimes(actions)
    if lifetimes.violation is not None:
        return lifetimes.violation
    outcome = _without_unknown_pops(lifetimes)
    if (
        isinstance(outcome, Linearizable)
        or not lifetimes.unknown_takes
        or not any(lifetime.lost for lifetime in lifetimes)
    ):
        return outcome
    return _with_unknown_pops(actions)


def _with_unknown_pops(actions: Sequence[Action]) -> Outcome:
    """Decides linearizability of a stack history that has indeterminate pops (steps 5b and 5c of the algorithm)."""
    rest = Lifetimes(actions)
    for element in [lifetime.element for lifetime in rest if lifetime.lost]:
        del rest.by_element[element]
    outcome = _without_unknown_pops(rest)
    if isinstance(outcome, Violation):
        return outcome
    due = dict(_deadlines(Lifetimes(actions)))
    for _ in range(MAX_ROUNDS):
        lifetimes = Lifetimes(actions)
        _give_unknown_pops(lifetimes, due)
        outcome = _without_unknown_pops(lifetimes)
        if isinstance(outcome, Linearizable):
            return outcome
        stuck = {action.call.input for action in outcome.actions}
        inside = [lifetime for lifetime in lifetimes if lifetime.lost and lifetime.element in stuck]
        if not inside:
            break
        end = max(action.invoked for action in outcome.actions)
        due |= {lifetime.element: end for lifetime in inside}
    raise NotApplicable("indeterminate pops may have removed blocking elements")


def _give_unknown_pops(lifetimes: Lifetimes, due: Mapping[object, int]) -> None:
    """Assigns indeterminate pops to elements in order of deadline."""
    going = sorted(
        (lifetimes.by_element[element] for element in due),
        key=lambda lifetime: (due[lifetime.element], lifetime.added_by),
    )
    for lifetime, take in zip(going, lifetimes.unknown_takes, strict=False):
        lifetime.taken(take, take.invoked, NEVER)


def _deadlines(lifetimes: Lifetimes) -> Iterator[tuple[object, int]]:
    """Yields each lost element that lay above a popped one, with the deadline for its removal."""
    closed = sorted(
        (lifetime for lifetime in lifetimes if lifetime.taken_by < NEVER), key=lambda lifetime: lifetime.added_by
    )
    lost = sorted((lifetime for lifetime in lifetimes if lifetime.lost), key=lambda lifetime: lifetime.added_from)
    below: list[tuple[int, int]] = []
    at = 0
    for lifetime in lost:
        while at < len(closed) and closed[at].added_by <= lifetime.added_from:
            insort(below, (closed[at].taken_by, closed[at].taken_from))
            at += 1
        later = islice(below, bisect_left(below, (lifetime.added_by,)), None)
        if (end := next((by for by, begun in later if begun >= lifetime.added_by), None)) is not None:
            yield lifetime.element, end


def _without_unknown_pops(lifetimes: Lifetimes) -> Outcome:
    for lifetime in lifetimes:
        if lifetime.lost:
            lifetime.taken_from = AT_THE_END
    if not schedule_empties(lifetimes, list(uncovered(lifetimes, bound_moments(lifetimes)))):
        empty = next(empty for empty in lifetimes.empties if empty.moment >= empty.end)
        inside = cover(lifetimes, empty)
        assert inside is not None
        return Violation([empty.action, *(action for lifetime in inside for action in lifetime.actions())])
    stack = _Stack([lifetime for lifetime in lifetimes if lifetime.added_by < lifetime.taken_from])
    if not stack.peel():
        return Violation([action for lifetime in stack.stuck for action in lifetime.actions()])
    return Linearizable(_witness(lifetimes, stack.nested))


class _Stack:
    """The state for steps 2 to 4 of the stack algorithm. Elements are numbered in order of `added_by`."""

    def __init__(self, lifetimes: Sequence[Lifetime]) -> None:
        self._lifetimes = sorted(lifetimes, key=lambda lifetime: lifetime.added_by)
        self._added = [lifetime.added_by for lifetime in self._lifetimes]
        self._moments = sorted(
            {moment for lifetime in lifetimes for moment in (lifetime.added_by, lifetime.taken_from)}
        )
        self._position = {moment: position for position, moment in enumerate(self._moments)}
        self._covered = SegmentTree(self._count())
        self._early = SegmentTree([lifetime.added_from for lifetime in self._lifetimes])
        """The `added_from` of each element not yet known to be pushed early enough, and NONE for the others."""
        self._late = SegmentTree([NONE] * len(lifetimes))
        """The negated `taken_by` of each remaining element that was pushed early enough, and NONE for the others."""
        self._left = set(range(len(lifetimes)))
        self.nested: list[tuple[int, int, Lifetime]] = []
        """(s, t, the element at the bottom meanwhile), outer ones first."""
        self.stuck: Sequence[Lifetime] = ()

    def _count(self) -> list[int]:
        steps = [0] * len(self._moments)
        for lifetime in self._lifetimes:
            steps[self._position[lifetime.added_by]] += 1
            steps[self._position[lifetime.taken_from]] -= 1
        return list(accumulate(steps))

    def peel(self) -> bool:
        """Removes bottom elements repeatedly. Returns False, and sets `stuck`, if some interval has no candidate."""
        todo = list(self._split(0, len(self._moments)))
        while todo:
            begin, end = todo.pop()
            bottom = self._bottom(begin, end)
            if bottom is None:
                self.stuck = [self._lifetimes[at] for at in range(*self._members(begin, end)) if at in self._left]
                return False
            lifetime = self._lifetimes[bottom]
            self.nested.append((self._moments[begin], self._moments[end], lifetime))
            self._covered.add(self._position[lifetime.added_by], self._position[lifetime.taken_from], -1)
            todo += self._split(begin, end)
        return True

    def _split(self, begin: int, end: int) -> Iterator[tuple[int, int]]:
        """Yields, in order, the maximal intervals of a range during which some element must be on the stack."""
        for gap in [*self._covered.below(begin, end, 1), end]:
            if begin < gap:
                yield begin, gap
            begin = gap + 1
            if gap < end:
                self._covered.add(gap, gap + 1, NONE)

    def _members(self, begin: int, end: int) -> tuple[int, int]:
        moments = self._moments
        return bisect_left(self._added, moments[begin]), bisect_left(self._added, moments[end])

    def _bottom(self, begin: int, end: int) -> int | None:
        low, high = self._members(begin, end)
        for at in list(self._early.below(low, high, self._moments[begin])):
            lifetime = self._lifetimes[at]
            self._early.add(at, at + 1, NONE)
            self._late.add(at, at + 1, -NONE - lifetime.taken_by)
        found = next(self._late.below(low, high, -self._moments[end]), None)
        if found is not None:
            self._late.add(found, found + 1, NONE)
            self._left.remove(found)
        return found


def _witness(lifetimes: Lifetimes, nested: Iterable[tuple[int, int, Lifetime]]) -> list[Action]:
    """Builds the linearization.

    Ties are ordered as pops (inner first), empty pops, pushes (outer first), then unconstrained elements.
    """
    found: list[tuple[tuple[int, ...], Action | None]] = []
    for at, (begin, end, lifetime) in enumerate(nested):
        found.append(((begin - 1, 2, at), lifetime.add))
        found.append(((end, 0, -at), lifetime.take))
    for at, lifetime in enumerate(lifetimes):
        if lifetime.taken_from < lifetime.added_by:
            moment = max(lifetime.added_from, lifetime.taken_from)
            found += [((moment, 3, at, 0), lifetime.add), ((moment, 3, at, 1), lifetime.take)]
    found += [((empty.moment, 1), empty.action) for empty in lifetimes.empties]
    found.sort(key=lambda each: each[0])
    return list(_before_the_end(action for _, action in found))


def _before_the_end(order: Iterable[Action | None]) -> Iterator[Action]:
    """Truncates the order at the first pop that was only assumed for an element left on the stack.

    Later pops are optional.
    """
    for action in order:
        if action is None:
            return
        yield action
