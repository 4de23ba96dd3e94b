"""Finds the faults, or other things with a beginning and an end, that overlap a period. A long run has thousands."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator
from itertools import accumulate
from typing import Generic, TypeVar

T = TypeVar("T")


class PeriodIndex(Generic[T]):
    """It is right for any order of the items, and fast if they are roughly in order of time."""

    def __init__(self, items: Iterable[T], period: Callable[[T], tuple[float, float]]) -> None:
        self._rows = [(*period(item), item) for item in items]
        self._latest_end = [*accumulate((end for _, end, _ in self._rows), max)]
        self._earliest_begin = [*accumulate((begin for begin, _, _ in reversed(self._rows)), min)][::-1]

    def overlapping(self, begin: float, end: float) -> Iterator[T]:
        """Yields the items that begin at or before `end`, and end at or after `begin`, in their original order."""
        positions = range(bisect_left(self._latest_end, begin), bisect_right(self._earliest_begin, end))
        return (
            item for since, until, item in map(self._rows.__getitem__, positions) if since <= end and until >= begin
        )
