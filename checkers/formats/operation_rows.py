"""Reads histories with one row per operation, ordered by start and end times."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from functools import lru_cache
from typing import Any, Final, Unpack

import msgspec

from raftstorm.checkers.events import NEMESIS
from raftstorm.checkers.formats.file_decoding import reject_large
from raftstorm.checkers.formats.history_builder import EVENT_NS, RETURNING
from raftstorm.checkers.formats.json_objects import parse_objects
from raftstorm.checkers.formats.normalize import ReadOptions, build_history
from raftstorm.checkers.formats.process_numbers import number_processes
from raftstorm.checkers.formats.records import Record, short_repr
from raftstorm.checkers.formats.timestamps import UNITS_NS, to_nanoseconds
from raftstorm.checkers.history import History, HistoryError
from raftstorm.checkers.timestamp_order import Interval, interleave, renumbering_remark

Row = tuple[int, dict[str, Any]]
"""A line number and the cells by column name."""

_TIME_SUFFIX: Final = "(?:time|timestamp|at|ts)?(?P<unit>ns|us|ms|s)?"
ROLES: Final = {
    "process": "(?:process|client|thread|worker)(?:id)?",
    "f": "f|op|operation|function|method",
    "key": "key",
    "value": "value|val",
    "input": "input|arg|args|argument",
    "output": "output|result|response",
    "expected": "expected|old",
    "new": "new",
    "actual": "actual",
    "status": "type|status|outcome",
    "error": "error|err",
    "read": "read",
    "start": f"(?:start|started|begin|call|invoke|invoked){_TIME_SUFFIX}",
    "end": f"(?:end|ended|finish|finished|return|returned|complete|completed){_TIME_SUFFIX}",
}
"""The accepted column names for each role, ignoring case and punctuation."""
OUTCOMES: Final = {
    **dict.fromkeys(("ok", "success"), "ok"),
    **dict.fromkeys(("fail", "failed"), "fail"),
    **dict.fromkeys(("info", "unknown", "timeout", "error"), "info"),
}
NEVER: Final = 2**63 - 1
"""The return time that Go programs give to an operation without a response."""


@lru_cache(maxsize=1024)
def _match_column(name: str) -> tuple[str | None, str | None]:
    """Returns a column's role and time unit."""
    letters = re.sub(r"[\W_]", "", name.lower().replace("µ", "u"))
    for role, pattern in ROLES.items():
        if match := re.fullmatch(pattern, letters):
            return role, match.groupdict().get("unit")
    return None, None


def roles_of(names: Iterable[str]) -> dict[str, str]:
    """Maps roles to the columns that have them."""
    columns = [*names]
    roles = {role: name for name in columns if (role := _match_column(name)[0])}
    if "f" not in roles and (kind := next((name for name in columns if name.lower() == "type"), None)):
        return roles_of(name for name in columns if name != kind) | {"f": kind}
    return roles


def read_json_rows(data: bytes, **options: Unpack[ReadOptions]) -> History:
    reject_large(data)
    return history_from_rows([*parse_objects(data)], **options)


def history_from_rows(rows: Sequence[Row], **options: Unpack[ReadOptions]) -> History:
    """Builds a history from rows that each describe one operation. Raises HistoryError for an invalid row."""
    if not rows:
        return build_history([])
    roles = _validate_columns(rows)
    pairs = [_records(line, cells, roles, options) for line, cells in rows]
    remark = number_processes([invoke for invoke, _ in pairs])
    unit_remark = _convert_times([record for pair in pairs for record in pair if record.time is not None], roles)
    for invoke, completion in pairs:
        if completion.time is not None and completion.time < invoke.time:
            raise HistoryError(invoke.line, "the operation ends before it starts")
    records = [msgspec.structs.replace(invoke, type="info") for invoke, _ in pairs if invoke.process == NEMESIS]
    pairs = [pair for pair in pairs if pair[0].process != NEMESIS]
    intervals = [Interval(invoke.process, invoke.time, completion.time) for invoke, completion in pairs]
    endpoints = interleave(intervals)
    for endpoint in endpoints:
        records.append(pairs[endpoint.interval][endpoint.is_end])
        records[-1].process = endpoint.process
    history = build_history(sorted(records, key=lambda record: record.time), **options)
    return history.with_remark(remark, unit_remark, renumbering_remark(intervals, endpoints))


