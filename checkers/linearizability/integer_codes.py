"""Assigns dense codes to integer and null values, without creating Python objects.

`Names` (checkers/event_columns.py) numbers values of all kinds, and is the reference for this in the tests.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Sequence
from typing import Final

import numpy as np

from raftstorm.checkers.event_columns import NULL
from raftstorm.checkers.operation_columns import NONE, Column

_RESERVED: Final = 2
"""The number of reserved codes: 0 is the initial value, and 1 is null unless null is the initial value."""
_SPARSE: Final = 8
"""If the largest value is more than this many times their count, they are numbered in sorted order instead."""


class IntegerCodes:
    """Maps integer values to codes starting at 0, the code of the initial value."""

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
        positions = values if self._sorted is None else np.searchsorted(self._sorted, values)
        found: Column = positions + _RESERVED
        found[values == NONE] = NONE
        found[values == NULL] = 0 if self._initial is None else 1
        if isinstance(self._initial, int):
            found[values == self._initial] = 0
        return found

    def __len__(self) -> int:
        return self._length

    def known(self, values: Iterable[Hashable]) -> list[int]:
        """Returns the codes of the given values, skipping values that have no code."""
        return [number for value in values if (number := self._number(value)) is not None]

    def _number(self, value: Hashable) -> int | None:
        if value == self._initial or value is None:
            return 0 if value == self._initial else 1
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
