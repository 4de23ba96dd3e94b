"""The terminal summary of a run. It leads with the result, and fits on a screen of 80 by 24 characters."""

from __future__ import annotations

import shutil
import textwrap
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from raftstorm.checkers.verdict import Verdict
from raftstorm.results.analysis.read_consistency import Mode, modes
from raftstorm.results.storage.plural import plural
from raftstorm.results.storage.replay_command import replay_command
from raftstorm.results.storage.stored_verdict import (
    NOT_APPLICABLE,
    NOT_PROVEN,
    AnyVerdict,
    FaultCounts,
    OperationCounts,
    Served,
    StoredVerdict,
    decode_verdict,
)
from raftstorm.results.storage.untrusted_values import plain
from raftstorm.results.views import availability_text
from raftstorm.results.views.formatting import SYMBOLS
from raftstorm.results.views.headline import headlines
from raftstorm.results.views.isolation_text import isolation_lines
from raftstorm.results.views.summary_tables import tables

MAX_LINES: Final = 24
MIN_COLUMNS: Final = 60
MAX_FAILURES: Final = 3
MAX_WARNINGS: Final = 3
MAX_LOG_LINES: Final = 2
LABEL_WIDTH: Final = 14
TRUNCATED: Final = "The last line of the history is incomplete and was ignored."
UNTIMED: Final = "The file has no timestamps, so each event counts as one millisecond."
_ROOT_REASONS: Final = ("run", "evidence")
"""These checkers report harness errors and missing files, which usually explain why others are inconclusive."""

Field = tuple[str, str]
"""A label and its text."""


