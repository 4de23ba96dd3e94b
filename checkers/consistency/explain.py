"""Turns a cycle of write constraints into a minimal counterexample with a description.

Shrinking starts from the operations behind the cycle's constraints and the writes whose timing matters. Dropping a
write also disables its reads, so shrinking cannot create a violation.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Final

from raftstorm.checkers.checker import Budget
from raftstorm.checkers.consistency.levels import Level
from raftstorm.checkers.consistency.operation_text import MOST_TOLD, did
from raftstorm.checkers.consistency.reads_from import INITIAL, Record
from raftstorm.checkers.consistency.refute import circle
from raftstorm.checkers.consistency.shrink import shrink
from raftstorm.checkers.consistency.visibility import server_of
from raftstorm.checkers.consistency.write_order import Circle, Wanted
from raftstorm.checkers.history import READS
from raftstorm.checkers.linearizability import operation_text as words
from raftstorm.checkers.verdict import Anomaly

_RULES: Final = {
    Level.READ_YOUR_WRITES: "a process must see its own writes",
    Level.MONOTONIC_READS: "a process must not read an older value than it has already read",
    Level.MONOTONIC_WRITES: "a reader of a write must also see its writer's earlier writes",
    Level.WRITES_FOLLOW_READS: "a reader of a write must also see what its writer had read",
    Level.CAUSAL: "a reader of a write must also see its causal predecessors",
}


def explain(record: Record, level: Level, found: Circle, budget: Budget) -> Anomaly:
    chosen = set(found.members)
    for constraint in found.wanted:
        chosen |= set(_evidence(record, level, constraint))
        chosen |= {constraint.first, constraint.read, constraint.then} - {INITIAL}
    chosen |= {s for n in list(chosen) if (s := record.source.get(n, INITIAL)) != INITIAL and _is_read(record, n)}
    small = shrink(sorted(chosen), lambda subset: circle(record.part(subset), level, budget) is not None)
    part = record.part(small)
    again = circle(part, level, Budget())
    assert again is not None, "the shrunk history must still have a cycle"
    return Anomaly(
        kind="not-" + level.value.replace(" ", "-"),
        key=_one_key(part),
        operations=[step.operation.invoked for step in part.steps],
        text=_text(part, level, again),
    )


def invented(record: Record, number: int) -> Anomaly:
    operation = record.steps[number].operation
    return Anomaly(
        kind="invented-value",
        key=operation.key,
        operations=[operation.invoked],
        text=f"{did(operation)}, a value that nobody had written by then",
    )


def _is_read(record: Record, number: int) -> bool:
    return record.steps[number].operation.f in READS


def _one_key(record: Record) -> str | None:
    keys = {step.key for step in record.steps}
    return keys.pop() if len(keys) == 1 else None


def _evidence(record: Record, level: Level, constraint: Wanted) -> Sequence[int]:
    """Returns the chain of steps that makes the constraint's first write visible to its read."""
    first, read = constraint.first, constraint.read
    if level is Level.READ_YOUR_WRITES:
        return [first, read]
    if level is Level.MONOTONIC_READS:
        return [first, next(n for n in reversed(record.before(read)) if record.source.get(n) == first), read]
    if level is Level.CAUSAL:
        return _path(record, read, first)
    if level is Level.MONOTONIC_WRITES:
        return _same_writer(record, first, read)
    return _read_before(record, first, read)


def _causes(record: Record, number: int) -> Iterator[int]:
    """Yields a step's direct causal predecessors."""
    source = record.source.get(number, INITIAL)
    if source != INITIAL:
        yield source
    yield from record.before(number)[-1:]


def _from_same_server(record: Record, read: int) -> list[int]:
    """Returns the session's reads up to this one that the same server served, the latest first."""
    server = server_of(record, read)
    own = [read, *reversed(record.before(read))]
    return [n for n in own if _is_read(record, n) and n in record.source and server_of(record, n) == server]


def _same_writer(record: Record, first: int, read: int) -> Sequence[int]:
    """Returns a chain through a later write of the same session that was read from the same server."""
    session = record.sessions[record.steps[first].session]
    later = set(session[record.position[first] + 1 :])
    observer = next(n for n in _from_same_server(record, read) if record.source[n] in later)
    return list(dict.fromkeys([first, record.source[observer], observer, read]))


def _read_before(record: Record, first: int, read: int) -> Sequence[int]:
    """Returns a chain of read-then-write dependencies from `first` to a read on the same server, in O(n)."""
    paths: dict[int, tuple[int, ...]] = {}
    """Maps each write to the steps from it to the one by which it was found, without the write itself."""
    for observer in _from_same_server(record, read):
        paths.setdefault(record.source[observer], (observer, read) if observer != read else (read,))
    scanned: dict[int, int] = {}
    queue = [write for write in paths if write != INITIAL]
    for write in queue:
        session, end = record.steps[write].session, record.position[write] + 1
        for number in record.sessions[session][scanned.get(session, 0) : end]:
            source = record.source.get(number, INITIAL)
            if source == first:
                return [first, *dict.fromkeys((number, write, *paths[write]))]
            if source not in paths:
                paths[source] = (number, write, *paths[write])
                queue += [source] * (source != INITIAL)
        scanned[session] = max(end, scanned.get(session, 0))
    raise AssertionError("no dependency chain reaches this write")


def _path(record: Record, begin: int, goal: int) -> Sequence[int]:
    """Returns the shortest path of session-order and reads-from edges from `goal` to `begin`."""
    parents: dict[int, int] = {}
    queue = [begin]
    for number in queue:
        for earlier in _causes(record, number):
            if earlier not in parents:
                parents[earlier] = number
                queue.append(earlier)
        if goal in parents:
            break
    path = [goal]
    while path[-1] != begin:
        path.append(parents[path[-1]])
    return path


def _text(record: Record, level: Level, found: Circle) -> str:
    parts = [_describe_constraint(record, level, constraint) for constraint in found.wanted[:MOST_TOLD]]
    used = {n for constraint in found.wanted for n in (*_evidence(record, level, constraint), constraint.then)}
    rest = [words.between(record.steps[n].operation) for n in range(len(record.steps)) if n not in used]
    more = "; " + "; ".join(rest[:MOST_TOLD]) if rest and len(found.wanted) > 0 else "; ".join(rest[:MOST_TOLD])
    return f"{'; '.join(parts)}{more} ({_RULES[level]})"


def _describe_constraint(record: Record, level: Level, constraint: Wanted) -> str:
    path = _evidence(record, level, constraint)
    text = did(record.steps[path[0]].operation)
    for before, number in pairwise(path):
        together = record.steps[before].session == record.steps[number].session
        node = level in (Level.MONOTONIC_WRITES, Level.WRITES_FOLLOW_READS)
        text += f"{', and then ' if together else '; '}{did(record.steps[number].operation, node=node)}"
    return f"{text}, {_old(record, constraint)}"


def _old(record: Record, constraint: Wanted) -> str:
    if constraint.then == INITIAL:
        return "the initial value"
    first, then = record.steps[constraint.first].operation, record.steps[constraint.then].operation
    if then.returned < first.invoked and then.completion is not None:
        sent = f"{first.invoke.time / 1e9:.3f} s"
        return f"which had been replaced by then: {did(then)}, before the other write was sent at {sent}"
    return f"so {words.deed(then)} must come after {words.deed(first)}"
