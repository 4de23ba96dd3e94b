"""A set of a file's blocks. It is kept as ranges, so that a sparse file of any size takes little memory."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from typing import Final

BLOCK_BYTES: Final = 4096
"""The unit of allocation, and the size of a page in the cache."""


class Extents:
    """Methods take the bytes from `begin` up to `end`."""

    def __init__(self) -> None:
        self._edges: list[int] = []
        """The sorted block numbers at which ranges begin and end, alternately."""

    def __iter__(self) -> Iterator[tuple[int, int]]:
        offsets = [edge * BLOCK_BYTES for edge in self._edges]
        return zip(offsets[::2], offsets[1::2], strict=True)

    @property
    def size_bytes(self) -> int:
        return (sum(self._edges[1::2]) - sum(self._edges[::2])) * BLOCK_BYTES

    def covers(self, begin: int, end: int) -> bool:
        position = bisect_right(self._edges, begin // BLOCK_BYTES)
        return position % 2 == 1 and end <= self._edges[position] * BLOCK_BYTES

    def add(self, begin: int, end: int) -> bool:
        """Adds every block that the bytes touch, and returns whether any was missing."""
        if self.covers(begin, end):
            return False
        self._set(begin // BLOCK_BYTES, -(-end // BLOCK_BYTES), present=True)
        return True

    def remove(self, begin: int, end: int) -> None:
        """Removes the blocks that lie entirely within the bytes."""
        self._set(-(-begin // BLOCK_BYTES), end // BLOCK_BYTES, present=False)

    def _set(self, first: int, stop: int, *, present: bool) -> None:
        if first < stop:
            left, right = bisect_left(self._edges, first), bisect_right(self._edges, stop)
            # An odd position is inside a range. An edge is needed where the surroundings differ from the new part.
            edges = [edge for edge, position in ((first, left), (stop, right)) if position % 2 != present]
            self._edges[left:right] = edges
