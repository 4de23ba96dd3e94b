"""Histories: reading history.jsonl, and pairing invocations with their completions."""

from __future__ import annotations

import codecs
import contextlib
import gc
import io
import struct
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import islice
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from raftstorm.checkers.errors import HistoryError, describe_validation_error
from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.checkers.operations.operation import PENDING, READS, Operation, Table, is_irregular, operation
from raftstorm.checkers.operations.selection import matching

if TYPE_CHECKING:
    from raftstorm.checkers.operations.lazy_events import Bytes, LazyEvents

__all__ = ["LONG", "PENDING", "READS", "History", "HistoryError", "Operation", "decode", "encode", "pair"]


LONG: Final = 2_000
"""The number of events from which pairing in columns is faster."""
LARGE_BYTES: Final = 1 << 22
"""The file size from which events are decoded lazily and garbage collection is paused."""
STREAMED_BYTES: Final = 1 << 26
"""The size from which a stored run's events stay in their file. The report of a shorter run needs all of them."""
TAIL_BYTES: Final = 1 << 20
"""How much of a large file is searched for its last complete line. A longer line costs only the lazy decoding."""


@dataclass(frozen=True)
class Rival:
    """Another plausible reading of a file, that is, another way to interpret it. It must give the same verdict."""

    read: Callable[[], History]
    advice: str
    """The reason for the unknown verdict if it does not."""
    lenient: bool
    """True if it is valid whenever the first reading is."""


class Option(NamedTuple):
    """One way to settle a choice."""

    entries: tuple[str, ...]
    """The entries of --map that select it."""
    meaning: str
    """A clause that says when it is the right one."""
    lenient: bool = False
    """True if a pass with the choice's first option stands, so that this one is tried only to explain an anomaly."""
    likeliest: bool = False
    """True if the data favors this option, so that it is moved to the front."""


class Choice(NamedTuple):
    """Something that a file leaves open, with the likeliest option first."""

    subject: str
    options: Sequence[Option]


class Readings(NamedTuple):
    """The other ways to read a file (see readings.py)."""

    choices: Sequence[Choice]
    read: Callable[[Sequence[str]], History]
    """Reads the file with further entries of --map."""
    option: Callable[..., str]
    """Returns the user's --map option with further entries."""
    zero: Any = None
    """0 or "", if reads return it although nothing wrote it. It then stands for a missing key."""


