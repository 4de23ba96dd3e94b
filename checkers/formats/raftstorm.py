"""The fast path for history.jsonl, and for large EDN files once they are transcoded to JSON.

Lines that already have the standard form are decoded straight into events, which is several times faster than building
them from records. Anything else, such as named processes or keys inside values, is mapped and validated.
"""

from __future__ import annotations

import io
from collections.abc import Collection, Iterable, Sequence
from itertools import islice
from typing import Any, Final, Unpack

import msgspec

from raftstorm.checkers.catalog.nil_reads import apply_nil_meaning
from raftstorm.checkers.events import NEMESIS, Event, EventType, EventWithRequests
from raftstorm.checkers.formats.edn import MAX_DEPTH
from raftstorm.checkers.formats.field_map import READ_MODES, FieldMap, role_of
from raftstorm.checkers.formats.file_decoding import reject_long_lines
from raftstorm.checkers.formats.history_builder import ReadOptions
from raftstorm.checkers.formats.independent_keys import may_hold_key
from raftstorm.checkers.formats.json_objects import is_json_lines, parse_objects, reject_deep
from raftstorm.checkers.formats.map_hints import unused_fields_remark
from raftstorm.checkers.formats.micro_operations import TRANSACTION, expand_reads, is_transaction
from raftstorm.checkers.formats.records import FINAL_READ, OWN_FIELDS, RETURNING
from raftstorm.checkers.formats.table import MAX_FIELDS
from raftstorm.checkers.formats.timestamps import epoch_unit
from raftstorm.checkers.formats.unused_fields import may_matter
from raftstorm.checkers.history import History, HistoryError, as_lazy_events, complete_lines, decode
from raftstorm.checkers.operations.canonical_json import has_log_steps
from raftstorm.checkers.operations.timestamp_order import note_backward_times

SAMPLE_SIZE: Final = 100
REQUIRED: Final = ("index", "time", "process", "type", "f", "value")


def without_cut_line(data: bytes) -> tuple[bytes, bool]:
    """Drops a truncated last line, and returns whether there was one. Raises HistoryError."""
    if not is_json_lines(data):
        return data, False
    reject_long_lines(data)
    end, cut = complete_lines(data)
    if cut and (not end or not data[end:].lstrip().startswith(b"{")):
        raise HistoryError(data.count(b"\n") + 1, "not an event: the line is incomplete")
    return data[:end] if cut else data, cut


def decode_standard_lines(data: bytes, given: FieldMap, **options: Unpack[ReadOptions]) -> History | None:
    """Decodes JSON lines directly. Returns None if they are invalid, or need mapping or normalizing."""
    if options.get("keyed") or given.entries() or not is_json_lines(data):
        return None
    try:
        start = decode(b"".join(islice(io.BytesIO(data), SAMPLE_SIZE)))
        sample = [event for event in start.events if event.process != NEMESIS]
        keyed = any(event.key is not None for event in sample)
        if not _is_standard(sample, keyed):
            return None
        history = decode(data)
        functions = history.functions
    except HistoryError:
        return None
    unknown, mapping = _unknown_fields(data, history), given.completed((*REQUIRED, "key") if keyed else REQUIRED)
    unknown = [name for name in unknown if name not in EventWithRequests.__struct_fields__]
    if _needs_normalizing(history, functions, given):
        return None
    if unknown and (_lacks_results(sample) or _may_matter(unknown, data, keyed or TRANSACTION in functions)):
        return None
    if (lazy := as_lazy_events(history.events)) is not None:
        for event in lazy.longer_than(2 * MAX_DEPTH):
            reject_deep(history.line_of(event.index), [event.value])
    history = note_backward_times(history).with_remark(unused_fields_remark({*unknown} - OWN_FIELDS))
    return apply_nil_meaning(history.annotated(mapping=mapping.entries()), options.get("ignore_nil_reads"))


def _needs_normalizing(history: History, functions: Iterable[str], given: FieldMap) -> bool:
    if any(f == FINAL_READ or given.operation_name(f) != f for f in functions):
        return True
    return not (given.exact_operations or {*history.read_modes} <= {*READ_MODES})


def _lacks_results(sample: Iterable[Event]) -> bool:
    """Returns True if no operation returns a value, so that the values may be in an unknown field."""
    return all(event.value is None for event in sample if event.f in RETURNING and event.type is EventType.OK)


def _is_standard(sample: Sequence[Event], keyed: bool) -> bool:
    """Returns False if the first events show that values or keys need to be found or unpacked."""
    if all(event.value is None for event in sample) or any(event.fault is not None for event in sample):
        return False
    if epoch_unit(sample[0].time) or any(event.f == TRANSACTION and event.key is not None for event in sample):
        return False
    return keyed or not any(map(_may_need_unpacking, sample))


def _unknown_fields(data: bytes, history: History) -> Collection[str]:
    if (lazy := as_lazy_events(history.events)) is not None:
        return lazy.unknown_fields
    return {name for _, event in parse_objects(data) for name in event}.difference(Event.__struct_fields__)


def _may_matter(names: Collection[str], data: bytes, keyed: bool) -> bool:
    """Returns True if one of the fields has a role, or may have one. Only these fields are decoded."""
    if len(names) > MAX_FIELDS or any(
        role_of(name) not in (None, "process") or not name.replace("-", "_").isidentifier() for name in names
    ):
        return True
    renamed = {f"field{at}": name for at, name in enumerate(names)}
    struct = msgspec.defstruct("Unknown", [(each, Any, None) for each in renamed], rename=renamed, gc=False)
    try:
        rows = msgspec.json.Decoder(struct).decode_lines(data)
    except (ValueError, RecursionError):
        return True
    return any(may_matter([getattr(row, each) for row in rows], keyed=keyed) for each in renamed)


def _may_need_unpacking(event: Event) -> bool:
    """Returns True if an invocation's value may contain a key, or be a transaction in a non-standard form."""
    value = event.value
    if event.type is not EventType.INVOKE or not isinstance(value, list | dict):
        return False
    if event.f in ("assign", "subscribe") or (event.f in ("send", "poll") and has_log_steps(value)):
        return False
    if event.f == TRANSACTION:
        return not is_transaction(value) or expand_reads([*value]) != value
    return event.f != "cas" or isinstance(value, dict) or may_hold_key(value)
