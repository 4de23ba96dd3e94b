"""A run-length encoding of the terms in a log, which never decrease from one entry to the next."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from typing import Self

from raftstorm.harness.simulation.interface import (
    Entry,
    RaftState,
)


class LogTerms:
    """The terms of the entries from `first` to `last`."""

    __slots__ = ("_starts", "_terms", "first", "last")

    def __init__(self, first: int, last: int, starts: list[int], terms: list[int]) -> None:
        self.first = first
        self.last = last
        self._starts = starts
        """Where a run of equal terms begins, in ascending order."""
        self._terms = terms

    @classmethod
    def of(cls, raft: RaftState) -> Self:
        """Reads the terms of a node's log."""
        first, last = max(raft.first_index - 1, 0), raft.last_index
        starts: list[int] = []
        terms: list[int] = []
        index = first
        while index <= last:
            term = raft.term_at(index) or 0
            starts.append(index)
            terms.append(term)
            remaining = range(index, last + 1)
            index += bisect_right(remaining, term, key=lambda at: raft.term_at(at) or 0)
        return cls(first, last, starts, terms)

    @classmethod
    def after_snapshot(cls, index: int, term: int) -> Self:
        """Returns the terms of a log that holds only a snapshot."""
        return cls(index, index, [index], [term])

    def copy(self) -> LogTerms:
        return LogTerms(self.first, self.last, [*self._starts], [*self._terms])

    def at(self, index: int) -> int | None:
        """Returns an entry's term, or None outside the known range."""
        if not self.first <= index <= self.last:
            return None
        return self._terms[bisect_right(self._starts, index) - 1]

    @property
    def last_term(self) -> int:
        return self._terms[-1] if self._terms else 0

    def start_of(self, term: int) -> int:
        """Returns the index of the term's first entry, or `last + 1` if it has none."""
        return self._starts[self._terms.index(term)] if term in self._terms else self.last + 1

    def store(self, entries: Sequence[Entry]) -> None:
        """Overwrites the log from the first entry's index on."""
        starts, terms = self._starts, self._terms
        first = entries[0].index
        if first <= self.last:
            while starts and starts[-1] >= first:
                starts.pop()
                terms.pop()
        if not terms or entries[-1].term != terms[-1]:
            for entry in entries:
                if not terms or entry.term != terms[-1]:
                    starts.append(entry.index)
                    terms.append(entry.term)
        self.last = entries[-1].index
