"""Columnar storage for the events of a large history.

Keeping millions of `Event` objects costs a gigabyte and more time than checking them. Instead, msgspec decodes the file
in chunks, the fields that checkers need are copied into numpy arrays, and the objects are discarded. An event is
decoded again from its line when it is accessed.

`LazyEvents` is that list of events. Its `EventColumns` hold the arrays. An `Interner` turns the names of processes,
operations and keys into numbers, and `Values` stores JSON values. This code runs for every event, so it favors speed.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from functools import partial
from itertools import chain, count
from struct import Struct
from typing import Any, Final, overload

import msgspec
import numpy as np
import numpy.typing as npt

from raftstorm.checkers.events import Event, EventType

Column = npt.NDArray[np.int64]
Mask = npt.NDArray[np.bool_]

CHUNK_BYTES: Final = 1 << 17
"""Small enough for the objects of one chunk to stay in the CPU cache."""

INVOKE, OK, FAIL, INFO = range(4)
"""The codes of event types."""
NULL, SCALAR, ABSENT, OTHER = range(-(2**63), -(2**63) + 4)
"""Markers in a column of values, below all real numbers: null, "not a pair", a missing field, and any other value."""
_BULKY: Final = ("send", "poll")
"""The operations whose values are not worth keeping: they are large, and no checker reads them from the columns."""


class _StrictEvent(Event, forbid_unknown_fields=True, frozen=True, gc=False):
    """An event type that rejects unknown fields, so that decoding detects them at no extra cost."""


_decoder = msgspec.json.Decoder(Event)
_strict_decoder = msgspec.json.Decoder(_StrictEvent)
_field_decoder = msgspec.json.Decoder(dict[str, msgspec.Raw])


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

    `type` holds INVOKE, OK, FAIL or INFO. `process`, `f`, `key` and `read` hold numbers from the matching interner."""

    def __init__(self, length: int) -> None:
        self.index = np.empty(length, np.int64)
        self.time = np.empty(length, np.int64)
        self.type = np.empty(length, np.int8)
        self.process, self.processes = np.empty(length, np.int32), Interner()
        self.f, self.fs = np.empty(length, np.int32), Interner()
        self.key, self.keys = np.empty(length, np.int64), Interner()
        self.read, self.reads = np.empty(length, np.int32), Interner(None)
        self.values, self.actuals = Values(length), Values(length)

    @classmethod
    def of(cls, events: Sequence[Event]) -> EventColumns:
        columns = cls(len(events))
        columns.put(0, events)
        return columns

    def put(self, start: int, events: Sequence[Event]) -> None:
        """Stores events in consecutive rows. Comprehensions read their fields faster than `attrgetter`."""
        rows = slice(start, start + len(events))
        self.index[rows] = _column([event.index for event in events])
        self.time[rows] = _column([event.time for event in events])
        self.process[rows] = self.processes.numbers([event.process for event in events])
        self.key[rows] = self.keys.numbers([event.key for event in events])
        self.values.put(np.arange(rows.start, rows.stop), [event.value for event in events])
        self._put_repetitive_fields(rows, events)

    def _put_repetitive_fields(self, rows: slice, events: Sequence[Event]) -> None:
        """Stores `type`, `f`, `read` and `actual`. The first three have few combinations, so each is converted once."""
        if not events:
            return
        ids: defaultdict[Any, int] = defaultdict(count().__next__)  # gives each new combination the next number
        unset = msgspec.UNSET
        combination = _column([ids[event.type, event.f, event.read, event.actual is not unset] for event in events])
        types, fs, reads, has_actual = zip(*ids, strict=True)  # each is indexed by the id of a combination
        self.type[rows] = codes(types, len(types))[combination]
        self.f[rows] = self.fs.numbers(fs)[combination]
        self.read[rows] = self.reads.numbers(reads)[combination]
        with_actual = np.flatnonzero(np.array(has_actual)[combination])
        self.actuals.put(rows.start + with_actual, [events[i].actual for i in with_actual.tolist()])


def codes(types: Iterable[EventType], length: int) -> Column:
    """Converts event types to column codes."""
    types_by_code = (EventType.INVOKE, EventType.OK, EventType.FAIL, EventType.INFO)
    return np.frombuffer(bytes(map(types_by_code.index, types)), np.uint8, length).astype(np.int64)


