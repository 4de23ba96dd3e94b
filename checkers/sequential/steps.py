"""Reduces operations to steps: a session, a key, the value read and the value written.

A successful compare-and-set both reads and writes; one that did not match, or that changes nothing, only reads. Failed
operations and incomplete reads are dropped. An indeterminate write is kept only if its value was observed, directly or
transitively, because otherwise it can be omitted from any order.

A session ends with a process's first indeterminate operation, which may take effect after the process's next one.

Steps are made from the columns of a table, and have the fields that the checkers read of every step.
`RegisterStep.operation` decodes two events of a long history and keeps them, so it is for the few steps that an anomaly
or a message names.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import repeat
from typing import Any, Final

import msgspec
import numpy as np

from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import READS, Operation
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.operation import PUTS, REGISTER_UPDATES
from raftstorm.checkers.operations.operation_columns import FAIL, INFO, OK, Operations

KeyedValue = tuple[str | None, bytes]
"""A key and an encoded value."""


class RegisterStep(msgspec.Struct, frozen=True, gc=False):
    reads: bytes | None
    """The encoded value read, or None."""
    writes: bytes | None
    session: int
    """Sessions are numbered from 0 by their first operation."""
    key: str | None
    invoked: int
    returned: int
    log_index: Any
    """The index in the response, or None."""
    is_ok: bool
    """False for an indeterminate write."""
    is_read: bool
    """True for a plain read, but not for a compare-and-set that only read."""
    table: Operations

    @property
    def operation(self) -> Operation:
        return self.table[self._row]

    @property
    def called_ns(self) -> int:
        return int(self.table.called[self._row])

    @property
    def done_ns(self) -> int:
        return int(self.table.done[self._row])

    @property
    def _row(self) -> int:
        return self.table.position_of_index(self.invoked)


class AmbiguousValues(Exception):
    """Two writes wrote the same value to one key, so a read of that value cannot be attributed to either."""


def encode(value: Any) -> bytes:
    """Encodes a JSON value so that equal values give equal bytes."""
    return b"%d" % value if type(value) is int else repr(canonical(value)).encode()


INITIAL: Final = encode(None)


def steps(operations: Sequence[Operation]) -> Sequence[RegisterStep]:
    """Returns the steps of a history in the order of their invocations."""
    return Operations.of(operations).derived(_steps)


def _steps(history: Operations) -> list[RegisterStep]:
    is_update = history.with_f(*REGISTER_UPDATES) & (history.outcome != FAIL)
    is_read = history.with_f(*READS) & (history.outcome == OK)
    rows = np.flatnonzero(is_update | is_read)
    rows = rows[np.argsort(history.invoked[rows], kind="stable")]
    table = history.take(rows)
    names = table.key_names()
    reads, writes = _accesses(table)
    candidates = map(
        RegisterStep,
        reads,
        writes,
        np.array(_sessions(history), np.int64)[rows].tolist(),
        map(names.__getitem__, table.key.tolist()),
        table.invoked.tolist(),
        table.returned.tolist(),
        table.log_indexes(),
        (table.outcome == OK).tolist(),
        is_read[rows].tolist(),
        repeat(table),
    )
    return _without_unobserved([*candidates])


def _without_unobserved(candidates: Sequence[RegisterStep]) -> list[RegisterStep]:
    certain = [step for step in candidates if step.is_ok]
    unknown = [step for step in candidates if not step.is_ok and step.writes is not None]
    seen = {step.invoked for step in observed(certain, unknown)}
    return [step for step in candidates if step.is_ok or step.invoked in seen]


def _sessions(history: Operations) -> list[int]:
    """Returns the session of each operation."""
    open_sessions: dict[int, int] = {}
    sessions = []
    count = 0
    for process, outcome in zip(history.processes(np.arange(len(history))), history.outcome.tolist(), strict=True):
        session = open_sessions.setdefault(process, count)
        if session == count:
            count += 1
        if outcome == INFO:
            del open_sessions[process]
        sessions.append(session)
    return sessions


def _accesses(table: Operations) -> tuple[list[bytes | None], list[bytes | None]]:
    """Returns the value that each operation read, and the one that it wrote."""
    reads = np.empty(len(table), object)
    writes = np.empty(len(table), object)
    for column, names in ((reads, READS), (writes, PUTS)):
        rows = np.flatnonzero(table.with_f(*names))
        column[rows] = np.fromiter(map(encode, table.values(rows)), object, len(rows))
    rows = np.flatnonzero(table.with_f("cas"))
    arguments, mismatches = cas_results(table.take(rows))
    for position, row in enumerate(rows.tolist()):
        if position in mismatches:
            reads[row] = encode(mismatches[position])
            continue
        expected, new = map(encode, arguments[position])
        reads[row] = expected
        if new != expected:
            writes[row] = new
    return reads.tolist(), writes.tolist()


def cas_results(table: Operations) -> tuple[list[Any], dict[int, Any]]:
    """Returns the argument of each compare-and-set, and by row `Event.actual` of those that did not match."""
    if not table:
        return [], {}
    arguments = table.values(np.arange(len(table)))
    rows = np.flatnonzero(table.answers(_reports_actual))
    mismatches = dict(zip(rows.tolist(), table.actuals(rows), strict=True))
    for op in table.irregular():  # the response may be true or false, in place of the argument
        row = table.position_of_index(op.invoked)
        arguments[row] = op.value
        if op.is_refusal:
            mismatches[row] = msgspec.UNSET
    return arguments, mismatches


def _reports_actual(op: Operation) -> bool:
    return op.outcome is EventType.OK and op.completion is not None and op.completion.actual is not msgspec.UNSET


def observed(certain: Sequence[RegisterStep], unknown: Sequence[RegisterStep]) -> list[RegisterStep]:
    """Returns the indeterminate writes whose values were read, directly or transitively."""
    writes: dict[tuple[str | None, bytes | None], list[RegisterStep]] = {}
    for step in unknown:
        writes.setdefault((step.key, step.writes), []).append(step)
    wanted = [read for step in certain if (read := (step.key, step.reads)) in writes]
    found: list[RegisterStep] = []
    while wanted:
        for step in writes.pop(wanted.pop(), ()):
            found.append(step)
            if step.reads is not None:
                wanted.append((step.key, step.reads))
    return found


def writers(all_steps: Sequence[RegisterStep]) -> dict[KeyedValue, int]:
    """Maps each (key, value) to the position of its write. Raises AmbiguousValues for duplicates."""
    found: dict[KeyedValue, int] = {}
    for position, step in enumerate(all_steps):
        if step.writes is None:
            continue
        if step.writes == INITIAL or found.setdefault((step.key, step.writes), position) != position:
            raise AmbiguousValues(f"the value {step.writes.decode()} was written to {step.key} more than once")
    return found
