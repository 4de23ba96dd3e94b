"""Applies a mapping to a table. The result is records: events with standard fields that are not yet validated.

The mapping (field_map.py) gives each column a *role*, which is what the column holds, such as `process` or `status`.
The column with the role `success` is called the *flag*. `event_records` takes these steps, and operation_rows.py takes
the first three for a file with one row per operation (`mapping.has_rows`):

1. `to_records` copies the columns into records.
2. `extract_arguments` assembles each argument, such as [1, 2] from expected=1 and new=2.
3. `apply_outcomes` reduces the type, the status, the flag and the error to one type: ok, fail or info.
4. The records are put in order.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from operator import attrgetter
from typing import Any, Final

import msgspec
from msgspec import UNSET

from raftstorm.checkers.events import NEMESIS
from raftstorm.checkers.formats.field_map import OUTCOME_CARRIERS, OUTCOMES, FieldMap
from raftstorm.checkers.formats.table import Table
from raftstorm.checkers.formats.time_columns import convert_times
from raftstorm.checkers.formats.translation import declared_meanings, marked_outcomes, translate_column
from raftstorm.checkers.history import HistoryError
from raftstorm.checkers.operations.operation import QUERIES

NATIVE_FIELDS: Final[dict[str, type]] = {
    **dict.fromkeys(("node", "session", "fault"), str),
    **dict.fromkeys(("log_index", "min_index"), int),
    **dict.fromkeys(("evidence", "effects"), object),
}
OWN_FIELDS: Final = frozenset(
    (*NATIVE_FIELDS, "independent/key", "cas", "probe", "refused", "served_by", "forms", "requests")
)
"""The fields of history.jsonl and of exported files that need no mapping."""
FINAL_READ: Final = "final-read"
RETURNING: Final = frozenset((*QUERIES, FINAL_READ))
"""The operations that take no argument and return a value."""
CONDITIONAL: Final = ("cas", "add", "remove")
"""The updates that can complete without having an effect."""


class Record(msgspec.Struct, gc=False):
    """One event, or one whole operation until operation_rows.py splits it. Its values may still have EDN types."""

    line: int
    process: Any
    type: str | None
    f: str | None
    value: Any = None
    key: Any = None
    error: Any = None
    index: Any = None
    time: int | None = None
    output: Any = None
    """The response, if it has a field of its own."""
    pair_key: Any = None
    """The key of a [key value] pair as export.py marks it, or False if the value only looks like such a pair."""
    extra: dict[str, Any] | None = None
    """The less common fields of the event."""


def event_records(table: Table, mapping: FieldMap, *, order: str | None) -> list[Record]:
    """Returns the records of a file with one record per event, sorted by index if each has a distinct one."""
    records = to_records(table, mapping)
    for record, argument in zip(records, extract_arguments(records, table, mapping), strict=True):
        if record.type is None:
            raise HistoryError(record.line, "the event has no 'type' field")
        if argument is not None and record.type == "invoke":
            if record.value not in (None, argument):
                raise HistoryError(
                    record.line, "the input and the value differ: keep only the one that is the argument"
                )
            record.value = argument
    apply_outcomes(records, table, mapping)
    indexes = [record.index for record in records]
    if {*map(type, indexes)} == {int} and len({*indexes}) == len(indexes):
        records.sort(key=attrgetter("index"))
    elif order is None:
        _reject_shuffled(records)
    if order == "time" and all(record.time is not None for record in records):
        records.sort(key=attrgetter("time"))
    return records


def to_records(table: Table, mapping: FieldMap) -> list[Record]:
    """Returns one record per row. Raises HistoryError for a value without a meaning."""
    column = partial(translate_column, table, mapping)
    columns = (  # in the order of Record's fields
        table.lines,
        _identifiers(column("process")),
        column("type"),
        column("f"),
        column("value"),
        column("key"),
        column("error"),
        _identifiers(column("index")),
        convert_times(table, mapping, "time"),
        column("output"),
        table.values("independent/key"),
    )
    records = list(map(Record, *columns))
    for name, extra_column in _extra_columns(table, mapping).items():
        _add_extra_field(records, name, extra_column)
    return records


def _extra_columns(table: Table, mapping: FieldMap) -> dict[str, list[Any]]:
    """Returns the columns for `Record.extra`, with UNSET for a missing value."""
    column = partial(translate_column, table, mapping)
    unmapped = (table.columns.keys() & NATIVE_FIELDS.keys()) - {*mapping.fields.values()}
    extras = {name: table.columns[name] for name in unmapped}
    for role in mapping.fields.keys() & {"read", "final"}:
        extras[role] = [meaning or UNSET for meaning in column(role)]
    if mapping.fields.keys() & {"offset", "rewind"}:
        rows = zip(_identifiers(column("offset")), column("rewind"), strict=True)
        extras["log_index"] = [0 if rewinds == "true" else offset for offset, rewinds in rows]
    extras["actual"] = table.columns.get(mapping.fields.get("actual", ""), [])  # here null is a value
    return extras


def _add_extra_field(records: Sequence[Record], name: str, column: Sequence[Any]) -> None:
    """Adds a column's values to `Record.extra`, except for those that are missing or of the wrong type."""
    shared: dict[str, dict[str, Any]] = {}  # equal strings share a dictionary: one each would double a record's size
    for record, value in zip(records, column, strict=False):
        if value is not UNSET and isinstance(value, NATIVE_FIELDS.get(name, object)):
            extra = {name: (value == "true") if name == "final" else value}
            if type(value) is str:
                extra = shared.setdefault(value, extra)
            record.extra = record.extra | extra if record.extra else extra