def _validate_columns(rows: Sequence[Row]) -> dict[str, str]:
    line, names = rows[0][0], dict.fromkeys(name for _, cells in rows for name in cells)
    roles = roles_of(names)
    for name in names:
        if name not in roles.values() and (role := _match_column(name)[0]):
            raise HistoryError(line, f"the columns {name!r} and {roles[role]!r} have the same meaning: remove one")
    for role in ("f", "start", "end"):
        if role not in roles:
            raise HistoryError(line, f"the column {role!r} is missing")
    if _match_column(roles["start"])[1] != _match_column(roles["end"])[1]:
        raise HistoryError(line, f"the columns {roles['start']!r} and {roles['end']!r} must have the same unit")
    may_be_status = "status" not in roles and "output" in roles and "value" in roles
    if may_be_status and all(str(cells.get(roles["output"])).lower() in OUTCOMES for _, cells in rows):
        roles["status"] = roles.pop("output")
    return roles


def _records(line: int, cells: dict[str, Any], roles: Mapping[str, str], options: ReadOptions) -> tuple[Record, Record]:
    """Splits a row into an invocation and a completion. The completion has no time if the operation never ended."""
    extra = dict(cells)
    row = {role: extra.pop(name) for role, name in roles.items() if name in extra}
    f, value, argument, start, end = map(row.get, ("f", "value", "input", "start", "end"))
    if start is None or not isinstance(f, str):
        raise HistoryError(line, f"the row has no valid {roles['start' if start is None else 'f']!r}")
    f = f if options.get("verbatim") else f.strip().lower().removeprefix(":")
    end = None if end in (NEVER, str(NEVER)) else end
    if isinstance(process := row.get("process"), float) and process.is_integer():
        row["process"] = int(process)
    outcome = _outcome(line, row, ended=end is not None)
    if f == "cas" and "expected" in roles:
        argument, value = [row.get("expected"), row.get("new" if "new" in roles else "value")], None
    elif unused := [roles[role] for role in ("expected", "new") if row.get(role) is not None]:
        raise HistoryError(line, f"{unused[0]!r} is valid only for a cas with an expected value")
    elif argument is None and f not in RETURNING:
        argument, value = value, None if "output" in roles else value
    elif argument is None and options.get("keyed") and isinstance(value, list) and len(value) == 2:
        argument = [value[0], None]
    response = {"output": row.get("output")}
    if "actual" in row:
        # On other operations it can only be null padding, which the builder recognizes on invocations.
        (response if f == "cas" else extra)["actual"] = row["actual"]
    invoke = Record(
        line, row.get("process"), "invoke", f, argument, row.get("key"), time=start, read=row.get("read"), extra=extra
    )
    error = row.get("error") or None
    if value is None:
        value = response.pop("output")
    return invoke, msgspec.structs.replace(
        invoke, type=outcome, value=value, error=error, time=end, extra=extra | response
    )


def _outcome(line: int, row: Mapping[str, Any], *, ended: bool) -> str:
    status = row.get("status")
    if status is None:
        return "ok" if ended and not row.get("error") else "info"
    outcome = OUTCOMES.get(str(status).strip().lower().removeprefix(":"))
    if outcome is None:
        raise HistoryError(line, f"the status {short_repr(status)} is not one of {', '.join(OUTCOMES)}")
    if outcome != "info" and not ended:
        raise HistoryError(line, f"the status is {outcome}, but the end time is missing")
    return outcome


def _convert_times(records: Sequence[Record], roles: Mapping[str, str]) -> str:
    """Converts the records' times to nanoseconds, in place. Returns a remark if they are scaled for display."""
    unit = UNITS_NS.get(_match_column(roles["start"])[1] or "")
    times = to_nanoseconds([record.time for record in records], [record.line for record in records], unit)
    ticks = unit is None and max(times) < EVENT_NS
    for record, time in zip(records, times, strict=True):
        record.time = time * EVENT_NS if ticks else time
    return "The times have no unit and are shown as milliseconds." if ticks else ""
