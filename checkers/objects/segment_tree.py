"""A segment tree with range addition and range minimum, each in logarithmic time."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

NONE: Final = 1 << 100
"""Larger than any valid number."""


class SegmentTree:
    """A segment tree in which a node's minimum excludes the pending additions of its ancestors."""

    def __init__(self, numbers: Sequence[int]) -> None:
        self.size = max(1, 1 << (len(numbers) - 1).bit_length()) if numbers else 1
        self._minimum = [NONE] * self.size + [*numbers] + [NONE] * (self.size - len(numbers))
        self._pending = [0] * (2 * self.size)
        for node in range(self.size - 1, 0, -1):
            self._minimum[node] = min(self._minimum[2 * node], self._minimum[2 * node + 1])

    def add(self, begin: int, end: int, more: int) -> None:
        """Adds `more` to every number in [begin, end)."""
        if begin >= end:
            return
        low, high = begin + self.size, end + self.size
        first, last = low, high - 1
        least, pending = self._minimum, self._pending
        while low < high:
            if low & 1:
                least[low] += more
                pending[low] += more
                low += 1
            if high & 1:
                high -= 1
                least[high] += more
                pending[high] += more
            low >>= 1
            high >>= 1
        self._update_ancestors(first)
        self._update_ancestors(last)

    def _update_ancestors(self, node: int) -> None:
        least, pending = self._minimum, self._pending
        node >>= 1
        while node:
            left, right = least[2 * node], least[2 * node + 1]
            least[node] = (left if left < right else right) + pending[node]
            node >>= 1

    def least(self, begin: int, end: int) -> int:
        """Returns the minimum in [begin, end), or NONE if the range is empty."""
        return self._minimum_in(1, 0, self.size, begin, end)

    def _minimum_in(self, node: int, low: int, high: int, begin: int, end: int) -> int:
        if end <= low or high <= begin:
            return NONE
        if begin <= low and high <= end:
            return self._minimum[node]
        middle = (low + high) // 2
        left = self._minimum_in(2 * node, low, middle, begin, end)
        return self._pending[node] + min(left, self._minimum_in(2 * node + 1, middle, high, begin, end))

    def below(self, begin: int, end: int, bound: int) -> Iterator[int]:
        """Yields the indexes in [begin, end) whose numbers are below `bound`. Do not modify the tree meanwhile."""
        stack = [(1, 0, self.size, 0)]
        while stack:
            node, low, high, above = stack.pop()
            if end <= low or high <= begin or self._minimum[node] + above >= bound:
                continue
            if high - low == 1:
                yield low
                continue
            middle = (low + high) // 2
            above += self._pending[node]
            stack.append((2 * node + 1, middle, high, above))
            stack.append((2 * node, low, middle, above))
