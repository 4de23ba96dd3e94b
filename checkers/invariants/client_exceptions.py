"""Reports clients that raised an exception instead of returning an outcome.

The harness records such an operation as indeterminate (a read as failed), with the error `exception: TYPE: message`. It
is a bug in the client rather than in the system, but it casts doubt on the history, so the verdict is unknown.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, Final

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.history import Operation
from raftstorm.checkers.invariants.findings import Findings, times
from raftstorm.checkers.operations.selection import select
from raftstorm.checkers.verdict import Result

GUARANTEE: Final = "Clients report the outcome of each operation without raising exceptions."
ERROR_PREFIX: Final = "exception: "
"""The beginning of the error of an operation whose client raised."""
MAX_MESSAGE_LENGTH: Final = 200


@dataclass(frozen=True)
class UnhandledExceptions:
    name: str = "unhandled-exceptions"
    judges = ()

    def check(self, recording: Recording, budget: Budget) -> Result:
        operations = recording.history.operations
        raised = by_type(operations)
        reason = "; ".join(f"a client raised {_describe(one)}" for one in raised) or None
        return Findings().result(self.name, GUARANTEE, operations=len(operations), unknown=reason, exceptions=raised)


def by_type(operations: Iterable[Operation]) -> list[dict[str, Any]]:
    """Groups exceptions by type, most frequent first, with counts by operation and the first example."""
    rows: dict[str, dict[str, Any]] = {}
    for op in select(operations, lambda op: _error(op).startswith(ERROR_PREFIX)):
        kind, _, message = _error(op)[len(ERROR_PREFIX) :].partition(": ")
        example = {
            "operation": op.invoked,
            "process": op.process,
            "message": message[:MAX_MESSAGE_LENGTH] or "no message",
        }
        row = rows.setdefault(kind, {"type": kind, "count": 0, "f": {}, "example": example})
        row["count"] += 1
        row["f"][op.f] = row["f"].get(op.f, 0) + 1
    return sorted(rows.values(), key=lambda row: -row["count"])


def _error(op: Operation) -> str:
    return (op.completion.error or "") if op.completion is not None else ""


def _describe(row: dict[str, Any]) -> str:
    return f"{row['type']} {times(row['count'])} (in {', '.join(row['f'])}; first: {row['example']['message']})"
