"""Applies a mapping to a table. The result is records: events with standard fields that are not yet validated.

The mapping (field_map.py) gives each column a *role*, which is what the column holds, such as `process`, `status` or
`start`. The column with the role `success` is called the *flag*.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from itertools import chain
from operator import attrgetter
from typing import Any, Final

import msgspec
from msgspec import UNSET

from raftstorm.checkers.events import NEMESIS
from raftstorm.checkers.formats.field_map import OUTCOME_CARRIERS, OUTCOMES, FieldMap
from raftstorm.checkers.formats.table import Table
from raftstorm.checkers.formats.timestamps import add_durations, to_nanoseconds
from raftstorm.checkers.history import HistoryError
from raftstorm.checkers.operations.operation import QUERIES

NATIVE_FIELDS: Final[dict[str, type]] = {
    **dict.fromkeys(("node", "session", "fault"), str),
    **dict.fromkeys(("log_index", "min_index"), int),
    **dict.fromkeys(("evidence", "effects"), object),
}
OWN_FIELDS: Final = frozenset((*NATIVE_FIELDS, "independent/key", "cas"))
"""The fields of history.jsonl and of exported files that need no mapping."""
_MAX_INT64: Final = 2**63 - 1
_NO_TIME: Final = (None, _MAX_INT64, str(_MAX_INT64))
"""Go programs give the largest integer as the return time of an operation without a response."""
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


def to_records(table: Table, mapping: FieldMap) -> list[Record]:
    """Returns one record per row. Raises HistoryError for a value without a meaning."""
    column = partial(mapping.column, table)
    processes, indexes = (_identifiers(column(role)) for role in ("process", "index"))
    types, names, values, keys, errors = map(column, ("type", "f", "value", "key", "error"))
    times, pair_keys = convert_times(table, mapping, "time"), table.values("independent/key")
    columns = (processes, types, names, values, keys, errors, indexes, times, column("output"), pair_keys)
    records = [*map(Record, table.lines, *columns)]
    for name, extra_column in _extra_columns(table, mapping).items():
        _add_extra_field(records, name, extra_column)
    return records


def _add_extra_field(records: Sequence[Record], name: str, column: Sequence[Any]) -> None:
    """Adds a column's values to `Record.extra`, except for those that are missing or of the wrong type."""
    shared: dict[str, dict[str, Any]] = {}  # equal strings share a dictionary: one each would double a record's size
    for record, value in zip(records, column, strict=False):
        if value is not UNSET and isinstance(value, NATIVE_FIELDS.get(name, object)):
            extra = {name: (value == "true") if name == "final" else value}
            if type(value) is str:
                extra = shared.setdefault(value, extra)
            record.extra = record.extra | extra if record.extra else extra


def _extra_columns(table: Table, mapping: FieldMap) -> dict[str, list[Any]]:
    """Returns the columns for `Record.extra`, with UNSET for a missing value."""
    column = partial(mapping.column, table)
    unmapped = (table.columns.keys() & NATIVE_FIELDS.keys()) - {*mapping.fields.values()}
    extras = {name: table.columns[name] for name in unmapped}
    extras |= {role: [each or UNSET for each in column(role)] for role in mapping.fields.keys() & {"read", "final"}}
    if mapping.fields.keys() & {"offset", "rewind"}:
        rows = zip(_identifiers(column("offset")), column("rewind"), strict=True)
        extras["log_index"] = [0 if rewinds == "true" else offset for offset, rewinds in rows]
    extras["actual"] = table.columns.get(mapping.fields.get("actual", ""), [])  # here null is a value
    return extras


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


