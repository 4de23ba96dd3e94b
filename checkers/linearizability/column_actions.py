"""Converts a register's operations to actions, as actions.py does, but with numpy arrays instead of objects.

actions.py explains the actions. It remains the reference in the tests, and the fallback for appends.

`action_columns` is the entry point. It replaces each value by a code. A history of integers and nulls is converted
without creating Python objects (`_IntegerReader`, `IntegerCodes`). Any other takes the slower `_GenericReader`.

Both readers have the same methods. For given rows, `scalars` returns the values of reads or writes, `pairs` the
expected and new values of compare-and-sets, and `actuals` a mask of those that did not match, with what they saw.
`numbered` finally turns such values into codes. Method names call a code a number, as `Interner` does.
"""

from __future__ import annotations

import contextlib
from collections.abc import Hashable, Iterable, Sequence
from dataclasses import dataclass, replace
from operator import itemgetter
from typing import Any, Final

import msgspec
import numpy as np

from raftstorm.checkers.history import PENDING, READS
from raftstorm.checkers.linearizability.actions import CAS, IMPOSSIBLE, READ, WRITE, Value
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.event_columns import ABSENT, NULL, SCALAR
from raftstorm.checkers.operations.operation import PUTS
from raftstorm.checkers.operations.operation_columns import (
    FAIL,
    INFO,
    NONE,
    OK,
    Column,
    Interner,
    Mask,
    NonIntegerValue,
    Operations,
)

_PLAIN: Final = frozenset((int, str, type(None)))
"""Types whose values are their own canonical form."""
INITIAL: Final = 0
"""The code of the initial value."""
_NULL_CODE: Final = 1
"""The code of null, unless null is the initial value."""
_IRRELEVANT: Final = -2
"""The kind of an operation that proves nothing."""

_RESERVED: Final = 2
"""The number of reserved codes: INITIAL and _NULL_CODE."""
_SPARSE: Final = 8
"""If the largest value is more than this many times their count, they are numbered in sorted order instead."""


class IntegerCodes:
    """Assigns dense codes to integers and null. It has the interface of `Interner`, but creates no Python objects."""

    def __init__(self, initial: Hashable, columns: Sequence[Column]) -> None:
        """Indexes all values in `columns`, where NONE marks a missing value."""
        self._initial = initial
        largest, count = max(int(column.max(initial=0)) for column in columns), sum(map(len, columns))
        self._sorted: Column | None = None
        """The distinct values if they are sparse, or None if each value is its own position."""
        if largest > _SPARSE * count:
            self._sorted = np.unique(np.concatenate([column[column >= 0] for column in columns]))
        self._length = _RESERVED + (largest + 1 if self._sorted is None else len(self._sorted))

    def numbers(self, values: Column) -> Column:
        """Returns the code of each value."""
        positions = values if self._sorted is None else np.searchsorted(self._sorted, values)
        found: Column = positions + _RESERVED
        found[values == NONE] = NONE
        found[values == NULL] = INITIAL if self._initial is None else _NULL_CODE
        if isinstance(self._initial, int):
            found[values == self._initial] = INITIAL
        return found

    def __len__(self) -> int:
        return self._length

    def known(self, values: Iterable[Hashable]) -> list[int]:
        """Returns the codes of the given values, skipping values that have no code."""
        return [code for value in values if (code := self._code(value)) is not None]

    def _code(self, value: Hashable) -> int | None:
        if value == self._initial:
            return INITIAL
        if value is None:
            return _NULL_CODE
        if not isinstance(value, int) or value < 0:
            return None
        if self._sorted is None:
            return value + _RESERVED if value + _RESERVED < self._length else None
        at = int(np.searchsorted(self._sorted, value))
        return at + _RESERVED if at < len(self._sorted) and self._sorted[at] == value else None

    def all(self) -> list[Hashable]:
        """Returns all values, indexed by code."""
        values = range(self._length - _RESERVED) if self._sorted is None else self._sorted.tolist()
        return [self._initial, None, *values]


@dataclass(frozen=True)
class ActionColumns:
    """One register's actions in invocation order.

    `value` and `expected` index `values`; `expected` is NONE except for compare-and-sets. `row` is the operation's
    index.
    """

    kind: Column
    value: Column
    expected: Column
    certain: Mask
    invoked: Column
    returned: Column
    row: Column
    values: Interner | IntegerCodes

    def __len__(self) -> int:
        return len(self.kind)

    def take(self, rows: Column) -> ActionColumns:
        return ActionColumns(
            self.kind[rows],
            self.value[rows],
            self.expected[rows],
            self.certain[rows],
            self.invoked[rows],
            self.returned[rows],
            self.row[rows],
            self.values,
        )

    def required_values(self) -> Column:
        """Returns the value that each action requires, or NONE."""
        return np.where(self.kind == READ, self.value, np.where(self.kind == CAS, self.expected, NONE))

    def prefix(self, end: int) -> ActionColumns:
        """Returns the prefix up to event `end`, in which operations still open are indeterminate."""
        open_then = self.certain & (self.returned > end)
        proves_nothing = open_then & ((self.kind == READ) | (self.kind == IMPOSSIBLE))
        returned = np.where(open_then, PENDING, self.returned)
        weaker = replace(self, returned=returned, certain=self.certain & ~open_then)
        return weaker.take(np.flatnonzero((self.invoked <= end) & ~proves_nothing))


