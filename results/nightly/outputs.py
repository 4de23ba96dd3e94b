"""Writes the outputs of a nightly run: summary.md, night.json, junit.xml, index.html, issues/ and failures/."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from hashlib import sha256
from pathlib import Path
from typing import Any, Final

import msgspec

from raftstorm.checkers.formatting.plural import plural
from raftstorm.results.analysis.failure_signature import Failure, FailureGroup, ObservedFailure
from raftstorm.results.analysis.likeness import (
    is_same,
)
from raftstorm.results.nightly import text_summary
from raftstorm.results.nightly.artifacts import REPORT, collect_artifacts, portable_path, repeat_command, run_files
from raftstorm.results.nightly.bug_report import encode, escape, fenced, report_blocks
from raftstorm.results.nightly.comparison import Comparison, CurrentFailure, compare_results, groups_in
from raftstorm.results.nightly.html_summary import render_html
from raftstorm.results.nightly.journal_entry import BUILD, count_outcomes, format_counts
from raftstorm.results.nightly.junit import render_junit
from raftstorm.results.nightly.reader import NightlyResult, read_result, read_results
from raftstorm.results.nightly.text_summary import render_text
from raftstorm.results.nightly.versions import commits_between
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.sanitize import for_terminal, to_json
from raftstorm.results.storage.store import RunFolder, make_folder, write_atomically
from raftstorm.results.storage.untrusted_values import plain
from raftstorm.results.views import report
from raftstorm.results.views.contained import contained
from raftstorm.results.views.survey_table import TITLE

FORMAT: Final = 1
STEP_SUMMARY: Final = "GITHUB_STEP_SUMMARY"

ISSUES: Final = "issues"
MAX_DETAILED: Final = 20


def write_outputs(
    result: NightlyResult | Path, earlier: Sequence[Path], expected: Sequence[str], sources: Sequence[Path] = ()
) -> str:
    """Compares a result with the `earlier` ones, writes all outputs, and returns the text summary.

    `sources` are the git repositories in which commits are counted. Raises StoreError.
    """
    result = read_result(result) if isinstance(result, Path) else result
    folder = result.folder
    history = read_results(path for path in earlier if path.resolve() != folder.resolve())
    comparison = compare_results(result, history, expected)
    add_error = comparison.errors.append
    for failure in comparison.failures:
        with text_summary.explaining(failure, add_error):
            _add_commits_to_reports(folder, failure)
    copies, annotated = collect_artifacts(result, comparison.failures), [*comparison.failures]
    for position, failure in enumerate(annotated):
        with text_summary.explaining(failure, add_error):
            annotated[position] = _annotate(failure, folder, copies, sources)
    comparison = replace(comparison, failures=annotated)

    shutil.rmtree(folder / ISSUES, ignore_errors=True)
    files: dict[str, bytes] = {}
    with contained(ISSUES, add_error):
        files |= render_issues(result, history, comparison)
    renderers: dict[str, Callable[[], bytes]] = {
        "summary.md": lambda: render_markdown(result, comparison),
        "junit.xml": lambda: render_junit(result, history, comparison),
        "index.html": lambda: render_html(result, history, comparison, copies),
        "night.json": lambda: msgspec.json.format(to_json(_json(result, comparison)), indent=1) + b"\n",
    }
    for name, render in renderers.items():
        with contained(name, add_error):
            files[name] = render()
    for path, content in files.items():
        make_folder((folder / path).parent)
        write_atomically(folder / path, content)
    _append_to_job_summary(files.get("summary.md", b""))
    return for_terminal("\n".join([render_text(result, comparison), *dict.fromkeys(comparison.errors)]))


def _add_commits_to_reports(folder: Path, failure: CurrentFailure) -> None:
    """Renders the reports of a failure again, since they were written before its bisection."""
    if failure.bisection is None or not failure.bisection.is_finished:
        return
    facts = {
        "commits": text_summary.commit_links(failure),
        "changed_files": text_summary.changed_files(failure.bisection),
    }
    for run in failure.runs[:MAX_DETAILED]:
        if folder / run / REPORT in run_files(folder, run):
            with suppress(StoreError):
                stored = RunFolder(folder / run)
                stored.save_run(stored.run() | facts)
                report.render(stored.path)


def _annotate(
    failure: CurrentFailure, folder: Path, copies: Mapping[str, str], sources: Sequence[Path]
) -> CurrentFailure:
    """Adds the commit count to a failure, and points its replay command at the copy of the run that CI uploads."""
    artifact = next((copies[run] for run in failure.runs if run in copies), None)
    command = failure.command
    if artifact and failure.failure.checker != BUILD:  # a system that did not start has recorded nothing to replay
        command = repeat_command(portable_path(folder / artifact))
    commits = None if failure.before is None else commits_between(failure.before.commit, failure.since.commit, sources)
    return msgspec.structs.replace(failure, commits=commits, artifact=artifact, command=command)


def _json(result: NightlyResult, comparison: Comparison) -> dict[str, Any]:
    return {
        "format": FORMAT,
        "began": result.began,
        "runs": {outcome.value: count for outcome, count in count_outcomes(result.runs).items()},
        "canary": result.canary_found,
        "unchecked": result.coverage_gaps(),
        "cells": {cell: result.expectations.get(cell) for cell in result.planned_cells},
        "skipped": result.skipped,
        "skipped_runs": result.skipped_runs(),
        "reproductions": result.reproductions(),
        "assertions": result.assertions,
        "change": result.change,
        "found": comparison.failures,
        "missing": comparison.absent,
        "untested": comparison.untested,
        "not_checked": comparison.unchecked,
        "unmatched": comparison.unmatched,
        "slower": comparison.regressions,
        "errors": [*dict.fromkeys(comparison.errors)],
    }


def _append_to_job_summary(markdown: bytes) -> None:
    path = os.environ.get(STEP_SUMMARY)
    if not path:
        return
    try:
        with Path(path).open("ab") as file:
            file.write(markdown)
    except OSError as error:
        raise StoreError(f"{path} (from ${STEP_SUMMARY}) cannot be written: {error.strerror}.") from error


def render_markdown(result: NightlyResult, comparison: Comparison) -> bytes:
    """Renders summary.md, which CI systems show on the page of a job."""
    blocks = [f"## raftstorm nightly: {text_summary.headline(result, comparison)}", f"{format_counts(result.runs)}."]
    if gaps := result.coverage_gaps():
        blocks.append(f"**Not fully checked:** {escape('; '.join(gaps))}.")
    if change := result.change_note():
        blocks.append(f"**Change:** {escape(change)}")
    if uncovered := result.coverage_note(MAX_DETAILED):
        blocks.append(f"**Coverage:** {escape(uncovered)}")
    notes = [result.skipped_runs_note(), text_summary.tested(result.runs), *text_summary.git_problems(result)]
    blocks += map(escape, filter(None, notes))
    _, absent, regressions = text_summary.summary_rows(comparison)
    reproductions = [text_summary.reproduction_row(reproduction) for reproduction in result.reproductions()]
    if rows := text_summary.heading_rows(comparison) + absent + regressions + reproductions:
        blocks.append(_table(("Status", "What and where", "Result", "Origin"), *rows))
    if unmatched := text_summary.unmatched_patterns(comparison):
        blocks.append(escape(unmatched))
    blocks += map(escape, text_summary.covered_circumstances(comparison))
    for heading in text_summary.headings(comparison)[:MAX_DETAILED]:
        if heading.title:
            blocks.append(f"## {escape(heading.title)}")
        with text_summary.explaining(heading.example, comparison.errors.append):
            blocks += _failure_blocks(result, comparison, heading.example)
        if heading.further:
            lines = (text_summary.further_symptom(failure, comparison) for failure in heading.further)
            blocks.append("\n".join(f"- {escape(line)}" for line in lines))
    for name, survey in text_summary.surveys(result).items():
        grids = [[[shown.text for shown in row] for row in grid] for grid in survey.grids()]
        blocks += [f"## {escape(name)}", f"{TITLE}:", *(_table(*grid) for grid in grids)]
        blocks += map(escape, survey.notes())
    if skipped := text_summary.skip_reasons(result):
        items = ("- " + escape(f"{cells}: {reason}") for cells, reason in skipped)
        blocks += ["### Skipped cells", "\n".join(items)]
    if reasons := text_summary.inconclusive_reasons(result)[:MAX_DETAILED]:
        items = (f"- {plural(count, 'run')} of {escape(reason)}" for reason, count in reasons)
        blocks += ["### Inconclusive runs", "\n".join(items)]
    return encode([*blocks, *map(escape, dict.fromkeys(comparison.errors))])


def _table(header: Sequence[str], *rows: Sequence[str]) -> str:
    cells = ([escape(cell).replace("|", "\\|") for cell in row] for row in (header, ["---"] * len(header), *rows))
    return "\n".join(f"| {' | '.join(row)} |" for row in cells)


def render_issues(result: NightlyResult, earlier: Sequence[NightlyResult], comparison: Comparison) -> dict[str, bytes]:
    """Returns a file for each unexpected failure that occurred, was fixed or is no longer tested, by its path.

    The name identifies the failure across nights, and the first line is the title of its issue."""
    earlier_groups = groups_in(run for night in earlier for run in night.conclusive)
    files: dict[str, list[str]] = {}
    for state, group, blocks in _issue_updates(result, comparison):
        # The name comes from the first occurrence, because the clearest symptom may vary from night to night.
        first = next((earlier_group for earlier_group in earlier_groups if is_same(earlier_group, group)), group)
        name = _issue_name(first.primary)
        title = " ".join(text_summary.title(group.primary, comparison).split())
        is_open = f"{ISSUES}/open/{name}.md" in files  # two bugs with one signature share an issue until both are gone
        folder = "open" if is_open else state
        files.setdefault(f"{ISSUES}/{folder}/{name}.md", [f"# {title} [{name}]"]).extend(blocks)
    return {path: encode(blocks) for path, blocks in files.items()}


def _issue_name(failure: Failure) -> str:
    """A tracker finds an issue by this name, so what it is computed from must never change."""
    name = (failure.rule,) if failure.rule else (failure.workload, failure.shown_kind)
    details = filter(None, (failure.site, failure.trigger, *failure.forms, failure.pattern))
    return f"raftstorm-{sha256(repr((failure.system, *name, *details)).encode()).hexdigest()[:10]}"


def _issue_updates(result: NightlyResult, comparison: Comparison) -> Iterator[tuple[str, FailureGroup, list[str]]]:
    day = text_summary.format_day(result.began)
    failure_rows, _, _ = text_summary.summary_rows(comparison)
    for failure, row in zip(comparison.failures, failure_rows, strict=True):
        if not failure.expected:
            where = f"On {day}, in {row.frequency} runs of {', '.join(failure.cells)}: {row.note}."
            blocks = [escape(where)]
            with text_summary.explaining(failure, comparison.errors.append):
                report = _report(result, failure)
                heading, *details = _failure_blocks(result, comparison, failure, is_described=bool(report))
                blocks = [*report, heading, *blocks, *details]
            yield "open", failure.group, blocks
    for untested in comparison.untested:
        reason = text_summary.untested_row(untested, comparison).frequency
        text = f"On {day}, this failure was {reason}. It is not known to be fixed."
        yield "untested", FailureGroup((ObservedFailure(untested.failure, ""),)), [escape(text)]
    for absent in comparison.absent:
        row = text_summary.absence_row(absent, comparison)
        is_fixed = absent.more == 0
        if is_fixed and not absent.expected:
            yield "gone", FailureGroup((ObservedFailure(absent.failure, ""),)), [f"GONE on {day}: {row.frequency}."]


def _report(result: NightlyResult, failure: CurrentFailure) -> list[str]:
    """Returns the bug report of a failure on real nodes, without its title."""
    if failure.circumstances and failure.artifact:
        with suppress(StoreError):
            return report_blocks(RunFolder(result.folder / failure.artifact), failure.failure)[1:]
    return []


def _failure_blocks(
    result: NightlyResult, comparison: Comparison, failure: CurrentFailure, *, is_described: bool = False
) -> Iterator[str]:
    yield f"### {failure.status}: {escape(text_summary.title(failure.failure, comparison))}"
    description = {
        "Anomaly": failure.text,
        **failure.explanation,
        "Events": "; ".join(plain(event.as_event(), 400) for event in failure.events),
    }
    facts = {
        **({} if is_described else description),
        **text_summary.investigation(failure),
        "Artifact": str(portable_path(result.folder / failure.artifact)) if failure.artifact else "",
    }
    items = [f"- **{label}:** {escape(text)}" for label, text in facts.items() if text]
    for label, (commit, link) in text_summary.commit_links(failure).items():
        items.append(f"- **{label}:** " + (f"[{commit}]({link})" if link else commit))
    yield "\n".join(items)
    if location := text_summary.replay_location(failure):
        yield f"Replay{location}:"
    yield fenced(failure.command, "sh")
