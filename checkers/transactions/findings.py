"""Counts anomalies that are not cycles, and describes the first few of each kind."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import Any, Final

from raftstorm.checkers.history import Operation
from raftstorm.checkers.transactions import transaction_text as fmt
from raftstorm.checkers.transactions.transaction_table import Table
from raftstorm.checkers.verdict import Anomaly

MAX_DESCRIBED: Final = 8
"""The maximum number of anomalies described per kind."""


@dataclass(frozen=True)
class Finding:
    kind: str
    count: int
    examples: Sequence[Anomaly]


def finding(kind: str, count: int, examples: Iterable[Anomaly]) -> list[Finding]:
    """Returns a list with one Finding, or an empty list if the count is 0. Examples are consumed lazily."""
    return [Finding(kind, count, list(islice(examples, MAX_DESCRIBED)))] if count else []


def build_anomaly(table: Table, kind: str, txns: Iterable[int], text: str, key: Any = None) -> Anomaly:
    """Builds an anomaly whose `text` refers to the given transactions as T1, T2, and so on."""
    operations = [table.operations[txn] for txn in txns]
    return Anomaly(
        kind=kind,
        text=f"{text}. {fmt.legend(operations)}",
        operations=sorted(operation.invoked for operation in operations),
        key=None if key is None else fmt.name(key),
        details={"nodes": nodes(operations)},
    )


def nodes(operations: Sequence[Operation]) -> list[dict[str, Any]]:
    """Returns the transactions of an anomaly as nodes for the report's drawing."""
    return [
        {
            "name": f"T{number}",
            "operation": operation.invoked,
            "process": operation.process,
            "steps": fmt.steps(operation),
        }
        for number, operation in enumerate(operations, 1)
    ]
