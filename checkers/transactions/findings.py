"""Anomalies that are not cycles: finding those inside one transaction, and counting and describing all of them.

Inside a transaction, `internal` means that a read contradicts the previous access to its key (axiom INT of Cerone,
Bernardi and Gotsman, CONCUR 2015). `future-read` means that a read returns a value that is written only later.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import Any, Final, NamedTuple, TypeAlias

from raftstorm.checkers.history import Operation
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.transactions import transaction_text as fmt
from raftstorm.checkers.transactions.transaction_table import Table
from raftstorm.checkers.verdict import Anomaly

MAX_DESCRIBED: Final = 8
"""The maximum number of anomalies described per kind."""

Steps: TypeAlias = Sequence[Sequence[Any]]


@dataclass(frozen=True)
class AnomalyCount:
    kind: str
    count: int
    examples: Sequence[Anomaly]


class Example(NamedTuple):
    """One anomaly. Its text refers to the transactions as T1, T2, and so on."""

    text: str
    txns: Sequence[int]
    key: Any


def finding(table: Table, kind: str, count: int, examples: Iterable[Example]) -> list[AnomalyCount]:
    """Returns a list with one AnomalyCount, or none if the count is 0. Only the first examples are consumed."""
    described = [_build_anomaly(table, kind, example) for example in islice(examples, MAX_DESCRIBED)]
    return [AnomalyCount(kind, count, described)] if count else []


def _build_anomaly(table: Table, kind: str, example: Example) -> Anomaly:
    operations = [table.operations[int(txn)] for txn in example.txns]
    return Anomaly(
        kind=kind,
        text=f"{example.text}. {fmt.legend(operations)}",
        operations=sorted(operation.invoked for operation in operations),
        key=None if example.key is None else fmt.name(example.key),
        details={"brief": example.text, "nodes": nodes(operations)},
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


def internal_of_lists(steps: Steps) -> tuple[int, str] | None:
    """Returns the index of the first read that contradicts an earlier step, and the list that it should have seen."""
    known: dict[Hashable, list[Any]] = {}  # how each list must end
    was_read: set[Hashable] = set()  # the keys whose whole list is known
    for index, (f, key, value) in enumerate(steps):
        name = canonical(key)
        expected = known.get(name, [])
        if f == "append":
            known[name] = [*expected, value]
            continue
        read = list(value or [])
        suffix = read[max(0, len(read) - len(expected)) :]
        compared = read if name in was_read else suffix
        if canonical(compared) != canonical(expected):
            shown = expected if name in was_read else ["...", *expected]
            return index, f"[{' '.join(map(str, shown))}]"
        known[name] = read
        was_read.add(name)
    return None


def internal_of_registers(steps: Steps) -> tuple[int, Any] | None:
    """Returns the index of the first read that contradicts an earlier step, and the value that it should have seen."""
    known: dict[Hashable, Any] = {}  # the value that the transaction last read from or wrote to each key
    for index, (f, key, value) in enumerate(steps):
        name = canonical(key)
        if f == "r" and name in known and canonical(known[name]) != canonical(value):
            return index, known[name]
        known[name] = value
    return None


def future_read(steps: Steps) -> tuple[int, int] | None:
    """Returns the indexes of a read and of the later write whose value it returned, if any."""
    for write, (f, key, written) in enumerate(steps):
        if f == "r":
            continue
        for read, (earlier_f, earlier_key, result) in enumerate(steps[:write]):
            reads_key = earlier_f == "r" and canonical(earlier_key) == canonical(key)
            seen = result if f == "append" and isinstance(result, list | tuple) else [result]
            if reads_key and canonical(written) in map(canonical, seen):
                return read, write
    return None
