"""Decides linearizability of unordered queues in O(n log n), in two cases.

1. There is one element, added and removed any number of times, and no operation finds the queue empty. (The model
   splits a history into such parts when it can.) Extra copies never hurt, so each addition can take effect at its
   invocation and each removal just before its return. It suffices that n additions have been invoked when the n-th
   removal returns.
2. All elements are distinct. Then steps 3 and 4 of fifo.py apply without the ordering constraints: an element that is
   never returned has a deadline only if the queue is later found empty.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from typing import Final

from raftstorm.checkers.counterexample import Linearizable, Outcome, Violation
from raftstorm.checkers.models import Action
from raftstorm.checkers.models.queues_and_stacks import ADDS, DRAIN, observes_absence
from raftstorm.checkers.objects.element_lifetimes import NEVER, Lifetimes
from raftstorm.checkers.objects.empty_intervals import Deadlines, assign_deadlines, never_empty, schedule_empties

NAME: Final = "elements one by one, log-linear"


def decide(actions: Sequence[Action]) -> Outcome[Action]:
    """Decides linearizability, or raises NotApplicable if this algorithm does not apply."""
    one = len({a.call.input if a.call.f in ADDS else a.call.output for a in actions}) == 1
    if one and not any(action.call.f == DRAIN or observes_absence(action.call) for action in actions):
        return _counted(actions)
    lifetimes = Lifetimes(actions)
    if lifetimes.violation is not None:
        return lifetimes.violation
    if not schedule_empties(lifetimes, Deadlines(lifetimes, {}).moments(lifetimes)):
        return never_empty(lifetimes)
    assign_deadlines(lifetimes, {})
    return Linearizable(_witness(lifetimes))


def _counted(actions: Sequence[Action]) -> Outcome[Action]:
    adds = sorted((a for a in actions if a.call.f in ADDS), key=lambda a: a.invoked)
    takes = sorted((a for a in actions if a.call.f not in ADDS and a.certain), key=lambda a: a.returned)
    for at, take in enumerate(takes):
        if at >= len(adds) or adds[at].invoked > take.returned:
            return Violation(takes[: at + 1])
    order = [(add.invoked, 0, add) for at, add in enumerate(adds) if add.certain or at < len(takes)]
    order += [(take.returned - 1, 1, take) for take in takes]
    order.sort(key=lambda each: each[:2])
    return Linearizable([action for _, _, action in order])


def _witness(lifetimes: Lifetimes) -> list[Action]:
    """Builds the linearization, as in fifo.py but without ordering the elements."""
    empties = sorted(lifetimes.empties, key=lambda empty: empty.moment)
    boundaries = [empty.moment for empty in empties]
    found = [(empty.moment, epoch, 2, empty.action) for epoch, empty in enumerate(empties)]
    for lifetime in lifetimes:
        epoch = bisect_left(boundaries, lifetime.taken_from)
        added = max(lifetime.added_from, boundaries[epoch - 1] if epoch else -NEVER)
        found.append((added, epoch, 0, lifetime.add))
        if lifetime.take is not None:
            found.append((max(added, lifetime.taken_from), epoch, 1, lifetime.take))
    found.sort(key=lambda each: each[:3])
    return [each[3] for each in found]
