"""Decides linearizability of stacks with distinct elements in O(n log n), unless indeterminate pops interfere.

The algorithm repeatedly removes an element that can be at the bottom of the stack, after Lee and Mathur (arXiv
2410.04581). Abdulla et al. (arXiv 2509.17795) give an O(n^2) version and show errors in earlier algorithms.

Notation (element_lifetimes.py): element a is pushed at a point in [a.added_from, a.added_by) and popped at a point in
[a.taken_from, a.taken_by). An element that is never popped is treated as popped after all other operations.

1. Overlapping push and pop. If a.taken_from < a.added_by, the two operations can be linearized next to each other,
   where no other operation can observe them. Removing a therefore does not change the verdict.

2. Splitting. Every other element *covers* [a.added_by, a.taken_from), during which it is on the stack in every
   linearization. So the stack can be empty only at an uncovered point p, and an empty pop needs such a point. At p,
   each element is either on the left (a.taken_from <= p) or on the right (a.added_by > p).

   Claim: the history is linearizable if and only if both sides are. Take a linearization of the left side, and move all
   linearization points after p back to p, keeping their order. They stay within their intervals, because all these
   operations were invoked by p. Symmetrically, move those of the right side forward to p. The concatenation is a
   linearization in which the stack is empty at p. Conversely, removing elements preserves linearizability.

3. The bottom element. Let s be the smallest `added_by` and t the largest `taken_from` of a part, with all of [s, t)
   covered. The stack is never empty in that range, so one element stays at the bottom throughout. It satisfies
   a.added_from < s and t < a.taken_by. If no element does, the history is not linearizable.

   Claim: for any such a, the part is linearizable if and only if it is without a. Take a linearization of the others,
   and move all its points into the range from just before s to t, keeping their order. They stay within their
   intervals, because no operation returns before s and none is invoked after t. Then push a first and pop it last.

   Removing a may uncover points, which split the part again by step 2.

4. Complexity. A segment tree counts the elements that cover each point. Removing an element is a range update, and each
   point is found once, when its count reaches 0. Parts only shrink, so a.added_from < s and t < a.taken_by remain true
   once they hold. Two more trees, of the minimum `added_from` and the maximum `taken_by`, find each element once.

5. Indeterminate pops may have removed elements that have no known pop.
   (a) If the history is linearizable without these pops, it is linearizable.
   (b) If it is not linearizable even without those elements, it is not linearizable.
   (c) Otherwise the pops are assigned greedily: first to elements that lie above a popped element, then to those that
       still block. Success gives a witness. Failure proves nothing, and raises NotApplicable.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import accumulate, islice
from typing import Final

from raftstorm.checkers.counterexample import Linearizable, NotApplicable, Outcome, Violation
from raftstorm.checkers.models import Action
from raftstorm.checkers.objects.element_lifetimes import NEVER, Lifetime, Lifetimes
from raftstorm.checkers.objects.empty_intervals import bound_moments, cover, schedule_empties, uncovered
from raftstorm.checkers.objects.segment_tree import NONE, SegmentTree

AT_THE_END: Final = NEVER - 1
"""The notional removal time of elements that are never popped."""
MAX_ROUNDS: Final = 16
"""The maximum number of rounds of assigning indeterminate pops to blocking elements."""
NAME: Final = "elements that can be at the bottom, log-linear (after Lee and Mathur)"


def decide(actions: Sequence[Action]) -> Outcome[Action]:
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


def _with_unknown_pops(actions: Sequence[Action]) -> Outcome[Action]:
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


def _without_unknown_pops(lifetimes: Lifetimes) -> Outcome[Action]:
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
