"""A set of a file's blocks. It is kept as ranges, so that a sparse file of any size takes little memory."""

from __future__ import annotations

import math
from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from typing import Final

BLOCK_BYTES: Final = 4096
"""The unit of allocation, and the size of a page in the cache."""


class Extents:
    """A set of blocks. Its methods take a range of byte offsets, from `begin` up to but excluding `end`."""

    def __init__(self) -> None:
        self._edges: list[int] = []
        """The sorted block numbers at which ranges begin and end. [2, 5, 8, 9] holds the blocks 2, 3, 4 and 8."""

    def __iter__(self) -> Iterator[tuple[int, int]]:
        offsets = [edge * BLOCK_BYTES for edge in self._edges]
        return zip(offsets[::2], offsets[1::2], strict=True)

    @property
    def size_bytes(self) -> int:
        begins, ends = self._edges[::2], self._edges[1::2]
        return (sum(ends) - sum(begins)) * BLOCK_BYTES

    def covers(self, begin: int, end: int) -> bool:
        """Returns True if the set has every block that the byte range touches."""
        position = bisect_right(self._edges, begin // BLOCK_BYTES)
        return _is_inside(position) and end <= self._edges[position] * BLOCK_BYTES

    def add(self, begin: int, end: int) -> bool:
        """Adds every block that the byte range touches, and returns whether any was missing."""
        if self.covers(begin, end):
            return False
        self._set(begin // BLOCK_BYTES, math.ceil(end / BLOCK_BYTES), present=True)
        return True

    def remove(self, begin: int, end: int) -> None:
        """Removes the blocks that lie entirely within the byte range."""
        self._set(math.ceil(begin / BLOCK_BYTES), end // BLOCK_BYTES, present=False)

    def _set(self, first: int, stop: int, *, present: bool) -> None:
        """Adds or removes the blocks from `first` up to `stop`, by replacing the edges between them."""
        if first >= stop:
            return
        left, right = bisect_left(self._edges, first), bisect_right(self._edges, stop)
        previous_block_present, next_block_present = _is_inside(left), _is_inside(right)
        edges = []
        if previous_block_present != present:
            edges.append(first)
        if next_block_present != present:
            edges.append(stop)
        self._edges[left:right] = edges


def _is_inside(edges_before: int) -> bool:
    """Returns True if a block that follows this many edges lies within a range."""
    return edges_before % 2 == 1
