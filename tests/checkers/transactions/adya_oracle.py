"""A brute-force oracle that tries every version order and every outcome of indeterminate transactions.

It follows Adya's definitions literally: a level holds if some version order and some choice of committed transactions
leave no phenomenon that the level forbids.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import chain, combinations, permutations, product
from typing import Any, Final

from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import Operation

Relation = set[tuple[int, int]]
Orders = Mapping[str, Sequence[Any]]
"""Key -> what was written to it, in order."""

WORSE_FIRST: Final = ("G0", "G1", "G-single", "G-SI", "G2")
LEVELS: Final[Mapping[str, tuple[str, str]]] = {
    "read-uncommitted": ("G0", ""),
    "read-committed": ("G1", ""),
    "consistent-view": ("G-single", ""),
    "parallel-snapshot-isolation": ("G-single", ""),
    "snapshot-isolation": ("G-SI", ""),
    "repeatable-read": ("G2", ""),
    "serializable": ("G2", ""),
    "strong-session-read-uncommitted": ("G0", "process"),
    "strong-session-read-committed": ("G1", "process"),
    "strong-session-snapshot-isolation": ("G-SI", "process"),
    "strong-session-serializable": ("G2", "process"),
    "strong-read-uncommitted": ("G0", "realtime"),
    "strong-read-committed": ("G1", "realtime"),
    "strong-snapshot-isolation": ("G-SI", "realtime"),
    "strict-serializable": ("G2", "realtime"),
}
"""Maps each level to the mildest phenomenon that it forbids, and the order that its cycles may use."""
WITHOUT_INTERNAL_CONSISTENCY: Final = {
    "consistent-view",
    "repeatable-read",
    *(each for each in LEVELS if "read-" in each),
}
"""The levels that do not require internal consistency."""


def possible(operations: Sequence[Operation]) -> set[str]:
    """The levels at which a history is possible."""
    found: set[str] = set()
    if any(map(_has_impossible_read, *_shown_and_written(operations))):
        return found
    violation = any(map(_is_internally_inconsistent, operations))
    unknown = [at for at, txn in enumerate(operations) if txn.outcome is EventType.INFO]
    sure = [at for at, txn in enumerate(operations) if txn.outcome is EventType.OK]
    for chosen in chain.from_iterable(combinations(unknown, count) for count in range(len(unknown) + 1)):
        happened = {*sure, *chosen}
        for orders in _orders(operations, sorted(happened)):
            for level, (worst, order) in LEVELS.items():
                if level in found or (violation and level not in WITHOUT_INTERNAL_CONSISTENCY):
                    continue
                if _holds(operations, happened, orders, worst, order):
                    found.add(level)
    return found


def _shown_and_written(operations: Sequence[Operation]) -> tuple[list[Sequence[Any]], list[set[Any]]]:
    """For each read, what it shows, and all that was ever written to its key."""
    reads = [(key, seen) for txn in operations for key, seen in reads_of(txn)]
    steps = [(at, what) for txn in operations for f, at, what in txn.value if f != "r"]
    return [_elements(seen) for _, seen in reads], [{what for at, what in steps if at == key} for key, _ in reads]


def _has_impossible_read(shown: Sequence[Any], written: set[Any]) -> bool:
    return not set(shown) <= written or len(set(shown)) < len(shown)


def _orders(operations: Sequence[Operation], happened: Sequence[int]) -> Iterator[Orders]:
    """Yields every order of the committed writes: the final writes of registers, and all appends to lists."""
    written: dict[str, list[Any]] = {}
    for txn in happened:
        for key, value in _installed(operations[txn]):
            written.setdefault(key, []).append(value)
    lists = [(key, seen) for txn in operations for key, seen in reads_of(txn) if isinstance(seen, list)]
    for each in product(*map(permutations, written.values())):
        orders = dict(zip(written, each, strict=True))
        in_turn = all(_is_in_order(orders, _installed(operations[txn])) for txn in happened)
        if in_turn and all(_begins(orders.get(key, ()), seen) for key, seen in lists):
            yield orders


def _installed(txn: Operation) -> list[tuple[str, Any]]:
    appended = [(key, what) for f, key, what in txn.value if f == "append"]
    return appended or [*last_writes(txn).items()]


def _is_in_order(orders: Orders, installed: Sequence[tuple[str, Any]]) -> bool:
    positions = [(key, orders[key].index(what)) for key, what in installed]
    return all(a < b for (one, a), (other, b) in combinations(positions, 2) if one == other)


def _begins(order: Sequence[Any], seen: Sequence[Any]) -> bool:
    known = [each for each in seen if each in order]
    return [*order[: len(known)]] == known


def _holds(operations: Sequence[Operation], happened: set[int], orders: Orders, worst: str, order: str) -> bool:
    ww, wr, rw = _dependencies(operations, happened, orders)
    if order:
        ww = ww | {(a, b) for a, b in product(happened, happened) if _before(operations[a], operations[b], order)}
    strength = WORSE_FIRST.index(worst)
    if _has_cycle(ww):
        return False
    if strength >= 1 and (_has_cycle(ww | wr) or _never_installed(operations, happened)):
        return False
    if strength >= 2 and any((b, a) in _closed(ww | wr) for a, b in rw):
        return False
    if strength >= 3 and _has_cycle(ww | wr | _then(ww | wr, rw)):
        return False
    return strength < 4 or not _has_cycle(ww | wr | rw)


def _dependencies(operations: Sequence[Operation], happened: set[int], orders: Orders) -> tuple[Relation, ...]:
    """ww, wr, rw."""
    writer = {(key, what): txn for txn in happened for f, key, what in operations[txn].value if f != "r"}
    ww, wr, rw = set(), set(), set()
    for key, order in orders.items():
        ww |= {(writer[key, one], writer[key, other]) for one, other in combinations(order, 2)}
    for txn in happened:
        for key, seen in reads_of(operations[txn]):
            order, last = orders.get(key, ()), ([None, *_elements(seen)])[-1]
            if (key, last) in writer:
                wr.add((writer[key, last], txn))
            if last is None or last in order:
                later = order if last is None else order[order.index(last) + 1 :]
                rw |= {(txn, writer[key, value]) for value in later}
    return tuple({(a, b) for a, b in each if a != b} for each in (ww, wr, rw))


def reads_of(txn: Operation) -> list[tuple[str, Any]]:
    return [(key, seen) for f, key, seen in txn.value if f == "r"] if txn.outcome is EventType.OK else []


def last_writes(txn: Operation) -> dict[str, Any]:
    return {key: value for f, key, value in txn.value if f != "r"}


def _elements(seen: Any) -> Sequence[Any]:
    """A list has all that was ever appended; a register the last."""
    return seen if isinstance(seen, list) else [] if seen is None else [seen]


def _before(one: Operation, other: Operation, order: str) -> bool:
    return one.returned < other.invoked and (order == "realtime" or one.process == other.process)


def _never_installed(operations: Sequence[Operation], happened: set[int]) -> bool:
    """G1a, an aborted read; G1b, an intermediate one; and what a transaction reads before it writes it itself."""
    for txn in happened:
        installed = {item for other in happened - {txn} for item in last_writes(operations[other]).items()}
        own: set[tuple[str, Any]] = set()
        known = {(key, what) for other in happened for f, key, what in operations[other].value if f != "r"}
        steps = operations[txn].value if operations[txn].outcome is EventType.OK else []
        for f, key, what in steps:
            if f != "r":
                own.add((key, what))
                continue
            shown = [(key, each) for each in _elements(what)]
            if shown and not (shown[-1] in installed | own and known.issuperset(shown)):
                return True
    return False


def _is_internally_inconsistent(txn: Operation) -> bool:
    """A read that does not show what its own transaction last did to the key."""
    held: dict[str, Any] = {}
    for f, key, what in txn.value if txn.outcome is EventType.OK else []:
        last = ([None, *_elements(what)])[-1] if f == "r" else what
        if f == "r" and held.get(key, last) != last:
            return True
        held[key] = last
    return False


def _then(one: Relation, other: Relation) -> Relation:
    return {(a, d) for a, b in one for c, d in other if b == c}


def _closed(relation: Relation) -> Relation:
    while more := _then(relation, relation) - relation:
        relation = relation | more
    return relation


def _has_cycle(relation: Relation) -> bool:
    return any(a == b for a, b in _closed(relation))