@dataclass(frozen=True)
class History:
    """The events of a run in recorded order."""

    events: Sequence[Event]
    cut: bool = False
    """The last line was incomplete (the recorder was killed while writing) and was left out."""
    open_line: int | None = None
    """The last line, if nothing shows that its last value is complete. A final 4 may be the start of 42."""
    lines: Sequence[int] = ()
    """The line number of each event. Empty if event i is on line i + 1."""
    timed: bool = True
    """Whether the times were recorded; otherwise the clock advances a millisecond for each event."""
    remark: str = ""
    """Notes for the user on how the file was interpreted."""
    ambiguous_nil: bool = False
    """True if the file does not say what a read of nil means (see catalog/nil_reads.py)."""
    conflicting_times: Sequence[int] = ()
    """The recorded timestamp of each event, if they contradict the order of the events (see timestamp_order.py)."""
    split_clients: Mapping[int, int] = field(default_factory=dict)
    """The same as `clients` if equal timestamps hide some client's order, and otherwise empty (timestamp_order.py)."""
    mapping: Mapping[str, list[str]] = field(default_factory=dict)
    """The entries of --map that describe how the file was read. Empty for history.jsonl."""
    doubt: str = ""
    """The reason why no verdict can be given, if the file has a field that was not understood."""
    rival: Rival | None = None
    unordered_line: int | None = None
    """The first line on which a drain or a transaction's read returns a set, whose elements have no order."""
    readings: Readings | None = None
    """Set for a file whose meaning is not defined by its format."""
    clients: Mapping[int, int] = field(default_factory=dict)
    """Process -> its client, for each process that was split off a client whose operations tie or overlap in time."""
    converted_nemesis: Mapping[int, Sequence[Event]] = field(default_factory=dict)
    """By index, what `nemesis` has in place of an event. The migration of a stored run sets it."""

    def annotated(self, **fields: Any) -> History:
        """Returns a copy of the history with different metadata, reusing the operations that are already paired."""
        copy = replace(self, **fields)
        vars(copy).update(vars(self) | fields)  # copies the values of the cached properties too
        return copy

    def with_remark(self, *sentences: str) -> History:
        return self.annotated(remark=" ".join(filter(None, (self.remark, *sentences))))

    def with_events(self, replacements: Iterable[Event]) -> History:
        """Returns a copy in which the given events replace those with the same index."""
        by_index = {event.index: event for event in replacements}
        return replace(self, events=[by_index.get(event.index, event) for event in self.events]) if by_index else self

    def restricted(self, is_selected: Callable[[Operation], bool]) -> History:
        """Returns the selected operations and the nemesis's events. Event indexes do not change."""
        return self.with_only(matching(self.operations, is_selected))

    def with_only(self, operations: Sequence[Operation]) -> History:
        """Returns the history of some of this one's operations, with the nemesis's events."""
        if len(operations) == len(self.operations):
            return self
        if not isinstance(operations, Table) or 2 * len(operations) < LONG:
            return replace(self, events=_merged_events(operations, self._stored_nemesis))
        history = replace(self, events=_EventsOfTable(operations, self._stored_nemesis))
        vars(history).update(operations=operations, _stored_nemesis=self._stored_nemesis)  # fills cached properties
        return history

    def stream(self, *, without: Collection[str] = ()) -> Iterator[Event]:
        """Yields the events for a single pass. Unlike iterating over `events`, this keeps none that are in a file.

        It skips the clients' operations that have one of the names in `without`."""
        if (lazy := as_lazy_events(self.events)) is not None:
            return lazy.stream(without)
        return (event for event in self.events if event.f not in without or event.process == NEMESIS)

    def line_of(self, index: int) -> int:
        """Returns an event's line number, counted from 1."""
        return self.lines[index] if self.lines else index + 1

    @cached_property
    def operations(self) -> Sequence[Operation]:
        """Client operations in order of invocation. Raises HistoryError if pairing fails."""
        if len(self.events) >= LONG:
            from raftstorm.checkers.operations.operation_columns import Operations, PairingError  # imports numpy

            with contextlib.suppress(PairingError):
                return Operations.paired(self.events)
        try:
            return tuple(pair(self.events))
        except HistoryError as error:
            raise HistoryError(self.line_of(error.line - 1), error.reason) from None

    @cached_property
    def functions(self) -> frozenset[str]:
        """The names of the client operations."""
        operations = self.operations
        return frozenset(operations.functions() if isinstance(operations, Table) else (op.f for op in operations))

    @cached_property
    def irregular_operations(self) -> Sequence[Operation]:
        """The operations for which `is_irregular` holds, found without creating the others."""
        operations = self.operations
        return [*(operations.irregular() if isinstance(operations, Table) else filter(is_irregular, operations))]

    @cached_property
    def nemesis(self) -> Sequence[Event]:
        return tuple(
            each for event in self._stored_nemesis for each in self.converted_nemesis.get(event.index, (event,))
        )

    @cached_property
    def _stored_nemesis(self) -> Sequence[Event]:
        if (lazy := as_lazy_events(self.events)) is not None:
            return lazy.for_process(NEMESIS)
        return [event for event in self.events if event.process == NEMESIS]

    @cached_property
    def read_modes(self) -> Collection[str]:
        """The read modes that occur in the history."""
        if (lazy := as_lazy_events(self.events)) is not None:
            return {mode for mode in lazy.columns.reads.all() if isinstance(mode, str)}
        return {event.read for event in self.events if event.read is not None}


