"""The terminal summary of a run. It leads with the result, and leaves to the report what does not fit."""

from __future__ import annotations

import shutil
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from math import ceil
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from raftstorm.checkers.coverage.fault_coverage import FaultCoverage
from raftstorm.checkers.coverage.gaps import list_names
from raftstorm.checkers.coverage.stats import Statistics
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.promises import Outcome
from raftstorm.checkers.raft.scenario_log import (
    SUSPICION,
    Ending,
    Play,
    describe_suspicion,
    suspected_in,
    tally,
    violated_in,
)
from raftstorm.checkers.verdict import Verdict
from raftstorm.results.analysis.read_consistency import Mode, modes
from raftstorm.results.analysis.sent_requests import forms_by_use, forms_of
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.recorded_cluster import tested_build
from raftstorm.results.storage.replay_command import replay_command
from raftstorm.results.storage.run_info import RunInfo
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import (
    NOT_APPLICABLE,
    NOT_PROVEN,
    FaultCounts,
    OperationCounts,
    Phase,
    Served,
    StoredVerdict,
)
from raftstorm.results.storage.untrusted_values import mapping, plain, whole
from raftstorm.results.views import availability_text, checklist, extent
from raftstorm.results.views.bare_verdict import bare_lines
from raftstorm.results.views.contained import contained_value
from raftstorm.results.views.fields import Field, Priority, fit, grouped, listed, wrap
from raftstorm.results.views.formatting import SYMBOLS
from raftstorm.results.views.guarantee_text import guarantees
from raftstorm.results.views.headline import Headline, headlines
from raftstorm.results.views.isolation_text import isolation_lines
from raftstorm.results.views.summary_tables import tables

MANY_FAILURES: Final = 20
"""After this many failures of an operation, and no success, a longer run is unlikely to help."""
MAX_LINES: Final = 24
MAX_VALID_LINES: Final = 12
MAX_LIST_LINES: Final = 30
"""The findings of a list come on top of that."""
MIN_COLUMNS: Final = 60
MAX_FAILURES: Final = 3
MAX_WARNINGS: Final = 3
OUTSIDE_SCENARIOS: Final = "The failure showed outside the scenarios, so none of them is known to cause it."
TRUNCATED: Final = "The last line of the history is incomplete and was ignored."
UNTIMED: Final = "The file has no timestamps, so each event counts as one millisecond."
_LISTED_FIRST: Final = ("run", "evidence")
"""These checkers report harness errors and missing files, which usually explain why others are inconclusive."""


def summary(
    verdict: StoredVerdict, report: Path | None = None, *, width: int | None = None, verbose: bool = False
) -> str:
    """Formats the content of a verdict.json. `width` defaults to that of the terminal.

    With `verbose`, tables replace the statistics and nothing is omitted.
    """
    columns = max(width or shutil.get_terminal_size().columns, MIN_COLUMNS)
    paths = [f"Report: {report}"] if report and not verdict.not_kept else []
    return contained_value(
        "the summary",
        lambda: _summary(verdict, report, columns, verbose=verbose),
        lambda error: "\n".join([*bare_lines(verdict, error), *paths]),
    )


def _summary(verdict: StoredVerdict, report: Path | None, columns: int, *, verbose: bool) -> str:
    status = _status(verdict)
    run = RunInfo()
    if report is not None and not verdict.source:
        with suppress(StoreError):
            run = RunFolder(report.parent).info()
    footer = _footer(verdict, report, run)
    # Paths and commands are never wrapped or shortened, so that they can be copied.
    frame = sum(ceil(len(line) / columns) for line in (status, *footer))
    if verbose:
        fields = [*_leading_fields(verdict, run, verbose=True), *_promises(verdict)]
        body = [*("\n".join(wrap(each, columns)) for each in (_families(verdict), fields)), *tables(verdict, columns)]
    elif len(verdict.scenarios) > 1:
        findings = "\n".join(wrap([*_finding_fields(verdict, verbose=False), _violated(verdict)], columns))
        blank_lines = 3
        body = [*fit([_extent(verdict, run)], MAX_LIST_LINES - frame - blank_lines, columns), findings]
    elif verdict.verdict == Verdict.VALID and not verdict.source:
        fields = [*_checker_problems(verdict), *_extent(verdict, run)]
        if not verdict.promises:  # an early release has stored it
            fields.append(Field("Checkers", _checkers(verdict), Priority.HIGH))
        if not verdict.scenarios:
            fields.append(Field("Availability", _availability(verdict), Priority.LOWEST))
        body = fit([fields], MAX_VALID_LINES - frame, columns)
        return "\n".join(part for part in (status, *body, *footer) if part)
    else:
        sections = [_leading_fields(verdict, run, verbose=False), [*_statistics(verdict)]]
        blank_lines = len(sections) + bool(footer)
        body = fit(sections, MAX_LINES - frame - blank_lines, columns)
    return "\n\n".join(part for part in (status, *body, "\n".join(footer)) if part)


