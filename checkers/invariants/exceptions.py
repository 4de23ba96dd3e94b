"""Unhandled exceptions: clients that raised instead of reporting the outcome of their operation.

The harness records such an operation as unknown (a read as failed), with the error `exception: TYPE: message`. That is
a bug in the client, never a finding about the system. But such a client may have other bugs that nobody
saw, and did not do what it should have done. So the run is unknown, and the reason lists the client's bugs, the
most frequent first.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, Final

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.history import Operation
from raftstorm.checkers.invariants.findings import Findings, times
from raftstorm.checkers.verdict import Result

PROMISE: Final = "Clients report the outcome of each operation without raising exceptions."
MARK: Final = "exception: "
"""The beginning of the error of an operation whose client raised."""
LONGEST: Final = 200


@dataclass(frozen=True)
class UnhandledExceptions:
    name: str = "unhandled-exceptions"

    def check(self, recording: Recording, budget: Budget) -> Result:
        operations = recording.history.operations
        raised = by_type(operations)
        reason = "; ".join(f"a client raised {_describe(one)}" for one in raised) or None
        return Findings().result(self.name, PROMISE, operations=len(operations), unknown=reason, exceptions=raised)


def by_type(operations: Iterable[Operation]) -> list[dict[str, Any]]:
    """Groups exceptions by type, most frequent first, with counts by operation and the first example."""
    rows: dict[str, dict[str, Any]] = {}
    for op in operations:
        error = (op.completion.error or "") if op.completion is not None else ""
        if not error.startswith(MARK):
            continue
        kind, _, message = error[len(MARK) :].partition(": ")
        example = {"operation": op.invoked, "process": op.process, "message": message[:LONGEST] or "no message"}
        row = rows.setdefault(kind, {"type": kind, "count": 0, "f": {}, "example": example})
        row["count"] += 1
        row["f"][op.f] = row["f"].get(op.f, 0) + 1
    return sorted(rows.values(), key=lambda row: -row["count"])


def _describe(row: dict[str, Any]) -> str:
    return f"{row['type']} {times(row['count'])} (in {', '.join(row['f'])}; first: {row['example']['message']})"
