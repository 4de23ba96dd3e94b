"""Validates records and converts them to the events of a history.

Events are numbered from 0, whatever the file's own indexes are. If some event has no timestamp, the clock shown to
users advances one millisecond per event.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import accumulate
from operator import attrgetter
from types import NoneType
from typing import Any, Final, TypedDict, Unpack

import msgspec

from raftstorm.checkers.catalog.nil_reads import apply_nil_meaning
from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.checkers.formats.edn_values import as_json, as_text, name_of
from raftstorm.checkers.formats.field_map import FieldMap, MapOption
from raftstorm.checkers.formats.independent_keys import extract_keys
from raftstorm.checkers.formats.micro_operations import TRANSACTION, is_transaction, normalize_transactions
from raftstorm.checkers.formats.process_numbers import number_processes, with_processes
from raftstorm.checkers.formats.records import FINAL_READ, RETURNING, Record
from raftstorm.checkers.formats.table import short_repr
from raftstorm.checkers.history import READS, History, HistoryError, reject_null_padding
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.timestamp_order import note_backward_times

EVENT_NS: Final = 1_000_000
TYPES: Final[dict[str | None, EventType]] = {str(type_): type_ for type_ in EventType}
_INVOKE, _OK = EventType.INVOKE, EventType.OK  # looking up a member for each event is slow
NO_OPERATIONS: Final = "the history has no client operations"
_PLAIN: Final = frozenset((NoneType, int, str))
_WRITING: Final = frozenset(("write", "put", "append", "add", "enqueue", "push"))


class ReadOptions(TypedDict, total=False):
    map: MapOption | None
    """The meanings of fields and values that are not recognized (see field_map.py)."""
    order: str | None
    """The order to use if lines and timestamps conflict: "lines" or "time". None checks both."""
    ignore_nil_reads: bool | None
    """True if a read of nil has no recorded result, False if nil is a value. None leaves it to the file."""
    keyed: bool | None
    """Whether values are [key value] pairs. None infers it from the events."""
    elle_conventions: bool
    """False prevents transactions from being read with Elle's conventions."""
    strings: bool | None
    """Whether the numbers that a CSV file puts and gets are read as text. None infers it."""
    verbatim: bool
    """For custom models: do not rename operations, or look for keys or transactions inside values."""


def build_history(source: list[Record], **options: Unpack[ReadOptions]) -> History:
    """Moves a file's records into a history. Raises HistoryError if an event is invalid or unpaired."""
    records = with_processes(source)
    remark = number_processes(records)
    if options.get("verbatim"):
        records = extract_keys(records, bool(options.get("keyed")))
    else:
        records = normalize_transactions(extract_keys(records, options.get("keyed")))
    lines, recorded = [record.line for record in records], _recorded_times(records)
    timed = all(record.time is not None or record.process == NEMESIS for record in records)
    times = accumulate(recorded, max) if timed else range(0, len(records) * EVENT_NS, EVENT_NS)
    builder = _EventBuilder()
    source[:] = records[::-1]  # popping frees each record as soon as its event exists
    events = [builder.event(index, source.pop(), time) for index, time in enumerate(times)]
    reject_null_padding(events, lines)
    history = History(events, lines=lines, timed=timed, remark=remark, unordered_line=builder.unordered_line)
    if recorded != sorted(recorded):
        history = note_backward_times(history, recorded)
    return apply_nil_meaning(history, options.get("ignore_nil_reads"))


