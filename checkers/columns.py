"""The operations of a long history as columns: numbers in numpy arrays, one row for each operation.

A million `Operation` objects take seconds and hundreds of megabytes, and hardly any of them is ever needed: a checker
uses a few fields of all operations, and an anomaly shows a few operations. So a long history is paired column by
column, and an operation is created on demand. `Operations` is the sequence that `pair` in history.py would return. That
function is the reference in the tests, and says what is wrong if pairing fails.

Pairing: sorted by process (and by position within it), a process's events must be invoke, completion, invoke,
completion, ...; so each completion directly follows its invocation.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from operator import attrgetter
from typing import Any, Final, overload

import numpy as np

from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.checkers.lines import (
    ABSENT,
    ALONE,
    FAIL,
    INFO,
    INVOKE,
    NULL,
    OK,
    OTHER,
    Column,
    EventColumns,
    Lines,
    Mask,
    Names,
    Values,
    codes,
    is_from_null,
)
from raftstorm.checkers.operation import PENDING, READS, Operation, Table, is_irregular, operation

__all__ = ["FAIL", "INFO", "INVOKE", "NONE", "OK", "Column", "Mask", "Names", "NotWhole", "Operations", "Unpaired"]

_F, _KEY, _OUTCOME, _INVOKED, _RETURNED = map(attrgetter, ("f", "key", "outcome", "invoked", "returned"))
_TYPES: Final = {OK: EventType.OK, FAIL: EventType.FAIL, INFO: EventType.INFO}
NONE: Final = -1
"""Marks a row without a value."""
SMALL: Final = 1 << 15
"""Smaller numbers are sorted several times as fast."""


class Unpaired(Exception):
    """The events cannot be paired; `pair` says where and why."""


class NotWhole(Exception):
    """Some of the requested values are neither whole numbers nor null, nor lists of two of these."""


class Operations(Table):
    """Operations in order of invocation, each created on demand.

    `f` and `key` hold numbers into `fs` and `keys`, `outcome` OK, FAIL or INFO, `invoked` and `returned` event indexes
    as in Operation."""

    def __init__(self, source: _Source, rows: Column | None, columns: Sequence[Column], fs: Names, keys: Names) -> None:
        self._source = source
        self._rows = rows
        self._made: tuple[Operation, ...] | None = None
        self.f, self.key, self.outcome, self.invoked, self.returned = columns
        self.fs, self.keys = fs, keys

    @classmethod
    def paired(cls, events: Sequence[Event]) -> Operations:
        """Raises Unpaired."""
        columns = events.columns if isinstance(events, Lines) else EventColumns.of(events)
        invoke, completion = _pairs(columns)
        f, key, has = columns.f, columns.key, completion != NONE
        if np.any(f[invoke[has]] != f[completion[has]]) or np.any(key[invoke[has]] != key[completion[has]]):
            raise Unpaired
        outcome = np.where(has, columns.type[completion], INFO)
        returned = np.where(outcome == INFO, PENDING, columns.index[completion])
        source = _Events(events, columns, invoke, completion)
        rows = (f[invoke], key[invoke], outcome, columns.index[invoke], returned)
        return cls(source, None, rows, columns.fs, columns.keys)

    @classmethod
    def of(cls, operations: Sequence[Operation]) -> Operations:
        """The same operations, with columns."""
        if isinstance(operations, Operations):
            return operations
        fs, keys = Names(), Names()
        columns = (
            fs.numbers(map(_F, operations)),
            keys.numbers(map(_KEY, operations)),
            codes(map(_OUTCOME, operations), len(operations)),
            np.fromiter(map(_INVOKED, operations), np.int64, len(operations)),
            np.fromiter(map(_RETURNED, operations), np.int64, len(operations)),
        )
        return cls(_Made(operations), None, columns, fs, keys)

    def take(self, rows: Column) -> Operations:
        """Those in these rows, which are in ascending order."""
        columns = [column[rows] for column in (self.f, self.key, self.outcome, self.invoked, self.returned)]
        return Operations(self._source, self._places(rows), columns, self.fs, self.keys)

    def by_key(self) -> dict[str | None, Operations]:
        """Each key's operations, in the order of the keys' first operations."""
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
        """The numbers of all keys with their names, in the order of their first operations."""
        names = self.keys.all()
        first = np.full(len(names), NONE)
        first[self.key[::-1]] = np.arange(len(self))[::-1]
        there = np.flatnonzero(first != NONE)
        numbers = there[np.argsort(first[there])].tolist()
        return {number: name if isinstance(name := names[number], str) else None for number in numbers}

    def functions(self) -> set[str]:
        names = self.fs.all()
        return {str(names[number]) for number in np.flatnonzero(np.bincount(self.f)).tolist()}

    def irregular(self) -> Iterator[Operation]:
        rows = np.flatnonzero(self.outcome == OK)
        places = self._places(rows)
        if isinstance(self._source, _Events):
            read, cas, txn = (self.with_f(*names)[rows] for names in (READS, ["cas"], ["txn"]))
            places = places[txn | self._source.irregular(places, read, cas)]
        return filter(is_irregular, self._source.operations(places))

    def outcomes(self) -> dict[EventType, int]:
        found = np.bincount(self.outcome, minlength=INFO + 1).tolist()
        return {type_: found[code] for code, type_ in _TYPES.items()}

    def durations_ns(self) -> Mapping[tuple[str, str | None], Column]:
        rows = np.flatnonzero(self.outcome == OK)
        reads = Names()
        took, read = self._source.durations_ns(self._places(rows)), self._source.reads(self._places(rows), reads)
        found = {}
        for kind in np.unique(self.f[rows] * len(reads) + read).tolist():
            f, mode = divmod(kind, len(reads))
            name = reads.all()[mode]
            found[str(self.fs.all()[f]), name if isinstance(name, str) else None] = took[
                (self.f[rows] == f) & (read == mode)
            ]
        return found

    def with_f(self, *names: str) -> Mask:
        """Whether a row's f is one of these."""
        wanted = [name in names for name in self.fs.all()]
        return np.array(wanted, np.bool_)[self.f] if wanted else np.zeros(len(self), np.bool_)

    def values(self, rows: Column) -> list[Any]:
        """`Operation.value` of these rows."""
        return self._source.values(self._places(rows), self.outcome[rows] == OK, self.with_f(*READS)[rows])

    def actuals(self, rows: Column) -> list[Any]:
        """`actual` of the completions of these rows, all of which have one."""
        return self._source.actuals(self._places(rows))

    def whole_values(self, rows: Column) -> tuple[Column, Column]:
        """The same as `values`, in two arrays (plain.Values). Raises NotWhole."""
        return self._source.whole_values(self._places(rows), self.outcome[rows] == OK, self.with_f(*READS)[rows])

    def whole_actuals(self, rows: Column) -> tuple[Column, Column]:
        """The same as `actuals`, likewise."""
        return self._source.whole_actuals(self._places(rows))

    def asked_from_null(self) -> Mask:
        """Whether each was invoked with a list of two, the first of them null."""
        return self._source.asked_from_null(self._places(np.arange(len(self))))

    def processes(self, rows: Column) -> list[int]:
        """`Operation.process` of these rows."""
        return self._source.processes(self._places(rows))

    def __len__(self) -> int:
        return len(self.invoked)

    def __iter__(self) -> Iterator[Operation]:
        if self._made is None:
            self._made = tuple(self._source.operations(self._places(np.arange(len(self)))))
        return iter(self._made)

    @overload
    def __getitem__(self, at: int) -> Operation: ...

    @overload
    def __getitem__(self, at: slice) -> Sequence[Operation]: ...

    def __getitem__(self, at: int | slice) -> Operation | Sequence[Operation]:
        if isinstance(at, slice):
            return self.take(np.arange(len(self))[at]) if (at.step or 1) > 0 else tuple(self)[at]
        if self._made is not None:
            return self._made[at]
        return self._source.operation(range(len(self))[at] if self._rows is None else int(self._rows[at]))

    def _places(self, rows: Column) -> Column:
        return rows if self._rows is None else self._rows[rows]