def summary(checked: AnyVerdict, report: Path | None = None, *, width: int | None = None, verbose: bool = False) -> str:
    """Formats the content of a verdict.json. `width` defaults to that of the terminal.

    With `verbose`, tables replace the statistics and nothing is shortened.
    """
    verdict = decode_verdict(checked)
    columns = max(width or shutil.get_terminal_size().columns, MIN_COLUMNS)
    status, footer = _status(verdict), _footer(verdict, report)
    # What a run left untested matters less than the anomalies that it found.
    evidence = _evidence(verdict) if verbose or not verdict.anomalies else []
    isolation = [("Isolation", line) for line in isolation_lines(verdict)]
    findings = _wrap([*_findings(verdict), *isolation, *_notes(verdict), *evidence], columns)
    if verbose:
        body = [_join(findings), *tables(verdict, columns)]
    else:
        statistics = _wrap([field for field in _statistics(verdict) if field[1]], columns)
        # Paths and commands are never wrapped or shortened, so that they can be copied.
        fixed = sum(-(-len(line) // columns) for line in (status, *footer))
        _shorten(findings, statistics, MAX_LINES - fixed - sum(map(bool, (findings, statistics, footer))), columns)
        body = [_join(findings), _join(statistics)]
    return "\n\n".join(part for part in (status, *body, "\n".join(footer)) if part)


def _status(verdict: StoredVerdict) -> str:
    word = plain(verdict.verdict or "not checked", 20)
    caveat = f" ({plain(verdict.caveat, 80)})" if verdict.caveat and word == Verdict.VALID else ""
    seed = "" if verdict.seed is None else f"seed {plain(verdict.seed, 40)}"
    parts = [f"{SYMBOLS.get(word, '?')} {word.upper()}{caveat}", str(verdict.interrupted or ""), seed]
    run = verdict.run or verdict.source
    model = f", {plain(verdict.format, 40)} checked as {plain(verdict.model, 40)}" if verdict.model else ""
    return f"{', '.join(filter(None, parts))}{f': {plain(run)}' if run else ''}{model}"


def _findings(verdict: StoredVerdict) -> Iterator[Field]:
    """Yields the summary lines for the failures, or else for the reasons why the run is inconclusive or its pass is
    unproven.
    """
    failures = headlines(verdict)
    for failure in failures[:MAX_FAILURES]:
        yield "Anomaly", failure.sentence
        if failure.cause and not verdict.source:  # a history file alone never reveals a cause
            yield "Cause", failure.cause_text
        if failure is failures[0]:
            for number, line in enumerate(failure.logged(MAX_LOG_LINES)):
                yield "" if number else "Logs", line.text
    if len(failures) > MAX_FAILURES:
        yield "", f"and {plural(len(failures) - MAX_FAILURES, 'more failure')}"
    labels = {Verdict.INVALID.value: "Failed", Verdict.UNKNOWN.value: "Inconclusive", NOT_PROVEN: "Not proven"}
    if not failures:
        for kind, label in labels.items():
            results = [result for result in verdict.checkers if result.outcome == kind]
            results.sort(key=lambda result: result.checker not in _ROOT_REASONS)
            for result in results[:MAX_FAILURES]:
                reason = plain(result.reason or result.algorithm or "no reason was given", 600)
                yield label, f"{plain(result.checker, 60)}: {reason}"
            if len(results) > MAX_FAILURES:
                yield "", f"and {plural(len(results) - MAX_FAILURES, 'more checker')}"


def _notes(verdict: StoredVerdict) -> list[Field]:
    notes = [
        TRUNCATED if verdict.history_cut else "",
        UNTIMED if not verdict.timed else "",
        plain(verdict.remark or "", 1200),
        f"This result was not stored: {plain(verdict.not_kept)}" if verdict.not_kept else "",
    ]
    entries = [f"{meaning}={name}" for meaning, names in (verdict.map or {}).items() for name in names]
    return [("Read as", plain(", ".join(entries), 600))] * bool(entries) + [("Note", note) for note in notes if note]


def _evidence(verdict: StoredVerdict) -> list[Field]:
    warnings = [("Warning", plain(gap.text, 600)) for gap in verdict.warnings]
    if len(warnings) > MAX_WARNINGS + 1:
        warnings[MAX_WARNINGS:] = [("", f"and {len(warnings) - MAX_WARNINGS} more warnings, which the report lists")]
    return [*warnings, *([("Tested", plain(" ".join(verdict.tested), 600))] if verdict.tested else [])]


def _statistics(verdict: StoredVerdict) -> Iterator[Field]:
    details = verdict.availability
    yield "Checkers", _checkers(verdict)
    yield "Operations", _operations(verdict.operations)
    yield "Faults", "" if verdict.faults is None else _faults(verdict.faults)
    yield "Reads", "; ".join(dict.fromkeys(_reads(mode) for mode in modes(verdict) if mode.reads != 0))
    yield "Availability", _served(details.workloads, details.groups)
    if failover := availability_text.failover_text(details):
        yield "Failover", f"{availability_text.FAILOVER_DEFINITION}: {failover}"
    if recovery := availability_text.recovery_text(details):
        yield "Recovery", f"{availability_text.RECOVERY_DEFINITION}: {recovery}"


def _checkers(verdict: StoredVerdict) -> str:
    counts = Counter(result.outcome for result in verdict.checkers)
    anomalies = len(verdict.anomalies)
    labels = {
        Verdict.INVALID.value: f"failed ({plural(anomalies, 'anomaly')})" if anomalies else "failed",
        Verdict.UNKNOWN.value: "inconclusive",
        NOT_PROVEN: NOT_PROVEN,
        Verdict.VALID.value: "passed",
        NOT_APPLICABLE: NOT_APPLICABLE,
    }
    return ", ".join(f"{counts[kind]} {label}" for kind, label in labels.items() if counts[kind])


def _operations(counts: OperationCounts | None) -> str:
    if counts is None or not counts.total:
        return "none" if counts else ""
    return f"{counts.total:,}: {counts.ok:,} ok, {counts.fail:,} failed, {counts.info:,} indeterminate"


def _faults(rows: Sequence[FaultCounts]) -> str:
    ineffective = sum(row.asked - row.effective for row in rows)
    text = ", ".join(f"{row.effective} {plain(row.kind, 30)}" for row in rows if row.effective) or "none"
    return f"{text}; {plural(ineffective, 'attempt')} skipped or ineffective" if ineffective > 0 else text


def _reads(mode: Mode) -> str:
    """Returns the consistency level that a read mode reached, and how stale its reads were."""
    name, level = mode.name.rpartition(": ")[2], mode.reached[0] if mode.reached else "no consistency level"
    if mode.verdict != Verdict.VALID and mode.promised:
        outcome = "missed" if mode.verdict == Verdict.INVALID else "may have missed"
        text = f"{name} reads {outcome} their guarantee: {level} instead of {mode.promised[0]}"
    elif mode.promised:
        text = f"{name} reads exceeded their guarantee: {level}" if mode.more else f"{name} reads met their guarantee"
    else:
        text = f"{name} reads have no guarantee, and reached {level}"
    if mode.stale:
        text += f" ({mode.stale_text} stale, by up to {availability_text.time_text(mode.milliseconds.get('max', 0))})"
    return text


def _served(workloads: Sequence[Served], groups: Sequence[Served]) -> str:
    total = sum(row.operations for row in workloads)
    if not total:
        return ""
    share = availability_text.share_text(sum((row.share or 0) * row.operations for row in workloads) / total)
    worst = max([*groups, *workloads], key=lambda row: row.longest_gap_s or 0)
    gap = availability_text.time_text(1000 * (worst.longest_gap_s or 0))
    where = f" in group {plain(worst.name, 40)}" if worst in groups else ""
    return f"{share} of operations served, longest gap {gap}{where}"


def _footer(verdict: StoredVerdict, report: Path | None) -> list[str]:
    if report is None or verdict.not_kept:
        return []
    replay = [f"Replay: {plain(replay_command(Path(verdict.run)), 4000)}"] if verdict.run else []
    return [f"Report: {report}", *replay]


def _wrap(fields: Sequence[Field], columns: int) -> list[list[str]]:
    indent = " " * LABEL_WIDTH
    return [
        textwrap.wrap(
            text, columns, initial_indent=label.ljust(LABEL_WIDTH), subsequent_indent=indent, break_on_hyphens=False
        )
        for label, text in fields
    ]


def _shorten(findings: list[list[str]], statistics: list[list[str]], lines: int, columns: int) -> None:
    """Removes lines until at most `lines` remain. The first anomaly and its cause are shortened last."""
    primary, others = findings[:2], [*statistics, *findings[2:]]
    for fields in (others, primary):
        while sum(map(len, findings + statistics)) > lines and len(field := max(fields, key=len, default=[])) > 1:
            field.pop()
            field[-1] = f"{field[-1][: columns - 1]}…"


def _join(fields: Sequence[Sequence[str]]) -> str:
    return "\n".join(line for field in fields for line in field)