def convert_times(table: Table, mapping: FieldMap, *roles: str) -> list[int | None]:
    """Returns the times of the roles in nanoseconds, one column after another. They share a clock and a unit."""
    if roles[0] not in mapping.fields:
        return [None] * len(table.lines)
    if len({*map(mapping.unit_ns, roles)}) > 1:
        names = " and ".join(repr(mapping.fields[role]) for role in roles)
        raise HistoryError(table.lines[0], f"{names} must have the same unit")
    column = [*chain.from_iterable(mapping.column(table, role) for role in roles)]
    if not _has_missing_times(column):
        return [*to_nanoseconds(column, table.lines * len(roles), mapping.unit_ns(roles[0]))]
    column = [None if each in _NO_TIME else each for each in column]
    lines = [line for line, each in zip(table.lines * len(roles), column, strict=True) if each is not None]
    times = iter(to_nanoseconds([each for each in column if each is not None], lines, mapping.unit_ns(roles[0])))
    return [None if each is None else next(times) for each in column]


def _has_missing_times(column: Sequence[Any]) -> bool:
    if {*map(type, column)} == {int}:  # the usual case needs only one search of the column
        return _MAX_INT64 in column
    return any(marker in column for marker in _NO_TIME)


def row_times(table: Table, mapping: FieldMap) -> tuple[list[int | None], list[int | None]]:
    """Returns the rows' start times and their end times. If the file has durations, one is derived from the other."""
    count = len(table.lines)
    if "duration" not in mapping.fields:
        times = convert_times(table, mapping, "start", "end")
        return times[:count], times[count:]
    role, sign = ("start", 1) if "start" in mapping.fields else ("end", -1)
    column, units = mapping.column(table, role), [mapping.unit_ns(role), mapping.unit_ns("duration")]
    times, resolution = add_durations(column, mapping.column(table, "duration"), table.lines, units, sign)
    recorded, derived = times[:count], times[count:]
    if mapping.settings.get("round") == "down":
        _widen(derived, recorded, table.hashable(mapping.fields.get("process")), step=resolution, sign=sign)
    return (recorded, derived) if role == "start" else (derived, recorded)


def _widen(derived: list[Any], recorded: Sequence[Any], processes: Sequence[Any], *, step: int, sign: int) -> None:
    """Moves the `derived` times in place, so that each operation is a step longer but does not reach into the
    neighboring operation of the same client. `sign` is 1 if the derived times are ends, and -1 if they are starts."""
    # Ends grow toward the next operation, so the rows are then visited latest first, to know where that one starts.
    neighbors: dict[Any, int] = {}
    for row in sorted(range(len(recorded)), key=recorded.__getitem__, reverse=sign > 0):
        process = processes[row]
        if derived[row] is not None:
            extension = step
            if process in neighbors and (gap := sign * (neighbors[process] - derived[row])) >= 0:
                extension = min(step, max(0, gap - 1))
            derived[row] = max(0, derived[row] + sign * extension)
        if process is not None:
            neighbors[process] = recorded[row]


def find_arguments(records: Sequence[Record], table: Table, mapping: FieldMap) -> list[Any]:
    """Returns each record's argument if it is not in `value`: its input, or the expected and new values of a cas.

    Clears the `value` of a cas if it only repeats the new value. Raises HistoryError."""
    arguments = mapping.column(table, "input")
    if mapping.fields.keys().isdisjoint(("expected", "new")):
        return arguments
    olds, news = mapping.column(table, "expected"), mapping.column(table, "new")
    for at, (record, old, new) in enumerate(zip(records, olds, news, strict=True)):
        if record.f == "cas" and "expected" in mapping.fields:
            if mapping.fields.keys().isdisjoint(("new", "input", "value")):
                raise HistoryError(record.line, "the cas has no 'new' field")
            if "new" not in mapping.fields:
                new = record.value if arguments[at] is None else arguments[at]
            is_response = isinstance(record.value, bool) and record.type != "invoke" and not mapping.has_rows
            arguments[at] = [old, new]
            if record.value == new and not is_response:
                record.value = None
        elif record.f in ("write", "put") and old is None and arguments[at] is None and record.value is None:
            arguments[at] = new
        elif old is not None or new is not None:
            name = mapping.fields["new" if old is None else "expected"]
            raise HistoryError(record.line, f"{name!r} is valid only for a cas with an expected value")
    return arguments


