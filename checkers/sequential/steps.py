"""Reduces operations to steps: a session, a key, the value read and the value written.

A successful compare-and-set both reads and writes; one that did not match, or that changes nothing, only reads. Failed
operations and incomplete reads are dropped. An indeterminate write is kept only if its value was observed, directly or
transitively, because otherwise it can be omitted from any order.

A session ends with a process's first indeterminate operation, which may take effect after the process's next one.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Final

import msgspec

from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import READS, Operation
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.operation import PUTS

KeyedValue = tuple[str | None, bytes]
"""A key and an encoded value."""


class Step(msgspec.Struct, frozen=True, gc=False):
    operation: Operation
    reads: bytes | None
    """The encoded value read, or None."""
    writes: bytes | None
    session: int
    """Sessions are numbered from 0 by their first operation."""

    @property
    def key(self) -> str | None:
        return self.operation.key


class AmbiguousValues(Exception):
    """Two writes wrote the same value to one key, so a read of that value cannot be attributed to either."""


def encode(value: Any) -> bytes:
    """Encodes a JSON value so that equal values give equal bytes."""
    return b"%d" % value if type(value) is int else repr(canonical(value)).encode()


INITIAL: Final = encode(None)


def steps(operations: Iterable[Operation]) -> list[Step]:
    """Returns the steps of a history in the order of their invocations."""
    certain: list[Step] = []
    unknown: list[Step] = []
    sessions = _Sessions()
    for operation in operations:
        step = _step(operation, sessions.of(operation))
        if step is None:
            continue
        if operation.outcome is EventType.OK:
            certain.append(step)
        elif step.writes is not None:
            unknown.append(step)
    counted = certain + observed(certain, unknown)
    return sorted(counted, key=lambda step: step.operation.invoked)


class _Sessions:
    def __init__(self) -> None:
        self._open: dict[int, int] = {}
        """Maps each process to its session."""
        self._count = 0

    def of(self, operation: Operation) -> int:
        """Returns the session that an operation belongs to. Operations must be passed in invocation order."""
        session = self._open.setdefault(operation.process, self._count)
        self._count += session == self._count
        if operation.outcome is EventType.INFO:
            del self._open[operation.process]
        return session


def _step(operation: Operation, session: int) -> Step | None:
    if operation.outcome is EventType.FAIL:
        return None
    if operation.f in READS:
        return Step(operation, encode(operation.value), None, session)
    if operation.f in PUTS:
        return Step(operation, None, encode(operation.value), session)
    if operation.f == "cas":
        if operation.outcome is EventType.OK and not operation.matched:
            assert operation.completion is not None
            return Step(operation, encode(operation.completion.actual), None, session)
        expected, new = map(encode, operation.value)
        if expected == new:
            return Step(operation, expected, None, session) if operation.outcome is EventType.OK else None
        return Step(operation, expected, new, session)
    return None


def observed(certain: Sequence[Step], unknown: Sequence[Step]) -> list[Step]:
    """Returns the indeterminate writes whose values were read, directly or transitively."""
    writes: dict[tuple[str | None, bytes | None], list[Step]] = {}
    for step in unknown:
        writes.setdefault((step.key, step.writes), []).append(step)
    wanted = [read for step in certain if (read := (step.operation.key, step.reads)) in writes]
    found: list[Step] = []
    while wanted:
        for step in writes.pop(wanted.pop(), ()):
            found.append(step)
            if step.reads is not None:
                wanted.append((step.key, step.reads))
    return found


def writers(all_steps: Sequence[Step]) -> dict[KeyedValue, int]:
    """Maps each (key, value) to the position of its write. Raises AmbiguousValues for duplicates."""
    found: dict[KeyedValue, int] = {}
    for position, step in enumerate(all_steps):
        if step.writes is None:
            continue
        if step.writes == INITIAL or found.setdefault((step.key, step.writes), position) != position:
            raise AmbiguousValues(f"the value {step.writes.decode()} was written to {step.key} more than once")
    return found
