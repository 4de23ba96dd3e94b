"""Checks the weakest guarantee of a read: it returns the initial value or one that was written.

The write or compare-and-set must have been invoked before the read completed, and must not have failed.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable
from dataclasses import dataclass
from typing import Any

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting.operation_text import with_key
from raftstorm.checkers.history import PENDING, Operation
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.verdict import Anomaly, Result, Verdict


@dataclass(frozen=True)
class NoInventedValues:
    name: str = "no-invented-values"

    def check(self, recording: Recording, budget: Budget) -> Result:
        operations = recording.history.operations
        written = _first_writes(operations)
        reads = [op for op in operations if op.f == "read" and op.outcome is EventType.OK]
        anomalies = [
            invented_value(read)
            for read in reads
            if read.value is not None and written.get(_slot(read.key, read.value), PENDING) > read.returned
        ]
        return Result(
            checker=self.name,
            verdict=Verdict.INVALID if anomalies else Verdict.VALID,
            anomalies=anomalies,
            operations=len(reads),
        )


def _slot(key: str | None, value: Any) -> tuple[str | None, Hashable]:
    return key, canonical(value)


def _first_writes(operations: Iterable[Operation]) -> dict[object, int]:
    """Maps each (key, value) to the earliest invocation of a write that may have written it."""
    first: dict[object, int] = {}
    for op in operations:
        if op.outcome is EventType.FAIL or op.f not in ("write", "cas"):
            continue
        if op.f == "cas" and op.outcome is EventType.OK and not op.matched:
            continue
        value = op.value if op.f == "write" else op.value[1]
        first.setdefault(_slot(op.key, value), op.invoked)
    return first


def invented_value(read: Operation) -> Anomaly:
    text = f"{with_key(read)}, a value that had not been written"
    return Anomaly(kind="invented-value", key=read.key, operations=[read.invoked], text=text)
