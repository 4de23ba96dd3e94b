"""Turns a cycle of write constraints into a minimal counterexample with a description.

Shrinking starts from the operations behind the cycle's constraints and the writes whose timing matters. Dropping a
write also disables its reads, so shrinking cannot create a violation.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Final

from raftstorm.checkers.checker import Budget
from raftstorm.checkers.consistency.causal_violations import find_cycle
from raftstorm.checkers.consistency.levels import Level
from raftstorm.checkers.consistency.reads_from import INITIAL, ReadsFrom
from raftstorm.checkers.consistency.visibility import server_of
from raftstorm.checkers.consistency.write_order import Constraint, Cycle
from raftstorm.checkers.formatting import operation_text as fmt
from raftstorm.checkers.shrinking import remove_chunks
from raftstorm.checkers.verdict import Anomaly

MAX_DESCRIBED: Final = 8
"""The maximum number of operations or requirements in one sentence."""
_RULES: Final = {
    Level.READ_YOUR_WRITES: "a process must see its own writes",
    Level.MONOTONIC_READS: "a process must not read an older value than it has already read",
    Level.MONOTONIC_WRITES: "a reader of a write must also see its writer's earlier writes",
    Level.WRITES_FOLLOW_READS: "a reader of a write must also see what its writer had read",
    Level.CAUSAL: "a reader of a write must also see its causal predecessors",
}


def explain(reads_from: ReadsFrom, level: Level, found: Cycle, budget: Budget) -> Anomaly:
    chosen = set(found.members)
    for constraint in found.constraints:
        chosen |= set(_evidence(reads_from, level, constraint))
        chosen |= {constraint.first, constraint.read, constraint.then} - {INITIAL}
    chosen |= {
        s for n in list(chosen) if (s := reads_from.source.get(n, INITIAL)) != INITIAL and _is_read(reads_from, n)
    }
    small, _ = remove_chunks(sorted(chosen), lambda kept: find_cycle(reads_from.part(kept), level, budget) is not None)
    part = reads_from.part(small)
    again = find_cycle(part, level, Budget())
    assert again is not None, "the shrunk history must still have a cycle"
    return Anomaly(
        kind=anomaly_kind(level),
        key=_one_key(part),
        operations=[step.invoked for step in part.steps],
        text=_text(part, level, again),
    )


def anomaly_kind(level: Level) -> str:
    return "not-" + level.value.replace(" ", "-")


def _is_read(reads_from: ReadsFrom, number: int) -> bool:
    return reads_from.steps[number].is_read


def _one_key(reads_from: ReadsFrom) -> str | None:
    keys = {step.key for step in reads_from.steps}
    return keys.pop() if len(keys) == 1 else None


def _evidence(reads_from: ReadsFrom, level: Level, constraint: Constraint) -> Sequence[int]:
    """Returns the chain of steps that makes the constraint's first write visible to its read."""
    first, read = constraint.first, constraint.read
    if level is Level.READ_YOUR_WRITES:
        return [first, read]
    if level is Level.MONOTONIC_READS:
        return [first, next(n for n in reversed(reads_from.before(read)) if reads_from.source.get(n) == first), read]
    if level is Level.CAUSAL:
        return _path(reads_from, read, first)
    if level is Level.MONOTONIC_WRITES:
        return _same_writer(reads_from, first, read)
    return _read_before(reads_from, first, read)


def _causes(reads_from: ReadsFrom, number: int) -> Iterator[int]:
    """Yields a step's direct causal predecessors."""
    source = reads_from.source.get(number, INITIAL)
    if source != INITIAL:
        yield source
    yield from reads_from.before(number)[-1:]


def _from_same_server(reads_from: ReadsFrom, read: int) -> list[int]:
    """Returns the session's reads from the same server, up to and including the given read, latest first."""
    server = server_of(reads_from, read)
    own = [read, *reversed(reads_from.before(read))]
    return [n for n in own if _is_read(reads_from, n) and n in reads_from.source and server_of(reads_from, n) == server]


