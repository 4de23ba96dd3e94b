"""A brute-force oracle that tries every abstract execution: a commit order, and a set of visible transactions for each.

The definitions are those of Cerone, Bernardi and Gotsman (CONCUR 2015). Transactions are replayed on actual values, so
the oracle shares neither code nor the notion of a dependency graph with the checker.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import combinations

from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import Operation


def satisfies(operations: Sequence[Operation], level: str) -> bool:
    txns = [operation for operation in operations if operation.outcome is not EventType.FAIL]
    required = [{index for index, other in enumerate(txns) if _precedes(other, txn, level)} for txn in txns]
    keys = [{key for f, key, _ in txn.value if f != "r"} for txn in txns]

    def views(txn: int, committed: Mapping[int, set[int]]) -> Iterator[set[int]]:
        order = [*committed]
        conflicts = {other for other in order if keys[other] & keys[txn] and level.endswith("snapshot-isolation")}
        for view in _candidate_views(order, level):
            visible = set(view)
            transitive = not level.endswith("causal") or all(committed[other] <= visible for other in view)
            if required[txn] | conflicts <= visible and transitive and _replays(txns[txn], [txns[at] for at in view]):
                yield visible

    def extend(committed: dict[int, set[int]]) -> bool:
        remaining = [txn for txn in range(len(txns)) if txn not in committed]
        if all(txns[txn].outcome is EventType.INFO for txn in remaining):
            return _lists_are_prefixes([txns[txn] for txn in committed])
        # Views come smallest first, and a larger view can only constrain later transactions further.
        choices = ((txn, next(views(txn, committed), None)) for txn in remaining)
        return any(extend(committed | {txn: view}) for txn, view in choices if view is not None)

    return extend({})


def _precedes(one: Operation, other: Operation, level: str) -> bool:
    ordered = one.process == other.process if "session" in level else level.startswith(("strong", "strict"))
    return ordered and one.returned < other.invoked


def _candidate_views(order: Sequence[int], level: str) -> Iterator[Sequence[int]]:
    for size in [len(order)] if level.endswith("serializable") else range(len(order) + 1):
        yield from combinations(order, size) if level.endswith(("causal", "read-atomic")) else [order[:size]]


def _written(txns: Sequence[Operation]) -> dict[str, list[int]]:
    state: dict[str, list[int]] = {}
    for txn in txns:
        for f, key, value in txn.value:
            if f != "r":
                state.setdefault(key, []).append(value)
    return state


def _replays(txn: Operation, visible: Sequence[Operation]) -> bool:
    state = _written(visible)
    for f, key, value in txn.value if txn.outcome is EventType.OK else ():
        values = state.setdefault(key, [])
        if f != "r":
            values.append(value)
        elif value != (values if isinstance(value, list) else [None, *values][-1]):
            return False
    return True


def _lists_are_prefixes(order: Sequence[Operation]) -> bool:
    """Every level above read committed requires that a read of a list returns a version that was installed."""
    final = _written(order)
    reads = [(key, value) for txn in order for _, key, value in txn.value if isinstance(value, list)]
    return all(final.get(key, [])[: len(value)] == value for key, value in reads)