def action_columns(operations: Operations, initial: Value) -> ActionColumns | None:
    """Converts operations to columns, or returns None if they need the fallback in actions.py."""
    if not (operations.with_f(*READS, *PUTS, "cas") | (operations.outcome == FAIL)).all():
        return None
    for reader in _IntegerReader, _GenericReader:
        with contextlib.suppress(NonIntegerValue):
            return _ColumnBuilder(operations, reader(operations, initial)).columns()
    return None


class _IntegerReader:
    """A reader that takes integer and null values directly from arrays, and raises NonIntegerValue for other values."""

    def __init__(self, operations: Operations, initial: Value) -> None:
        self._operations, self._initial = operations, initial

    def scalars(self, rows: Column) -> Column:
        return _scalars(*self._operations.integer_values(rows))

    def pairs(self, rows: Column) -> tuple[Column, Column]:
        first, second = self._operations.integer_values(rows)
        if (second == SCALAR).any():
            raise NonIntegerValue
        return first, second

    def actuals(self, rows: Column) -> tuple[Mask, Column]:
        first, second = self._operations.integer_actuals(rows)
        present = first != ABSENT
        return present, _scalars(first[present], second[present])

    def numbered(self, value: Column, expected: Column) -> tuple[Column, Column, IntegerCodes]:
        values = IntegerCodes(self._initial, (value, expected))
        return values.numbers(value), values.numbers(expected), values


def _scalars(first: Column, second: Column) -> Column:
    """Takes the two arrays of `Values` (event_columns.py), and raises NonIntegerValue if they hold a pair."""
    if (second != SCALAR).any():
        raise NonIntegerValue
    return first


class _GenericReader:
    """Reads and interns values of any type. Raises NonIntegerValue for a cas whose value is not a pair."""

    def __init__(self, operations: Operations, initial: Value) -> None:
        self._operations, self._values = operations, Interner(initial)

    def scalars(self, rows: Column) -> Column:
        return self._numbers(self._operations.values(rows))

    def pairs(self, rows: Column) -> tuple[Column, Column]:
        pairs = self._operations.values(rows)
        if not {list, tuple}.issuperset(map(type, pairs)) or not {2}.issuperset(map(len, pairs)):
            raise NonIntegerValue
        return self._numbers(list(map(itemgetter(0), pairs))), self._numbers(list(map(itemgetter(1), pairs)))

    def actuals(self, rows: Column) -> tuple[Mask, Column]:
        actuals = self._operations.actuals(rows)
        present = np.fromiter((actual is not msgspec.UNSET for actual in actuals), np.bool_, len(rows))
        return present, self._numbers([actual for actual in actuals if actual is not msgspec.UNSET])

    def numbered(self, value: Column, expected: Column) -> tuple[Column, Column, Interner]:
        return value, expected, self._values

    def _numbers(self, values: Sequence[Any]) -> Column:
        if not _PLAIN.issuperset(map(type, values)):
            return self._values.numbers(map(canonical, values))
        return self._values.numbers(values)


class _ColumnBuilder:
    """Builds the action columns. The constructor propagates NonIntegerValue from the reader."""

    def __init__(self, operations: Operations, reader: _IntegerReader | _GenericReader) -> None:
        self._operations = operations
        self._reader = reader
        self._not_failed = operations.outcome != FAIL
        self._ok = operations.outcome == OK
        self._kind = np.full(len(operations), _IRRELEVANT)
        self._value = np.full(len(operations), NONE)
        self._expected = np.full(len(operations), NONE)
        self._set_scalars(READ, operations.with_f(*READS) & self._ok)
        self._set_scalars(WRITE, operations.with_f(*PUTS) & self._not_failed)
        self._compare_and_sets()

    def _set_scalars(self, kind: int, which: Mask) -> None:
        rows = np.flatnonzero(which)
        self._kind[rows], self._value[rows] = kind, self._reader.scalars(rows)

    def _compare_and_sets(self) -> None:
        rows = np.flatnonzero(self._operations.with_f("cas") & self._not_failed)
        expected, new = self._reader.pairs(rows)
        ok = self._ok[rows]
        same = expected == new
        # A cas that leaves the value as it was is a read if it succeeded, and otherwise proves nothing.
        self._kind[rows] = np.where(same, np.where(ok, READ, _IRRELEVANT), CAS)
        self._value[rows] = new
        self._expected[rows] = np.where(same, NONE, expected)
        self._mismatches(rows[ok], expected[ok])

    def _mismatches(self, rows: Column, expected: Column) -> None:
        """Turns each cas that did not match into a read of the value that it saw, which cannot be the expected one."""
        mismatch, actual = self._reader.actuals(rows)
        rows = rows[mismatch]
        self._kind[rows] = np.where(actual == expected[mismatch], IMPOSSIBLE, READ)
        self._value[rows], self._expected[rows] = actual, NONE

    def columns(self) -> ActionColumns:
        operations, rows = self._operations, np.arange(len(self._operations))
        returned = np.where(self._ok, operations.returned, PENDING)
        certain = operations.outcome != INFO
        value, expected, values = self._reader.numbered(self._value, self._expected)
        all_actions = ActionColumns(self._kind, value, expected, certain, operations.invoked, returned, rows, values)
        return all_actions.take(np.flatnonzero(self._kind != _IRRELEVANT))