class LazyEvents(Sequence[Event]):
    """A list of events that decodes each one from its JSON line on access."""

    def __init__(self, data: bytes, starts: Column, columns: EventColumns) -> None:
        """Wraps the raw lines. `starts` holds the offset of each line, followed by the end of the last one."""
        self._data = data
        self._starts = starts
        self._cache: list[Event] | None = None
        self.columns = columns
        columns.values.load = partial(_decode_value, data, starts)  # a method of self would make a reference cycle
        self.unknown_fields: set[str] = set()

    @classmethod
    def decoded(cls, data: bytes, end: int) -> LazyEvents | None:
        """Decodes the lines before offset `end`.

        Returns None if a line is blank or out of sequence, and raises if one is malformed.
        """
        chunks = [(begin, memoryview(data)[begin:stop]) for begin, stop in _chunks(data, end)]
        line_ends = [begin + _line_ends(chunk) for begin, chunk in chunks]
        length = sum(map(len, line_ends))
        lazy = cls(data, np.concatenate([[0], *line_ends]), EventColumns(length))
        row = 0
        for (_, chunk), lines in zip(chunks, line_ends, strict=True):
            events = lazy._decode_chunk(chunk)
            if len(events) != len(lines):  # the decoder skips blank lines
                return None
            lazy.columns.put(row, events)
            lazy._forget_bulky_values(row, row + len(events))
            row += len(events)
        is_in_sequence = np.array_equal(lazy.columns.index, np.arange(length))
        return lazy if is_in_sequence else None

    def _forget_bulky_values(self, first_row: int, end_row: int) -> None:
        if bulky := self.columns.fs.known(_BULKY):
            is_bulky = np.isin(self.columns.f[first_row:end_row], bulky)
            self.columns.values.forget(first_row + np.flatnonzero(is_bulky))

    def _decode_chunk(self, chunk: memoryview) -> Sequence[Event]:
        """Decodes lines, and notes the names of their unknown fields."""
        try:
            return _strict_decoder.decode_lines(chunk)
        except msgspec.ValidationError:
            events = _decoder.decode_lines(chunk)
        self.unknown_fields.update(*_field_decoder.decode_lines(chunk))
        self.unknown_fields.difference_update(Event.__struct_fields__)
        return events

    def whole(self) -> list[Event]:
        """Decodes all events and caches them."""
        if self._cache is None:
            self._cache = _decoder.decode_lines(memoryview(self._data)[: self._starts[-1]])
        return self._cache

    def for_process(self, process: int | str) -> Iterator[Event]:
        numbers = self.columns.processes.known([process])
        return map(self.__getitem__, np.flatnonzero(np.isin(self.columns.process, numbers)).tolist())

    def longer_than(self, size_bytes: int) -> Iterator[Event]:
        """Yields the events with a non-numeric value whose lines exceed the given size."""
        rows = (np.diff(self._starts) > size_bytes) & (self.columns.values.first == OTHER)
        return map(self.__getitem__, np.flatnonzero(rows).tolist())

    def __len__(self) -> int:
        return len(self.columns.index)

    def __iter__(self) -> Iterator[Event]:
        return iter(self._cache) if self._cache is not None else self._iterate()

    def _iterate(self) -> Iterator[Event]:
        """Yields the events, decoding the first few individually because many callers stop early."""
        yield from map(self._event, range(min(len(self), 100)))
        yield from self.whole()[100:]

    @overload
    def __getitem__(self, at: int) -> Event: ...

    @overload
    def __getitem__(self, at: slice) -> list[Event]: ...

    def __getitem__(self, at: int | slice) -> Event | list[Event]:
        if isinstance(at, slice) or self._cache is not None:
            return self.whole()[at]
        return self._event(range(len(self))[at])  # the range resolves a negative index, and raises IndexError

    def _event(self, at: int) -> Event:
        return _decoder.decode(memoryview(self._data)[self._starts[at] : self._starts[at + 1]])

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Sequence) and len(self) == len(other) and self.whole() == list(other)

    __hash__ = None  # type: ignore[assignment]


def _decode_value(data: bytes, starts: Column, at: int) -> Any:
    return _decoder.decode(memoryview(data)[starts[at] : starts[at + 1]]).value


def _line_ends(chunk: memoryview) -> Column:
    """Returns the offset after each line. The last line need not end with a newline."""
    newlines = np.flatnonzero(np.frombuffer(chunk, np.uint8)[:-1] == ord("\n"))
    return np.append(newlines + 1, len(chunk))


def _chunks(data: bytes, end: int) -> Iterator[tuple[int, int]]:
    """Yields byte ranges of about CHUNK_BYTES that end at line boundaries."""
    begin = 0
    while begin < end:
        newline = data.find(b"\n", begin + CHUNK_BYTES, end)
        stop = end if newline < 0 else newline + 1
        yield begin, stop
        begin = stop
