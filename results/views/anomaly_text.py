"""Explains anomalies in the terminal, with a table of their operations and how those overlap in time.

The timeline shows only order. Every invocation and response has its own column, so two bars overlap exactly if the
operations did. An open-ended bar is an operation without a response, which may take effect at any later time or never.
"""

from __future__ import annotations

import shutil
import textwrap
from collections.abc import Mapping, Sequence
from typing import Any, Final

from tabulate import tabulate

from raftstorm.checkers.events import EventType
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.history import PENDING, READS, History, Operation
from raftstorm.checkers.linearizability.actions import NotARegister
from raftstorm.checkers.linearizability.versioned_values import without_versions
from raftstorm.checkers.operations.operation import REGISTER_UPDATES
from raftstorm.results.analysis.sent_requests import request_lines
from raftstorm.results.storage.stored_verdict import StoredAnomaly, decode_verdict
from raftstorm.results.storage.untrusted_values import plain
from raftstorm.results.views.contained import contained
from raftstorm.results.views.formatting import decimals_of, label, seconds_text

MAX_EXPLAINED: Final = 3
MAX_OPERATIONS: Final = 30
MIN_COLUMNS: Final = 60
MAX_TIMELINE_WIDTH: Final = 60


def explain(verdict: Mapping[str, Any], history: History, *, width: int | None = None) -> str:
    """Formats the first anomalies of a verdict. `width` defaults to that of the terminal."""
    columns = max(width or shutil.get_terminal_size().columns, MIN_COLUMNS)
    anomalies = decode_verdict(verdict).anomalies
    sections: list[str] = []
    with contained("the operations", sections.append):
        by_index = {operation.invoked: operation for operation in _display_operations(history)}
        for number, anomaly in enumerate(anomalies[:MAX_EXPLAINED], 1):
            with contained(f"anomaly {number}", sections.append):
                sections.append(_explain_one(number, anomaly, by_index, history, columns))
    if more := len(anomalies[MAX_EXPLAINED:]):
        sections.append(f"and {plural(more, 'more anomaly')}")
    return "\n\n".join(sections)


def _display_operations(history: History) -> Sequence[Operation]:
    """Returns the operations, with [version value] pairs split into a value and a log index where that is possible."""
    if any(operation.f not in (*READS, *REGISTER_UPDATES) for operation in history.operations):
        return history.operations
    try:
        return without_versions(history.operations) or history.operations
    except NotARegister:
        return history.operations


def _explain_one(
    number: int, anomaly: StoredAnomaly, by_index: Mapping[int, Operation], history: History, columns: int
) -> str:
    key = f" of {plain(anomaly.key, 40)}" if anomaly.key is not None else ""
    head = f"{number}. {plain(anomaly.kind, 60)}{key}: {plain(anomaly.text, 2000)}"
    found = [by_index[index] for index in anomaly.operations if index in by_index]
    operations = sorted(found, key=lambda operation: operation.invoked)
    versions = bool(anomaly.details.get("by_version"))
    shown = _table(operations[:MAX_OPERATIONS], history, versions)
    parts = [textwrap.fill(head, columns, subsequent_indent="   "), *shown]
    if len(operations) > MAX_OPERATIONS:
        parts.append(f"   and {plural(len(operations) - MAX_OPERATIONS, 'more operation')}")
    if requests := request_lines(anomaly):
        parts.append(textwrap.indent("\n".join(requests), "   "))
    return "\n\n".join(parts)


def _table(operations: Sequence[Operation], history: History, versions: bool) -> list[str]:
    if not operations:
        return []
    headers = ["line", "event", "process", "key", "operation", "invoked", "completed"]
    decimals = decimals_of(operations)
    rows = [_row(operation, history, versions, decimals) for operation in operations]
    kept = [position for position in range(len(headers)) if any(row[position] for row in rows)]  # non-empty columns
    cells = [[row[position] for position in kept] for row in rows]
    table = tabulate(cells, headers=[headers[position] for position in kept], disable_numparse=True).split("\n")
    bars = ["order in time", "-" * max(map(len, timeline(operations))), *timeline(operations)]
    width = max(map(len, table))
    lines = [f"{line:{width}}  {bar}".rstrip() for line, bar in zip(table, bars, strict=True)]
    return [textwrap.indent("\n".join(lines), "   ")]


def _row(operation: Operation, history: History, versions: bool, decimals: int) -> list[str]:
    completion = operation.completion if operation.returned < PENDING else None
    version = completion.log_index if versions and completion is not None else None
    description = label(operation) + ("" if version is None else f" (version {version})")
    return [
        str(history.line_of(operation.invoked)),
        str(operation.invoked),
        str(operation.process),
        "" if operation.key is None else plain(operation.key),
        description,
        f"{seconds_text(operation.invoke.time, decimals)} s" if history.timed else "",
        ("never" if completion is None else f"{seconds_text(completion.time, decimals)} s") if history.timed else "",
    ]


def timeline(operations: Sequence[Operation]) -> list[str]:
    """Returns a text bar for each operation."""
    ends = {operation.returned for operation in operations if operation.returned < PENDING}
    events = sorted({operation.invoked for operation in operations} | ends)
    step = max(1, min(4, MAX_TIMELINE_WIDTH // len(events)))
    at = {event: position * step for position, event in enumerate(events)}
    return [_bar(operation, at, len(events) * step) for operation in operations]


def _bar(operation: Operation, at: Mapping[int, int], end: int) -> str:
    begin = at[operation.invoked]
    if operation.outcome is EventType.INFO or operation.returned not in at:
        return " " * begin + "├" + "─" * (end - begin - 1)
    return " " * begin + "├" + "─" * (at[operation.returned] - begin - 1) + "┤"
