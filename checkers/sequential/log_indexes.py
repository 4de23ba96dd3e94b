"""The log indexes that responses report, in columns, and the rules that compare them without looking at values."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from functools import cached_property

import numpy as np

from raftstorm.checkers.formatting.operation_text import with_key
from raftstorm.checkers.history import READS, Operation
from raftstorm.checkers.operations.operation_columns import NONE, OK, Column, Operations
from raftstorm.checkers.verdict import Anomaly


class IndexedResponses:
    """The successful operations that report a log index, in order of invocation."""

    def __init__(self, operations: Sequence[Operation]) -> None:
        history = Operations.of(operations)
        self.table = history.where((history.outcome == OK) & history.answers(lambda op: op.log_index is not None))
        self.index = _as_column(self.table.log_indexes())
        self.is_entry = ~self.table.with_f(*READS)
        """Whether the operation has a log entry of its own."""
        by_response = np.argsort(self.table.returned, kind="stable")
        highest = np.maximum.accumulate(self.index[by_response])
        is_rise = np.ones(len(highest), np.bool_)
        is_rise[1:] = highest[1:] > highest[:-1]
        self.rises = by_response[is_rise]
        """The rows whose index exceeds all that were reported before, in the order of their responses."""
        self._rise_events = self.table.returned[self.rises]
        self._highest_after_rises = np.append(NONE, self.rises)

    def highest_before(self, events: Column) -> Column:
        """Returns the first row to report the highest index that was known before each event, or NONE."""
        return self._highest_after_rises[self._rise_events.searchsorted(events)]

    def newest_before(self, event: int) -> Operation | None:
        """Like `highest_before`, for one event."""
        row = int(self.highest_before(np.array([event]))[0])
        return None if row == NONE else self.table[row]

    def at_index(self, index: int) -> list[Operation]:
        """Returns the operations that reported this index."""
        rows, indexes = self._by_index
        return [self.table[row] for row in rows[bisect_left(indexes, index) : bisect_right(indexes, index)].tolist()]

    @cached_property
    def _by_index(self) -> tuple[Column, list[int]]:
        rows = np.argsort(self.index, kind="stable")
        return rows, self.index[rows].tolist()


def _as_column(indexes: Sequence[int]) -> Column:
    try:
        return np.array(indexes, np.int64)
    except OverflowError:  # a broken server may report any number
        return np.array(indexes, object)


def shared_indexes(responses: IndexedResponses) -> Iterator[Anomaly]:
    entries = np.flatnonzero(responses.is_entry)
    _, first, group = np.unique(responses.index[entries], return_index=True, return_inverse=True)
    owners = entries[first[group]]
    is_shared = owners != entries
    for owner, row in zip(owners[is_shared].tolist(), entries[is_shared].tolist(), strict=True):
        other = responses.table[owner]
        op = responses.table[row]
        yield Anomaly(
            kind="shared-index",
            key=op.key,
            operations=[other.invoked, op.invoked],
            text=f"{with_key(other)} and {with_key(op)}, and both got log index {op.log_index}",
        )


def session_regressions(responses: IndexedResponses) -> Iterator[Anomaly]:
    table = responses.table
    indexes = responses.index.tolist()
    highest: dict[int, int] = {}
    for row, process in enumerate(table.processes(np.arange(len(table)))):
        before = highest.setdefault(process, row)
        if indexes[row] > indexes[before]:
            highest[process] = row
        elif indexes[row] < indexes[before] and not responses.is_entry[row]:
            earlier_fact = f"it had already seen log index {indexes[before]}"
            yield _regression(table[row], table[before], "index-went-back", earlier_fact)


def global_regressions(responses: IndexedResponses) -> Iterator[Anomaly]:
    highest = responses.highest_before(responses.table.invoked)
    is_behind = (highest != NONE) & (responses.index < responses.index[highest])
    for row in np.flatnonzero(is_behind & ~responses.is_entry).tolist():
        before = responses.table[int(highest[row])]
        earlier_fact = f"log index {before.log_index} had been reported"
        yield _regression(responses.table[row], before, "index-behind", earlier_fact)


def _regression(op: Operation, before: Operation, kind: str, earlier_fact: str) -> Anomaly:
    text = f"{with_key(op)}{on_node(op)}, at log index {op.log_index}, after {earlier_fact}: {with_key(before)}"
    return Anomaly(kind=kind, key=op.key, operations=[before.invoked, op.invoked], text=text)


def on_node(op: Operation) -> str:
    return f" on {op.node}" if op.node else ""


def real_time_violations(responses: IndexedResponses) -> Iterator[Anomaly]:
    highest = responses.highest_before(responses.table.invoked)
    is_reached = (highest != NONE) & (responses.index <= responses.index[highest])
    for row in np.flatnonzero(is_reached & responses.is_entry).tolist():
        op = responses.table[row]
        before = responses.table[int(highest[row])]
        yield Anomaly(
            kind="write-order",
            key=op.key,
            operations=[before.invoked, op.invoked],
            text=f"{with_key(op)} at log index {op.log_index}, invoked only after log index "
            f"{before.log_index} had been reported: {with_key(before)}",
        )
