"""Reads history.jsonl as an untrusted file.

Lines that already have the standard form are decoded straight into events, which is several times faster than building
them from records. Anything else, such as named processes or keys inside values, goes through the general JSON reader.
"""

from __future__ import annotations

from collections.abc import Collection
from itertools import islice
from typing import Final, Unpack

from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.checkers.formats.edn import MAX_DEPTH
from raftstorm.checkers.formats.file_decoding import MAX_EVENT_BYTES
from raftstorm.checkers.formats.history_builder import FINAL_READ, RETURNING
from raftstorm.checkers.formats.independent_keys import may_hold_key
from raftstorm.checkers.formats.jepsen_json import history_from_json, json_records
from raftstorm.checkers.formats.json_objects import is_json_lines, parse_objects, reject_deep
from raftstorm.checkers.formats.micro_operations import TRANSACTION, expand_reads, is_transaction
from raftstorm.checkers.formats.normalize import ReadOptions
from raftstorm.checkers.formats.records import INTERPRETED, unused_fields_remark
from raftstorm.checkers.history import History, HistoryError, as_lazy_events, complete_lines, decode
from raftstorm.checkers.nil_reads import apply_nil_meaning
from raftstorm.checkers.timestamp_order import note_backward_times

SAMPLE_SIZE: Final = 100


def read_raftstorm(data: bytes, **options: Unpack[ReadOptions]) -> History:
    """Parses a history.jsonl file. A truncated last line is dropped and noted in `History.cut`. Raises HistoryError."""
    options["ignore_nil_reads"] = bool(options.get("ignore_nil_reads"))  # this format defines null
    cut = False
    if is_json_lines(data):
        _reject_long_lines(data)
        end, cut = complete_lines(data)
        if cut and (not end or not data[end:].lstrip().startswith(b"{")):
            raise HistoryError(data.count(b"\n") + 1, "not an event: the line is incomplete")
        data = data[:end] if cut else data
        if (history := decode_standard_lines(data, **options)) is not None:
            return history.annotated(cut=cut)
    records = json_records(data)
    indexes = {record.index for record in records if type(record.index) is int}
    gaps = bool(indexes) and max(indexes) - min(indexes) + 1 != len(records)
    history = history_from_json(records, **options).annotated(cut=cut)
    return history.with_remark("The indexes have gaps or duplicates: events may be missing." if gaps else "")


def decode_standard_lines(data: bytes, **options: Unpack[ReadOptions]) -> History | None:
    """Decodes JSON lines directly. Returns None if they are invalid or need normalizing."""
    if options.get("keyed"):
        return None
    try:
        history = decode(data)
        functions = history.functions
    except HistoryError:
        return None
    unknown = _unknown_fields(data, history)
    sample = [event for event in islice(history.events, SAMPLE_SIZE) if event.process != NEMESIS]
    results = [event.value for event in sample if event.f in RETURNING and event.type is EventType.OK]
    if (
        not sample
        or not INTERPRETED.isdisjoint(unknown)
        or (unknown and all(result is None for result in results))  # the values may be in an unknown field
        or any(event.f == TRANSACTION and event.key is not None for event in sample)
        or any(f == FINAL_READ or f.startswith(":") for f in functions)
        or (all(event.key is None for event in sample) and any(map(_may_need_unpacking, sample)))
    ):
        return None
    if (lazy := as_lazy_events(history.events)) is not None:
        for event in lazy.longer_than(2 * MAX_DEPTH):
            reject_deep(history.line_of(event.index), [event.value])
    history = note_backward_times(history).with_remark(unused_fields_remark(unknown))
    return apply_nil_meaning(history, options.get("ignore_nil_reads"))


def _unknown_fields(data: bytes, history: History) -> Collection[str]:
    if (lazy := as_lazy_events(history.events)) is not None:
        return lazy.unknown_fields
    return {name for _, event in parse_objects(data) for name in event}.difference(Event.__struct_fields__)


def _may_need_unpacking(event: Event) -> bool:
    """Returns True if an invocation's value may contain a key, or be a transaction in a non-standard form."""
    value = event.value
    if event.type is not EventType.INVOKE or not isinstance(value, list | dict):
        return False
    if event.f == TRANSACTION:
        return not is_transaction(value) or expand_reads([*value]) != value
    return event.f != "cas" or isinstance(value, dict) or may_hold_key(value)


def _reject_long_lines(data: bytes) -> None:
    """Rejects oversized lines cheaply, by checking that every window of MAX_EVENT_BYTES contains a newline."""
    begin = 0
    while len(data) - begin > MAX_EVENT_BYTES:
        end = data.rfind(b"\n", begin, begin + MAX_EVENT_BYTES)
        if end < 0:
            raise HistoryError(data.count(b"\n", 0, begin) + 1, f"the event exceeds {MAX_EVENT_BYTES >> 20} MB")
        begin = end + 1