def _same_writer(reads_from: ReadsFrom, first: int, read: int) -> Sequence[int]:
    """Returns a chain through a later write of the same session that was read from the same server."""
    session = reads_from.sessions[reads_from.steps[first].session]
    later = set(session[reads_from.position[first] + 1 :])
    observer = next(n for n in _from_same_server(reads_from, read) if reads_from.source[n] in later)
    return list(dict.fromkeys([first, reads_from.source[observer], observer, read]))


def _read_before(reads_from: ReadsFrom, first: int, read: int) -> Sequence[int]:
    """Returns a chain of read-then-write dependencies from `first` to a read on the same server, in O(n)."""
    paths: dict[int, tuple[int, ...]] = {}
    """Maps each write to the steps from it to the one by which it was found, without the write itself."""
    for observer in _from_same_server(reads_from, read):
        paths.setdefault(reads_from.source[observer], (observer, read) if observer != read else (read,))
    scanned: dict[int, int] = {}
    queue = [write for write in paths if write != INITIAL]
    for write in queue:
        session, end = reads_from.steps[write].session, reads_from.position[write] + 1
        for number in reads_from.sessions[session][scanned.get(session, 0) : end]:
            source = reads_from.source.get(number, INITIAL)
            if source == first:
                return [first, *dict.fromkeys((number, write, *paths[write]))]
            if source not in paths:
                paths[source] = (number, write, *paths[write])
                if source != INITIAL:
                    queue.append(source)
        scanned[session] = max(end, scanned.get(session, 0))
    raise AssertionError("no dependency chain reaches this write")


def _path(reads_from: ReadsFrom, begin: int, goal: int) -> Sequence[int]:
    """Returns the shortest path of session-order and reads-from edges from `goal` to `begin`."""
    parents: dict[int, int] = {}
    queue = [begin]
    for number in queue:
        for earlier in _causes(reads_from, number):
            if earlier not in parents:
                parents[earlier] = number
                queue.append(earlier)
        if goal in parents:
            break
    path = [goal]
    while path[-1] != begin:
        path.append(parents[path[-1]])
    return path


def _text(reads_from: ReadsFrom, level: Level, found: Cycle) -> str:
    parts = [_describe_constraint(reads_from, level, constraint) for constraint in found.constraints[:MAX_DESCRIBED]]
    used = {n for constraint in found.constraints for n in (*_evidence(reads_from, level, constraint), constraint.then)}
    rest = [fmt.with_interval(reads_from.steps[n].operation) for n in range(len(reads_from.steps)) if n not in used]
    return f"{'; '.join([*parts, *rest[:MAX_DESCRIBED]])} ({_RULES[level]})"


def _describe_constraint(reads_from: ReadsFrom, level: Level, constraint: Constraint) -> str:
    path = _evidence(reads_from, level, constraint)
    text = fmt.with_key(reads_from.steps[path[0]].operation)
    for before, number in pairwise(path):
        together = reads_from.steps[before].session == reads_from.steps[number].session
        node = level in (Level.MONOTONIC_WRITES, Level.WRITES_FOLLOW_READS)
        text += f"{', and then ' if together else '; '}{fmt.with_key(reads_from.steps[number].operation, node=node)}"
    return f"{text}, {_old(reads_from, constraint)}"


def _old(reads_from: ReadsFrom, constraint: Constraint) -> str:
    if constraint.then == INITIAL:
        return "the initial value"
    first, then = reads_from.steps[constraint.first].operation, reads_from.steps[constraint.then].operation
    if then.returned < first.invoked and then.completion is not None:
        sent = fmt.seconds(first.invoke.time)
        return f"which had been replaced by then: {fmt.with_key(then)}, before the other write was sent at {sent}"
    return f"so {fmt.noun_phrase(then)} must come after {fmt.noun_phrase(first)}"
