"""Checks sequential consistency, which is NP-complete, by trying these methods in order:

1. Verify the order given by the reported log indexes.
2. Refute it through a violation of causal consistency.
3. Build an order greedily (total_order.py), guided by the causal constraints.
4. Saturate the constraints, then run a bounded search (checkers/sequential/), with writes in real-time order.

If none succeeds, the level is unknown.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Final

from raftstorm.checkers.checker import Budget, OutOfTime
from raftstorm.checkers.consistency.level_result import Finding
from raftstorm.checkers.consistency.operation_text import MOST_TOLD, did
from raftstorm.checkers.consistency.reads_from import INITIAL as INITIAL_SOURCE
from raftstorm.checkers.consistency.reads_from import Record, is_write
from raftstorm.checkers.consistency.shrink import shrink
from raftstorm.checkers.consistency.total_order import OneOrder, every_reader
from raftstorm.checkers.consistency.write_order import Wanted
from raftstorm.checkers.sequential.by_value import claimed_order, is_witness
from raftstorm.checkers.sequential.explain import explain
from raftstorm.checkers.sequential.forced_order import Order
from raftstorm.checkers.sequential.search import search
from raftstorm.checkers.sequential.steps import INITIAL, Step
from raftstorm.checkers.verdict import Anomaly

MOST_CELLS: Final = 30_000_000
"""The largest vector clocks (steps times sessions, 4 bytes each) for which saturation is tried."""
MOST_STATES: Final = 20_000
"""The maximum number of states that the search visits."""


def claimed(steps: Sequence[Step]) -> Finding | None:
    """Returns a positive result if the order of the reported log indexes is a witness."""
    order = claimed_order(steps)
    if keeps_time(steps, order) and is_witness(steps, order):
        return Finding(True, "witness: the order of the reported log indexes, checked by value")
    return None


def keeps_time(steps: Sequence[Step], order: Sequence[int]) -> bool:
    """Returns True if every write comes after all writes that had returned before its invocation, and no read returns a
    later write."""
    latest = -1
    written: dict[str | None, int] = {}
    for number in order:
        step, operation = steps[number], steps[number].operation
        if step.reads is not None and written.get(step.key, -1) > operation.returned:
            return False
        if step.writes is not None:
            written[step.key] = operation.invoked
        if is_write(step):
            if operation.returned < latest:
                return False
            latest = max(latest, operation.invoked)
    return True


def built(record: Record, wanted: Iterable[Wanted], budget: Budget) -> Finding | None:
    """Returns a positive result if a witness can be built without backtracking."""
    found = _one_order(record, OneOrder(record, wanted, INITIAL, strict=every_reader), budget)
    return Finding(True, "witness: an order that was built step by step") if found else None


def _one_order(record: Record, order: OneOrder, budget: Budget) -> bool:
    if not order.run(budget):
        return False
    assert is_witness(record.steps, order.order)
    assert keeps_time(record.steps, order.order)
    return True


def searched(record: Record, budget: Budget) -> Finding:
    """Decides by saturation and a bounded search."""
    cells = len(record.steps) * len(record.sessions)
    if cells > MOST_CELLS:
        return Finding(None, f"no order was found, and {len(record.sessions):,} sessions are too many to refute one")
    if record.ambiguous:
        return Finding(None, f"no order was found, and {len(record.ambiguous)} reads have an ambiguous source")
    order = Order(told_apart(record, range(len(record.steps))), writes_in_time=True)
    if order.saturate(budget) is None:
        return Finding(False, "saturation (Zennou et al., CAV 2019)", [explain(order, budget)])
    if _one_order(record, OneOrder(record, (), INITIAL, strict=every_reader, also=order.edges), budget):
        return Finding(True, "witness: an order that was built step by step after saturation")
    try:
        found = search(order, budget, MOST_STATES)
    except OutOfTime:
        return Finding(None, "saturation found no cycle, and the search reached its limit")
    if found is None:
        return Finding(False, "bounded search after saturation", [_no_order(record, budget)])
    return Finding(True, "bounded search after saturation")


def told_apart(record: Record, numbers: Sequence[int]) -> list[Step]:
    """Returns the steps with a unique value for each write."""
    values = {number: f"write {number}".encode() for number in numbers} | {INITIAL_SOURCE: INITIAL}
    return [
        replace(
            record.steps[number],
            reads=values[record.source[number]] if number in record.source else None,
            writes=None if record.steps[number].writes is None else values[number],
        )
        for number in numbers
    ]


def _no_order(record: Record, budget: Budget) -> Anomaly:
    kept = shrink(range(len(record.steps)), lambda numbers: _has_no_order(record, numbers, budget))
    operations = [record.steps[number].operation for number in kept]
    return Anomaly(
        kind="not-sequential",
        operations=[operation.invoked for operation in operations],
        text="all orders of these operations were tried, and in each some read misses the last value "
        f"written: {'; '.join(did(operation) for operation in operations[:MOST_TOLD])}"
        + (f"; and {len(operations) - MOST_TOLD} more" if len(operations) > MOST_TOLD else ""),
    )


def _has_no_order(record: Record, numbers: Sequence[int], budget: Budget) -> bool:
    """Returns True if the steps include the sources of all their reads and have no valid order."""
    kept = set(numbers)
    if any(record.source.get(number, INITIAL_SOURCE) not in {*kept, INITIAL_SOURCE} for number in numbers):
        return False
    order = Order(told_apart(record, numbers), writes_in_time=True)
    return order.saturate(budget) is None or search(order, budget, MOST_STATES) is None
