"""The tables that `--verbose` adds to the terminal summary."""

from __future__ import annotations

import textwrap
from collections.abc import Mapping, Sequence
from typing import Any, Final

from tabulate import tabulate

from raftstorm.checkers.verdict import Verdict
from raftstorm.results.availability_text import (
    FAILOVER_DEFINITION,
    RECOVERY,
    availability,
    by_kind,
    failover_rows,
    gap_text,
    share_text,
)
from raftstorm.results.report.formatting import SYMBOLS, outcome, worst_first
from raftstorm.results.report.read_consistency import Mode, modes
from raftstorm.results.report.untrusted_values import mapping, mappings, plain

MIN_LAST_COLUMN: Final = 16


def tables(verdict: Mapping[str, Any], columns: int) -> list[str]:
    """Formats the content of a verdict.json as tables that fit `columns`. Tables without rows are empty strings."""
    details = availability(verdict)
    return [
        _checkers(mappings(verdict.get("checkers")), columns),
        _read_modes(modes(verdict), columns),
        _operations(mapping(verdict.get("operations"))),
        _faults(mappings(verdict.get("faults")), columns),
        _failovers(failover_rows(details)),
        _recovery(by_kind(details)),
        _served(mappings(details.get("workloads"))),
        _latencies(mappings(verdict.get("latencies"))),
    ]


def _checkers(results: Sequence[Mapping[str, Any]], columns: int) -> str:
    rows = [
        [_outcome(result), plain(result.get("checker"), 40), result.get("operations"), _details(result)]
        for result in worst_first(results)
    ]
    return _table(["", "checker", "checked", "details"], rows, columns)


def _outcome(result: Mapping[str, Any]) -> str:
    word = outcome(result)
    return f"{SYMBOLS.get(word, '?')} {word}"


def _details(result: Mapping[str, Any]) -> str:
    anomalies = mappings(result.get("anomalies"))
    if result.get("verdict") == Verdict.INVALID and anomalies:
        kinds = dict.fromkeys(plain(anomaly.get("kind"), 40) for anomaly in anomalies)
        expected = mapping(result.get("details")).get("promised")
        level = f", checked against {plain(expected, 60)}" if isinstance(expected, str) else ""
        return f"{len(anomalies)} x {', '.join(kinds)}{level}"
    return plain(result.get("reason") or result.get("algorithm") or "", 300)


def _read_modes(read_modes: Sequence[Mode], columns: int) -> str:
    rows = [
        [mode.name, mode.stale_text, *(_quantile(mode, name) for name in ("p50", "p99", "max")), mode.sentence]
        for mode in read_modes
    ]
    return _table(["reads", "stale", "p50", "p99", "max", "levels reached"], rows, columns)


def _quantile(mode: Mode, name: str) -> str:
    return "" if mode.milliseconds.get(name) is None else f"{mode.milliseconds[name]:,.1f} ms"


def _operations(counts: Mapping[str, Any]) -> str:
    if not counts:
        return ""
    names = {"total": "operations", "ok": "ok", "fail": "failed", "info": "unknown"}
    known = [(title, counts[name]) for name, title in names.items() if name in counts]
    return tabulate([[value for _, value in known]], headers=[title for title, _ in known], intfmt=",")


def _faults(faults: Sequence[Mapping[str, Any]], columns: int) -> str:
    rows = [
        [
            plain(row.get("kind"), 30),
            row.get("asked"),
            row.get("effective"),
            row.get("lifted"),
            plain(row.get("reason") or ""),
        ]
        for row in faults
    ]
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


def _recovery(kinds: Sequence[Mapping[str, Any]]) -> str:
    rows = [[row["kind"], row["lifted"], *row["times"]] for row in kinds]
    headers = ["fault", "count", *(title for _, title in RECOVERY)]
    table = tabulate(rows, headers=headers, disable_numparse=True)
    return f"Recovery time (from the end of the fault; median, max)\n{table}" if rows else ""


def _served(workloads: Sequence[Mapping[str, Any]]) -> str:
    rows = [
        [plain(row.get("name"), 30), row.get("operations"), share_text(row.get("share")), gap_text(row)]
        for row in workloads
    ]
    headers = ["served", "operations", "share", "longest gap"]
    return tabulate(rows, headers=headers, intfmt=",", colalign=("left", "right", "right", "left")) if rows else ""


def _latencies(latencies: Sequence[Mapping[str, Any]]) -> str:
    rows = [
        [" ".join(plain(row.get(name), 30) for name in ("f", "read") if row.get(name)), row.get("count")]
        + [_milliseconds(row.get(name)) for name in ("p50_ms", "p95_ms", "p99_ms", "max_ms")]
        for row in latencies
    ]
    if not rows:
        return ""
    align = ("left", "right", "right", "right", "right", "right")
    return tabulate(rows, headers=["latency", "ok", "p50", "p95", "p99", "max"], colalign=align, intfmt=",")


def _milliseconds(value: Any) -> str:
    return f"{value:,.1f} ms" if isinstance(value, int | float) else ""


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
