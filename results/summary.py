"""The end of a run, on the terminal: verdict, contradictions and tables, fitted to its width."""

from __future__ import annotations

import shutil
import textwrap
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from tabulate import tabulate

from raftstorm.checkers.verdict import Verdict
from raftstorm.results.availability import RECOVERY, availability, by_kind, gap_text, share_text
from raftstorm.results.cause.verdict_json import stored
from raftstorm.results.replay_command import replay_command
from raftstorm.results.report.formatting import SYMBOLS, interrupted_words, outcome, worst_first
from raftstorm.results.report.reads import Mode, modes
from raftstorm.results.report.untrusted_values import mapping, mappings, plain

MOST_ANOMALIES: Final = 3
NARROWEST: Final = 60
NARROWEST_REASON: Final = 16
CUT: Final = "The last line of the history is incomplete: it was left out."
UNTIMED: Final = "The file has no times: in the seconds shown, each event counts as a millisecond."


def summary(verdict: Mapping[str, Any], report: Path | None = None, *, width: int | None = None) -> str:
    """Text for people, from the content of verdict.json. `width` in columns; None: the terminal's width."""
    columns = max(width or shutil.get_terminal_size().columns, NARROWEST)
    parts = [
        _headline(verdict),
        *_why_invalid(verdict, columns),
        *_contradictions(verdict, columns, report),
        _checkers(mappings(verdict.get("checkers")), columns),
        _read_modes(modes(verdict), columns),
        _operations(mapping(verdict.get("operations"))),
        _faults(mappings(verdict.get("faults")), columns),
        _recovery(by_kind(availability(verdict))),
        _served(mappings(availability(verdict).get("workloads"))),
        _latencies(mappings(verdict.get("latencies"))),
        CUT if verdict.get("history_cut") else "",
        UNTIMED if verdict.get("timed") is False else "",
        plain(verdict.get("remark") or "", 1200),
        f"Report: {report}" if report is not None and not verdict.get("not_kept") else "",
        _replay(verdict) if report is not None else "",
        f"This verdict is not kept: {plain(verdict['not_kept'])}" if verdict.get("not_kept") else "",
    ]
    return "\n\n".join(part for part in parts if part)


def _replay(verdict: Mapping[str, Any]) -> str:
    if not verdict.get("run") or verdict.get("not_kept"):
        return ""
    return f"Replay: {plain(replay_command(Path(verdict['run'])), 4000)}"


def _headline(verdict: Mapping[str, Any]) -> str:
    word = plain(verdict.get("verdict") or "not judged", 20)
    symbol = SYMBOLS.get(word, "?")
    seed = f", seed {verdict['seed']}" if verdict.get("seed") is not None else ""
    early = interrupted_words(verdict.get("interrupted"))
    run = verdict.get("run") or verdict.get("source")
    judged = f", {plain(verdict['format'], 40)} judged as {plain(verdict['model'], 40)}" if verdict.get("model") else ""
    caveat = f" ({plain(verdict['caveat'], 80)})" if verdict.get("caveat") and word == Verdict.VALID else ""
    status = f"{symbol} {word.upper()}{caveat}"
    return f"{status}{f', {early}' if early else ''}{seed}{f': {plain(run)}' if run else ''}{judged}"


def _why_invalid(verdict: Mapping[str, Any], columns: int) -> list[str]:
    causes = stored(verdict) or ()
    others = [f"Also: {plain(cause.text, 1200)}" for cause in causes[1:] if cause.rule]
    return [_paragraph(text, columns) for text in [f"Why: {plain(cause.text, 1200)}" for cause in causes[:1]] + others]


def _contradictions(verdict: Mapping[str, Any], columns: int, report: Path | None) -> list[str]:
    """The clearest of each cause first, then in their order."""
    anomalies = mappings(verdict.get("anomalies"))
    causes = stored(verdict) or ()
    clearest = [place for cause in causes for place in cause.anomalies[:1] if place < len(anomalies)]
    chosen = [*dict.fromkeys([*clearest, *range(0 if clearest else MOST_ANOMALIES)])][:MOST_ANOMALIES]
    shown = [anomalies[place] for place in chosen if place < len(anomalies)]
    already = {cause.text for cause in causes}  # what the simulator saw is its own cause
    told = [
        _paragraph(f"{_what(anomaly)}: {plain(anomaly.get('text'), 1200)}", columns)
        for anomaly in shown
        if anomaly.get("text") not in already
    ]
    more = len(anomalies) - len(shown)
    return [*told, *([f"  and {more} more{', in the report' if report else ''}"] if more > 0 else [])]


def _what(anomaly: Mapping[str, Any]) -> str:
    key = f" of {plain(anomaly['key'], 40)}" if anomaly.get("key") is not None else ""
    return f"{plain(anomaly.get('kind'))}{key}"


def _paragraph(text: str, columns: int) -> str:
    return textwrap.fill(text, columns, initial_indent="  ", subsequent_indent="    ")


def _checkers(results: Sequence[Mapping[str, Any]], columns: int) -> str:
    rows = [
        [_judged(result), plain(result.get("checker"), 40), result.get("operations"), _why(result)]
        for result in worst_first(results)
    ]
    return _table(["", "checker", "judged", "why"], rows, columns)


def _judged(result: Mapping[str, Any]) -> str:
    word = outcome(result)
    return f"{SYMBOLS.get(word, '?')} {word}"


def _why(result: Mapping[str, Any]) -> str:
    anomalies = mappings(result.get("anomalies"))
    if result.get("verdict") == Verdict.INVALID and anomalies:
        kinds = dict.fromkeys(plain(anomaly.get("kind"), 40) for anomaly in anomalies)
        promised = mapping(result.get("details")).get("promised")
        level = f", checked against {plain(promised, 60)}" if isinstance(promised, str) else ""
        return f"{len(anomalies)} x {', '.join(kinds)}{level}"
    return plain(result.get("reason") or result.get("algorithm") or "", 300)


def _read_modes(graded: Sequence[Mode], columns: int) -> str:
    """How consistent reads were, and how stale."""
    rows = [
        [mode.name, mode.stale_text, *(_quantile(mode, name) for name in ("p50", "p99", "max")), mode.sentence]
        for mode in graded
    ]
    return _table(["reads", "stale", "p50", "p99", "worst", "levels reached"], rows, columns)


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
    headers = ["fault", "asked", "effective", "lifted", "why one was not"]
    if not any(row[-1] for row in rows):
        headers, rows = headers[:-1], [row[:-1] for row in rows]
    return _table(headers, rows, columns)


def _recovery(kinds: Sequence[Mapping[str, Any]]) -> str:
    """How soon after faults the system served again."""
    rows = [[row["kind"], row["lifted"], *row["times"]] for row in kinds]
    headers = ["median, worst after", "faults", *(title for _, title in RECOVERY)]
    return tabulate(rows, headers=headers, disable_numparse=True) if rows else ""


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
    """A table whose last column is wrapped to the width that the others leave. (Tabulate gives a header two columns
    more than its text.)"""
    if not rows:
        return ""
    widths = [_widest([f"{header}  ", *(row[place] for row in rows)]) for place, header in enumerate(headers)]
    room = max(columns - sum(widths[:-1]) - 2 * len(widths[:-1]), NARROWEST_REASON)
    folded = [[*row[:-1], "\n".join(textwrap.wrap(str(row[-1]), room))] for row in rows]
    return tabulate(folded, headers=headers, intfmt=",", disable_numparse=[len(headers) - 1])


def _widest(cells: Sequence[Any]) -> int:
    return max(len(f"{cell:,}" if isinstance(cell, int) else str(cell)) for cell in cells)
