"""The events of a large history, which stay in their JSON lines until someone asks for them.

Keeping millions of `Event` objects costs a gigabyte. Instead, msgspec decodes the lines once, in chunks. The fields
that checkers need are copied into columns (event_columns.py), and the objects are discarded. An event that is accessed
later is decoded again and kept, so each line has at most one object. Only `stream` keeps nothing.

The lines are in memory, or in the file of a stored run. Such a file only grows, so its offsets stay valid.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Iterator, Sequence
from functools import partial
from itertools import chain, pairwise, repeat
from operator import attrgetter
from typing import Any, Final, Protocol, overload

import msgspec
import numpy as np
from msgspec.structs import force_setattr

from raftstorm.checkers.events import NEMESIS, Event, EventWithRequests
from raftstorm.checkers.operations.event_columns import OTHER, Column, EventColumns

CHUNK_BYTES: Final = 1 << 18
"""Small enough for the objects of one chunk to stay in the CPU cache."""
_FIRST_FEW: Final = 100
_BULKY: Final = ("send", "poll")
"""The operations whose values are not worth keeping: they are large, and no checker reads them from the columns."""
_NAMES: Final = ("f", "key", "node", "session", "read")
"""The fields that repeat a few strings. Sharing these halves the memory of an event."""


class _StrictEvent(Event, forbid_unknown_fields=True, frozen=True, gc=False):
    """An event type that rejects unknown fields, so that decoding detects them at no extra cost."""

    forms: msgspec.Raw = msgspec.Raw()
    requests: msgspec.Raw = msgspec.Raw()


_decoder = msgspec.json.Decoder(Event)
_strict_decoder = msgspec.json.Decoder(_StrictEvent)
_field_decoder = msgspec.json.Decoder(dict[str, msgspec.Raw])


class Bytes(Protocol):
    """Bytes, or something that reads them on demand."""

    def __len__(self) -> int: ...

    def __getitem__(self, part: slice, /) -> bytes: ...


class _Lines:
    """The lines of `data` before the offset `end`. The last one need not end with a newline."""

    def __init__(self, data: Bytes, end: int) -> None:
        self._data = data
        blocks = pairwise([*range(0, end - 1, CHUNK_BYTES), end - 1])
        later_starts = [begin + _newlines(data[begin:stop]) + 1 for begin, stop in blocks]
        self.starts: Column = np.concatenate([[0], *later_starts, [end]]) if end else np.zeros(1, np.int64)
        """The offset of each line, followed by the end of the last one."""

    def __len__(self) -> int:
        return len(self.starts) - 1

    def text(self, first: int, last: int) -> bytes:
        """Returns a run of consecutive lines."""
        return self._data[self.starts[first] : self.starts[last + 1]]

    def chunks(self, rows: Column) -> list[Column]:
        """Splits ascending rows into parts that span about CHUNK_BYTES."""
        block = self.starts[rows] // CHUNK_BYTES
        return np.split(rows, np.flatnonzero(np.diff(block)) + 1) if len(rows) else []

    def decode(self, chunk: Column) -> list[Event]:
        text = self.text(chunk[0], chunk[-1])
        offset = self.starts[chunk[0]]
        begins = (self.starts[chunk] - offset).tolist()
        ends = (self.starts[chunk + 1] - offset).tolist()
        return [_decoder.decode(text[begin:end]) for begin, end in zip(begins, ends, strict=True)]


def _newlines(text: bytes) -> Column:
    return np.flatnonzero(np.frombuffer(text, np.uint8) == ord("\n"))


def _decode_value(lines: _Lines, row: int) -> Any:
    return _decoder.decode(lines.text(row, row)).value


class LazyEvents(Sequence[Event]):
    """A list of events that decodes each one from its JSON line on first access."""

    def __init__(self, lines: _Lines) -> None:
        self._lines = lines
        self._events = np.empty(len(lines), object)
        self._is_kept = np.zeros(len(lines), np.bool_)
        self._shared_names: dict[str | None, str | None] = {}
        self.columns = EventColumns(len(lines))
        self.columns.values.load = partial(_decode_value, lines)  # a method of self would make a reference cycle
        self.unknown_fields: set[str] = set()

    @classmethod
    def decoded(cls, data: Bytes, end: int) -> LazyEvents | None:
        """Decodes the lines before offset `end`.

        Returns None if a line is blank or out of sequence, and raises if one is malformed.
        """
        lines = _Lines(data, end)
        lazy = cls(lines)
        for chunk in lines.chunks(np.arange(len(lines))):
            events = lazy._decode_strictly(lines.text(chunk[0], chunk[-1]))
            if len(events) != len(chunk):  # the decoder skips blank lines
                return None
            lazy.columns.put(int(chunk[0]), events)
            lazy._forget_bulky_values(chunk)
        is_in_sequence = np.array_equal(lazy.columns.index, np.arange(len(lines)))
        return lazy if is_in_sequence else None

    def _forget_bulky_values(self, rows: Column) -> None:
        if bulky := self.columns.fs.known(_BULKY):
            self.columns.values.forget(rows[np.isin(self.columns.f[rows], bulky)])

    def _decode_strictly(self, text: bytes) -> Sequence[Event]:
        """Decodes lines, and notes the names of their unknown fields."""
        try:
            return _strict_decoder.decode_lines(text)
        except msgspec.ValidationError:
            events = _decoder.decode_lines(text)
        self.unknown_fields.update(*_field_decoder.decode_lines(text))
        self.unknown_fields.difference_update(EventWithRequests.__struct_fields__)
        return events

    def at(self, rows: Column) -> list[Event]:
        """Returns the events of these distinct rows. This is much faster than accessing them one by one."""
        for chunk in self._lines.chunks(np.sort(rows[~self._is_kept[rows]])):
            events = self._lines.decode(chunk)
            self._share_objects(chunk, events)
            self._events[chunk] = np.fromiter(events, object, len(events))
            self._is_kept[chunk] = True
        found: list[Event] = self._events[rows].tolist()
        return found

    def _share_objects(self, rows: Column, events: Sequence[Event]) -> None:
        """Makes new events use the names that earlier ones have, and the values that the columns hold."""
        for field in _NAMES:
            names = [*map(attrgetter(field), events)]
            shared = map(self._shared_names.setdefault, names, names)
            deque(map(force_setattr, events, repeat(field), shared), maxlen=0)  # a loop takes twice as long
        for position, value in self.columns.values.held_objects(rows):
            force_setattr(events[position], "value", value)

    def stream(self, without: Collection[str]) -> Iterator[Event]:
        """Implements `History.stream`."""
        is_skipped = np.isin(self.columns.f, self.columns.fs.known(without))
        is_skipped &= ~np.isin(self.columns.process, self.columns.processes.known([NEMESIS]))
        return chain.from_iterable(map(self._passing_events, self._lines.chunks(np.flatnonzero(~is_skipped))))

    def _passing_events(self, chunk: Column) -> list[Event]:
        if self._is_kept[chunk].all():
            return self.at(chunk)
        has_gaps = chunk[-1] - chunk[0] >= len(chunk)
        if has_gaps:
            return self._lines.decode(chunk)
        return _decoder.decode_lines(self._lines.text(chunk[0], chunk[-1]))

    def for_process(self, process: int | str) -> list[Event]:
        numbers = self.columns.processes.known([process])
        return self.at(np.flatnonzero(np.isin(self.columns.process, numbers)))

    def longer_than(self, size_bytes: int) -> Iterator[Event]:
        """Yields the events with a non-numeric value whose lines exceed the given size, without keeping them."""
        rows = np.flatnonzero((np.diff(self._lines.starts) > size_bytes) & (self.columns.values.first == OTHER))
        return chain.from_iterable(map(self._lines.decode, self._lines.chunks(rows)))

    def __len__(self) -> int:
        return len(self._lines)

    def __iter__(self) -> Iterator[Event]:
        """Decodes the first few events separately, because many callers stop early."""
        return chain.from_iterable(map(self.__getitem__, [slice(_FIRST_FEW), slice(_FIRST_FEW, None)]))

    @overload
    def __getitem__(self, at: int) -> Event: ...

    @overload
    def __getitem__(self, at: slice) -> list[Event]: ...

    def __getitem__(self, at: int | slice) -> Event | list[Event]:
        if isinstance(at, slice):
            return self.at(np.arange(*at.indices(len(self))))
        row = range(len(self))[at]  # the range resolves a negative index, and raises IndexError
        if not self._is_kept[row]:
            self._events[row] = _decoder.decode(self._lines.text(row, row))
            self._is_kept[row] = True
        event: Event = self._events[row]
        return event

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Sequence) and len(self) == len(other) and list(self) == list(other)

    __hash__ = None  # type: ignore[assignment]
