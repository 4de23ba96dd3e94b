"""What each operation shows about the service (responses.py), as numpy columns.

Availability and the evidence of a run ask the same questions of many subsets of a history. Each operation is classified
once, and a subset is an array of rows.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final

import numpy as np
from numpy.typing import ArrayLike

from raftstorm.checkers.checker import Recording, derived_once
from raftstorm.checkers.cluster.responses import is_redirected, is_served, is_write, served_writes
from raftstorm.checkers.operations.event_columns import Column, Interner, Mask
from raftstorm.checkers.operations.operation import Operation

_COLUMNS: Final = ("_operations", "invoked", "returned", "called", "done", "node", "served", "writes", "probes")


class ServiceColumns(Sequence[Operation]):
    """`called` and `done` are times, `invoked` and `returned` are event indexes, and `node` indexes `nodes`."""

    def __init__(self, operations: Sequence[Operation]) -> None:
        self._operations = np.fromiter(operations, object, len(operations))
        self.invoked: Column = np.array([op.invoked for op in operations], np.int64)
        self.returned: Column = np.array([op.returned for op in operations], np.int64)
        self.called: Column = np.array([op.invoke.time for op in operations], np.int64)
        self.done: Column = np.array([(op.completion or op.invoke).time for op in operations], np.int64)
        self.served: Mask = np.fromiter(map(is_served, operations), bool)
        self.writes: Mask = np.fromiter(map(is_write, operations), bool)
        self.probes: Mask = np.array([op.invoke.probe for op in operations], bool)
        nodes = Interner()
        self.node = nodes.numbers([op.node for op in operations])
        self.nodes: list[Any] = nodes.all()

    @classmethod
    def of(cls, operations: Sequence[Operation]) -> ServiceColumns:
        return operations if isinstance(operations, cls) else cls(operations)

    def take(self, rows: ArrayLike) -> ServiceColumns:
        """Selects operations by a mask, or by their rows in any order."""
        taken = object.__new__(ServiceColumns)
        vars(taken).update({name: vars(self)[name][rows] for name in _COLUMNS}, nodes=self.nodes)
        return taken

    def by_node(self) -> dict[str, Mask]:
        """Returns a mask for each node that served or failed an operation, sorted by name."""
        masks = {name: self.node == number for number, name in enumerate(self.nodes) if name is not None}
        return {name: masks[name] for name in sorted(masks) if masks[name].any()}

    def has_redirections(self) -> bool:
        return any(map(is_redirected, self.take(~self.served)))

    def served_writes(self) -> list[Operation]:
        return served_writes(self.take(self.writes))

    def __len__(self) -> int:
        return len(self._operations)

    def __iter__(self) -> Iterator[Operation]:
        operations: list[Operation] = self._operations.tolist()
        return iter(operations)

    def __getitem__(self, at: Any) -> Any:
        return self.take(np.arange(len(self))[at]) if isinstance(at, slice) else self._operations[at]


@derived_once
def service_columns(recording: Recording) -> ServiceColumns:
    return ServiceColumns(recording.history.operations)
