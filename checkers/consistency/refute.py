"""Refutes causal consistency and the session guarantees in polynomial time.

The result is exact, except that compare-and-sets can leave causal consistency undecided.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from raftstorm.checkers.checker import Budget
from raftstorm.checkers.consistency.levels import Level
from raftstorm.checkers.consistency.reads_from import INITIAL, Record
from raftstorm.checkers.consistency.total_order import OneOrder, only_writes
from raftstorm.checkers.consistency.visibility import Circular, Pasts
from raftstorm.checkers.consistency.write_order import Circle, KeyOrder, Wanted

Wishes = Mapping[tuple[int, int], Wanted]


def wishes(record: Record, levels: Collection[Level], budget: Budget) -> Mapping[Level, Wishes] | None:
    """Returns each level's constraints on the write order, or None if the causal order has a cycle.

    Such a cycle is impossible if the writes are linearizable and no read returns a future write.
    """
    pasts = Pasts(record, levels, budget)
    try:
        pasts.run()
    except Circular:
        return None
    return pasts.wanted


def by_key(record: Record, wanted: Wishes, budget: Budget) -> Circle | None:
    """Finds a cycle among the writes of one key. This is exact for the session guarantees."""
    keys: dict[str | None, list[Wanted]] = {}
    for each in wanted.values():
        keys.setdefault(record.steps[each.read].key, []).append(each)
    steps: dict[str | None, list[int]] = {key: [] for key in keys}
    for number, step in enumerate(record.steps):
        if step.key in steps:
            steps[step.key].append(number)
    for key, own in keys.items():
        budget.spend()
        cycle = KeyOrder(record, steps[key]).circle(own)
        if cycle is not None:
            return cycle
    return None


def all_keys(record: Record, wanted: Wishes, budget: Budget) -> Circle | None:
    """Finds a cycle across keys for causal consistency. Compare-and-set adjacency is checked only by `by_key`."""
    impossible = next((each for each in wanted.values() if each.then == INITIAL), None)
    if impossible is not None:
        return Circle([impossible.first], [impossible])
    order = OneOrder(record, wanted.values(), b"")
    return None if order.run(budget) else order.circle()


def causal_witness(record: Record, wanted: Wishes, budget: Budget) -> Sequence[int] | None:
    """Returns an order of all steps that proves the causal level, if one is found."""
    order = OneOrder(record, wanted.values(), b"", strict=only_writes)
    return order.order if order.run(budget) else None


def circle(record: Record, level: Level, budget: Budget) -> Circle | None:
    """Returns a cycle that refutes the level, if there is one."""
    found = wishes(record, (level,), budget)
    if found is None:
        return Circle(range(len(record.steps)), ())
    wanted = found[level]
    return by_key(record, wanted, budget) or (all_keys(record, wanted, budget) if level is Level.CAUSAL else None)
