"""Turns a dependency cycle into an anomaly, with text for each edge and data for drawing it."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, TypeAlias

from raftstorm.checkers.history import Operation
from raftstorm.checkers.transactions import transaction_text as fmt
from raftstorm.checkers.transactions.cycles import Cycle, classify
from raftstorm.checkers.transactions.findings import nodes
from raftstorm.checkers.transactions.graph import NAMES, PROCESS_ORDER, REALTIME_ORDER
from raftstorm.checkers.transactions.transaction_table import Table
from raftstorm.checkers.transactions.transaction_text import A, B
from raftstorm.checkers.verdict import Anomaly


@dataclass(frozen=True)
class Reason:
    """The explanation of why transaction A precedes B. `shown_by` lists the other transactions that the text mentions
    as C and D.
    """

    key: str | None
    text: str
    shown_by: Sequence[int] = ()


EdgeExplainer: TypeAlias = Callable[[int, int, int], Reason]
"""A function that explains the edge (before, after, relation)."""


def explain(cycle: Cycle, table: Table, explain_edge: EdgeExplainer) -> Anomaly:
    """Describes a cycle. Its transactions are named T1, T2, ... from the earliest, followed by supporting ones."""
    cycle = _rotate(cycle)
    successors = [*cycle.txns[1:], cycle.txns[0]]
    links = list(zip(cycle.txns, successors, cycle.relations, strict=True))
    reasons = [_reason(table, explain_edge, before, after, relation) for before, after, relation in links]
    shown_by = [txn for reason in reasons for txn in reason.shown_by]
    names = {txn: f"T{number}" for number, txn in enumerate(dict.fromkeys([*cycle.txns, *shown_by]), 1)}
    operations = [table.operations[txn] for txn in names]
    edges = [_edge(names, *link, reason) for link, reason in zip(links, reasons, strict=True)]
    keys = {reason.key for reason in reasons if reason.key is not None}
    cycle_length = len(set(cycle.txns))
    brief = "; ".join(edge["text"] for edge in edges) + ": T1 would come before itself"
    return Anomaly(
        kind=classify(cycle),
        text=f"{brief}. {fmt.legend(operations)}",
        operations=sorted(operation.invoked for operation in operations),
        key=keys.pop() if len(keys) == 1 else None,
        details={
            "brief": brief,
            "nodes": nodes(operations)[:cycle_length],
            "edges": edges,
            "shown_by": nodes(operations)[cycle_length:],
        },
    )


def _rotate(cycle: Cycle) -> Cycle:
    """Rotates a cycle to start at its earliest transaction."""
    at = cycle.txns.index(min(cycle.txns))
    return Cycle([*cycle.txns[at:], *cycle.txns[:at]], [*cycle.relations[at:], *cycle.relations[:at]])


def _reason(table: Table, explain_edge: EdgeExplainer, before: int, after: int, relation: int) -> Reason:
    one, other = table.operations[before], table.operations[after]
    if relation == PROCESS_ORDER:
        return Reason(None, f"process {one.process} completed {A} before it began {B}")
    if relation == REALTIME_ORDER:
        return Reason(None, f"{A} had returned {_at(one, returned=True)} before {B} was invoked {_at(other)}")
    return explain_edge(before, after, relation)


def _edge(names: dict[int, str], before: int, after: int, relation: int, reason: Reason) -> dict[str, Any]:
    text = fmt.substitute_names(reason.text, [names[txn] for txn in (before, after, *reason.shown_by)])
    return {"from": names[before], "to": names[after], "type": NAMES[relation], "key": reason.key, "text": text}


def _at(operation: Operation, returned: bool = False) -> str:
    event = operation.completion if returned and operation.completion is not None else operation.invoke
    return f"at {event.time / 1e9:.3f} s (event {event.index})"