def _extent(verdict: StoredVerdict, run: RunInfo) -> list[Field]:
    """Returns all that is said about a valid run, and about a list beside its violations."""
    return [
        *extent.scenario_fields(verdict),
        *extent.shown_fields(verdict),
        extent.tested_field(verdict, run),
        *extent.unchecked_fields(verdict),
        *extent.warning_fields(verdict),
        *(Field(note.label, note.text) for note in _notes(verdict)),  # such as a service that got no faults
    ]


def summary_fields(verdict: StoredVerdict, run: RunInfo) -> list[Field]:
    """Returns what the summary would show on a screen of any size, without its paths."""
    status = Field("", _status(replace(verdict, run=None)))
    return [status, *_leading_fields(verdict, run, verbose=False), *_statistics(verdict)]


def _families(verdict: StoredVerdict) -> list[Field]:
    families = checklist.families(verdict.scenarios)
    if len(families) == 1:  # the tally says the same
        return []
    width = max((len(family.marks) for family in families), default=0)
    return [Field(family.name, f"{family.marks:{width}}  {family.tally}") for family in families]


def _leading_fields(verdict: StoredVerdict, run: RunInfo, *, verbose: bool) -> list[Field]:
    fields = [Field(label, text) for label, text in guarantees(verdict).items()]
    if verdict.scenarios:
        fields.append(Field("Scenarios", plain(tally(verdict.scenarios), 4000)))
        fields += listed("Skipped", [*map(str, checklist.skipped(verdict.scenarios))])
    fields += _finding_fields(verdict, verbose=verbose)
    fields += _remarks(verdict, verbose=verbose)
    build = f"{tested_build(run)}.".lstrip(".")
    facts = verdict.tested if verbose or not verdict.anomalies else []
    if tested := plain(" ".join([build, *facts]).strip(), 2000):
        fields.append(Field("Tested", tested, Priority.MEDIUM, minimum=build))
    return fields


def _finding_fields(verdict: StoredVerdict, *, verbose: bool) -> Iterator[Field]:
    plays = verdict.scenarios
    has_seen_one = violated_in(plays) or any(play.broken or play.tolerated for play in plays)
    if plays and verdict.anomalies and not has_seen_one:
        yield Field("Note", OUTSIDE_SCENARIOS)
    yield from _findings(verdict, verbose=verbose)
    for play in suspected_in(plays):
        yield Field("Suspicion", plain(f"{describe_suspicion(play)}.", 2000))


def _status(verdict: StoredVerdict) -> str:
    """Returns the first line: a symbol, and a text such as "INVALID, seed 7: path/to/run"."""
    word = plain(verdict.verdict or "not checked", 20)
    line = f"{SYMBOLS.get(word, '?')} {word.upper()}"
    if verdict.caveat and word == Verdict.VALID:
        line += f" ({plain(verdict.caveat, 80)})"
    if verdict.interrupted:
        line += f", {verdict.interrupted}"
    if verdict.seed is not None:
        line += f", seed {plain(verdict.seed, 40)}"
    if path := verdict.run or verdict.source:
        line += f": {plain(path)}"
    if verdict.model:
        line += f", {plain(verdict.format, 40)} checked as {plain(verdict.model, 40)}"
    return line


