"""Validates records and converts them to the events of a history.

Events are numbered from 0, whatever the file's own indexes are. If some event has no timestamp, the clock shown to
users advances one millisecond per event.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import accumulate
from typing import Any, Final

import msgspec

from raftstorm.checkers.canonical_json import canonical
from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.checkers.formats.edn_values import as_json, as_text, name_of
from raftstorm.checkers.formats.records import (
    NATIVE_FIELDS,
    RESPONSE_FIELDS,
    SUCCESS_FIELDS,
    Record,
    short_repr,
    unused_fields,
    unused_fields_remark,
)
from raftstorm.checkers.formats.timestamps import to_nanoseconds
from raftstorm.checkers.history import History, HistoryError, reject_null_padding
from raftstorm.checkers.operation import QUERIES
from raftstorm.checkers.timestamp_order import note_backward_times

EVENT_NS: Final = 1_000_000
READ_MODES: Final = frozenset(("linearizable", "lease", "sequential", "stale"))
TYPES: Final = {str(type_): type_ for type_ in EventType}
FINAL_READ: Final = "final-read"
NO_OPERATIONS: Final = "the history has no client operations"
RETURNING: Final = frozenset((*QUERIES, FINAL_READ))
"""The operations that take no argument and return a value."""


class HistoryBuilder:
    def __init__(self, *, verbatim: bool = False) -> None:
        self._verbatim = verbatim
        self._open: dict[int | str, Event] = {}
        self._keys: dict[str, Any] = {}
        self._extra_fields: set[Any] = set()

    def history(self, records: Sequence[Record]) -> History:
        """Builds the history. Raises HistoryError if an event is invalid or unpaired, or if there are no operations."""
        lines = [record.line for record in records]
        if all(record.process == NEMESIS for record in records):
            raise HistoryError(lines[0] if lines else 1, NO_OPERATIONS)
        recorded = _recorded_times(records)
        timed = all(record.time is not None or record.process == NEMESIS for record in records)
        times = accumulate(recorded, max) if timed else range(0, len(records) * EVENT_NS, EVENT_NS)
        events = [*map(self._event, range(len(records)), records, times)]
        reject_null_padding(events, lines)
        self._reject_missing_values(events, records)
        history = History(events, lines=lines, timed=timed, remark=unused_fields_remark(self._extra_fields))
        return history if recorded == sorted(recorded) else note_backward_times(history, recorded)

    def _event(self, index: int, record: Record, time: int) -> Event:
        line, process, f = record.line, record.process, record.f
        type_ = TYPES.get(record.type) if isinstance(record.type, str) else None
        if type_ is None:
            raise HistoryError(line, f"type {short_repr(record.type)} is not one of {', '.join(TYPES)}")
        if not isinstance(f, str):
            raise HistoryError(line, f"'f' must be the name of an operation, not {short_repr(f)}")
        invoke = self._open.pop(process, None)
        event = Event(
            index=index,
            time=time,
            process=NEMESIS if process == NEMESIS else process,
            type=type_,
            f="read" if f == FINAL_READ else str(f),
            final=f == FINAL_READ,
            key=self._key(line, record.key) if record.key is not None else None if invoke is None else invoke.key,
            value=_nemesis_value(line, record.value) if process == NEMESIS else as_json(line, record.value),
            error=None if record.error is None else name_of(line, record.error),
            read=None if record.read is None else self._read_mode(record.read),
        )
        if record.extra:
            event = msgspec.structs.replace(event, **self._from_extra(line, record.extra, event, invoke))
        if process == NEMESIS:
            return event
        if type_ is EventType.INVOKE:
            if invoke is not None:
                raise HistoryError(line, f"process {process} invokes a new operation before its previous one completed")
            self._open[process] = event
        elif invoke is None or invoke.f != event.f:
            raise HistoryError(line, f"process {process} completes a {f} that it never invoked")
        elif invoke.key != event.key:
            raise HistoryError(
                line, f"process {process} invoked {f} on key {invoke.key} but completes it on {event.key}"
            )
        return event

    def _key(self, line: int, key: Any) -> str:
        key = int(key) if isinstance(key, float) and key.is_integer() else key
        name = name_of(line, key)
        known = self._keys.setdefault(name, key)
        if known is not key and (known != key or type(known) is not type(key)):
            raise HistoryError(line, f"the keys {key!r} and {known!r} differ but have the same name")
        return name

    def _read_mode(self, mode: Any) -> str | None:
        if isinstance(mode, str) and mode in READ_MODES:
            return str(mode)
        self._extra_fields.add("read")
        return None

    def _from_extra(self, line: int, extra: dict[Any, Any], event: Event, invoke: Event | None) -> dict[str, Any]:
        """Returns the event fields that a record's less common fields set."""
        fields = {name: value for name, value in extra.items() if type(value) is NATIVE_FIELDS.get(name)}
        if event.process == NEMESIS:
            return fields | {"evidence": _nemesis_value(line, extra.get("evidence"))}
        self._extra_fields.update(extra)
        if extra.get("final?") is True or extra.get("final") is True:
            fields["final"] = True
        if "actual" in extra:
            fields["actual"] = as_json(line, extra["actual"])
        if event.type is EventType.INVOKE and as_json(line, extra.get("input")) not in (None, event.value):
            raise HistoryError(line, "'input' and 'value' differ: keep only the one that is the argument")
        if event.type is EventType.OK and invoke is not None:
            fields["value"] = _response(line, extra, invoke.value, event)
        return fields

    def _reject_missing_values(self, events: Sequence[Event], records: Sequence[Record]) -> None:
        """Raises HistoryError if all reads or all writes lack a value, which suggests an unrecognized field name."""
        for functions, type_ in ((RETURNING, EventType.OK), (("write", "put", "add"), EventType.INVOKE)):
            if self._verbatim or any(event.f in functions and event.value is not None for event in events):
                continue
            for event, record in zip(events, records, strict=True):
                if event.f in functions and event.type is type_ and event.process != NEMESIS:
                    present = [name for name, value in (record.extra or {}).items() if value is not None]
                    if unused := unused_fields(present):
                        why = f"no {event.f} has a 'value': if it is in {unused}, rename that field, else remove it"
                        raise HistoryError(record.line, why)