def apply_outcomes(records: Sequence[Record], table: Table, mapping: FieldMap) -> None:
    """Combines all fields that describe an outcome into each completion's type. Raises HistoryError on a conflict."""
    declared = [each for role in OUTCOME_CARRIERS if (each := mapping.declared(table, role))]
    has_outcomes = mapping.fields.keys() & {"status", "success", "unknown"} or marks_completions(mapping) or declared
    if has_outcomes or not all(record.type for record in records):
        _combine_outcomes(records, table, mapping, declared)
    if mapping.marks:
        for record, outcome in zip(records, mapping.marked(table), strict=True):
            if outcome and record.type == "ok":
                record.type = outcome


def _combine_outcomes(
    records: Sequence[Record], table: Table, mapping: FieldMap, declared: Sequence[Sequence[str | None]]
) -> None:
    """Sets the type of each completion from its status, flag and error.

    `declared` has a column for each role whose values --map gives an outcome, as in `error.fail=refused`. Such an
    outcome replaces the status. If no field states the outcome, an error or a missing end makes it indeterminate."""
    type_only_marks_end, has_rows = marks_completions(mapping), mapping.has_rows
    statuses, flags, unknowns = (mapping.column(table, role) for role in ("status", "success", "unknown"))
    file_states_success = "ok" in statuses or ("type" in mapping.fields and not type_only_marks_end)
    for meanings in declared:
        statuses = [old if new in (None, "ok", "null") else new for old, new in zip(statuses, meanings, strict=True)]
    for record, status, flag, unknown in zip(records, statuses, flags, unknowns, strict=True):
        if record.type == "invoke" or record.process == NEMESIS:
            continue
        if "absent" in (status, flag):
            _apply_absence(record)
            continue
        stated = _stated_outcome(record, status, mapping, type_only_marks_end)
        has_ended = record.time is not None or not has_rows
        seems_ok = has_ended and (flag == "true" or not record.error)
        if file_states_success and seems_ok and not stated:
            raise HistoryError(record.line, "the outcome is empty, although other operations have one")
        if unknown == "true" or flag == "unknown":
            record.type = "info"
        else:
            record.type = stated or ("ok" if seems_ok else "info")
        if flag == "false":
            _apply_false_flag(record, mapping, is_stated=bool(stated))


def _stated_outcome(record: Record, status: str | None, mapping: FieldMap, type_only_marks_end: bool) -> str | None:
    """Returns the outcome that a record's status or type states, if any. Raises HistoryError if they conflict."""
    if status and "status" in mapping.fields and record.type not in (None, "ok", status):
        raise HistoryError(record.line, f"the type is {record.type}, but {mapping.fields['status']!r} is {status}")
    if status:
        return status
    return None if type_only_marks_end and record.type == "ok" else record.type


def _apply_absence(record: Record) -> None:
    """A read of a missing key succeeded, and an update of one failed."""
    record.type = "ok" if record.f in RETURNING else "fail"
    if record.type == "ok":
        record.value = record.output = record.error = None


def _apply_false_flag(record: Record, mapping: FieldMap, *, is_stated: bool) -> None:
    """A false flag fails an operation. On a conditional update, or one stated to be ok, it is the response instead."""
    if record.type != "ok":
        return
    if not (is_stated or record.f in CONDITIONAL):
        record.type = "fail"
    elif record.output in (None, False) and record.f not in QUERIES:
        record.output = False
    else:
        why = f"the outcome is ok but {mapping.fields['success']!r} is false: record a failed {record.f} as fail"
        raise HistoryError(record.line, why)


def marks_completions(mapping: FieldMap) -> bool:
    """Returns True if a type such as Finish is mapped to ok. Such a type may mean only that an operation is over."""
    return any(meaning == "ok" and text not in OUTCOMES for text, meaning in mapping.values.get("type", {}).items())


def event_records(table: Table, mapping: FieldMap, *, order: str | None) -> list[Record]:
    """Returns the records of a file with one record per event, sorted by index if each has a distinct one."""
    records = to_records(table, mapping)
    for record, argument in zip(records, find_arguments(records, table, mapping), strict=True):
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