class _Events:
    """Operations that are created from events on demand."""

    def __init__(self, events: Sequence[Event], columns: EventColumns, invoke: Column, completion: Column) -> None:
        self._events = events
        self._columns = columns
        self._invoke = invoke
        self._completion = completion

    def operation(self, place: int) -> Operation:
        ended = self._completion[place]
        return operation(self._events[self._invoke[place]], self._events[ended] if ended != NONE else None)

    def operations(self, places: Column) -> Iterator[Operation]:
        many = 4 * len(places) > len(self._invoke)  # then decoding all events at once is faster
        events = self._events.whole() if many and isinstance(self._events, Lines) else self._events
        ends = self._completion[places].tolist()
        completions = (events[ended] if ended != NONE else None for ended in ends)
        return map(operation, map(events.__getitem__, self._invoke[places].tolist()), completions)

    def irregular(self, places: Column, read: Mask, cas: Mask) -> Mask:
        values, invoke, completion = self._columns.values, self._invoke[places], self._completion[places]
        no_response = values.is_null(completion)
        mask = np.where(read, ~values.is_null(invoke) | no_response, ~no_response & ~values.equal(invoke, completion))
        mask |= ~cas & (self._columns.actuals.first[completion] != ABSENT)
        return mask

    def values(self, places: Column, ok: Mask, read: Mask) -> list[Any]:
        values = self._columns.values
        found = values.at(np.where(ok, self._completion[places], self._invoke[places]))
        silent = [row for row in np.flatnonzero(ok & ~read).tolist() if found[row] is None]
        for row, value in zip(silent, values.at(self._invoke[places[silent]]), strict=True):
            found[row] = value
        return found

    def actuals(self, places: Column) -> list[Any]:
        return self._columns.actuals.at(self._completion[places])

    def whole_values(self, places: Column, ok: Mask, read: Mask) -> tuple[Column, Column]:
        values = self._columns.values
        told = np.where(ok, self._completion[places], self._invoke[places])
        silent = np.flatnonzero(ok & ~read & (values.first[told] == NULL) & (values.second[told] == ALONE))
        told[silent] = self._invoke[places[silent]]
        return _whole(values, told)

    def whole_actuals(self, places: Column) -> tuple[Column, Column]:
        return _whole(self._columns.actuals, self._completion[places])

    def asked_from_null(self, places: Column) -> Mask:
        return self._columns.values.from_null(self._invoke[places])

    def processes(self, places: Column) -> list[Any]:
        names = self._columns.processes.all()
        return list(map(names.__getitem__, self._columns.process[self._invoke[places]].tolist()))

    def durations_ns(self, places: Column) -> Column:
        return self._columns.time[self._completion[places]] - self._columns.time[self._invoke[places]]

    def reads(self, places: Column, names: Names) -> Column:
        own = names.numbers(self._columns.reads.all())
        return own[self._columns.read[self._invoke[places]]]


