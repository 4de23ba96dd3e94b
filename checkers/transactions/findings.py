"""Anomalies that are not cycles: finding those inside one transaction, and counting and describing all of them."""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import Any, Final, TypeAlias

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


def finding(kind: str, count: int, examples: Iterable[Anomaly]) -> list[AnomalyCount]:
    """Returns a list with one AnomalyCount, or an empty list if the count is 0. Examples are consumed lazily."""
    return [AnomalyCount(kind, count, list(islice(examples, MAX_DESCRIBED)))] if count else []


def build_anomaly(table: Table, kind: str, txns: Iterable[int], text: str, key: Any = None) -> Anomaly:
    """Builds an anomaly whose `text` refers to the given transactions as T1, T2, and so on."""
    operations = [table.operations[txn] for txn in txns]
    return Anomaly(
        kind=kind,
        text=f"{text}. {fmt.legend(operations)}",
        operations=sorted(operation.invoked for operation in operations),
        key=None if key is None else fmt.name(key),
        details={"brief": text, "nodes": nodes(operations)},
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


# Finds anomalies inside a single transaction.
#
# `internal` means that a read contradicts the transaction's previous access to the key (axiom INT of Cerone, Bernardi
# and Gotsman, CONCUR 2015). `future-read` means that a read returns a value that the transaction writes only later.


def internal_of_lists(steps: Steps) -> tuple[int, str] | None:
    """Returns the index of the first read that contradicts an earlier step of its own transaction, and the list that it
    should have returned.
    """
    state: dict[Hashable, tuple[bool, list[Any]]] = {}
    """Maps each key to whether the whole list is known, and the list, or how it must end."""
    for at, (f, key, value) in enumerate(steps):
        name = canonical(key)
        complete, expected = state.get(name, (False, []))
        if f == "append":
            state[name] = complete, [*expected, value]
            continue
        read = list(value or [])
        end = read[len(read) - len(expected) :] if len(expected) <= len(read) else None
        if canonical(read if complete else end) != canonical(expected):
            shown = " ".join([*([] if complete else ["..."]), *map(str, expected)])
            return at, f"[{shown}]"
        state[name] = True, read
    return None


def internal_of_registers(steps: Steps) -> tuple[int, Any] | None:
    state: dict[Hashable, Any] = {}
    for at, (f, key, value) in enumerate(steps):
        name = canonical(key)
        if f == "r" and name in state and canonical(state[name]) != canonical(value):
            return at, state[name]
        state[name] = value
    return None


def future_read(steps: Steps) -> tuple[int, int] | None:
    """Returns the indexes of a read and of the later write whose value it returned, if any."""
    for write, (f, key, value) in enumerate(steps):
        if f == "r":
            continue
        for read, (g, other, shown) in enumerate(steps[:write]):
            same = g == "r" and canonical(other) == canonical(key)
            values = shown if isinstance(shown, list | tuple) and f == "append" else [shown]
            if same and canonical(value) in map(canonical, values):
                return read, write
    return None