class _EventBuilder:
    def __init__(self) -> None:
        self._open: dict[int | str, Event] = {}
        self._keys: dict[str, Any] = {}
        self.unordered_line: int | None = None

    def event(self, index: int, record: Record, time: int) -> Event:
        line, process, type_ = record.line, record.process, TYPES[record.type]
        invoke = self._open.pop(process, None)
        f = record.f or (invoke and invoke.f)
        if not f:
            raise HistoryError(line, "the event has no 'f' field")
        convert = _nemesis_value if process == NEMESIS else as_json
        event = Event(
            index=index,
            time=time,
            process=process,
            type=type_,
            f="read" if f == FINAL_READ else f,
            final=f == FINAL_READ,
            key=self._key(line, record.key) if record.key is not None else None if invoke is None else invoke.key,
            value=record.value if type(record.value) in _PLAIN else convert(line, record.value),
            error=None if record.error is None else name_of(line, record.error),
        )
        if record.extra:
            for name, each in record.extra.items():
                msgspec.structs.force_setattr(event, name, each if type(each) in _PLAIN else convert(line, each))
        if process == NEMESIS:
            return event
        if type_ is _INVOKE:
            if invoke is not None:
                raise HistoryError(line, f"process {process} invokes a new operation before its previous one completed")
            self._open[process] = event
        elif invoke is None or invoke.f != event.f:
            raise HistoryError(line, f"process {process} completes a {f} that it never invoked")
        elif invoke.key != event.key:
            raise HistoryError(
                line, f"process {process} invoked {f} on key {invoke.key} but completes it on {event.key}"
            )
        elif type_ is _OK:
            if f in (TRANSACTION, "drain") and _has_unordered_result(f, record):
                self.unordered_line = self.unordered_line or line
            if record.output is not None:
                return msgspec.structs.replace(event, value=_response(line, record.output, invoke.value, event.value))
        return event

    def _key(self, line: int, key: Any) -> str:
        if type(key) is str and type(self._keys.get(key)) is str:
            return key
        key = int(key) if type(key) is float and key.is_integer() else key
        name = str(key) if type(key) is int else name_of(line, key)
        known = self._keys.setdefault(name, key)
        if known is not key and (known != key or type(known) is not type(key)):
            raise HistoryError(line, f"the keys {key!r} and {known!r} differ but have the same name")
        return name


def _has_unordered_result(f: str, record: Record) -> bool:
    """Returns True if a drain or a transaction's read returned an EDN set of several elements."""
    result = record.value if record.output is None else record.output
    results = [step[-1] for step in result] if f == TRANSACTION and is_transaction(result) else [result]
    return any(type(each) is frozenset and len(each) > 1 for each in results)


def _response(line: int, output: Any, argument: Any, value: Any) -> Any:
    """Returns a completion's output. Raises HistoryError if its value is a different response."""
    output = as_json(line, output)
    if value is not None and canonical(value) not in (canonical(argument), canonical(output)):
        conflict = f"the output is {as_text(output)[:40]} and the value is {as_text(value)[:40]}"
        raise HistoryError(line, f"{conflict}: keep only the field that is the response")
    return output


def reject_unusable_values(history: History, mapping: FieldMap, unused: Sequence[str]) -> None:
    """Raises HistoryError if writes or reads have no values at all, or if one has numbers and the other their text."""
    first: dict[tuple[bool, type], Event] = {}
    samples = {
        (each.f, each.type, type(each.value)): each for each in reversed(history.events) if each.process != NEMESIS
    }
    for event in sorted(samples.values(), key=attrgetter("index")):
        is_read = event.f in RETURNING
        is_argument = event.f in _WRITING and (event.type is _INVOKE or "output" not in mapping.fields)
        if event.type is _OK if is_read else is_argument:
            first.setdefault((is_read, type(event.value)), event)
    written, read = ({kind for is_read, kind in first if is_read is wanted} for wanted in (False, True))
    elsewhere = unused or mapping.fields.keys().isdisjoint(("value", "output"))
    no_writes = written == {NoneType} and (elsewhere or history.ambiguous_nil)  # unless null is declared a value
    if no_writes or (read == {NoneType} and elsewhere):
        event = first[not no_writes, NoneType]
        where = f": map or ignore {', '.join(map(short_repr, sorted(unused)[:10]))} with --map" if unused else ""
        raise HistoryError(history.line_of(event.index), f"no {event.f} has a value{where}")
    # Recorders that number their events (ours and Jepsen) keep types, so there a changed type is an anomaly.
    if "index" not in mapping.fields and (written - {NoneType}, read - {NoneType}) in (({int}, {str}), ({str}, {int})):
        _reject_retyped_reads(history)


def _reject_retyped_reads(history: History) -> None:
    """Raises HistoryError at the first read that returns a written value, whose type is known to differ."""
    texts = {str(event.value) for event in history.events if event.f in ("write", "put")}
    for event in history.events:
        if event.f in READS and event.value is not None and str(event.value) in texts:
            why = f"{event.f} returns {as_text(event.value)[:40]}, which was written with another type"
            raise HistoryError(history.line_of(event.index), f"{why}: record both as numbers or both as strings")


def _recorded_times(records: Sequence[Record]) -> list[int]:
    """Returns each record's time. A record without a time inherits the previous record's."""
    times = [record.time for record in records if record.time is not None]
    if len(times) in (0, len(records)):
        return times
    return [times[max(0, seen - 1)] for seen in accumulate(int(record.time is not None) for record in records)]


def _nemesis_value(line: int, value: Any) -> Any:
    """Converts a nemesis event's value to JSON, falling back to text because the value is only displayed."""
    try:
        return as_json(line, value)
    except HistoryError:
        return repr(value)
