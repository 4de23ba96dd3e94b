"""Splits records that each describe a whole operation into events, ordered by their start and end times."""

from __future__ import annotations

from operator import attrgetter
from typing import Any

import msgspec

from raftstorm.checkers.events import NEMESIS
from raftstorm.checkers.formats.field_map import FieldMap
from raftstorm.checkers.formats.process_numbers import number_processes
from raftstorm.checkers.formats.records import RETURNING, Record, apply_outcomes, extract_arguments, to_records
from raftstorm.checkers.formats.table import Table
from raftstorm.checkers.formats.time_columns import row_times
from raftstorm.checkers.history import HistoryError
from raftstorm.checkers.operations.interleaving import Interval, Timeline, interleave, keep_none, keep_one_client


class _Operation(msgspec.Struct, gc=False):
    invocation: Record
    completion: Record


def row_records(
    table: Table, mapping: FieldMap, *, keyed: bool, doubt_order: bool
) -> tuple[list[Record], Timeline, str]:
    """Returns the events in order, their timeline without its endpoints, and a remark for the user or "".

    `doubt_order` is true if rows with the same process may be from different clients. Raises HistoryError."""
    rows = to_records(table, mapping)
    arguments = extract_arguments(rows, table, mapping)
    starts, ends = row_times(table, mapping)
    remark = number_processes(rows)
    for row, end in zip(rows, ends, strict=True):
        row.time = end
    apply_outcomes(rows, table, mapping)

    nemesis_events, operations = [], []
    for row, argument, start in zip(rows, arguments, starts, strict=True):
        _validate_row(row, start)
        invocation = _split_off_invocation(row, argument, keyed=keyed, has_output="output" in mapping.fields)
        invocation.time = start
        if row.process == NEMESIS:
            invocation.type = "info"
            nemesis_events.append(invocation)
        else:
            operations.append(_Operation(invocation, completion=row))
    if mapping.settings.get("ties") == "reversed":
        operations.reverse()
    client_events, timeline = _order_events(operations, doubt_order=doubt_order)
    return sorted(nemesis_events + client_events, key=attrgetter("time")), timeline, remark


def _validate_row(row: Record, start: int | None) -> None:
    if start is None:
        raise HistoryError(row.line, "the row has no start time")
    if row.f is None:
        raise HistoryError(row.line, "the row has no operation")
    if row.time is None and row.type != "info" and row.process != NEMESIS:
        raise HistoryError(row.line, f"the status is {row.type}, but the end time is missing")
    if row.time is not None and row.time < start:
        raise HistoryError(row.line, "the operation ends before it starts")


def _split_off_invocation(row: Record, argument: Any, *, keyed: bool, has_output: bool) -> Record:
    """Returns a row's invocation, and turns the row itself into the completion."""
    if argument is None:  # the file has no separate input, so any argument is in `value`
        value_is_result = row.f in RETURNING or _is_poll_with_offset(row)
        if not value_is_result:
            argument = row.value
            if has_output:
                row.value = None
        elif keyed and isinstance(row.value, list) and len(row.value) == 2:
            argument = [row.value[0], None]  # a read that returned [key, result] was invoked with only the key
    if row.value is None:
        row.value = row.output
        row.output = None
    row.error = row.error or None
    return Record(row.line, row.process, "invoke", row.f, argument, row.key, extra=_extra_without_result(row))


def _is_poll_with_offset(row: Record) -> bool:
    return row.f == "poll" and "log_index" in (row.extra or ())


def _extra_without_result(row: Record) -> dict[str, Any] | None:
    """Returns a row's extra fields without the offset that a poll returned, or the `actual` value that a cas found."""
    if not row.extra or row.f not in ("poll", "cas"):
        return row.extra  # `actual` is invalid here, and stays so that history_builder.py can reject it
    result_field = "log_index" if row.f == "poll" else "actual"
    return {name: value for name, value in row.extra.items() if name != result_field}


def _order_events(operations: list[_Operation], *, doubt_order: bool) -> tuple[list[Record], Timeline]:
    """Returns the operations' events in real-time order, with the process numbers that `interleave` assigns."""
    intervals = [Interval(op.completion.process, op.invocation.time or 0, op.completion.time) for op in operations]
    timeline = interleave(intervals, keep_none if doubt_order else keep_one_client)
    events = []
    for index, is_end, process in timeline.endpoints:
        event = operations[index].completion if is_end else operations[index].invocation
        event.process = process
        events.append(event)
    return events, timeline._replace(endpoints=[])
