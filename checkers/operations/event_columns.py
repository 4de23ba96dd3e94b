"""Columnar storage for the events of a large history.

`EventColumns` holds the fields that checkers need in numpy arrays. An `Interner` turns the names of processes,
operations and keys into numbers, and `Values` stores JSON values. This code runs for every event, so it favors speed.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from itertools import chain, count
from struct import Struct
from typing import Any, Final

import msgspec
import numpy as np
import numpy.typing as npt

from raftstorm.checkers.events import Event, EventType

Column = npt.NDArray[np.int64]
Mask = npt.NDArray[np.bool_]

CHUNK_EVENTS: Final = 1024
"""Events are converted in parts of this size, so that each pass over a part finds it in the CPU cache."""
INVOKE, OK, FAIL, INFO = range(4)
"""The codes of event types."""
NULL, SCALAR, ABSENT, OTHER = range(-(2**63), -(2**63) + 4)
"""Markers in a column of values, below all real numbers: null, "not a pair", a missing field, and any other value."""


def _column(numbers: Sequence[int]) -> Column:
    """Converts integers to a read-only array, about twice as fast as numpy does."""
    return np.frombuffer(Struct(f"{len(numbers)}q").pack(*numbers), np.int64)


class Interner:
    """A table that assigns consecutive ids to values, from 0 in order of first occurrence."""

    def __init__(self, *first: Hashable) -> None:
        self._numbers: defaultdict[Hashable, int] = defaultdict(count().__next__)
        self.numbers(first)

    def numbers(self, values: Iterable[Hashable]) -> Column:
        return np.fromiter(map(self._numbers.__getitem__, values), np.int64)

    def __len__(self) -> int:
        return len(self._numbers)

    def known(self, values: Iterable[Hashable]) -> list[int]:
        """Returns the ids of the given values, skipping values that have not been interned."""
        return [self._numbers[value] for value in values if value in self._numbers]

    def all(self) -> list[Hashable]:
        return list(self._numbers)


def is_null_first_pair(value: Any) -> bool:
    """Returns True for a pair whose first element is null."""
    return isinstance(value, list | tuple) and len(value) == 2 and value[0] is None


def _scalars(values: Iterable[Any]) -> Column:
    """Converts values to a column, with NULL for None and OTHER for all but integers from 0 to 2**62."""
    null, other = NULL, OTHER
    # This runs for every event, so it is one expression. The test against 2**29 is redundant, but Python compares
    # such small integers much faster.
    return _column(
        [null if v is None else v if type(v) is int and (0 <= v < 2**29 or 0 <= v < 2**62) else other for v in values]
    )


class Values:
    """A column of JSON values, in which the common ones take no Python objects.

    Each row has an entry in the arrays `first` and `second`:

        value                       first          second
        the integer 7               7              SCALAR
        null                        NULL           SCALAR
        the pair [null, 7]          NULL           7
        none: the field is missing  ABSENT         SCALAR
        anything else               OTHER          SCALAR     the value itself is in a dict, by row"""

    def __init__(self, length: int) -> None:
        self.first, self.second = np.full(length, ABSENT), np.full(length, SCALAR)
        self._objects: dict[int, Any] = {}
        self.load: Callable[[int], Any] = self._objects.__getitem__
        """Provides a row's value after `forget`. `LazyEvents` sets it to a function that decodes the row's line."""

    def forget(self, rows: Column) -> None:
        """Frees the objects of these rows. `load` must be able to provide them again."""
        for row in rows.tolist():
            self._objects.pop(row, None)

    def held_objects(self, rows: Column) -> Iterator[tuple[int, Any]]:
        """Yields the values that are held as objects, each after its position in `rows`."""
        positions = self._positions_marked_other(rows)
        for position, row in zip(positions, rows[positions].tolist(), strict=True):
            if row in self._objects:
                yield position, self._objects[row]

    def _object(self, row: int) -> Any:
        return self._objects[row] if row in self._objects else self.load(row)

    def put(self, rows: Column, values: Sequence[Any]) -> None:
        """Stores `values[i]` in the row `rows[i]`."""
        self.first[rows] = _scalars(values)
        # Of the values that are not scalars, pairs may fit into the arrays. Whatever then remains is kept as an object.
        unstored = self._positions_marked_other(rows)
        pairs = [i for i in unstored if type(values[i]) is list and len(values[i]) == 2]
        if pairs:
            self._put_pairs(rows[_column(pairs)], [values[i] for i in pairs])
            unstored = self._positions_marked_other(rows)
        self._objects.update(zip(rows[unstored].tolist(), [values[i] for i in unstored], strict=True))

    def _positions_marked_other(self, rows: Column) -> list[int]:
        indexes: list[int] = np.flatnonzero(self.first[rows] == OTHER).tolist()
        return indexes

    def _put_pairs(self, rows: Column, pairs: Sequence[list[Any]]) -> None:
        """Stores those pairs whose two elements fit into the arrays."""
        elements = _scalars(chain.from_iterable(pairs))
        first, second = elements[::2], elements[1::2]
        fits = (first != OTHER) & (second != OTHER)
        self.first[rows[fits]], self.second[rows[fits]] = first[fits], second[fits]

    def at(self, rows: Column) -> list[Any]:
        """Returns the values of these rows. A missing one is `msgspec.UNSET`."""
        first, second = self.first[rows], self.second[rows]
        values: list[Any] = first.tolist()
        for i in np.flatnonzero(first <= OTHER).tolist():  # OTHER is the largest marker
            values[i] = self._value_of_marker(values[i], int(rows[i]))
        pairs = np.flatnonzero(second != SCALAR)
        for i, element in zip(pairs.tolist(), second[pairs].tolist(), strict=True):
            values[i] = [values[i], None if element == NULL else element]
        return values

    def is_null(self, rows: Column) -> Mask:
        mask: Mask = ((self.first == NULL) & (self.second == SCALAR))[rows]
        return mask

    def equal(self, left: Column, right: Column) -> Mask:
        """Compares the values in two sets of rows, element by element."""
        first = self.first[left]
        mask: Mask = (first == self.first[right]) & (self.second[left] == self.second[right])
        rest = np.flatnonzero(mask & (first == OTHER))  # the arrays lack these values, so compare the objects
        pairs = zip(left[rest].tolist(), right[rest].tolist(), strict=True)
        mask[rest] = [self._object(one) == self._object(other) for one, other in pairs]
        return mask

    def null_first_pairs(self, rows: Column) -> Mask:
        """Applies `is_null_first_pair` to each row."""
        first = self.first[rows]
        mask: Mask = (first == NULL) & (self.second[rows] != SCALAR)
        for row in np.flatnonzero(first == OTHER).tolist():
            mask[row] = is_null_first_pair(self._object(int(rows[row])))
        return mask

    def _value_of_marker(self, marker: int, row: int) -> Any:
        if marker == NULL:
            return None
        return msgspec.UNSET if marker == ABSENT else self._object(row)


class EventColumns:
    """The event fields that pairing and checking need, one row per event.

    `type` holds INVOKE, OK, FAIL or INFO. `process`, `f`, `key`, `read` and `shape` hold numbers from the matching
    interner. `log_index` holds NULL for none, and OTHER for one that is negative or huge."""

    def __init__(self, length: int) -> None:
        self.log_index = np.empty(length, np.int64)
        self.index = np.empty(length, np.int64)
        self.time = np.empty(length, np.int64)
        self.type = np.empty(length, np.int8)
        self.process, self.processes = np.empty(length, np.int32), Interner()
        self.f, self.fs = np.empty(length, np.int32), Interner()
        self.key, self.keys = np.empty(length, np.int32), Interner()
        self.read, self.reads = np.empty(length, np.int32), Interner(None)
        self.shape, self.shapes = np.empty(length, np.int32), Interner()
        self.values, self.actuals = Values(length), Values(length)

    @classmethod
    def of(cls, events: Sequence[Event]) -> EventColumns:
        columns = cls(len(events))
        for start in range(0, len(events), CHUNK_EVENTS):
            columns.put(start, events[start : start + CHUNK_EVENTS])
        return columns

    def put(self, start: int, events: Sequence[Event]) -> None:
        """Stores events in consecutive rows. Comprehensions read their fields faster than `attrgetter`."""
        rows = slice(start, start + len(events))
        self.index[rows] = _column([event.index for event in events])
        self.time[rows] = _column([event.time for event in events])
        self.log_index[rows] = _scalars([event.log_index for event in events])
        self.process[rows] = self.processes.numbers([event.process for event in events])
        self.key[rows] = self.keys.numbers([event.key for event in events])
        self.values.put(np.arange(rows.start, rows.stop), [event.value for event in events])
        self._put_shapes(rows, events)

    def _put_shapes(self, rows: slice, events: Sequence[Event]) -> None:
        """Stores the shapes, and the fields that follow from them. There are few, so each is converted once."""
        own_shapes = Interner()
        shape = own_shapes.numbers(shapes_of(events))
        distinct: list[Any] = own_shapes.all()
        types, fs, reads, has_actual, *_ = zip(*distinct, strict=True)
        self.shape[rows] = self.shapes.numbers(distinct)[shape]
        self.type[rows] = codes(types, len(types))[shape]
        self.f[rows] = self.fs.numbers(fs)[shape]
        self.read[rows] = self.reads.numbers(reads)[shape]
        with_actual = np.flatnonzero(np.array(has_actual)[shape])
        self.actuals.put(rows.start + with_actual, [events[i].actual for i in with_actual.tolist()])


def shapes_of(events: Iterable[Event]) -> list[tuple[Any, ...]]:
    """Returns each event's shape (selection.py). `_put_shapes` reads the first four fields."""
    unset = msgspec.UNSET
    return [
        (
            event.type,
            event.f,
            event.read,
            event.actual is not unset,
            event.value is None,
            event.log_index is None,
            event.node,
            event.served_by,
            event.error,
            event.refused,
            event.final,
            event.probe,
        )
        for event in events
    ]


def codes(types: Iterable[EventType], length: int) -> Column:
    """Converts event types to column codes."""
    types_by_code = (EventType.INVOKE, EventType.OK, EventType.FAIL, EventType.INFO)
    return np.frombuffer(bytes(map(types_by_code.index, types)), np.uint8, length).astype(np.int64)