def _identifiers(column: list[Any]) -> list[Any]:
    """Strips the colons of keywords, and restores integers that were written as 3.0 or "3"."""
    if (types := {*map(type, column)}) <= {int, type(None)}:
        return column
    if types == {str}:
        converted = {each: _identifier(each) for each in set(column)}
        return [converted[each] for each in column]
    return [each if type(each) is int else _identifier(each) for each in column]


def _identifier(value: Any) -> Any:
    if isinstance(value, str):
        digits = value.removesuffix(".0")
        is_number = digits.isascii() and digits.isdecimal() and len(digits) < 19 and digits == str(int(digits))
        return int(digits) if is_number else value.removeprefix(":")
    return int(value) if isinstance(value, float) and value.is_integer() else value


def extract_arguments(records: Sequence[Record], table: Table, mapping: FieldMap) -> list[Any]:
    """Returns each record's argument from the fields `input`, `expected` and `new`, or None if they are empty.

    Clears the `value` of a cas if it only repeats the new value. Raises HistoryError."""
    arguments = translate_column(table, mapping, "input")
    if mapping.fields.keys().isdisjoint(("expected", "new")):
        return arguments
    expected_values = translate_column(table, mapping, "expected")
    new_values = translate_column(table, mapping, "new")
    for row, (record, expected, new) in enumerate(zip(records, expected_values, new_values, strict=True)):
        has_only_new = expected is None and arguments[row] is None and record.value is None
        if record.f == "cas" and "expected" in mapping.fields:
            arguments[row] = [expected, _extract_new_value(record, mapping, new, arguments[row])]
        elif record.f in ("write", "put") and has_only_new:
            arguments[row] = new
        elif expected is not None or new is not None:
            role = "new" if expected is None else "expected"
            raise HistoryError(record.line, f"{mapping.fields[role]!r} is valid only for a cas with an expected value")
    return arguments


def _extract_new_value(cas: Record, mapping: FieldMap, new: Any, input_value: Any) -> Any:
    """Returns what a cas writes, from the field `new`, `input` or `value`, and clears a `value` that repeats it."""
    if mapping.fields.keys().isdisjoint(("new", "input", "value")):
        raise HistoryError(cas.line, "the cas has no 'new' field")
    if "new" not in mapping.fields:
        new = cas.value if input_value is None else input_value
    value_is_response = isinstance(cas.value, bool) and cas.type != "invoke" and not mapping.has_rows
    if cas.value == new and not value_is_response:
        cas.value = None
    return new


def marks_completions(mapping: FieldMap) -> bool:
    """Returns True if a type such as Finish is mapped to ok. Such a type may mean only that an operation is over."""
    return any(meaning == "ok" and text not in OUTCOMES for text, meaning in mapping.values.get("type", {}).items())


def apply_outcomes(records: Sequence[Record], table: Table, mapping: FieldMap) -> None:
    """Combines all fields that describe an outcome into each completion's type. Raises HistoryError on a conflict."""
    if not _types_are_outcomes(records, mapping):
        _combine_outcomes(records, table, mapping)
    if mapping.marks:  # entries such as cas:fail=won=no
        for record, outcome in zip(records, marked_outcomes(table, mapping), strict=True):
            if outcome and record.type == "ok":
                record.type = outcome


