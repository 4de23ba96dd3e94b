"""Decides linearizability of FIFO queues with distinct elements in O(n log n).

Henzinger, Sezgin and Vafeiadis ("Aspect-Oriented Linearizability Proofs", CONCUR 2013) classify the
violations of a queue; Lee and Mathur (arXiv 2410.04581) and Abdulla et al. (arXiv 2509.17795) check it in
O(n log n), for histories without indeterminate dequeues. The proof below covers those too. It uses the terms of
element_lifetimes.py.

1. Order. Without empty dequeues, a linearization is an order of the elements in which a comes before b wherever
   a.added_by <= b.added_from (then a was added before b: a -> b) or a.taken_by <= b.taken_from (then a was taken before
   b: a => b). Given such an order, let each element be added at the latest `added_from` of itself and those before
   it, and taken at the latest of that and of the `taken_from` of itself and those before it. Adding is then before
   `added_by`: it is at some b.added_from, b not after a, and a.added_by <= b.added_from would put a before b. Taking is
   before `taken_by`, likewise: at some b.taken_from (which is at least b.added_from) with b not after a.

2. Such an order exists if no two elements have a -> b and b => a. Each of -> and => is an interval order (p -> q and
   r -> s give p -> s or r -> q). Take a shortest cycle of both kinds with more than two elements. Two neighbouring
   steps of one kind make one, so kinds alternate: a -> b => c -> d => ... From a -> b and c -> d follows a -> d, which
   is shorter (or, with d => a, a cycle of two), or c -> b, which with b => c is a cycle of two.
   All pairs are looked at in one pass: for each b by `added_from`, the largest `taken_from` of the elements a with
   a.added_by <= b.added_from is compared with b.taken_by. If there is none, this is an order: let an element's deadline
   be the smallest `taken_by` of itself and of all b with a -> b, and sort by deadline, then by `added_by`. If a -> b,
   then a precedes all that b precedes: its deadline is not later, and its `added_by` is earlier. If a => b, then a's
   deadline is at most b.taken_from, and b's is later: its own `taken_by` is, and so is that of each c with b -> c, or c
   => b.

3. Empty dequeues. Let each have a moment p that is not covered (empty_intervals.py). Then element a is on one side of
   each p: after it if a.taken_from > p (a.added_by > p then, for p is not covered), else before it. Let an element's
   epoch be the number of moments p < a.taken_from. If a => b then a.taken_from < a.taken_by <= b.taken_from: b's epoch
   is not before a's. If a -> b and p < a.taken_from then p < a.added_by <= b.added_from <= b.taken_from: the same. So
   elements can be ordered by epoch first; within an epoch as in 2. Adding and taking, as in 1, but not before the last
   p before the epoch: for an a after p both p < a.added_by and p < a.taken_by; and those before p need no moment later
   than p, for their `added_from` and `taken_from` are not later. So the queue is empty at every p.

4. Lost elements. If a -> b for an element b that is known to be taken, a has to be gone before b is: it is due by b's
   `taken_by`; if it is due through an element that is itself due, it is through that one's b. Others stay to the end.
   empty_intervals.py says whether indeterminate dequeues suffice, and at which moments the queue can be empty. Elements
   get unknown dequeues in the order in which they are due, and then have lifetimes like the others, taken before they
   are due. The only thing that an indeterminate dequeue's interval asks for is its beginning; so if 2 finds a cycle
   now, it is one with an element removed after its deadline, or one of elements that are known to be taken.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Sequence
from itertools import accumulate
from typing import Final

from raftstorm.checkers.models import Action
from raftstorm.checkers.objects.element_lifetimes import NEVER, Lifetime, Lifetimes
from raftstorm.checkers.objects.empty_intervals import (
    Deadline,
    Deadlines,
    assign_deadlines,
    never_empty,
    schedule_empties,
)
from raftstorm.checkers.objects.outcome import Linearizable, Outcome, Violation, deduplicate

NAME: Final = "order of elements, log-linear (after Henzinger, Sezgin and Vafeiadis; Lee and Mathur)"


def decide(actions: Sequence[Action]) -> Outcome:
    """Decides linearizability, or raises NotApplicable if this algorithm does not apply."""
    lifetimes = Lifetimes(actions, ordered_drains=True)
    return (
        lifetimes.violation
        or _assign_lost(lifetimes)
        or _find_inversion(lifetimes)
        or Linearizable(_witness(lifetimes))
    )


def _assign_lost(lifetimes: Lifetimes) -> Violation | None:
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


def _find_inversion(lifetimes: Lifetimes) -> Violation | None:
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