def _findings(verdict: StoredVerdict, *, verbose: bool = False) -> Iterator[Field]:
    """Yields the fields for the failures, or else for the checkers that did not pass."""
    failures = headlines(verdict)
    violated = [play for play in verdict.scenarios if play.outcome is Ending.VIOLATED and play.situation]
    if not failures:
        yield from _checker_problems(verdict)
    most = len(failures) if verdict.runs else MAX_FAILURES  # each cluster of a list has ended at its own
    for rank, failure in enumerate(failures[:most]):
        for play in [each for each in violated if _has_shown(each, failure, verdict)]:
            violated.remove(play)
            yield Field("Situation", plain(play.purpose(), 2000))
        yield from _failure_fields(failure, is_first=rank == 0, is_file=bool(verdict.source), verbose=verbose)
    for play in violated:  # different bugs can break one rule
        text = f"{play.name} shows a failure from above again, or another bug with its symptom: {play.text}"
        yield Field("Also", plain(text, 2000))
    if len(failures) > most:
        yield Field("", f"and {plural(len(failures) - most, 'more failure')}")
    shown = {name for failure in failures[:most] for name in failure.forms}
    if others := forms_by_use(forms for forms in map(forms_of, verdict.anomalies) if shown.isdisjoint(forms)):
        yield Field("Other forms", f"further anomalies used {list_names(others)}", Priority.VERY_HIGH)


def _has_shown(play: Play, failure: Headline, verdict: StoredVerdict) -> bool:
    """A cluster ends at its first violated scenario, so that one has shown the cluster's failures."""
    return not verdict.runs or any(part.name == failure.part and play.name in part.scenarios for part in verdict.runs)


def _failure_fields(failure: Headline, *, is_first: bool, is_file: bool, verbose: bool) -> Iterator[Field]:
    priority = Priority.ESSENTIAL if is_first else Priority.VERY_HIGH
    yield Field("Anomaly", failure.sentence, priority)
    if failure.proof and (verbose or is_first):
        yield Field("Proof", failure.proof, Priority.LOW)
    if failure.limit:
        yield Field("By design?", failure.limit, priority)
    for label, text in (("Cause", failure.cause_text), ("Context", failure.context_text)):
        if text and not is_file:  # a history file alone never reveals a cause
            yield Field(label, text, Priority.ESSENTIAL if is_first else Priority.LOW)
    if failure.forms:
        yield Field("Forms used", ", ".join(failure.forms), priority)
    if is_first or verbose:
        yield from (Field("Caveat", f"{caveat}.") for caveat in failure.caveats)
        yield from listed("Events", [plain(event.as_event(), 4000) for event in failure.events])
    if verbose:
        yield from listed("Requests", failure.requests)
        yield from listed("Details", [*filter(None, (failure.details_text, *failure.limitations, *failure.frames))])


def _checker_problems(verdict: StoredVerdict) -> Iterator[Field]:
    labels = {Verdict.INVALID.value: "Failed", Verdict.UNKNOWN.value: "Inconclusive", NOT_PROVEN: "Not proven"}
    for outcome, label in labels.items():
        results = [result for result in verdict.checkers if result.outcome == outcome and result.checker != SUSPICION]
        results.sort(key=lambda result: result.checker in _LISTED_FIRST, reverse=True)
        for rank, result in enumerate(results[:MAX_FAILURES]):
            reason = plain(result.reason or result.algorithm or "no reason was given", 2000)
            priority = Priority.ESSENTIAL if rank == 0 else Priority.HIGH
            yield Field(label, f"{plain(result.checker, 60)}: {reason}", priority)
        if len(results) > MAX_FAILURES:
            yield Field("", f"and {plural(len(results) - MAX_FAILURES, 'more checker')}")


def _remarks(verdict: StoredVerdict, *, verbose: bool) -> Iterator[Field]:
    for rank, line in enumerate(isolation_lines(verdict)):
        yield Field("Isolation", line, Priority.VERY_LOW if rank > 1 else Priority.HIGH)
    yield from _notes(verdict)
    if verbose or not verdict.anomalies:
        yield from _warnings(verdict, verbose=verbose)
        return
    # What a run left untested matters less than its anomalies, but these warnings may explain or extend them.
    for warning in verdict.warnings:
        if warning.kind in extent.EXPLAINING_WARNINGS:
            yield Field("Warning", plain(warning.text, 2000), Priority.VERY_LOW)