def _merged_events(operations: Iterable[Operation], nemesis: Iterable[Event]) -> list[Event]:
    events = list(nemesis)
    for op in operations:
        events += (op.invoke,) if op.completion is None else (op.invoke, op.completion)
    events.sort(key=attrgetter("index"))
    return events


class _EventsOfTable(Sequence[Event]):
    """The events of a part of a long history. They are listed on first use, since most checkers never ask for them."""

    def __init__(self, operations: Table, nemesis: Sequence[Event]) -> None:
        self._operations = operations
        self._nemesis = nemesis

    @cached_property
    def _events(self) -> list[Event]:
        return _merged_events(self._operations, self._nemesis)

    def __len__(self) -> int:
        return len(self._events)

    def __iter__(self) -> Iterator[Event]:
        return iter(self._events)

    def __getitem__(self, at: Any) -> Any:
        return self._events[at]


def as_lazy_events(events: Sequence[Event]) -> LazyEvents | None:
    """Returns the events if they are stored in columns, otherwise None."""
    if isinstance(events, list | tuple):
        return None
    from raftstorm.checkers.operations.lazy_events import LazyEvents

    return events if isinstance(events, LazyEvents) else None


_MALFORMED: Final = (msgspec.MsgspecError, UnicodeDecodeError, RecursionError, struct.error)
_decoder = msgspec.json.Decoder(Event)
_lax_decoder = msgspec.json.Decoder(Event, strict=False)
_encoder = msgspec.json.Encoder()


def encode(event: Event) -> bytes:
    """Encodes one line of history.jsonl, including its newline."""
    return _encoder.encode(event) + b"\n"


def decode(data: bytes) -> History:
    """Parses history.jsonl. Drops a truncated last line (see `History.cut`); other bad lines raise HistoryError."""
    return _decode(data, _decode_lazily if len(data) >= LARGE_BYTES else _decode_bulk)


def _decode(data: bytes, decode_all: Callable[[bytes, int], Sequence[Event] | None]) -> History:
    data = data.removeprefix(codecs.BOM_UTF8)
    end, cut = complete_lines(data)
    lines: Sequence[int] = ()
    events = decode_all(data, end)
    if events is None:
        events, lines = _decode_by_line(data[:end])
    reject_null_padding(events, lines)
    return History(events, cut=cut, lines=lines)


def decode_stored(data: Bytes) -> History:
    """Like `decode`, but never holds all the lines of a large history, and reads those that it needs again."""
    if len(data) >= STREAMED_BYTES:
        tail_start = max(0, len(data) - TAIL_BYTES)
        end, cut = complete_lines(data[tail_start:])
        if (events := _decode_lazily(data, tail_start + end)) is not None:
            reject_null_padding(events, ())
            return History(events, cut=cut)
    return _decode(data[:], _decode_bulk)  # which tolerates or explains what is unusual about the file


def _decode_lazily(data: Bytes, end: int) -> Sequence[Event] | None:
    """Like `_decode_bulk`, but into columns."""
    from raftstorm.checkers.operations.lazy_events import LazyEvents

    try:
        with paused_gc():
            return LazyEvents.decoded(data, end)
    except _MALFORMED:
        return None


def _decode_bulk(data: bytes, end: int) -> Sequence[Event] | None:
    """Decodes in bulk. Returns None for blank or invalid lines, whose numbers this path cannot report."""
    try:
        events = _decoder.decode_lines(memoryview(data)[:end])
    except _MALFORMED:
        return None
    line_count = data.count(b"\n", 0, end) + 1 if end else 0
    return events if len(events) == line_count and all(event.index == at for at, event in enumerate(events)) else None


def complete_lines(data: bytes) -> tuple[int, bool]:
    """Returns the offset at which the last complete line ends, and whether a truncated line follows."""
    end = _strip_end(data, len(data))
    last = data.rfind(b"\n", 0, end) + 1
    if end == last or b"\n" in data[end:]:
        return end, False
    try:
        msgspec.json.decode(data[last:end])  # a truncated object never parses
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
        return _strip_end(data, last), True
    return end, False


