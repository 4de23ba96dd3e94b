"""The terminal summary of a run. It leads with the result, and omits details to fit 80 by 24 characters."""

from __future__ import annotations

import shutil
import textwrap
from collections import Counter
from collections.abc import Iterator, Sequence
from enum import IntEnum
from math import ceil
from pathlib import Path
from typing import Final, NamedTuple

from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.verdict import Verdict
from raftstorm.results.analysis.read_consistency import Mode, modes
from raftstorm.results.storage.replay_command import replay_command
from raftstorm.results.storage.stored_verdict import (
    NOT_APPLICABLE,
    NOT_PROVEN,
    AnyVerdict,
    FaultCounts,
    OperationCounts,
    Phase,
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
LABEL_WIDTH: Final = 14
TRUNCATED: Final = "The last line of the history is incomplete and was ignored."
UNTIMED: Final = "The file has no timestamps, so each event counts as one millisecond."
_ROOT_REASONS: Final = ("run", "evidence")
"""These checkers report harness errors and missing files, which usually explain why others are inconclusive."""


class _Omit(IntEnum):
    """The order in which fields are omitted if the screen is full. The highest value goes first."""

    NEVER, SIXTH, FIFTH, FOURTH, THIRD, SECOND, FIRST = range(7)


class Field(NamedTuple):
    label: str
    text: str
    optional: _Omit = _Omit.NEVER


def summary(checked: AnyVerdict, report: Path | None = None, *, width: int | None = None, verbose: bool = False) -> str:
    """Formats the content of a verdict.json. `width` defaults to that of the terminal.

    With `verbose`, tables replace the statistics and nothing is omitted.
    """
    verdict = decode_verdict(checked)
    columns = max(width or shutil.get_terminal_size().columns, MIN_COLUMNS)
    status, footer = _status(verdict), _footer(verdict, report)
    isolation = [Field("Isolation", line, _Omit.FIFTH) for line in isolation_lines(verdict)]
    if verdict.anomalies and not verbose:
        # What a run left untested matters less than its anomalies, but these warnings may explain or extend them.
        kept = [gap for gap in verdict.warnings if gap.kind in ("overload", "unrecovered-node")]
        evidence = [Field("Warning", plain(gap.text, 2000), _Omit.SECOND) for gap in kept]
    else:
        evidence = _evidence(verdict)
    remarks = [*isolation, *_notes(verdict), *evidence]
    if verbose:
        body = [_join(_wrap([*_findings(verdict, verbose=True), *remarks], columns)), *tables(verdict, columns)]
    else:
        # Paths and commands are never wrapped or shortened, so that they can be copied.
        used = sum(ceil(len(line) / columns) for line in (status, *footer))
        if footer:
            used += 1  # the blank line before it
        body = _fit(verdict, remarks, MAX_LINES - used, columns)
    return "\n\n".join(part for part in (status, *body, "\n".join(footer)) if part)


def _status(verdict: StoredVerdict) -> str:
    word = plain(verdict.verdict or "not checked", 20)
    caveat = f" ({plain(verdict.caveat, 80)})" if verdict.caveat and word == Verdict.VALID else ""
    seed = "" if verdict.seed is None else f"seed {plain(verdict.seed, 40)}"
    parts = [f"{SYMBOLS.get(word, '?')} {word.upper()}{caveat}", str(verdict.interrupted or ""), seed]
    run = verdict.run or verdict.source
    where = f": {plain(run)}" if run else ""
    model = f", {plain(verdict.format, 40)} checked as {plain(verdict.model, 40)}" if verdict.model else ""
    return ", ".join(filter(None, parts)) + where + model


def _findings(verdict: StoredVerdict, *, verbose: bool = False) -> Iterator[Field]:
    """Yields the fields for the failures, or else for the checkers that did not pass."""
    failures = headlines(verdict)
    if not failures:
        yield from _checker_problems(verdict)
    for rank, failure in enumerate(failures[:MAX_FAILURES]):
        yield Field("Anomaly", failure.sentence, _Omit.SIXTH if rank else _Omit.NEVER)
        if failure.cause and not verdict.source:  # a history file alone never reveals a cause
            yield Field("Cause", failure.cause_text, _Omit.THIRD if rank else _Omit.NEVER)
        if rank == 0 or verbose:
            yield from (Field("Caveat", f"{caveat}.") for caveat in failure.caveats)
            yield from _list("Events", [plain(event.as_event(), 4000) for event in failure.events])
        if verbose:
            yield from _list("Details", [*filter(None, (failure.details_text, *failure.limitations, *failure.frames))])
    if len(failures) > MAX_FAILURES:
        yield Field("", f"and {plural(len(failures) - MAX_FAILURES, 'more failure')}")


def _checker_problems(verdict: StoredVerdict) -> Iterator[Field]:
    labels = {Verdict.INVALID.value: "Failed", Verdict.UNKNOWN.value: "Inconclusive", NOT_PROVEN: "Not proven"}
    for outcome, label in labels.items():
        results = [result for result in verdict.checkers if result.outcome == outcome]
        results.sort(key=lambda result: result.checker not in _ROOT_REASONS)
        for rank, result in enumerate(results[:MAX_FAILURES]):
            reason = plain(result.reason or result.algorithm or "no reason was given", 2000)
            yield Field(label, f"{plain(result.checker, 60)}: {reason}", _Omit.FIFTH if rank else _Omit.NEVER)
        if len(results) > MAX_FAILURES:
            yield Field("", f"and {plural(len(results) - MAX_FAILURES, 'more checker')}")


def _list(label: str, lines: Sequence[str]) -> list[Field]:
    return [Field("" if number else label, line) for number, line in enumerate(lines)]


def _notes(verdict: StoredVerdict) -> list[Field]:
    notes = [
        TRUNCATED if verdict.history_cut else "",
        UNTIMED if not verdict.timed else "",
        plain(verdict.remark or "", 1200),
        f"This result was not stored: {plain(verdict.not_kept)}" if verdict.not_kept else "",
    ]
    entries = [f"{meaning}={name}" for meaning, names in (verdict.map or {}).items() for name in names]
    fields = [Field("Read as", plain(", ".join(entries), 600))] if entries else []
    return fields + [Field("Note", note, _Omit.SIXTH) for note in notes if note]


def _evidence(verdict: StoredVerdict) -> list[Field]:
    warnings = [Field("Warning", plain(gap.text, 2000)) for gap in verdict.warnings]
    if len(warnings) > MAX_WARNINGS + 1:
        more = Field("", f"and {len(warnings) - MAX_WARNINGS} more warnings, which the report lists")
        warnings = [*warnings[:MAX_WARNINGS], more]
    tested = [Field("Tested", plain(" ".join(verdict.tested), 2000), _Omit.FOURTH)] if verdict.tested else []
    return warnings + tested


def _statistics(verdict: StoredVerdict) -> Iterator[Field]:
    details = verdict.availability
    yield Field("Checkers", _checkers(verdict), _Omit.THIRD)
    yield Field("Operations", _operations(verdict.operations), _Omit.THIRD)
    yield Field("Faults", "" if verdict.faults is None else _faults(verdict.faults), _Omit.THIRD)
    yield Field("Reads", "; ".join(dict.fromkeys(_read_modes(verdict))), _Omit.SECOND)
    yield Field("Availability", _served(details.workloads, details.groups, verdict.phases), _Omit.SECOND)
    if failover := availability_text.failover_text(details):
        yield Field("Failover", f"{availability_text.FAILOVER_DEFINITION}: {failover}", _Omit.FIRST)
    if recovery := availability_text.recovery_text(details):
        yield Field("Recovery", f"{availability_text.RECOVERY_DEFINITION}: {recovery}", _Omit.FIRST)


def _read_modes(verdict: StoredVerdict) -> Iterator[str]:
    """Describes the consistency of each read mode that was used.

    Only some workloads measure it. If any workload saw a wrong result, it would mislead to say that linearizable reads
    met their guarantee, so that statement is left out."""
    has_wrong_result = any(anomaly.operations for anomaly in verdict.anomalies)
    for mode in modes(verdict):
        would_mislead = has_wrong_result and "linearizable" in mode.promised and mode.verdict == Verdict.VALID
        if mode.reads != 0 and not would_mislead:
            yield _reads(mode)


def _checkers(verdict: StoredVerdict) -> str:
    counts = Counter(result.outcome for result in verdict.checkers)
    # A checker may count more anomalies than it lists.
    counted = sum(max(len(each.anomalies), sum(each.counts.values())) for each in verdict.checkers if each.anomalies)
    anomalies = max(counted, len(verdict.anomalies))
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
    name = mode.name.rpartition(": ")[2]
    level = mode.reached[0] if mode.reached else "no consistency level"
    if mode.verdict != Verdict.VALID and mode.promised:
        outcome = "missed" if mode.verdict == Verdict.INVALID else "may have missed"
        text = f"{name} reads {outcome} their guarantee ({mode.missed}), and reached {level}"
    elif mode.promised:
        text = f"{name} reads met their guarantee" + (f", and even reached {level}" if mode.more else "")
    else:
        text = f"{name} reads have no guarantee, and reached {level}"
    if mode.stale:
        text += f" ({mode.stale_text} stale, by up to {availability_text.time_text(mode.milliseconds.get('max', 0))})"
    return text


def _served(workloads: Sequence[Served], groups: Sequence[Served], phases: Sequence[Phase]) -> str:
    total = sum(row.operations for row in workloads)
    if not total:
        return ""
    share = availability_text.share_text(sum((row.share or 0) * row.operations for row in workloads) / total)
    worst = max([*groups, *workloads], key=lambda row: row.longest_gap_s or 0)
    gap = availability_text.time_text(1000 * (worst.longest_gap_s or 0))
    where = f" in group {plain(worst.name, 40)}" if worst in groups else ""
    main_end = next((phase.end for phase in phases if phase.name == "main"), None)
    gap_end_s = (worst.longest_gap_from_s or 0) + (worst.longest_gap_s or 0)
    if main_end is not None and gap_end_s > main_end / 1e9 + 1:
        where += ", which lasted beyond the main phase"
    return f"{share} of operations served, longest gap {gap}{where}"


def _footer(verdict: StoredVerdict, report: Path | None) -> list[str]:
    if report is None or verdict.not_kept:
        return []
    lines = [f"Report: {report}"]
    if verdict.run:
        lines.append(f"Replay: {plain(replay_command(Path(verdict.run)), 4000)}")
        if any(cause.is_missing for cause in verdict.causes[:1]):
            lines.append(f"Shrink: {plain(replay_command(Path(verdict.run), command='shrink'), 4000)}")
    return lines


def _wrap(fields: Sequence[Field], columns: int) -> list[list[str]]:
    indent = " " * LABEL_WIDTH
    return [
        textwrap.wrap(
            text, columns, initial_indent=label.ljust(LABEL_WIDTH), subsequent_indent=indent, break_on_hyphens=False
        )
        for label, text, _ in fields
    ]


def _fit(verdict: StoredVerdict, remarks: Sequence[Field], lines: int, columns: int) -> list[str]:
    """Returns the findings and the statistics in at most `lines`, unless the essential fields alone are longer.

    No text is cut. Whole fields are omitted, beginning with the statistics."""

    def height(fields: Sequence[Field]) -> int:
        return sum(map(len, _wrap(fields, columns))) + 2  # a blank line precedes each part

    statistics = [field for field in _statistics(verdict) if field.text]
    findings = [*_findings(verdict), *remarks]
    while height([*findings, *statistics]) > lines:
        omitted = max(reversed([*findings, *statistics]), key=lambda field: field.optional)  # among equals, the last
        if omitted.optional == _Omit.NEVER:
            break
        findings = [field for field in findings if field is not omitted]
        statistics = [field for field in statistics if field is not omitted]
    return [_join(_wrap(findings, columns)), _join(_wrap(statistics, columns))]


def _join(fields: Sequence[Sequence[str]]) -> str:
    return "\n".join(line for field in fields for line in field)
