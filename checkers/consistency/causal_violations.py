"""Refutes causal consistency and the session guarantees in polynomial time.

The result is exact, except that compare-and-sets can leave causal consistency undecided.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from raftstorm.checkers.checker import Budget
from raftstorm.checkers.consistency.levels import Level
from raftstorm.checkers.consistency.reads_from import INITIAL, ReadsFrom
from raftstorm.checkers.consistency.total_order import TotalOrder, only_writes
from raftstorm.checkers.consistency.visibility import CausalCycle, Visibility
from raftstorm.checkers.consistency.write_order import Constraint, Cycle, KeyOrder

Constraints = Mapping[tuple[int, int], Constraint]


def collect_constraints(
    reads_from: ReadsFrom, levels: Collection[Level], budget: Budget
) -> Mapping[Level, Constraints] | None:
    """Returns each level's constraints on the write order, or None if the causal order has a cycle.

    Such a cycle is impossible if the writes are linearizable and no read returns a future write.
    """
    visibility = Visibility(reads_from, levels, budget)
    try:
        visibility.run()
    except CausalCycle:
        return None
    return visibility.constraints


def cycle_within_key(reads_from: ReadsFrom, constraints: Constraints, budget: Budget) -> Cycle | None:
    """Finds a cycle among the writes of one key. This is exact for the session guarantees."""
    keys: dict[str | None, list[Constraint]] = {}
    for each in constraints.values():
        keys.setdefault(reads_from.steps[each.read].key, []).append(each)
    steps: dict[str | None, list[int]] = {key: [] for key in keys}
    for number, step in enumerate(reads_from.steps):
        if step.key in steps:
            steps[step.key].append(number)
    for key, own in keys.items():
        budget.spend()
        cycle = KeyOrder(reads_from, steps[key]).find_cycle(own)
        if cycle is not None:
            return cycle
    return None


def cycle_across_keys(reads_from: ReadsFrom, constraints: Constraints, budget: Budget) -> Cycle | None:
    """Finds a causal-consistency cycle that spans several keys, ignoring the adjacency that
    compare-and-sets require.
    """
    impossible = next((each for each in constraints.values() if each.then == INITIAL), None)
    if impossible is not None:
        return Cycle([impossible.first], [impossible])
    order = TotalOrder(reads_from, constraints.values(), b"")
    return None if order.run(budget) else order.find_cycle()


def causal_witness(reads_from: ReadsFrom, constraints: Constraints, budget: Budget) -> Sequence[int] | None:
    """Returns an order of all steps that proves the causal level, if one is found."""
    order = TotalOrder(reads_from, constraints.values(), b"", strict=only_writes)
    return order.order if order.run(budget) else None


def find_cycle(reads_from: ReadsFrom, level: Level, budget: Budget) -> Cycle | None:
    """Returns a cycle that refutes the level, if there is one."""
    found = collect_constraints(reads_from, (level,), budget)
    if found is None:
        return Cycle(range(len(reads_from.steps)), ())
    constraints = found[level]
    return cycle_within_key(reads_from, constraints, budget) or (
        cycle_across_keys(reads_from, constraints, budget) if level is Level.CAUSAL else None
    )
