"""Checks sequential consistency, which is NP-complete, by trying these methods in order:

1. Verify the order given by the reported log indexes.
2. Refute it through a violation of causal consistency.
3. Build an order greedily (total_order.py), guided by the causal constraints.
4. Saturate the constraints, then run a bounded search (checkers/sequential/), with writes in real-time order.

If none succeeds, the level is unknown.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from msgspec.structs import replace

from raftstorm.checkers.checker import Budget, OutOfTime
from raftstorm.checkers.consistency.levels import LevelResult
from raftstorm.checkers.consistency.reads_from import INITIAL as INITIAL_SOURCE
from raftstorm.checkers.consistency.reads_from import ReadsFrom, is_write
from raftstorm.checkers.consistency.total_order import TotalOrder, every_reader
from raftstorm.checkers.consistency.write_order import Constraint
from raftstorm.checkers.counterexample import join_limited
from raftstorm.checkers.formatting.operation_text import with_key
from raftstorm.checkers.sequential.by_value import is_witness, reported_order
from raftstorm.checkers.sequential.explain import explain
from raftstorm.checkers.sequential.forced_order import ForcedOrder
from raftstorm.checkers.sequential.search import search
from raftstorm.checkers.sequential.steps import INITIAL, RegisterStep
from raftstorm.checkers.shrinking import remove_chunks
from raftstorm.checkers.verdict import Anomaly

MAX_CELLS: Final = 30_000_000
"""The largest vector clocks (steps times sessions, 4 bytes each) for which saturation is tried."""
MAX_STATES: Final = 20_000
"""The maximum number of states that the search visits."""


def verify_reported_order(steps: Sequence[RegisterStep]) -> LevelResult | None:
    """Returns a passing result if sorting the steps by reported log index gives a valid sequential order."""
    order = reported_order(steps)
    if respects_real_time(steps, order) and is_witness(steps, order):
        return LevelResult(True, "witness: the order of the reported log indexes, checked by value")
    return None


def respects_real_time(steps: Sequence[RegisterStep], order: Sequence[int]) -> bool:
    """Returns True if the writes are in real-time order and no read returns a write invoked after it."""
    latest = -1
    written: dict[str | None, int] = {}
    for number in order:
        step = steps[number]
        if step.reads is not None and written.get(step.key, -1) > step.returned:
            return False
        if step.writes is not None:
            written[step.key] = step.invoked
        if is_write(step):
            if step.returned < latest:
                return False
            latest = max(latest, step.invoked)
    return True


def build_order(reads_from: ReadsFrom, constraints: Iterable[Constraint], budget: Budget) -> LevelResult | None:
    """Returns a passing result if a valid sequential order can be built without backtracking."""
    found = _builds_witness(reads_from, TotalOrder(reads_from, constraints, INITIAL, strict=every_reader), budget)
    return LevelResult(True, "witness: an order that was built step by step") if found else None


def _builds_witness(reads_from: ReadsFrom, order: TotalOrder, budget: Budget) -> bool:
    if not order.run(budget):
        return False
    assert is_witness(reads_from.steps, order.order)
    assert respects_real_time(reads_from.steps, order.order)
    return True


def search_order(reads_from: ReadsFrom, budget: Budget) -> LevelResult:
    """Decides sequential consistency by deriving all forced orderings and then running a bounded search."""
    cells = len(reads_from.steps) * len(reads_from.sessions)
    if cells > MAX_CELLS:
        return LevelResult(
            None, f"no order was found, and {len(reads_from.sessions):,} sessions are too many to refute one"
        )
    if reads_from.ambiguous:
        return LevelResult(None, f"no order was found, and {len(reads_from.ambiguous)} reads have an ambiguous source")
    order = ForcedOrder(with_unique_values(reads_from, range(len(reads_from.steps))), real_time_writes=True)
    if order.saturate(budget) is None:
        return LevelResult(False, "saturation (Zennou et al., CAV 2019)", [explain(order, budget)])
    if _builds_witness(reads_from, TotalOrder(reads_from, (), INITIAL, strict=every_reader, also=order.edges), budget):
        return LevelResult(True, "witness: an order that was built step by step after saturation")
    try:
        found = search(order, budget, MAX_STATES)
    except OutOfTime:
        return LevelResult(None, "saturation found no cycle, and the search reached its limit")
    if found is None:
        return LevelResult(False, "bounded search after saturation", [_no_order(reads_from, budget)])
    return LevelResult(True, "bounded search after saturation")


def with_unique_values(reads_from: ReadsFrom, numbers: Sequence[int]) -> list[RegisterStep]:
    """Returns the steps with a unique value for each write."""
    values = {number: f"write {number}".encode() for number in numbers} | {INITIAL_SOURCE: INITIAL}
    return [
        replace(
            reads_from.steps[number],
            reads=values[reads_from.source[number]] if number in reads_from.source else None,
            writes=None if reads_from.steps[number].writes is None else values[number],
        )
        for number in numbers
    ]


def _no_order(reads_from: ReadsFrom, budget: Budget) -> Anomaly:
    kept, _ = remove_chunks(range(len(reads_from.steps)), lambda numbers: _has_no_order(reads_from, numbers, budget))
    operations = [reads_from.steps[number].operation for number in kept]
    return Anomaly(
        kind="not-sequential",
        operations=[operation.invoked for operation in operations],
        text="in every order of these operations, some read misses the latest "
        f"write: {join_limited([*map(with_key, operations)])}",
    )


def _has_no_order(reads_from: ReadsFrom, numbers: Sequence[int], budget: Budget) -> bool:
    """Returns True if the steps include the sources of all their reads and have no valid order."""
    kept = set(numbers)
    if any(reads_from.source.get(number, INITIAL_SOURCE) not in {*kept, INITIAL_SOURCE} for number in numbers):
        return False
    order = ForcedOrder(with_unique_values(reads_from, numbers), real_time_writes=True)
    return order.saturate(budget) is None or search(order, budget, MAX_STATES) is None
