"""Builds small histories from tables, or generates them with Hypothesis."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Any

import msgspec

from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import History, Operation
from tests.seeded_random import randoms

Row = tuple[int, str, str, Any, str, int | None]
"""process, f, key, value, outcome (ok, info), log index. Each row completes before the next is invoked. f is r, w, c
([expected, new], matched) or m ([expected, new, seen])."""


def history(rows: Sequence[Row]) -> History:
    """Operations one after another, in the order of the rows."""
    events: list[Event] = []
    for process, f, key, value, outcome, index in rows:
        common = {"process": process, "f": {"r": "read", "w": "write", "c": "cas", "m": "cas"}[f], "key": key}
        invoked = None if f == "r" else value[:2] if f == "m" else value
        response = {"value": invoked, "actual": value[2]} if f == "m" else {"value": value}
        events.append(_event(len(events), EventType.INVOKE, value=invoked, **common))
        events.append(_event(len(events), EventType(outcome), log_index=index, **common, **response))
    return History(events)


def _event(index: int, kind: EventType, **fields: Any) -> Event:
    return Event(index=index, time=index * 1_000_000, type=kind, **fields)


def brute_force(operations: Sequence[Operation]) -> bool:
    """Returns True if some interleaving of the processes explains every read. Indeterminate writes are optional."""
    chains: dict[int, list[Operation]] = {}
    for op in operations:
        if op.outcome is EventType.OK or (op.outcome is EventType.INFO and op.f != "read"):
            chains.setdefault(op.process, []).append(op)
    return _explained(list(chains.values()), {})


def _explained(chains: list[list[Operation]], state: dict[str | None, Any]) -> bool:
    if all(not chain or chain[0].outcome is EventType.INFO for chain in chains):
        return True
    for number, chain in enumerate(chains):
        if not chain:
            continue
        rest = [*chains[:number], chain[1:], *chains[number + 1 :]]
        op = chain[0]
        if any(_explained(rest, state | {op.key: after}) for after in _after(op, state.get(op.key))):
            return True
    return False


def _after(op: Operation, before: Any) -> list[Any]:
    """Yields the key's value after the operation, or nothing if the operation is illegal."""
    if op.f == "write":
        return [op.value]
    if op.f == "read":
        return [before] if op.value == before else []
    expected, new = op.value
    if op.outcome is EventType.OK and not op.matched:
        assert op.completion is not None
        return [before] if op.completion.actual == before != expected else []
    return [new] if before == expected else []


def _small_history(rng: Random) -> History:
    """Up to nine operations of three processes on two keys; written values never repeat, but for compare-and-sets from
    a value to itself. Unknown writes end their process."""
    rows: list[Row] = []
    written: dict[str, list[Any]] = {"x": [None], "y": [None]}
    plan = [(rng.randint(0, 2), rng.choice("rrwcm"), rng.choice("xy")) for _ in range(rng.randint(0, 9))]
    ended: set[int] = set()
    for number, (_, f, key) in enumerate(plan):
        if f in "wc":
            written[key].append(number + 1)
    for number, (process, f, key) in enumerate(plan):
        if process in ended:
            continue
        seen, other = rng.choice(written[key]), rng.choice(written[key])
        unknown = f in "wc" and rng.randint(0, 7) == 0
        ended |= {process} if unknown else set()
        new = seen if f == "c" and rng.randint(0, 7) == 0 else number + 1
        value = {"r": seen, "w": number + 1, "c": [seen, new], "m": [other, 99, seen]}[f]
        rows.append((process, f, key, value, "info" if unknown else "ok", None))
    return history(rows)


small_histories = randoms.map(_small_history)


def with_indexes(recorded: History, indexes: dict[int, int]) -> History:
    """The same history with other log indexes on its completions, by event index."""
    return History(
        [
            msgspec.structs.replace(event, log_index=indexes[event.index]) if event.index in indexes else event
            for event in recorded.events
        ]
    )