def _strip_end(data: bytes, end: int) -> int:
    """Returns the offset of the white space that precedes `end`. It copies only pieces, since the data may be large."""
    while end:
        start = max(0, end - TAIL_BYTES)
        if piece := data[start:end].rstrip(b" \t\r\n"):
            return start + len(piece)
        end = start
    return 0


@contextlib.contextmanager
def paused_gc() -> Iterator[None]:
    """Pauses garbage collection, which would take half the time while millions of objects are created.

    Afterwards all objects move to the oldest generation, including any garbage, so do not use this for small histories.
    """
    was_on = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if gc.get_freeze_count() == 0:  # otherwise `unfreeze` would undo the program's own freeze
            gc.freeze()
            gc.unfreeze()
        if was_on:
            gc.enable()


def _decode_by_line(data: bytes) -> tuple[list[Event], Sequence[int]]:
    """Returns the events, and their line numbers if some lines are blank. Accepts integers written as 1000000.0."""
    events: list[Event] = []
    lines: list[int] = []
    for number, line in enumerate(io.BytesIO(data), start=1):
        if not line.strip():
            continue
        event = _decode_event(number, line)
        if event.index != len(events):
            raise HistoryError(number, f"index {event.index} should be {len(events)}")
        events.append(event)
        lines.append(number)
    has_blank_lines = bool(lines) and lines[-1] != len(lines)
    return events, (lines if has_blank_lines else ())


def _decode_event(number: int, line: bytes) -> Event:
    try:
        return _decoder.decode(line)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        with contextlib.suppress(msgspec.MsgspecError, UnicodeDecodeError):
            return _lax_decoder.decode(line)
        raise HistoryError(number, f"not an event: {describe_validation_error(error)}") from error
    except RecursionError:
        raise HistoryError(number, "not an event: brackets are nested too deeply") from None


def reject_null_padding(events: Sequence[Event], lines: Sequence[int]) -> None:
    """Rejects a file that fills unused `actual` fields with null, since every cas would appear to have seen null."""
    # Only a successful event needs `actual`. If no other event among the first 100 has it, there is no padding.
    if all(event.actual is msgspec.UNSET or event.type is EventType.OK for event in islice(events, 100)):
        return
    for event in events:
        if event.f == "cas" and event.type is EventType.OK and event.actual is None:
            why = "'actual' is null on other events too, so it is unclear whether this cas matched: omit null fields"
            raise HistoryError(lines[event.index] if lines else event.index + 1, why)


def pair(events: Iterable[Event]) -> Iterator[Operation]:
    """Pairs invocations with completions, in order of invocation. Skips nemesis events."""
    completions: list[Event | None] = []
    invokes: list[Event] = []
    open_at: dict[int, int] = {}
    """Process -> the position of its open invocation in `invokes`."""
    invoke = EventType.INVOKE
    for event in events:
        process = event.process
        if not isinstance(process, int):
            _check_nemesis(event)
        elif event.type is invoke:
            if process in open_at:
                raise HistoryError(
                    event.index + 1, f"process {process} invokes a new operation before its previous one completed"
                )
            open_at[process] = len(invokes)
            invokes.append(event)
            completions.append(None)
        else:
            at = open_at.pop(process, None)
            if at is None:
                raise HistoryError(event.index + 1, f"process {process} completes an operation that it never invoked")
            _check_pair(invokes[at], event)
            completions[at] = event
    return map(operation, invokes, completions)


def _check_nemesis(event: Event) -> None:
    if event.process != NEMESIS:
        raise HistoryError(event.index + 1, f"process {event.process!r} is neither a number nor {NEMESIS!r}")


def _check_pair(invoke: Event, completion: Event) -> None:
    if invoke.f != completion.f or invoke.key != completion.key:
        began, ended = f"{invoke.f} of {invoke.key}", f"{completion.f} of {completion.key}"
        raise HistoryError(completion.index + 1, f"process {invoke.process} completes {ended}, not its {began}")
