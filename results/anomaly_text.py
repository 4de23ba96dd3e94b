"""Contradictions on the terminal: in words, as a table of their operations, and how those overlap in time.

The timeline shows only order: every call and every answer has its own column, in the order in which they were recorded,
so two bars overlap exactly if the operations did. A bar without an end is an operation whose answer never came: it may
take effect at any later time, or never.

    write 1      ├─────┤
    write 2              ├───────
    read → 1                 ├─┤
"""

from __future__ import annotations

import shutil
import textwrap
from collections.abc import Mapping, Sequence
from typing import Any, Final

from tabulate import tabulate

from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import PENDING, READS, History, Operation
from raftstorm.checkers.linearizability.actions import NotARegister
from raftstorm.checkers.linearizability.versioned_values import without_versions
from raftstorm.results.report.formatting import label, seconds_text
from raftstorm.results.report.untrusted_values import listing, mappings, plain, shorten, whole

MOST_EXPLAINED: Final = 3
MOST_OPERATIONS: Final = 30
NARROWEST: Final = 60
WIDEST_TIMELINE: Final = 60


def explain(verdict: Mapping[str, Any], history: History, *, width: int | None = None) -> str:
    """The first contradictions of a verdict. `width` in columns; None: the terminal's width."""
    columns = max(width or shutil.get_terminal_size().columns, NARROWEST)
    anomalies = mappings(verdict.get("anomalies"))
    by_index = {operation.invoked: operation for operation in _as_told(history)}
    told = [
        _told(number, anomaly, by_index, history, columns)
        for number, anomaly in enumerate(anomalies[:MOST_EXPLAINED], 1)
    ]
    more = len(anomalies) - len(told)
    return "\n\n".join([*told, *([f"and {more} more contradictions"] if more > 0 else [])])


def _as_told(history: History) -> Sequence[Operation]:
    """The operations. If values are [version value], those whose value alone means something are shown with that, and
    with the version as their log index."""
    if any(operation.f not in (*READS, "write", "put", "cas") for operation in history.operations):
        return history.operations
    try:
        return without_versions(history.operations) or history.operations
    except NotARegister:
        return history.operations


def _told(
    number: int, anomaly: Mapping[str, Any], by_index: Mapping[int, Operation], history: History, columns: int
) -> str:
    key = f" of {plain(anomaly['key'], 40)}" if anomaly.get("key") is not None else ""
    head = f"{number}. {plain(anomaly.get('kind'), 60)}{key}: {plain(anomaly.get('text'), 2000)}"
    indexes = [whole(index) for index in listing(anomaly.get("operations"))]
    found = [by_index[index] for index in indexes if index is not None and index in by_index]
    operations = sorted(found, key=lambda operation: operation.invoked)
    versions = " version " in str(anomaly.get("text"))  # then they are the evidence
    shown = _shown(operations[:MOST_OPERATIONS], history, versions)
    parts = [textwrap.fill(head, columns, subsequent_indent="   "), *shown]
    left_out = len(operations) - MOST_OPERATIONS
    return "\n\n".join([*parts, *([f"   and {left_out} more operations"] if left_out > 0 else [])])


def _shown(operations: Sequence[Operation], history: History, versions: bool) -> list[str]:
    if not operations:
        return []
    headers = ["line", "event", "process", "key", "operation", "called", "answered"]
    rows = [_row(operation, history, versions) for operation in operations]
    kept = [place for place in range(len(headers)) if any(row[place] for row in rows)]
    cells = [[row[place] for place in kept] for row in rows]
    table = tabulate(cells, headers=[headers[place] for place in kept], disable_numparse=True).split("\n")
    bars = ["order in time", "-" * max(map(len, timeline(operations))), *timeline(operations)]
    wide = max(map(len, table))
    lines = [f"{line:{wide}}  {bar}".rstrip() for line, bar in zip(table, bars, strict=True)]
    return [textwrap.indent("\n".join(lines), "   ")]


def _row(operation: Operation, history: History, versions: bool) -> list[str]:
    answered = operation.completion if operation.returned < PENDING else None
    version = answered.log_index if versions and answered is not None else None
    told = shorten(label(operation), 40) + ("" if version is None else f" (version {version})")
    return [
        str(history.line_of(operation.invoked)),
        str(operation.invoked),
        str(operation.process),
        "" if operation.key is None else plain(operation.key, 20),
        told,
        f"{seconds_text(operation.invoke.time)} s" if history.timed else "",
        ("never" if answered is None else f"{seconds_text(answered.time)} s") if history.timed else "",
    ]


def timeline(operations: Sequence[Operation]) -> list[str]:
    """A bar for each operation."""
    ends = {operation.returned for operation in operations if operation.returned < PENDING}
    events = sorted({operation.invoked for operation in operations} | ends)
    step = max(1, min(4, WIDEST_TIMELINE // len(events)))
    at = {event: place * step for place, event in enumerate(events)}
    return [_bar(operation, at, len(events) * step) for operation in operations]


def _bar(operation: Operation, at: Mapping[int, int], end: int) -> str:
    begin = at[operation.invoked]
    if operation.outcome is EventType.INFO or operation.returned not in at:
        return " " * begin + "├" + "─" * (end - begin - 1)
    return " " * begin + "├" + "─" * (at[operation.returned] - begin - 1) + "┤"
