"""Decides linearizability of FIFO queues with distinct elements in O(n log n).

Henzinger, Sezgin and Vafeiadis ("Aspect-Oriented Linearizability Proofs", CONCUR 2013) classify the violations of a
queue. Lee and Mathur (arXiv 2410.04581) and Abdulla et al. (arXiv 2509.17795) check it in O(n log n), for histories
without indeterminate dequeues. The proof below covers those too.

Notation (element_lifetimes.py): element a is enqueued at a point in [a.added_from, a.added_by) and dequeued at a point
in [a.taken_from, a.taken_by). Real time gives two partial orders on the elements:

    a -> b   if a.added_by <= b.added_from    a's enqueue precedes b's
    a => b   if a.taken_by <= b.taken_from    a's dequeue precedes b's

1. Without empty dequeues, the history is linearizable if and only if a total order of the elements extends both.

   Necessity is the FIFO property. Given such an order, enqueue a at the largest b.added_from, and dequeue it at the
   largest b.taken_from, over all b up to and including a. Both sequences of points are monotonic, and each dequeue
   follows its enqueue since b.added_from <= b.taken_from. The enqueue point is less than a.added_by, for otherwise
   a -> b for an earlier b. The same argument with => bounds the dequeue point.

2. Such an order exists if and only if there is no *inversion*: a pair with a -> b and b => a.

   Both relations are interval orders: they are transitive, and p -> q and r -> s imply p -> s or r -> q. Suppose that a
   shortest cycle has more than two edges. By transitivity its edges alternate: a -> b => c -> d => ... Then either
   a -> d, which shortens the cycle, or c -> b, which forms an inversion with b => c. Both contradict minimality.

   One sweep finds an inversion: for each b in order of `added_from`, compare b.taken_by with the largest a.taken_from
   among the a -> b. If there is none, sort by deadline and then by `added_by`, where the deadline of a is the smallest
   `taken_by` of a and of all b with a -> b. This order extends both relations. If a -> b, then a has every successor
   of b, so its deadline is no later, and its `added_by` is smaller. If a => b, then a's deadline is at most
   b.taken_from, and b's deadline is larger, because a c with b -> c and c.taken_by <= b.taken_from is an inversion.

3. Each empty dequeue needs a point p that no element covers (empty_intervals.py), and that is sufficient.

   An element lies after p if a.taken_from > p, in which case a.added_by > p too, and before p otherwise. Let its
   *epoch* be the number of chosen points that it lies after. Both relations respect epochs: if a lies after p, then a
   => b gives p < a.taken_by <= b.taken_from, and a -> b gives p < a.added_by <= b.added_from <= b.taken_from. So sort
   by epoch, and within an epoch as in step 2. Choose points as in step 1, but no earlier than the p that starts the
   epoch. They stay within their intervals, which end after p. Elements before p need no point later than p, so the
   queue is empty there.

4. An element a without a known dequeue must be gone before any b with a -> b is dequeued. Its deadline is therefore the
   smallest such b.taken_by; by transitivity, other elements without a known dequeue add no constraint. An element
   without a deadline can stay in the queue.

   empty_intervals.py decides whether the indeterminate dequeues can meet all deadlines, and where the queue can be
   empty. They are assigned by earliest deadline, after which steps 1 to 3 apply. An indeterminate dequeue has only a
   lower time bound, so a remaining inversion is either a missed deadline or involves only elements with known dequeues.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Sequence
from itertools import accumulate
from typing import Final

from raftstorm.checkers.counterexample import Linearizable, Outcome, Violation, deduplicate
from raftstorm.checkers.models import Action
from raftstorm.checkers.objects.element_lifetimes import NEVER, Lifetime, Lifetimes
from raftstorm.checkers.objects.empty_intervals import (
    Deadline,
    Deadlines,
    assign_deadlines,
    never_empty,
    schedule_empties,
)

NAME: Final = "order of elements, log-linear (after Henzinger, Sezgin and Vafeiadis; Lee and Mathur)"


def decide(actions: Sequence[Action]) -> Outcome[Action]:
    """Decides linearizability, or raises NotApplicable if this algorithm does not apply."""
    lifetimes = Lifetimes(actions, ordered_drains=True)
    return (
        lifetimes.violation
        or _assign_lost(lifetimes)
        or _find_inversion(lifetimes)
        or Linearizable(_witness(lifetimes))
    )


def _assign_lost(lifetimes: Lifetimes) -> Violation[Action] | None:
    """Schedules the empty dequeues, and assigns indeterminate dequeues to lost elements (steps 3 and 4 of the
    algorithm).
    """
    open_ended = [lifetime for lifetime in lifetimes if lifetime.taken_by == NEVER]
    if not open_ended and not lifetimes.empties:
        return None
    due = _deadlines(lifetimes, open_ended)
    deadlines = Deadlines(lifetimes, due)
    if not deadlines.can_be_met():
        blamed = [lifetime for lifetime in open_ended if lifetime.lost and lifetime.element in due]
        return Violation(deduplicate(each for lifetime in blamed for each in (lifetime.add, *due[lifetime.element][1])))
    if not schedule_empties(lifetimes, deadlines.moments(lifetimes)):
        return never_empty(lifetimes)
    assign_deadlines(lifetimes, due)
    return None


def _deadlines(lifetimes: Lifetimes, open_ended: Iterable[Lifetime]) -> dict[object, Deadline]:
    """Sets the deadline of each element with no known removal to the earliest removal deadline of any element added
    after it.
    """
    closed = sorted(
        (lifetime for lifetime in lifetimes if lifetime.taken_by < NEVER), key=lambda lifetime: lifetime.added_from
    )
    first: list[Lifetime | None] = [None]
    for lifetime in reversed(closed):
        first.append(lifetime if first[-1] is None or lifetime.taken_by < first[-1].taken_by else first[-1])
    first.reverse()
    starts = [lifetime.added_from for lifetime in closed]
    found: dict[object, Deadline] = {}
    for lifetime in open_ended:
        if (later := first[bisect_left(starts, lifetime.added_by)]) is not None:
            found[lifetime.element] = later.taken_by, [*later.actions(), *later.causes]
    return found


def _find_inversion(lifetimes: Lifetimes) -> Violation[Action] | None:
    """Finds an element that was added before another but removed after it (step 2 of the algorithm)."""
    by_added = sorted(lifetimes, key=lambda lifetime: lifetime.added_by)
    at, latest = 0, None
    for lifetime in sorted(lifetimes, key=lambda lifetime: lifetime.added_from):
        while at < len(by_added) and by_added[at].added_by <= lifetime.added_from:
            if latest is None or by_added[at].taken_from > latest.taken_from:
                latest = by_added[at]
            at += 1
        if latest is not None and lifetime.taken_by < NEVER and lifetime.taken_by <= latest.taken_from:
            pair = [*latest.actions(), *lifetime.actions(), *latest.causes, *lifetime.causes]
            return Violation(deduplicate(pair))
    return None


def _witness(lifetimes: Lifetimes) -> list[Action]:
    """Builds the linearization of a valid queue history (steps 1 and 3 of the algorithm)."""
    empties = sorted(lifetimes.empties, key=lambda empty: empty.moment)
    boundaries = [empty.moment for empty in empties]
    by_epoch: dict[int, list[Lifetime]] = {}
    for lifetime in lifetimes:
        by_epoch.setdefault(bisect_left(boundaries, lifetime.taken_from), []).append(lifetime)
    found = [(empty.moment, epoch, 2, empty.action) for epoch, empty in enumerate(empties)]
    for epoch, members in by_epoch.items():
        added = taken = boundaries[epoch - 1] if epoch else -NEVER
        for lifetime in _in_order(members):
            added = max(added, lifetime.added_from)
            found.append((added, epoch, 0, lifetime.add))
            if lifetime.take is not None:
                taken = max(taken, added, lifetime.taken_from)
                found.append((taken, epoch, 1, lifetime.take))
    found.sort(key=lambda each: each[:3])
    return [each[3] for each in found]


def _in_order(members: Sequence[Lifetime]) -> list[Lifetime]:
    """Returns an order of the elements that respects the real-time order of both their enqueues and their dequeues."""
    by_added = sorted(members, key=lambda lifetime: lifetime.added_from)
    starts = [lifetime.added_from for lifetime in by_added]
    first = [NEVER, *accumulate((lifetime.taken_by for lifetime in reversed(by_added)), min)]

    def due(lifetime: Lifetime) -> tuple[int, int, int]:
        later = len(starts) - bisect_left(starts, lifetime.added_by)
        return min(lifetime.taken_by, first[later]), lifetime.added_by, lifetime.rank

    return sorted(members, key=due)