def _types_are_outcomes(records: Sequence[Record], mapping: FieldMap) -> bool:
    """Returns True if every record has a type, and no other field has a say in the outcome."""
    if mapping.fields.keys() & {"status", "success", "unknown"} or marks_completions(mapping):
        return False
    if any(mapping.scopes(role) for role in OUTCOME_CARRIERS):
        return False
    return all(record.type for record in records)


def _combine_outcomes(records: Sequence[Record], table: Table, mapping: FieldMap) -> None:
    type_only_marks_end = marks_completions(mapping)
    has_rows = mapping.has_rows
    statuses, flags, unknowns = (translate_column(table, mapping, role) for role in ("status", "success", "unknown"))
    file_states_success = "ok" in statuses or ("type" in mapping.fields and not type_only_marks_end)
    statuses = _with_declared_outcomes(statuses, table, mapping)
    for record, status, flag, unknown in zip(records, statuses, flags, unknowns, strict=True):
        if record.type == "invoke" or record.process == NEMESIS:
            continue
        if "absent" in (status, flag):
            _apply_absence(record)
            continue

        stated = _stated_outcome(record, status, mapping, type_only_marks_end)
        never_ended = has_rows and record.time is None
        has_error = bool(record.error) and flag != "true"
        if stated:
            record.type = stated
        elif never_ended or has_error:
            record.type = "info"
        elif file_states_success:
            raise HistoryError(record.line, "the outcome is empty, although other operations have one")
        else:
            record.type = "ok"

        # Two fields can overturn that outcome.
        if unknown == "true" or flag == "unknown":
            record.type = "info"
        elif flag == "false" and record.type == "ok":
            _apply_false_flag(record, mapping, is_stated=bool(stated))
    _apply_true_flags(records, flags)


def _apply_true_flags(records: Sequence[Record], flags: Sequence[str | None]) -> None:
    """If a false flag says that an add or a remove left the set as it was, a true one says that it changed the set."""
    updates = [
        (record, flag)
        for record, flag in zip(records, flags, strict=True)
        if flag and record.type == "ok" and record.f in ("add", "remove")
    ]
    reporting = {record.f for record, flag in updates if flag == "false"}
    for record, flag in updates:
        if flag == "true" and record.f in reporting and record.output is None:
            record.output = True


def _with_declared_outcomes(statuses: list[str | None], table: Table, mapping: FieldMap) -> list[str | None]:
    """Replaces the status of each row that an entry such as `error.fail=refused` matches."""
    for role in OUTCOME_CARRIERS:
        if mapping.scopes(role):
            rows = zip(statuses, declared_meanings(table, mapping, role), strict=True)
            statuses = [status if meaning in (None, "ok", "null") else meaning for status, meaning in rows]
    return statuses


def _apply_absence(record: Record) -> None:
    """A read of a missing key succeeded, and an update of one failed."""
    record.type = "ok" if record.f in RETURNING else "fail"
    if record.type == "ok":
        record.value = record.output = record.error = None


def _stated_outcome(record: Record, status: str | None, mapping: FieldMap, type_only_marks_end: bool) -> str | None:
    """Returns the outcome that a record's status or type states, if any. Raises HistoryError if they conflict."""
    if status and "status" in mapping.fields and record.type not in (None, "ok", status):
        raise HistoryError(record.line, f"the type is {record.type}, but {mapping.fields['status']!r} is {status}")
    if status:
        return status
    return None if type_only_marks_end and record.type == "ok" else record.type


def _apply_false_flag(record: Record, mapping: FieldMap, *, is_stated: bool) -> None:
    """A false flag fails an operation. On a conditional update, or one stated to be ok, it is the response instead."""
    if not (is_stated or record.f in CONDITIONAL):
        record.type = "fail"
    elif record.output in (None, False) and record.f not in QUERIES:
        record.output = False
    else:
        why = f"the outcome is ok but {mapping.fields['success']!r} is false: record a failed {record.f} as fail"
        raise HistoryError(record.line, why)


def _reject_shuffled(records: Sequence[Record]) -> None:
    """Rejects a process whose own times go backwards, since its completions might be paired with wrong invocations."""
    latest: dict[Any, int] = {}
    for record in records:
        if record.time is not None and isinstance(record.process, int | str | None) and record.process != NEMESIS:
            if record.time < latest.get(record.process, 0):
                why = (
                    "this event is earlier than the previous one of its process: pass --order time if the times are "
                    "right, or --order lines if the lines are in real-time order"
                )
                raise HistoryError(record.line, why)
            latest[record.process] = record.time
