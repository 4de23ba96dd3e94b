"""Refutes a counter history in O(n log n) by bounding the change between two reads.

Suppose read a returned before read b was invoked. An addition may fall between them if it was invoked before b returned
and had not returned when a was invoked; it must if it lies entirely between them. This bounds b - a from both sides.
Each read is compared with the last one that preceded it, and with the two earlier ones that bound it most tightly. A
known initial value counts as a read.

Passing all bounds proves nothing unless there is only one read, so counter_search.py then decides.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Sequence
from functools import partial
from itertools import accumulate
from typing import Final, cast

from raftstorm.checkers.counterexample import Linearizable, NotApplicable, Outcome, Violation
from raftstorm.checkers.models import Action, Call

NAME: Final = "sums between two reads"
BEFORE_ALL: Final = -(1 << 62)


class _PrefixSums:
    """Prefix sums of additions over time."""

    def __init__(self, moments: Iterable[tuple[int, int]]) -> None:
        ordered = sorted(moments)
        self._moments = [moment for moment, _ in ordered]
        self._sums = [0, *accumulate(number for _, number in ordered)]

    def before(self, moment: int) -> int:
        return self._sums[bisect_left(self._moments, moment)]


class _Bounds:
    """Bounds the total magnitude of the additions of one sign between two reads."""

    def __init__(self, adds: Sequence[Action], sign: int) -> None:
        own = [(add, number) for add in adds if (number := sign * cast(int, add.call.input)) > 0]
        self._sent = _PrefixSums((add.invoked, number) for add, number in own)
        self._certainly_sent = _PrefixSums((add.invoked, number) for add, number in own if add.certain)
        self._done = _PrefixSums((add.returned, number) for add, number in own if add.certain)

    def most(self, first: Action, second: Action) -> int:
        return self._sent.before(second.returned) - self._done.before(first.invoked)

    def offset(self, first: Action, opposite: _Bounds) -> int:
        """Returns the first read's term in `self.most(first, second) - opposite.least(first, second)`."""
        return opposite._certainly_sent.before(first.returned) - self._done.before(first.invoked)

    def least(self, first: Action, second: Action) -> int:
        """Returns a lower bound on the sum of the additions between two reads.

        It is not tight if an addition spans the whole gap.
        """
        return max(0, self._done.before(second.invoked) - self._certainly_sent.before(first.returned))


def decide(actions: Sequence[Action], *, starts_at_zero: bool) -> Outcome[Action]:
    """Checks the bounds. Raises NotApplicable if they are inconclusive."""
    adds = [action for action in actions if action.call.f == "add"]
    increments, decrements = _Bounds(adds, 1), _Bounds(adds, -1)
    reads = [action for action in actions if action.call.f == "read" and action.certain]
    if starts_at_zero:
        reads.append(Action(Call("read", None, 0), True, BEFORE_ALL, BEFORE_ALL + 1))
    if len(reads) < 2:
        return Linearizable(sorted((a for a in actions if a.certain), key=lambda a: a.invoked))
    returned = sorted(reads, key=lambda read: read.returned)
    ends = [read.returned for read in returned]
    # A bound is the sum of one term for each read, so the tightest first read is a running minimum.
    lowest = list(accumulate(returned, partial(min, key=lambda a: _value(a) + increments.offset(a, decrements))))
    highest = list(accumulate(returned, partial(min, key=lambda a: decrements.offset(a, increments) - _value(a))))
    for second in returned:
        at = bisect_left(ends, second.invoked) - 1
        if at < 0:
            continue
        for first in returned[at], lowest[at], highest[at]:
            least = increments.least(first, second) - decrements.most(first, second)
            most = increments.most(first, second) - decrements.least(first, second)
            if not least <= _value(second) - _value(first) <= most:
                return Violation([a for a in actions if a.certain and a.returned <= second.returned])
    raise NotApplicable("every pair of reads is within its bounds")


def _value(read: Action) -> int:
    return cast(int, read.call.output)
