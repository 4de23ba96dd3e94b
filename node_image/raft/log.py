"""The in-memory replicated log, which starts shortly before the end of the last snapshot.

Entry i is at list position i - offset - 1, so the hot path needs only indexing and slicing. Invariants:

    offset <= applied <= delivered <= committed <= last_index
    offset < unstable <= last_index + 1

`delivered` is the last entry passed to the state machine, and `applied` the last one that it has reported as applied.
Entries from `unstable` on have not been passed to storage yet. Terms never decrease along the log, so they can be found
by bisection.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence

from .types import Entry


def _term_of(entry: Entry) -> int:
    return entry.term


class Log:
    __slots__ = (
        "_entries",
        "applied",
        "committed",
        "delivered",
        "last_index",
        "offset",
        "offset_term",
        "unstable",
    )

    def __init__(self, offset: int, offset_term: int, entries: Sequence[Entry]) -> None:
        """Builds the log from a snapshot's last position and the stored entries. Raises ValueError for a gap."""
        self._reset(offset, offset_term)
        self._entries.extend(entry for entry in entries if entry.index > offset)
        self.last_index = offset + len(self._entries)
        self.unstable = self.last_index + 1
        if self._entries and (self._entries[0].index, self._entries[-1].index) != (
            offset + 1,
            self.last_index,
        ):
            raise ValueError(f"stored entries are not contiguous after index {offset}")

    def _reset(self, offset: int, offset_term: int) -> None:
        self._entries: list[Entry] = []
        self.offset = self.applied = self.delivered = self.committed = self.last_index = offset
        self.offset_term = offset_term
        self.unstable = offset + 1

    @property
    def last_term(self) -> int:
        return self._entries[-1].term if self._entries else self.offset_term

    def term(self, index: int) -> int | None:
        """Returns the term of the entry at `index`, or None if the entry has been compacted or does not exist yet."""
        position = index - self.offset - 1
        if 0 <= position < len(self._entries):
            return self._entries[position].term
        return self.offset_term if position == -1 else None

    def is_up_to_date(self, last_index: int, last_term: int) -> bool:
        """Returns True if a candidate's log is at least as up to date as this one (Raft paper, 5.4.1)."""
        return (last_term, last_index) >= (self.last_term, self.last_index)

    def slice(self, first: int, max_entries: int, max_bytes: int) -> tuple[tuple[Entry, ...], int]:
        """Returns the entries from index `first` on, and their total data size.

        The count and size limits apply, but at least one entry is returned.
        """
        position = first - self.offset - 1
        entries = self._entries[position : position + max_entries]
        size = 0
        for count, entry in enumerate(entries):
            size += len(entry.data)
            if size > max_bytes and count:
                return tuple(entries[:count]), size - len(entry.data)
        return tuple(entries), size

    def tail_before(self, end: int, max_entries: int, max_bytes: int) -> int:
        """Returns the index just before the longest sequence of entries that ends at `end` and fits the count and size
        limits.
        """
        first = max(end - max_entries, self.offset)
        size = 0
        for index in range(end, first, -1):
            size += len(self._entries[index - self.offset - 1].data)
            if size > max_bytes:
                return index
        return first

    def append(self, entries: Sequence[Entry]) -> None:
        """Appends entries after the last one (Raft paper, 5.3)."""
        self._entries.extend(entries)
        self.last_index += len(entries)

    def merge(self, previous_index: int, previous_term: int, entries: Sequence[Entry]) -> tuple[int, int | None]:
        """Merges a leader's entries if they pass the consistency check (Raft paper, figure 2, AppendEntries, steps 2 to
        4).

        Returns the index up to which the logs now match, or -1 if the check fails, and the index from which local
        entries were truncated, if any.
        """
        if previous_index < self.committed:
            # Committed entries are known to match, so skip them.
            entries = entries[self.committed - previous_index :]
            previous_index = self.committed
        elif self.term(previous_index) != previous_term:
            return -1, None
        if previous_index == self.last_index:
            self.append(entries)
            return self.last_index, None
        return previous_index + len(entries), self._merge_overlapping(entries)

    def _merge_overlapping(self, entries: Sequence[Entry]) -> int | None:
        for count, entry in enumerate(entries):
            term = self.term(entry.index)
            if term != entry.term:
                if term is not None:
                    self._truncate(entry.index)
                self.append(entries[count:])
                return entry.index if term is not None else None
        return None

    def _truncate(self, index: int) -> None:
        assert index > self.committed, "a committed entry is never truncated"
        del self._entries[index - self.offset - 1 :]
        self.last_index = index - 1
        self.unstable = min(self.unstable, index)

    def find_conflict_hint(self, index: int, term: int) -> tuple[int, int]:
        """Returns the index and term of the last entry at or before `index` whose term is at most `term`, or (offset -
        1, 0) if there is none."""
        end = min(index, self.last_index) - self.offset
        position = bisect_right(self._entries, term, hi=max(end, 0), key=_term_of)
        if position:
            return self.offset + position, self._entries[position - 1].term
        if end >= 0 and self.offset_term <= term:
            return self.offset, self.offset_term
        return max(min(index, self.offset - 1), 0), 0

    def commit_to(self, index: int) -> None:
        """Advances the commit index, at most to the end of the log. It never decreases."""
        index = min(index, self.last_index)
        if index > self.committed:
            self.committed = index

    def applied_to(self, index: int) -> None:
        if not self.applied <= index <= self.delivered:
            raise ValueError(f"applied index {index} is outside [{self.applied}, {self.delivered}]")
        self.applied = index

    def take_committed(self) -> tuple[Entry, ...]:
        """Returns the entries committed since the last call."""
        if self.delivered == self.committed:
            return ()
        entries = self._entries[self.delivered - self.offset : self.committed - self.offset]
        self.delivered = self.committed
        return tuple(entries)

    def take_unstable(self) -> tuple[Entry, ...]:
        """Returns the entries appended since the last call, which must be stored."""
        if self.unstable > self.last_index:
            return ()
        entries = self._entries[self.unstable - self.offset - 1 :]
        self.unstable = self.last_index + 1
        return tuple(entries)

    def compact(self, index: int) -> None:
        """Discards entries up to and including `index`, but none that has not been passed to storage."""
        index = min(index, self.unstable - 1)
        if index <= self.offset:
            return
        assert index <= self.applied
        self.offset_term = self._entries[index - self.offset - 1].term
        del self._entries[: index - self.offset]
        self.offset = index

    def restore(self, index: int, term: int) -> None:
        """Discards the whole log in favor of a snapshot that ends at this position (Raft paper, 7)."""
        self._reset(index, term)
