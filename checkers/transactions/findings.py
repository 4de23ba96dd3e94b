"""Anomalies that are not cycles: finding those inside one transaction, and counting and describing all of them.

Inside a transaction, `internal` means that a read contradicts the previous access to its key (axiom INT of Cerone,
Bernardi and Gotsman, CONCUR 2015). `future-read` means that a read returns a value that is written only later.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple, TypeAlias

from raftstorm.checkers.events import EventType
from raftstorm.checkers.explaining import explained
from raftstorm.checkers.history import Operation
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.transaction_conditions import NEVER_SET, is_condition
from raftstorm.checkers.transactions import transaction_text as fmt
from raftstorm.checkers.transactions.transaction_table import Table
from raftstorm.checkers.verdict import Anomaly

MAX_DESCRIBED: Final = 8
"""The maximum number of anomalies described per kind."""

Steps: TypeAlias = Sequence[Sequence[Any]]
"""The steps of one transaction, each ["r", key, result], ["w", key, value] or ["append", key, element]."""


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
    remaining = iter(examples)  # they are built on demand, which may fail too
    described = [
        explained(lambda: _build_anomaly(table, kind, next(remaining)), kind) for _ in range(min(count, MAX_DESCRIBED))
    ]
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


def ignored_conditions(table: Table) -> list[AnomalyCount]:
    """Finds the transactions that committed although they required a positive value of a key that is never set."""
    examples, used = [], {*map(canonical, table.keys)} if table.conditional else set()
    for txn, op in enumerate(table.operations if table.conditional else ()):
        for f, key, least in filter(is_condition, op.value) if op.outcome is EventType.OK else ():
            is_unset = str(key).endswith(NEVER_SET) and canonical(key) not in used
            if f == "at-least" and is_unset and isinstance(least, int) and least > 0:
                text = (
                    f"T1 committed although it required {fmt.name(key)}, which was never written, to be at least "
                    f"{least}. If the client evaluates conditions, it must roll back and raise Refused"
                )
                examples.append(Example(text, [txn], key))
    return finding(table, "ignored-condition", len(examples), examples)


def internal_of_lists(steps: Steps) -> tuple[int, str] | None:
    """Returns the index of the first read that contradicts an earlier step, and the list that it should have seen."""
    last_read: dict[Hashable, list[Any]] = {}
    appended_since_read: dict[Hashable, list[Any]] = {}
    for index, (f, raw_key, value) in enumerate(steps):
        key = canonical(raw_key)
        if f == "append":
            appended_since_read.setdefault(key, []).append(value)
            continue
        result = list(value or [])
        appended = appended_since_read.pop(key, [])
        if key in last_read:
            expected = last_read[key] + appended
            if canonical(result) != canonical(expected):
                return index, _list_text(expected)
        elif appended and canonical(result[-len(appended) :]) != canonical(appended):
            return index, _list_text(["...", *appended])  # before the first read, only the list's end is known
        last_read[key] = result
    return None


def _list_text(elements: Iterable[Any]) -> str:
    return f"[{' '.join(map(str, elements))}]"


def internal_of_registers(steps: Steps) -> tuple[int, Any] | None:
    """Returns the index of the first read that contradicts an earlier step, and the value that it should have seen."""
    last_value: dict[Hashable, Any] = {}
    for index, (f, raw_key, value) in enumerate(steps):
        key = canonical(raw_key)
        if f == "r" and key in last_value and canonical(last_value[key]) != canonical(value):
            return index, last_value[key]
        last_value[key] = value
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
