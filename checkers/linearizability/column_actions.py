"""Converts a register's operations to actions, as actions.py does, but with numpy arrays instead of objects.

An *action* is what an operation means for the register: a READ, a WRITE, a CAS, or something IMPOSSIBLE. Each value is
replaced by a *code*, which is a small integer. In an array, NONE means that there is no value, and NULL is JSON's null.

`action_columns` is the entry point. actions.py remains the reference in the tests, and the fallback for appends.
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
        largest = max(int(column.max(initial=0)) for column in columns)
        count = sum(map(len, columns))
        self._sparse_values: Column | None = None
        """The distinct values if they are sparse, or None if each value is its own position."""
        if largest > _SPARSE * count:
            self._sparse_values = np.unique(np.concatenate([column[column >= 0] for column in columns]))
            self._length = _RESERVED + len(self._sparse_values)
        else:
            self._length = _RESERVED + largest + 1

    def numbers(self, values: Column) -> Column:
        """Returns the code of each value."""
        positions = values if self._sparse_values is None else np.searchsorted(self._sparse_values, values)
        codes: Column = positions + _RESERVED
        codes[values == NONE] = NONE
        codes[values == NULL] = INITIAL if self._initial is None else _NULL_CODE
        if isinstance(self._initial, int):
            codes[values == self._initial] = INITIAL
        return codes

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
        if self._sparse_values is None:
            return value + _RESERVED if value + _RESERVED < self._length else None
        at = int(np.searchsorted(self._sparse_values, value))
        return at + _RESERVED if at < len(self._sparse_values) and self._sparse_values[at] == value else None

    def all(self) -> list[Hashable]:
        """Returns all values, indexed by code."""
        values = range(self._length - _RESERVED) if self._sparse_values is None else self._sparse_values.tolist()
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
            return _convert(operations, reader(operations, initial))
    return None


def _convert(operations: Operations, reader: _IntegerReader | _GenericReader) -> ActionColumns:
    """Raises NonIntegerValue if the reader cannot handle some value."""
    is_ok = operations.outcome == OK
    may_have_happened = operations.outcome != FAIL
    kind = np.full(len(operations), _IRRELEVANT)
    value = np.full(len(operations), NONE)
    expected = np.full(len(operations), NONE)

    reads = np.flatnonzero(operations.with_f(*READS) & is_ok)
    kind[reads] = READ
    value[reads] = reader.scalars(reads)

    writes = np.flatnonzero(operations.with_f(*PUTS) & may_have_happened)
    kind[writes] = WRITE
    value[writes] = reader.scalars(writes)

    cas = np.flatnonzero(operations.with_f("cas") & may_have_happened)
    kind[cas] = CAS
    expected[cas], value[cas] = reader.pairs(cas)

    # A cas that leaves the value as it was is a read if it succeeded, and otherwise proves nothing.
    unchanged = cas[expected[cas] == value[cas]]
    kind[unchanged] = np.where(is_ok[unchanged], READ, _IRRELEVANT)

    # A cas that did not match is a read of the value that it saw, which cannot be the expected one.
    mismatched, actual = reader.mismatches(cas[is_ok[cas]])
    kind[mismatched] = np.where(actual == expected[mismatched], IMPOSSIBLE, READ)
    value[mismatched] = actual
    expected[unchanged] = expected[mismatched] = NONE

    value_codes, expected_codes, values = reader.encode(value, expected)
    return ActionColumns(
        kind=kind,
        value=value_codes,
        expected=expected_codes,
        certain=operations.outcome != INFO,
        invoked=operations.invoked,
        returned=np.where(is_ok, operations.returned, PENDING),
        row=np.arange(len(operations)),
        values=values,
    ).take(np.flatnonzero(kind != _IRRELEVANT))


class _IntegerReader:
    """Takes integers and nulls directly from arrays, which is fast. Raises NonIntegerValue for other values."""

    def __init__(self, operations: Operations, initial: Value) -> None:
        self._operations, self._initial = operations, initial

    def scalars(self, rows: Column) -> Column:
        return _scalars(*self._operations.integer_values(rows))

    def pairs(self, rows: Column) -> tuple[Column, Column]:
        first, second = self._operations.integer_values(rows)
        if (second == SCALAR).any():
            raise NonIntegerValue
        return first, second

    def mismatches(self, rows: Column) -> tuple[Column, Column]:
        """Returns the rows whose cas did not match, and the value that each of them saw."""
        first, second = self._operations.integer_actuals(rows)
        present = first != ABSENT
        return rows[present], _scalars(first[present], second[present])

    def encode(self, value: Column, expected: Column) -> tuple[Column, Column, IntegerCodes]:
        """Returns the codes of both columns, and the table of all codes."""
        values = IntegerCodes(self._initial, (value, expected))
        return values.numbers(value), values.numbers(expected), values


def _scalars(first: Column, second: Column) -> Column:
    """A pair is stored in two arrays, and a scalar as (value, SCALAR). Raises NonIntegerValue if there is a pair."""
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

    def mismatches(self, rows: Column) -> tuple[Column, Column]:
        actuals = self._operations.actuals(rows)
        present = np.fromiter((actual is not msgspec.UNSET for actual in actuals), np.bool_, len(rows))
        return rows[present], self._numbers([actual for actual in actuals if actual is not msgspec.UNSET])

    def encode(self, value: Column, expected: Column) -> tuple[Column, Column, Interner]:
        return value, expected, self._values  # the other methods have returned codes already

    def _numbers(self, values: Sequence[Any]) -> Column:
        if not _PLAIN.issuperset(map(type, values)):
            return self._values.numbers(map(canonical, values))
        return self._values.numbers(values)
