"""Builds the history from a decoded file, once the mapping has settled what every field means."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from raftstorm.checkers.events import MAX_TIME_NS
from raftstorm.checkers.formats.field_map import FieldMap, spellings
from raftstorm.checkers.formats.history_builder import EVENT_NS, ReadOptions, build_history
from raftstorm.checkers.formats.micro_operations import elle_records, has_only_completions
from raftstorm.checkers.formats.operation_rows import row_records
from raftstorm.checkers.formats.records import Record, event_records
from raftstorm.checkers.formats.table import Table
from raftstorm.checkers.formats.timestamps import UNITS_NS, clock_kind, epoch_unit
from raftstorm.checkers.history import History, HistoryError


def history_from_table(format: str, table: Table, mapping: FieldMap, given: FieldMap, options: ReadOptions) -> History:
    """`given` is the part of `mapping` that was not inferred from the names of fields. Raises HistoryError."""
    if mapping.has_rows:
        history = _from_operation_rows(format, table, mapping, given, options)
    else:
        history = _from_events(format, table, mapping, options)
    if format == "etcd-report":
        return history.with_remark("Only key-value requests were checked, not watches.")
    return history


def _from_operation_rows(
    format: str, table: Table, mapping: FieldMap, given: FieldMap, options: ReadOptions
) -> History:
    has_client_id = format == "porcupine-json" and "process" not in given.fields
    id_may_be_unset = has_client_id and spellings(table, mapping.fields.get("process")) == {"0"}  # Go's default value
    keyed = bool(options.get("keyed"))
    records, timeline, remark = row_records(table, mapping, keyed=keyed, doubt_order=id_may_be_unset)
    clock_remark = _rescale_unitless_times(format, records, table, mapping)
    return timeline.annotate(build_history(records, **options).with_remark(remark, clock_remark))


def _from_events(format: str, table: Table, mapping: FieldMap, options: ReadOptions) -> History:
    records = event_records(table, mapping, order=options.get("order"))
    remarks = [_rescale_unitless_times(format, records, table, mapping)]
    if format == "raftstorm" and _has_gaps(records):
        remarks.append("The indexes have gaps or duplicates: events may be missing.")
    if format == "elle-edn" or (options.get("elle_conventions", True) and has_only_completions(records)):
        if options.get("keyed"):
            raise HistoryError(1, "Elle transactions cannot be [key value] pairs: omit --keyed")
        records = elle_records(records)
        options = options | {"keyed": False}
    return build_history(records, **options).with_remark(*remarks)


def _has_gaps(records: Sequence[Record]) -> bool:
    indexes = {record.index for record in records if type(record.index) is int}
    return bool(indexes) and max(indexes) - min(indexes) + 1 != len(records)


def _rescale_unitless_times(format: str, records: Sequence[Record], table: Table, mapping: FieldMap) -> str:
    """Guesses the unit of times that have none, and converts them in place. Returns a remark on the guess, or ""."""
    role = next((role for role in ("time", "start", "end") if role in mapping.fields), None)
    if role is None:
        return ""
    name = mapping.fields[role]
    first_time: Any = next((value for value in table.columns.get(name, ()) if clock_kind(value)), None)
    kind = clock_kind(first_time)
    if kind == "time of day":
        return "The times have no date, and are read as less than a day that may include midnight."
    if kind in (None, "date") or mapping.unit_ns(role):  # there are no times, or their unit is known
        return ""
    unit = epoch_unit(first_time) if kind == "integer" else None
    if unit:
        _count_from_earliest(records, UNITS_NS[unit])
        return f"The times have no unit and are read as {unit} since 1970; --map unit=UNIT sets one."
    is_from_jepsen = "index" in mapping.fields or format not in ("csv", "jepsen-json")
    if name == "time" and is_from_jepsen:
        return ""  # Jepsen's times are nanoseconds
    if all(record.time < EVENT_NS for record in records if record.time):  # too small to be nanoseconds
        for record in records:
            if record.time:
                record.time *= EVENT_NS
        return "The times have no unit and are shown as milliseconds; --map unit=UNIT sets one."
    if name == "time" or format in ("porcupine-json", "etcd-report"):
        return ""  # these are nanoseconds by convention
    return (
        "The times have no unit and are shown as nanoseconds, or as seconds if they have fractions; "
        "--map unit=UNIT sets one."
    )


def _count_from_earliest(records: Sequence[Record], unit_ns: int) -> None:
    earliest = min(record.time for record in records if record.time is not None)
    for record in records:
        if record.time:
            record.time = min((record.time - earliest) * unit_ns, MAX_TIME_NS)
