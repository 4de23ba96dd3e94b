"""Turns a dependency cycle into an anomaly, with text for each edge and data for drawing it."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import groupby
from typing import Any, Final, TypeAlias

from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.history import Operation
from raftstorm.checkers.transactions import transaction_text as fmt
from raftstorm.checkers.transactions.cycles import Cycle, classify
from raftstorm.checkers.transactions.findings import nodes
from raftstorm.checkers.transactions.graph import ANY_RW, NAMES, PROCESS_ORDER, REALTIME_ORDER, WW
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


NOTABLE_AGE_NS: Final = 100_000_000
Link: TypeAlias = tuple[int, int, int]
"""An edge: the earlier transaction, the later one, and their relation."""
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
    brief, mentioned, decisive = _summary(links, reasons, names, table)
    legend = "; ".join(f"{names[txn]} ({fmt.transaction(table.operations[txn])})" for txn in names if txn in mentioned)
    return Anomaly(
        kind=classify(cycle),
        text=f"{brief}. {legend}",
        operations=sorted(operation.invoked for operation in operations),
        key=keys.pop() if len(keys) == 1 else None,
        details={
            "brief": brief,
            "nodes": nodes(operations)[:cycle_length],
            "edges": edges,
            "decisive": [table.operations[txn].invoked for txn in decisive[:2]],
            "shown_by": nodes(operations)[cycle_length:],
        },
    )


def _summary(
    links: Sequence[Link], reasons: Sequence[Reason], names: Mapping[int, str], table: Table
) -> tuple[str, set[int], Link]:
    """Tells a cycle from the read that has missed the oldest write. Also returns whom it mentions, and that edge."""

    def age_ns(link: Link) -> int:
        reader, writer = (table.operations[txn] for txn in link[:2])
        return max(0, reader.invoke.time - writer.done_ns) if writer.outcome is EventType.OK else 0

    missed = [at for at, link in enumerate(links) if link[2] & ANY_RW]
    start = max(missed, key=lambda at: age_ns(links[at]), default=0)
    parts, mentioned = [], set[int]()
    order = [*range(start, len(links)), *range(start)]
    for _, group in groupby(order, key=lambda at: at if at in missed else reasons[at].key or at):
        first, *rest = group
        before, after, reason = links[first][0], links[[first, *rest][-1]][1], reasons[first]
        if rest:
            reason = Reason(None, f"{A} precedes {B} on {reason.key}, through {plural(len(rest), 'other transaction')}")
        elif first in missed and age_ns(links[first]) >= NOTABLE_AGE_NS:
            age = f"{B} had committed {age_ns(links[first]) / 1e9:.1f} s before {A} began"
            reason = replace(reason, text=f"{reason.text}, although {age}")
        mentioned.update(txns := (before, after, *reason.shown_by))
        parts.append(fmt.substitute_names(reason.text, [names[txn] for txn in txns]))
    name = _common_name(links, reasons, is_old=bool(missed) and age_ns(links[start]) > 0)
    text = f"{'; '.join(parts)}: {names[links[start][0]]} would come before itself"
    return f"{text} ({name})" if name else text, mentioned, links[start]


def _common_name(links: Sequence[Link], reasons: Sequence[Reason], *, is_old: bool) -> str:
    """The names are those of Berenson et al., "A Critique of ANSI SQL Isolation Levels", and later common usage."""
    types, has_one_key = [NAMES[relation] for *_, relation in links], len({each.key for each in reasons}) == 1
    if is_old:
        return "a stale read"
    if types.count("rw") == 1 and all(each.key for each in reasons):
        into_reader = types[types.index("rw") - 1]
        if into_reader == "wr":
            return "a non-repeatable read" if has_one_key else "read skew"
        return "a lost update" if has_one_key else ""
    if {*types} == {"rw"}:
        return "a lost update" if has_one_key else "write skew"
    if types in (["rw", "wr"] * 2, ["wr", "rw"] * 2):
        return "" if has_one_key else "a long fork"
    return "a dirty write" if all(relation == WW for *_, relation in links) else ""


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