def _response(line: int, extra: dict[Any, Any], argument: Any, completion: Event) -> Any:
    """Returns a completion's response, from whichever field holds it. Raises HistoryError if fields conflict."""
    responses = {name: as_json(line, extra[name]) for name in RESPONSE_FIELDS if extra.get(name) is not None}
    for name in SUCCESS_FIELDS:
        if extra.get(name) is False:
            if completion.f in RETURNING:
                raise HistoryError(
                    line, f"the type is ok but {name!r} is false: record a failed {completion.f} as fail"
                )
            responses[name] = False
    if completion.value is not None and canonical(completion.value) != canonical(argument):
        responses["value"] = completion.value
    if len({*map(canonical, responses.values())}) > 1:
        conflict = " and ".join(f"{name!r} is {as_text(value)[:40]}" for name, value in responses.items())
        raise HistoryError(line, f"{conflict}: keep only the field that is the response")
    return next(iter(responses.values()), completion.value)


def _recorded_times(records: Sequence[Record]) -> list[int]:
    """Returns each record's time in nanoseconds. A record without a time inherits the previous record's."""
    stamped = [record for record in records if record.time is not None]
    times = to_nanoseconds([record.time for record in stamped], [record.line for record in stamped])
    if len(stamped) in (0, len(records)):
        return times
    return [times[max(0, seen - 1)] for seen in accumulate(int(record.time is not None) for record in records)]


def _nemesis_value(line: int, value: Any) -> Any:
    """Converts a nemesis event's value to JSON, falling back to text because the value is only displayed."""
    try:
        return as_json(line, value)
    except HistoryError:
        return repr(value)
