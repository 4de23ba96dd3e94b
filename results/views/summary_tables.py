"""The tables that `--verbose` adds to the terminal summary."""

from __future__ import annotations

import textwrap
from collections.abc import Mapping, Sequence
from typing import Any, Final

from tabulate import tabulate

from raftstorm.checkers.verdict import Verdict
from raftstorm.results.analysis.read_consistency import Mode, modes
from raftstorm.results.storage.stored_verdict import (
    CheckerResult,
    FaultCounts,
    Latency,
    OperationCounts,
    Served,
    StoredVerdict,
)
from raftstorm.results.storage.untrusted_values import plain
from raftstorm.results.views.availability_text import (
    FAILOVER_DEFINITION,
    RECOVERY,
    by_kind,
    failover_rows,
    gap_text,
    share_text,
)
from raftstorm.results.views.formatting import SYMBOLS, worst_first

MIN_LAST_COLUMN: Final = 16


def tables(verdict: StoredVerdict, columns: int) -> list[str]:
    """Formats the content of a verdict.json as tables that fit `columns`. Tables without rows are empty strings."""
    details = verdict.availability
    return [
        _checkers(verdict.checkers, columns),
        _read_modes(modes(verdict), columns),
        _operations(verdict.operations),
        _faults(verdict.faults or (), columns),
        _failovers(failover_rows(details)),
        _recovery(by_kind(details)),
        _served(details.workloads),
        _served(details.groups, "served by group"),
        _latencies(verdict.latencies),
    ]


def _checkers(results: Sequence[CheckerResult], columns: int) -> str:
    rows = [
        [_outcome(result), plain(result.checker, 40), result.operations, _details(result)]
        for result in worst_first(results)
    ]
    return _table(["", "checker", "checked", "details"], rows, columns)


def _outcome(result: CheckerResult) -> str:
    word = result.outcome
    return f"{SYMBOLS.get(word, '?')} {word}"


def _details(result: CheckerResult) -> str:
    anomalies = result.anomalies
    if result.verdict == Verdict.INVALID and anomalies:
        kinds = dict.fromkeys(plain(anomaly.kind, 40) for anomaly in anomalies)
        expected = result.details.get("promised")
        level = f", checked against {plain(expected, 60)}" if isinstance(expected, str) else ""
        return f"{len(anomalies)} x {', '.join(kinds)}{level}"
    return plain(result.reason or result.algorithm or "", 300)


def _read_modes(read_modes: Sequence[Mode], columns: int) -> str:
    rows = [
        [
            mode.name,
            mode.stale_text,
            *(_milliseconds(mode.milliseconds.get(name)) for name in ("p50", "p99", "max")),
            mode.sentence,
        ]
        for mode in read_modes
    ]
    return _table(["reads", "stale", "p50", "p99", "max", "levels reached"], rows, columns)


def _operations(counts: OperationCounts | None) -> str:
    if counts is None:
        return ""
    row = [counts.total, counts.ok, counts.fail, counts.info]
    return tabulate([row], headers=["operations", "ok", "failed", "indeterminate"], intfmt=",")


def _faults(faults: Sequence[FaultCounts], columns: int) -> str:
    rows = [[plain(row.kind, 30), row.asked, row.effective, row.lifted, plain(row.reason or "")] for row in faults]
    headers = ["fault", "requested", "effective", "healed", "last error"]
    if not any(row[-1] for row in rows):
        headers, rows = headers[:-1], [row[:-1] for row in rows]
    return _table(headers, rows, columns)


def _failovers(failovers: Sequence[Mapping[str, str]]) -> str:
    if not failovers:
        return ""
    rows = [[row[name] for name in ("fault", "leader", "start", "time", "overlaps")] for row in failovers]
    table = tabulate(rows, headers=["fault", "leader", "at", "failover", "overlaps with"], disable_numparse=True)
    return f"Failover time ({FAILOVER_DEFINITION})\n{table}"


def _recovery(rows: Sequence[Sequence[str]]) -> str:
    headers = ["fault", "count", *(title for _, title in RECOVERY)]
    table = tabulate(rows, headers=headers, disable_numparse=True)
    return f"Recovery time (from the end of the fault; median, max)\n{table}" if rows else ""


def _served(workloads: Sequence[Served], title: str = "served") -> str:
    rows = [[plain(row.name, 30), row.operations, share_text(row.share), gap_text(row)] for row in workloads]
    headers = [title, "operations", "share", "longest gap"]
    return tabulate(rows, headers=headers, intfmt=",", colalign=("left", "right", "right", "left")) if rows else ""


def _latencies(latencies: Sequence[Latency]) -> str:
    rows = [
        [plain(row.name, 60), row.count, *map(_milliseconds, (row.p50_ms, row.p95_ms, row.p99_ms, row.max_ms))]
        for row in latencies
    ]
    if not rows:
        return ""
    align = ("left", "right", "right", "right", "right", "right")
    return tabulate(rows, headers=["latency", "ok", "p50", "p95", "p99", "max"], colalign=align, intfmt=",")


def _milliseconds(value: float | None) -> str:
    return "" if value is None else f"{value:,.1f} ms"


def _table(headers: Sequence[str], rows: Sequence[Sequence[Any]], columns: int) -> str:
    """Formats a table, wrapping its last column to the remaining width. Tabulate pads each header by two columns."""
    if not rows:
        return ""
    widths = [_widest([f"{header}  ", *(row[column] for row in rows)]) for column, header in enumerate(headers)]
    available = max(columns - sum(widths[:-1]) - 2 * len(widths[:-1]), MIN_LAST_COLUMN)
    wrapped = [[*row[:-1], "\n".join(textwrap.wrap(str(row[-1]), available))] for row in rows]
    return tabulate(wrapped, headers=headers, intfmt=",", disable_numparse=[len(headers) - 1])


def _widest(cells: Sequence[Any]) -> int:
    return max(len(f"{cell:,}" if isinstance(cell, int) else str(cell)) for cell in cells)
