"""Converts to nanoseconds the columns to which a mapping gives the roles `time`, `start`, `end` and `duration`."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import chain, compress
from typing import Any, Final

from raftstorm.checkers.formats.field_map import FieldMap
from raftstorm.checkers.formats.table import Table
from raftstorm.checkers.formats.timestamps import add_durations, to_nanoseconds
from raftstorm.checkers.formats.translation import translate_column
from raftstorm.checkers.history import HistoryError

_MAX_INT64: Final = 2**63 - 1
_NO_TIME: Final = (None, _MAX_INT64, str(_MAX_INT64))
"""Go programs give the largest integer as the return time of an operation without a response."""


def convert_times(table: Table, mapping: FieldMap, *roles: str) -> list[int | None]:
    """Returns the times of the roles in nanoseconds, one column after another. They share a clock and a unit."""
    if roles[0] not in mapping.fields:
        return [None] * len(table.lines)
    if len({*map(mapping.unit_ns, roles)}) > 1:
        names = " and ".join(repr(mapping.fields[role]) for role in roles)
        raise HistoryError(table.lines[0], f"{names} must have the same unit")
    column = [*chain.from_iterable(translate_column(table, mapping, role) for role in roles)]
    lines = table.lines * len(roles)
    unit_ns = mapping.unit_ns(roles[0])
    if not _has_missing_times(column):
        return list(to_nanoseconds(column, lines, unit_ns))
    has_time = [value not in _NO_TIME for value in column]
    times = iter(to_nanoseconds(list(compress(column, has_time)), list(compress(lines, has_time)), unit_ns))
    return [next(times) if is_present else None for is_present in has_time]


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
    column = translate_column(table, mapping, role)
    units = [mapping.unit_ns(role), mapping.unit_ns("duration")]
    times, resolution = add_durations(column, translate_column(table, mapping, "duration"), table.lines, units, sign)
    recorded, derived = times[:count], times[count:]
    if mapping.settings.get("round") == "down":
        processes = table.hashable(mapping.fields.get("process"))
        _lengthen_durations(derived, recorded, processes, step=resolution, sign=sign)
    return (recorded, derived) if role == "start" else (derived, recorded)


def _lengthen_durations(
    derived: list[Any], recorded: Sequence[Any], processes: Sequence[Any], *, step: int, sign: int
) -> None:
    """Makes up for durations that were rounded down, by moving each `derived` time in place by up to `step`.

    If `sign` is 1, the derived times are ends. An end moves later, but stays before the client's next start.
    If `sign` is -1, they are starts. A start moves earlier, but stays after the client's previous end."""
    limit_by_process: dict[Any, int] = {}  # that next start or previous end, which the loop has just visited
    for row in sorted(range(len(recorded)), key=recorded.__getitem__, reverse=sign > 0):
        process = processes[row]
        if derived[row] is not None:
            extension = step
            if process in limit_by_process:
                gap = sign * (limit_by_process[process] - derived[row])
                if gap >= 0:  # otherwise the two operations overlap already
                    extension = min(step, max(0, gap - 1))
            derived[row] = max(0, derived[row] + sign * extension)
        if process is not None:
            limit_by_process[process] = recorded[row]
