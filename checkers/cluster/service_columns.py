"""What each operation shows about the service (responses.py), as numpy columns.

Availability and the evidence of a run ask the same questions of many subsets of a history. Each operation is classified
once, and a subset is an array of rows.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import cached_property
from math import ceil, floor
from operator import attrgetter
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import ArrayLike, NDArray

from raftstorm.checkers.checker import Recording, derived_once
from raftstorm.checkers.cluster.responses import has_stored, is_plain_write, is_served, is_write
from raftstorm.checkers.events import MAX_TIME_NS
from raftstorm.checkers.operations.event_columns import Column, Mask
from raftstorm.checkers.operations.operation import Operation, Question
from raftstorm.checkers.operations.operation_columns import Operations


class _Whole(NamedTuple):
    """What all subsets of one list of operations share."""

    table: Operations
    served: Mask
    writes: Mask
    probes: Mask
    node: NDArray[np.int32]

    @classmethod
    def of(cls, table: Operations, nodes: Sequence[str | None]) -> _Whole:
        numbers = {node: number for number, node in enumerate(nodes)}
        return cls(
            table,
            served=table.answers(is_served),
            writes=table.answers(is_write),
            probes=table.answers(attrgetter("invoke.probe")),
            node=table.answers(lambda op: numbers[op.node], np.int32),
        )


def _column(name: str) -> cached_property[NDArray[Any]]:
    """A subset copies a column on first use, since most need only a few."""

    def gather(self: ServiceColumns) -> NDArray[Any]:
        column: NDArray[Any] = attrgetter(name)(self._whole)
        return column if self._is_whole else column[self._rows]

    return cached_property(gather)


class ServiceColumns(Sequence[Operation]):
    """`called` and `done` are times, `invoked` and `returned` are event indexes, and `node` indexes `nodes`."""

    invoked = _column("table.invoked")
    returned = _column("table.returned")
    called = _column("table.called")
    done = _column("table.done")
    served = _column("served")
    writes = _column("writes")
    probes = _column("probes")
    node = _column("node")

    def __init__(self, operations: Sequence[Operation]) -> None:
        table = Operations.of(operations)
        self.nodes: list[str | None] = [*table.tally(attrgetter("node"))]
        self._whole = _Whole.of(table, self.nodes)
        self._rows = np.arange(len(table))
        self._is_whole = True

    @classmethod
    def of(cls, operations: Sequence[Operation]) -> ServiceColumns:
        return operations if isinstance(operations, cls) else cls(operations)

    def take(self, rows: ArrayLike) -> ServiceColumns:
        """Selects operations by a mask, or by their rows in any order."""
        taken = object.__new__(ServiceColumns)
        vars(taken).update(nodes=self.nodes, _whole=self._whole, _rows=self._rows[np.asarray(rows)], _is_whole=False)
        return taken

    @property
    def operations(self) -> Operations:
        return self._whole.table.take(self._rows)

    def answers(self, question: Question[object]) -> Mask:
        """Returns the rows for which the answer is true. See operations/selection.py for what may be asked."""
        return self.operations.answers(question)

    def is_on(self, *nodes: str | None) -> Mask:
        is_named: Mask = np.array([node in nodes for node in self.nodes], np.bool_)[self.node]
        return is_named

    def by_node(self) -> dict[str, Mask]:
        """Returns a mask for each node that served or failed an operation, sorted by name."""
        masks = {name: self.node == number for number, name in enumerate(self.nodes) if name is not None}
        return {name: masks[name] for name in sorted(masks) if masks[name].any()}

    def served_writes(self) -> ServiceColumns:
        """Returns what `responses.served_writes` does."""
        rows = np.flatnonzero(self.writes)
        writes = self.take(rows[np.argsort(self.returned[rows], kind="stable")])
        table = writes.operations
        has_plain_writes = np.logical_or.accumulate(table.answers(lambda op: is_plain_write(op.invoke)))
        stored = table.answers(lambda op: has_stored(op.invoke, op.completion))
        return writes.take(np.where(has_plain_writes, stored, writes.served))

    def overlapping(self, begin_ns: float, end_ns: float) -> ServiceColumns:
        """Returns the operations that were in flight at some time in a period. This works as a `PeriodIndex` does."""
        begin, end = ceil(min(begin_ns, MAX_TIME_NS)), floor(min(end_ns, MAX_TIME_NS))
        latest_done, earliest_called = self._time_bounds
        rows = np.arange(latest_done.searchsorted(begin), earliest_called.searchsorted(end, "right"))
        return self.take(rows[(self.called[rows] <= end) & (self.done[rows] >= begin)])

    @cached_property
    def _time_bounds(self) -> tuple[Column, Column]:
        return np.maximum.accumulate(self.done), np.minimum.accumulate(self.called[::-1])[::-1].copy()

    def __len__(self) -> int:
        return len(self._rows)

    def __iter__(self) -> Iterator[Operation]:
        return iter(self.operations)

    def __getitem__(self, at: Any) -> Any:
        return (
            self.take(np.arange(*at.indices(len(self)))) if isinstance(at, slice) else self._whole.table[self._rows[at]]
        )


@derived_once
def service_columns(recording: Recording) -> ServiceColumns:
    return ServiceColumns(recording.history.operations)