def _whole(values: Values, rows: Column) -> tuple[Column, Column]:
    first = values.first[rows]
    if (first == OTHER).any():
        raise NotWhole
    return first, values.second[rows]


class _Made:
    """Operations that already exist."""

    def __init__(self, operations: Sequence[Operation]) -> None:
        self._operations = operations
        self.operation: Callable[[int], Operation] = operations.__getitem__

    def operations(self, places: Column) -> Iterator[Operation]:
        return map(self.operation, places.tolist())

    def values(self, places: Column, ok: Mask, read: Mask) -> list[Any]:
        return [self._operations[at].value for at in places.tolist()]

    def actuals(self, places: Column) -> list[Any]:
        completions = (self._operations[at].completion for at in places.tolist())
        return [completion.actual for completion in completions if completion is not None]

    def whole_values(self, places: Column, ok: Mask, read: Mask) -> tuple[Column, Column]:
        raise NotWhole

    def whole_actuals(self, places: Column) -> tuple[Column, Column]:
        raise NotWhole

    def asked_from_null(self, places: Column) -> Mask:
        return np.fromiter((is_from_null(each.invoke.value) for each in self.operations(places)), np.bool_, len(places))

    def processes(self, places: Column) -> list[int]:
        return [self._operations[at].process for at in places.tolist()]

    def durations_ns(self, places: Column) -> Column:
        pairs = ((each.invoke, each.completion) for each in self.operations(places))
        took = (ended.time - began.time for began, ended in pairs if ended is not None)
        return np.fromiter(took, np.int64, len(places))

    def reads(self, places: Column, names: Names) -> Column:
        return names.numbers(each.invoke.read for each in self.operations(places))


_Source = _Events | _Made


def _pairs(columns: EventColumns) -> tuple[Column, Column]:
    """The positions of all invocations, and of their completions (NONE where there is none)."""
    names, process, types = columns.processes.all(), columns.process, columns.type
    client = np.array([isinstance(name, int) for name in names], np.bool_)
    if any(not isinstance(name, int) and name != NEMESIS for name in names):
        raise Unpaired
    position = np.flatnonzero(client[process]) if len(client) else np.zeros(0, np.int64)
    process = process[position].astype(np.int16 if len(names) < SMALL else np.int32)
    order = np.argsort(process, kind="stable")
    position, process = position[order], process[order]
    begins = types[position] == INVOKE
    follows = np.zeros(len(order), np.bool_)
    follows[1:] = process[1:] == process[:-1]
    after_invoke = follows.copy()
    after_invoke[1:] &= begins[:-1]
    if np.any(begins & after_invoke) or np.any(~begins & ~after_invoke):
        raise Unpaired
    at = np.flatnonzero(begins)
    completion = np.full(len(at), NONE, np.int64)
    has = np.zeros(len(at), np.bool_)
    inside = at + 1 < len(order)
    has[inside] = after_invoke[at[inside] + 1]
    completion[has] = position[at[has] + 1]
    invoke = position[at]
    order = np.argsort(invoke, kind="stable")
    return invoke[order], completion[order]
