"""Splits records that each describe a whole operation into events, ordered by their start and end times."""

from __future__ import annotations

from operator import attrgetter
from typing import Any

from raftstorm.checkers.events import NEMESIS
from raftstorm.checkers.formats.field_map import FieldMap
from raftstorm.checkers.formats.process_numbers import number_processes
from raftstorm.checkers.formats.records import RETURNING, Record, apply_outcomes, extract_arguments, to_records
from raftstorm.checkers.formats.table import Table
from raftstorm.checkers.formats.time_columns import row_times
from raftstorm.checkers.history import HistoryError
from raftstorm.checkers.operations.interleaving import Interval, Timeline, interleave, keep_none, keep_one_client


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
    records, invocations, completions, intervals = [], [], [], []
    for row, argument, start in zip(rows, arguments, starts, strict=True):
        if start is None or row.f is None:
            raise HistoryError(row.line, f"the row has no {'start time' if start is None else 'operation'}")
        if row.time is None and row.type != "info" and row.process != NEMESIS:
            raise HistoryError(row.line, f"the status is {row.type}, but the end time is missing")
        if row.time is not None and row.time < start:
            raise HistoryError(row.line, "the operation ends before it starts")
        invocation = _split_off_invocation(row, argument, start, keyed=keyed, has_output="output" in mapping.fields)
        if row.process == NEMESIS:
            invocation.type = "info"
            records.append(invocation)
        else:
            invocations.append(invocation)
            completions.append(row)
            intervals.append(Interval(row.process, start, row.time))
    if mapping.settings.get("ties") == "reversed":
        invocations, completions, intervals = invocations[::-1], completions[::-1], intervals[::-1]
    timeline = interleave(intervals, keep_none if doubt_order else keep_one_client)
    for at, is_end, process in timeline.endpoints:
        record = completions[at] if is_end else invocations[at]
        record.process = process
        records.append(record)
    return sorted(records, key=attrgetter("time")), timeline._replace(endpoints=[]), remark


def _split_off_invocation(row: Record, argument: Any, start: int, *, keyed: bool, has_output: bool) -> Record:
    """Returns a row's invocation, and leaves its completion in the row."""
    is_poll_with_offset = row.f == "poll" and "log_index" in (row.extra or ())  # its value and offset are the result
    if argument is None and row.f not in RETURNING and not is_poll_with_offset:
        argument = row.value  # an update without a separate input has its argument in `value`
        if has_output:
            row.value = None
    elif argument is None and keyed and isinstance(row.value, list) and len(row.value) == 2:
        argument = [row.value[0], None]  # a read that returned [key, result] was invoked with only the key
    if row.value is None:  # the response becomes the completion's value
        row.value, row.output = row.output, None
    row.error = row.error or None
    # The invocation gets the extra fields, except for a result: the offset of a poll, or the `actual` value of a cas.
    # Other operations keep `actual`: on them it can only be null padding, which the builder must see to reject.
    extra = row.extra
    if extra and (is_poll_with_offset or row.f == "cas"):
        result_field = "log_index" if is_poll_with_offset else "actual"
        extra = {name: value for name, value in extra.items() if name != result_field}
    return Record(row.line, row.process, "invoke", row.f, argument, row.key, time=start, extra=extra)
