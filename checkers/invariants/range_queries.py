"""Finds the greatest item before a bound, or the least item after one, in logarithmic time.

For example, this is the acquire with the greatest token among those that returned before event 17:

    PrefixMax(acquires, order_by=lambda op: op.returned, maximize=lambda op: op.value).before(17)
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable
from functools import partial
from itertools import accumulate
from typing import Generic, TypeVar

T = TypeVar("T")


class PrefixMax(Generic[T]):
    def __init__(self, items: Iterable[T], *, order_by: Callable[[T], int], maximize: Callable[[T], int]) -> None:
        ordered = sorted(items, key=order_by)
        self._keys = list(map(order_by, ordered))
        greater: Callable[[T, T], T] = partial(max, key=maximize)
        self._maxima = list(accumulate(ordered, greater))

    def before(self, bound: int) -> T | None:
        """Returns the greatest of the items whose `order_by` is below the bound. The first item wins a tie."""
        count = bisect_left(self._keys, bound)
        return self._maxima[count - 1] if count else None


class SuffixMin(Generic[T]):
    def __init__(self, items: Iterable[T], *, order_by: Callable[[T], int], minimize: Callable[[T], int]) -> None:
        ordered = sorted(items, key=order_by)
        self._keys = list(map(order_by, ordered))
        lesser: Callable[[T, T], T] = partial(min, key=minimize)
        self._minima = list(accumulate(reversed(ordered), lesser))
        self._minima.reverse()

    def after(self, bound: int) -> T | None:
        """Returns the least of the items whose `order_by` is above the bound. The last item wins a tie."""
        position = bisect_right(self._keys, bound)
        return self._minima[position] if position < len(self._minima) else None