def _notes(verdict: StoredVerdict) -> list[Field]:
    notes = [
        TRUNCATED if verdict.history_cut else "",
        UNTIMED if not verdict.timed else "",
        plain(verdict.remark or "", 1200),
        f"This result was not stored: {plain(verdict.not_kept)}" if verdict.not_kept else "",
    ]
    entries = [f"{meaning}={name}" for meaning, names in (verdict.map or {}).items() for name in names]
    fields = [Field("Read as", plain(", ".join(entries), 600))] if entries else []
    return fields + [Field("Note", note, Priority.VERY_HIGH) for note in notes if note]


def _warnings(verdict: StoredVerdict, *, verbose: bool) -> list[Field]:
    warnings = [Field("Warning", plain(gap.text, 2000)) for gap in verdict.warnings]
    if len(warnings) > MAX_WARNINGS + 1 and not verbose:
        more = Field("", f"and {len(warnings) - MAX_WARNINGS} more warnings, which the report lists")
        warnings = [*warnings[:MAX_WARNINGS], more]
    return warnings


def _statistics(verdict: StoredVerdict) -> Iterator[Field]:
    details = verdict.availability
    yield from _promises(verdict) if verdict.promises else [Field("Checkers", _checkers(verdict), Priority.LOW)]
    yield Field("Operations", _operations(verdict.operations), Priority.LOW)
    yield Field("Faults", "" if verdict.faults is None else _faults(verdict.faults), Priority.LOW)
    if "Reads" not in guarantees(verdict):
        yield Field("Reads", "; ".join(dict.fromkeys(_read_modes(verdict))), Priority.VERY_LOW)
    if verdict.scenarios:  # they send many requests to nodes that cannot serve them, so these figures would mislead
        return
    yield Field("Availability", _availability(verdict), Priority.VERY_LOW)
    if failover := availability_text.failover_text(details):
        yield Field("Failover", f"{availability_text.FAILOVER_DEFINITION}: {failover}", Priority.LOWEST)
    if recovery := availability_text.recovery_text(details):
        yield Field("Recovery", f"{availability_text.RECOVERY_DEFINITION}: {recovery}", Priority.LOWEST)


def _promises(verdict: StoredVerdict) -> Iterator[Field]:
    """Yields all promises of a run that is not valid, or of any run with `verbose`."""
    yield _violated(verdict)
    held = [each for each in verdict.promises if each.outcome is Outcome.HELD and not extent.caveat_of(each)]
    yield Field("Held", grouped([(each.name, each.limit) for each in held]), Priority.LOW)
    for field in extent.unchecked_fields(verdict):
        yield field._replace(priority=Priority.LOW, minimum="")


def _violated(verdict: StoredVerdict) -> Field:
    records = [each for each in verdict.promises if each.outcome is Outcome.VIOLATED]
    text = grouped([(each.name, each.limit) for each in records])
    if records and all(each.advice for each in records):  # beside a loss or a crash, an outage is hardly by design
        return Field("Violated", f"{text}. {plain(records[0].advice, 600)}")
    return Field("Violated", text, Priority.HIGH)


def _read_modes(verdict: StoredVerdict) -> Iterator[str]:
    """Describes the consistency of each read mode that was used.

    Only some workloads measure it, and only by values. If any checker saw a wrong result, it would mislead to say that
    reads met their guarantee, so that statement is left out."""
    has_wrong_result = any(anomaly.operations for anomaly in verdict.anomalies)
    for mode in modes(verdict):
        is_ordered = {"linearizable", "sequential"}.intersection(mode.promised)
        would_mislead = has_wrong_result and is_ordered and mode.verdict == Verdict.VALID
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
    if counts is None:
        return ""
    if not counts.total:
        return "none"
    return f"{counts.total:,}: {counts.ok:,} ok, {counts.fail:,} failed, {counts.info:,} indeterminate"


def _faults(rows: Sequence[FaultCounts]) -> str:
    ineffective = sum(row.asked - row.effective for row in rows)
    text = ", ".join(f"{row.effective} {plain(row.kind, 30)}" for row in rows if row.effective) or "none"
    return f"{text}; {plural(ineffective, 'fault')} could not be applied" if ineffective > 0 else text


