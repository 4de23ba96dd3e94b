"""The operations of a large history as numpy columns, one row per operation.

A million `Operation` objects take seconds and hundreds of megabytes to create, yet a checker needs only a few fields of
each. Large histories are therefore paired in columns, and objects are created on demand. `pair` in history.py is the
reference implementation, and reports the error if pairing fails.

After a stable sort by process, events must alternate between invocation and completion, so each completion directly
follows its invocation.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from operator import attrgetter
from typing import Any, Final, overload

import numpy as np

from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.checkers.operations.event_columns import (
    ABSENT,
    FAIL,
    INFO,
    INVOKE,
    NULL,
    OK,
    OTHER,
    SCALAR,
    Column,
    EventColumns,
    Interner,
    LazyEvents,
    Mask,
    Values,
    codes,
    is_null_first_pair,
)
from raftstorm.checkers.operations.operation import (
    PENDING,
    QUERIES,
    READS,
    Operation,
    Table,
    has_same_steps,
    is_irregular,
    operation,
)

__all__ = [
    "FAIL",
    "INFO",
    "INVOKE",
    "NONE",
    "OK",
    "Column",
    "Interner",
    "Mask",
    "NonIntegerValue",
    "Operations",
    "PairingError",
]

_F, _KEY, _OUTCOME, _INVOKED, _RETURNED = map(attrgetter, ("f", "key", "outcome", "invoked", "returned"))
_TYPES: Final = {OK: EventType.OK, FAIL: EventType.FAIL, INFO: EventType.INFO}
NONE: Final = -1
"""Marks a row without a value."""
INT16_LIMIT: Final = 1 << 15
"""Numbers below this fit in int16, which numpy sorts several times faster."""


class PairingError(Exception):
    """The events cannot be paired. `pair` reports the line and the reason."""


class NonIntegerValue(Exception):
    """Some value is not an integer, null, or a pair of these."""


class Operations(Table):
    """A columnar table of operations in invocation order, whose Operation objects are created on demand.

    `f` and `key` are indexes into `fs` and `keys`; `outcome` is OK, FAIL or INFO; `invoked` and `returned` are event
    indexes.
    """

    def __init__(
        self, source: _Source, rows: Column | None, columns: Sequence[Column], fs: Interner, keys: Interner
    ) -> None:
        self._source = source
        self._rows = rows
        self._cache: tuple[Operation, ...] | None = None
        self.f, self.key, self.outcome, self.invoked, self.returned = columns
        self.fs, self.keys = fs, keys

    @classmethod
    def paired(cls, events: Sequence[Event]) -> Operations:
        """Pairs invocations with completions. Raises PairingError if they do not match."""
        columns = events.columns if isinstance(events, LazyEvents) else EventColumns.of(events)
        invoke, completion = _pairs(columns)
        f, key, has = columns.f, columns.key, completion != NONE
        if np.any(f[invoke[has]] != f[completion[has]]) or np.any(key[invoke[has]] != key[completion[has]]):
            raise PairingError
        outcome = np.where(has, columns.type[completion], INFO)
        returned = np.where(outcome == INFO, PENDING, columns.index[completion])
        source = _Events(events, columns, invoke, completion)
        rows = (f[invoke].astype(np.int64), key[invoke], outcome.astype(np.int64), columns.index[invoke], returned)
        return cls(source, None, rows, columns.fs, columns.keys)

    @classmethod
    def of(cls, operations: Sequence[Operation]) -> Operations:
        """Converts existing operations to columns."""
        if isinstance(operations, Operations):
            return operations
        fs, keys = Interner(), Interner()
        columns = (
            fs.numbers(map(_F, operations)),
            keys.numbers(map(_KEY, operations)),
            codes(map(_OUTCOME, operations), len(operations)),
            np.fromiter(map(_INVOKED, operations), np.int64, len(operations)),
            np.fromiter(map(_RETURNED, operations), np.int64, len(operations)),
        )
        return cls(_Objects(operations), None, columns, fs, keys)

    def take(self, rows: Column) -> Operations:
        """Selects the given rows, which must be in ascending order."""
        columns = [column[rows] for column in (self.f, self.key, self.outcome, self.invoked, self.returned)]
        taken = Operations(self._source, self._positions(rows), columns, self.fs, self.keys)
        if self._cache is not None:
            taken._cache = tuple(map(self._cache.__getitem__, rows.tolist()))
        return taken

    def where(self, selected: Sequence[bool]) -> Operations:
        return self.take(np.flatnonzero(selected))

    def by_key(self) -> dict[str | None, Operations]:
        if not len(self):
            return {}
        names = self.key_names()
        if len(names) == 1:
            return {next(iter(names.values())): self}
        order = np.argsort(self.key, kind="stable")
        key = self.key[order]
        parts = np.split(order, np.flatnonzero(key[1:] != key[:-1]) + 1)
        found = {int(self.key[part[0]]): part for part in parts}
        return {name: self.take(found[number]) for number, name in names.items()}

    def key_names(self) -> dict[int, str | None]:
        """Maps key numbers to names, in order of first use."""
        names = self.keys.all()
        first = np.full(len(names), NONE)
        first[self.key[::-1]] = np.arange(len(self))[::-1]
        present = np.flatnonzero(first != NONE)
        numbers = present[np.argsort(first[present])].tolist()
        return {number: name if isinstance(name := names[number], str) else None for number in numbers}

    def distinct_keys(self) -> set[str | None]:
        return set(self.key_names().values())

    def functions(self) -> set[str]:
        names = self.fs.all()
        return {str(names[number]) for number in np.flatnonzero(np.bincount(self.f)).tolist()}

    def irregular(self) -> Iterator[Operation]:
        rows = np.flatnonzero(self.outcome == OK)
        positions = self._positions(rows)
        if isinstance(self._source, _Events):
            query, cas, txn = (self.with_f(*names)[rows] for names in (QUERIES, ["cas"], ["txn"]))
            positions = positions[self._source.irregular(positions, query, cas, txn)]
        return filter(is_irregular, self._source.operations(positions))

    def outcomes(self) -> dict[EventType, int]:
        found = np.bincount(self.outcome, minlength=INFO + 1).tolist()
        return {type_: found[code] for code, type_ in _TYPES.items()}

    def outcomes_by_name(self) -> dict[tuple[str, EventType], int]:
        names, size = self.fs.all(), INFO + 1
        counts = np.bincount(self.f * size + self.outcome).tolist()
        return {(str(names[at // size]), _TYPES[at % size]): number for at, number in enumerate(counts) if number}

    def durations_ns(self) -> Mapping[tuple[str, str | None], Column]:
        rows = np.flatnonzero(self.outcome == OK)
        reads = Interner()
        durations, read = (
            self._source.durations_ns(self._positions(rows)),
            self._source.reads(self._positions(rows), reads),
        )
        found = {}
        for kind in np.unique(self.f[rows] * len(reads) + read).tolist():
            f, mode = divmod(kind, len(reads))
            name = reads.all()[mode]
            found[str(self.fs.all()[f]), name if isinstance(name, str) else None] = durations[
                (self.f[rows] == f) & (read == mode)
            ]
        return found

    def with_f(self, *names: str) -> Mask:
        """Returns a mask of the operations with one of these names."""
        wanted = [name in names for name in self.fs.all()]
        return np.array(wanted, np.bool_)[self.f] if wanted else np.zeros(len(self), np.bool_)

    def values(self, rows: Column) -> list[Any]:
        """Returns `Operation.value` for each row."""
        return self._source.values(self._positions(rows), self.outcome[rows] == OK, self.with_f(*READS)[rows])

    def actuals(self, rows: Column) -> list[Any]:
        """Returns `Event.actual` for each row, which must have a completion."""
        return self._source.actuals(self._positions(rows))

    def integer_values(self, rows: Column) -> tuple[Column, Column]:
        """Like `values`, but returns the two arrays of `Values`. Raises NonIntegerValue."""
        return self._source.integer_values(self._positions(rows), self.outcome[rows] == OK, self.with_f(*READS)[rows])

    def integer_actuals(self, rows: Column) -> tuple[Column, Column]:
        """Like `actuals`, but returns the two arrays of `Values`. Raises NonIntegerValue."""
        return self._source.integer_actuals(self._positions(rows))

    def has_null_first_argument(self) -> Mask:
        """Returns a mask of the operations whose argument is a pair that starts with null."""
        return self._source.has_null_first_argument(self._positions(np.arange(len(self))))

    def processes(self, rows: Column) -> list[int]:
        """Returns `Operation.process` for each row."""
        return self._source.processes(self._positions(rows))

    def __len__(self) -> int:
        return len(self.invoked)

    def __iter__(self) -> Iterator[Operation]:
        if self._cache is None:
            self._cache = tuple(self._source.operations(self._positions(np.arange(len(self)))))
        return iter(self._cache)

    @overload
    def __getitem__(self, at: int) -> Operation: ...

    @overload
    def __getitem__(self, at: slice) -> Sequence[Operation]: ...

    def __getitem__(self, at: int | slice) -> Operation | Sequence[Operation]:
        if isinstance(at, slice):
            return self.take(np.arange(*at.indices(len(self)))) if (at.step or 1) > 0 else tuple(self)[at]
        if self._cache is not None:
            return self._cache[at]
        return self._source.operation(range(len(self))[at] if self._rows is None else int(self._rows[at]))

    def _positions(self, rows: Column) -> Column:
        return rows if self._rows is None else self._rows[rows]


class _Events:
    """Operations that are created from events on demand."""

    def __init__(self, events: Sequence[Event], columns: EventColumns, invoke: Column, completion: Column) -> None:
        self._events = events
        self._columns = columns
        self._invoke = invoke
        self._completion = completion

    def operation(self, position: int) -> Operation:
        ended = self._completion[position]
        return operation(self._events[self._invoke[position]], self._events[ended] if ended != NONE else None)

    def operations(self, positions: Column) -> Iterator[Operation]:
        many = 4 * len(positions) > len(self._invoke)  # then decoding all events at once is faster
        events = self._events.whole() if many and isinstance(self._events, LazyEvents) else self._events
        ends = self._completion[positions].tolist()
        completions = (events[ended] if ended != NONE else None for ended in ends)
        return map(operation, map(events.__getitem__, self._invoke[positions].tolist()), completions)

    def irregular(self, positions: Column, query: Mask, cas: Mask, txn: Mask) -> Mask:
        values, invoke, completion = self._columns.values, self._invoke[positions], self._completion[positions]
        no_response = values.is_null(completion)
        mask = np.where(query, ~values.is_null(invoke) | no_response, ~no_response & ~values.equal(invoke, completion))
        mask[txn] = [not same for same in map(has_same_steps, values.at(invoke[txn]), values.at(completion[txn]))]
        mask |= ~cas & (self._columns.actuals.first[completion] != ABSENT)
        return mask

    def values(self, positions: Column, ok: Mask, read: Mask) -> list[Any]:
        values = self._columns.values
        found = values.at(np.where(ok, self._completion[positions], self._invoke[positions]))
        no_response = [row for row in np.flatnonzero(ok & ~read).tolist() if found[row] is None]
        for row, value in zip(no_response, values.at(self._invoke[positions[no_response]]), strict=True):
            found[row] = value
        return found

    def actuals(self, positions: Column) -> list[Any]:
        return self._columns.actuals.at(self._completion[positions])

    def integer_values(self, positions: Column, ok: Mask, read: Mask) -> tuple[Column, Column]:
        values = self._columns.values
        events = np.where(ok, self._completion[positions], self._invoke[positions])
        no_response = np.flatnonzero(ok & ~read & (values.first[events] == NULL) & (values.second[events] == SCALAR))
        events[no_response] = self._invoke[positions[no_response]]
        return _integers(values, events)

    def integer_actuals(self, positions: Column) -> tuple[Column, Column]:
        return _integers(self._columns.actuals, self._completion[positions])

    def has_null_first_argument(self, positions: Column) -> Mask:
        return self._columns.values.null_first_pairs(self._invoke[positions])

    def processes(self, positions: Column) -> list[Any]:
        names = self._columns.processes.all()
        return list(map(names.__getitem__, self._columns.process[self._invoke[positions]].tolist()))

    def durations_ns(self, positions: Column) -> Column:
        return self._columns.time[self._completion[positions]] - self._columns.time[self._invoke[positions]]

    def reads(self, positions: Column, names: Interner) -> Column:
        own = names.numbers(self._columns.reads.all())
        return own[self._columns.read[self._invoke[positions]]]


def _integers(values: Values, rows: Column) -> tuple[Column, Column]:
    first = values.first[rows]
    if (first == OTHER).any():
        raise NonIntegerValue
    return first, values.second[rows]


class _Objects:
    """A table backed by existing Operation objects."""

    def __init__(self, operations: Sequence[Operation]) -> None:
        self._operations = operations
        self.operation: Callable[[int], Operation] = operations.__getitem__

    def operations(self, positions: Column) -> Iterator[Operation]:
        return map(self.operation, positions.tolist())

    def values(self, positions: Column, ok: Mask, read: Mask) -> list[Any]:
        return [self._operations[at].value for at in positions.tolist()]

    def actuals(self, positions: Column) -> list[Any]:
        completions = (self._operations[at].completion for at in positions.tolist())
        return [completion.actual for completion in completions if completion is not None]

    def integer_values(self, positions: Column, ok: Mask, read: Mask) -> tuple[Column, Column]:
        raise NonIntegerValue

    def integer_actuals(self, positions: Column) -> tuple[Column, Column]:
        raise NonIntegerValue

    def has_null_first_argument(self, positions: Column) -> Mask:
        return np.fromiter(
            (is_null_first_pair(each.invoke.value) for each in self.operations(positions)), np.bool_, len(positions)
        )

    def processes(self, positions: Column) -> list[int]:
        return [self._operations[at].process for at in positions.tolist()]

    def durations_ns(self, positions: Column) -> Column:
        pairs = ((each.invoke, each.completion) for each in self.operations(positions))
        durations = (ended.time - began.time for began, ended in pairs if ended is not None)
        return np.fromiter(durations, np.int64, len(positions))

    def reads(self, positions: Column, names: Interner) -> Column:
        return names.numbers(each.invoke.read for each in self.operations(positions))


_Source = _Events | _Objects


def _pairs(columns: EventColumns) -> tuple[Column, Column]:
    """Returns the positions of all invocations and of their completions (NONE if there is none)."""
    names, process, types = columns.processes.all(), columns.process, columns.type
    client = np.array([isinstance(name, int) for name in names], np.bool_)
    if any(not isinstance(name, int) and name != NEMESIS for name in names):
        raise PairingError
    position = np.flatnonzero(client[process]) if len(client) else np.zeros(0, np.int64)
    process = process[position].astype(np.int16 if len(names) < INT16_LIMIT else np.int32)
    order = np.argsort(process, kind="stable")
    position, process = position[order], process[order]
    begins = types[position] == INVOKE
    follows = np.zeros(len(order), np.bool_)
    follows[1:] = process[1:] == process[:-1]
    after_invoke = follows.copy()
    after_invoke[1:] &= begins[:-1]
    if np.any(begins & after_invoke) or np.any(~begins & ~after_invoke):
        raise PairingError
    at = np.flatnonzero(begins)
    completion = np.full(len(at), NONE, np.int64)
    has = np.zeros(len(at), np.bool_)
    inside = at + 1 < len(order)
    has[inside] = after_invoke[at[inside] + 1]
    completion[has] = position[at[has] + 1]
    invoke = position[at]
    order = np.argsort(invoke, kind="stable")
    return invoke[order], completion[order]