def _reads(mode: Mode) -> str:
    """Returns the consistency level that a read mode reached, and how stale its reads were."""
    name = mode.name.rpartition(": ")[2]
    kept = f'the level "{mode.reached[0]}"' if mode.reached else "no consistency level"
    if mode.verdict != Verdict.VALID and mode.promised:
        outcome = "broke" if mode.verdict == Verdict.INVALID else "may have broken"
        guarantee = "their guarantee" if mode.missed == name else f'their guarantee "{mode.missed}"'
        text = f"{name} reads {outcome} {guarantee}, {'but' if mode.reached else 'and'} kept {kept}"
    elif mode.promised:
        text = f"{name} reads kept their guarantee" + (f", and also {kept}" if mode.stronger_level else "")
    else:
        text = f"{name} reads have no guarantee, and kept {kept}"
    if mode.stale:
        text += f" ({mode.stale_text} stale, by up to {availability_text.time_text(mode.milliseconds.get('max', 0))})"
    return text


def _availability(verdict: StoredVerdict) -> str:
    measured = verdict.availability
    accesses = availability_text.differing_accesses(measured)
    texts = [_served([row], (), verdict.phases, plain(row.name, 40)) for row in accesses]
    if measured.groups or not accesses:
        texts.append(_served(measured.workloads, measured.groups, verdict.phases, "operations"))
    return "; ".join(texts)


def _served(workloads: Sequence[Served], groups: Sequence[Served], phases: Sequence[Phase], what: str) -> str:
    total = sum(row.operations for row in workloads)
    if not total:
        return ""
    served = sum((row.share or 0) * row.operations for row in workloads)
    worst = max([*groups, *workloads], key=lambda row: row.longest_gap_s or 0)
    gap = availability_text.time_text(1000 * (worst.longest_gap_s or 0))
    text = f"{availability_text.share_text(served / total)} of {what} served, longest gap {gap}"
    if worst in groups:
        text += f" in group {plain(worst.name, 40)}"
    main_end_ns = next((phase.end for phase in phases if phase.name == "main"), None)
    gap_end_s = (worst.longest_gap_from_s or 0) + (worst.longest_gap_s or 0)
    if main_end_ns is not None and gap_end_s > main_end_ns / 1e9 + 1:
        text += ", which lasted beyond the main phase"
    return text


def _footer(verdict: StoredVerdict, report: Path | None, run: RunInfo) -> list[str]:
    if report is None or verdict.not_kept:
        return []
    lines = [f"Report: {report}"]
    if any(mapping(each).get("omitted") for each in run.data.values()):
        lines.insert(0, "The copy of the servers' files is incomplete: the report lists what is missing.")
    if verdict.run and verdict.verdict != Verdict.VALID:
        lines.append(f"Replay: {plain(replay_command(Path(verdict.run)), 4000)}")
        if verdict.causes and verdict.causes[0].needs_shrinking and not run.shrunk:
            lines.append(f"Shrink: {plain(replay_command(Path(verdict.run), command='shrink'), 4000)}")
    if verdict.run and (advice := _next_step(verdict)):
        lines.append(f"Next: {advice}")
    return lines


def _next_step(verdict: StoredVerdict) -> str:
    """A failure needs none beside its commands, and most reasons for an unknown verdict state their own remedy."""
    if verdict.verdict == Verdict.INVALID:
        return ""
    if any(play.outcome is Ending.NOT_REACHED and not play.is_skipped for play in verdict.scenarios):
        return "the report says why each scenario was not reached, and what to change."
    if verdict.verdict == Verdict.VALID:
        return "one run can miss a bug. `raftstorm explore` tries many different ones."
    undecided = {each.checker.rpartition(": ")[2] for each in verdict.checkers if each.verdict == Verdict.UNKNOWN}
    if undecided and undecided <= {Statistics.name, FaultCoverage.name} and not verdict.scenarios:
        if name := _always_failing_operation(verdict):
            return f"every {plain(name, 60)} failed. Check that the server and the client support that operation."
        return "if the run was too short for its operations and faults, raise --time-limit."
    return ""


def _always_failing_operation(verdict: StoredVerdict) -> str:
    """Returns an operation that was tried often and never succeeded, while others did."""
    counts = [item for each in verdict.checkers for item in mapping(each.details.get("by_f")).items()]
    working = {name for name, outcomes in counts if mapping(outcomes).get("ok")}
    often = [name for name, outcomes in counts if (whole(mapping(outcomes).get("fail")) or 0) >= MANY_FAILURES]
    return next((name for name in often if name not in working), "") if working else ""
