"""Writes the outputs of a nightly run: summary.md, night.json, junit.xml, index.html, issues/ and failures/."""

from __future__ import annotations

import os
import shutil
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

import msgspec

from raftstorm.results.nightly.artifacts import collect_artifacts, portable_path
from raftstorm.results.nightly.comparison import Comparison, CurrentFailure, compare_results
from raftstorm.results.nightly.html_summary import render_html
from raftstorm.results.nightly.journal_entry import BUILD
from raftstorm.results.nightly.junit import render_junit
from raftstorm.results.nightly.markdown_summary import ISSUES, render_issues, render_markdown
from raftstorm.results.nightly.reader import NightlyResult, read_result, read_results
from raftstorm.results.nightly.text_summary import render_text
from raftstorm.results.nightly.versions import commits_between
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.replay_command import replay_command
from raftstorm.results.storage.sanitize import for_terminal, to_json
from raftstorm.results.storage.store import make_folder, write_atomically

FORMAT: Final = 1
STEP_SUMMARY: Final = "GITHUB_STEP_SUMMARY"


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
    copies = collect_artifacts(result, comparison.failures)
    comparison = replace(
        comparison, failures=[_annotate(each, folder, copies, sources) for each in comparison.failures]
    )
    markdown = render_markdown(result, comparison)
    write_atomically(folder / "summary.md", markdown)
    write_atomically(folder / "night.json", msgspec.json.format(to_json(_json(result, comparison)), indent=1) + b"\n")
    write_atomically(folder / "junit.xml", render_junit(result, history, comparison))
    write_atomically(folder / "index.html", render_html(result, history, comparison, copies))
    shutil.rmtree(folder / ISSUES, ignore_errors=True)
    for path, text in render_issues(result, history, comparison).items():
        make_folder((folder / path).parent)
        write_atomically(folder / path, text)
    _append_to_job_summary(markdown)
    return for_terminal(render_text(result, comparison))


def _annotate(
    failure: CurrentFailure, folder: Path, copies: Mapping[str, str], sources: Sequence[Path]
) -> CurrentFailure:
    """Adds the commit count to a failure, and points its replay command at the copy of the run that CI uploads."""
    artifact = next((copies[run] for run in failure.runs if run in copies), None)
    is_replayable = artifact and failure.failure.checker != BUILD  # otherwise nothing was recorded
    return msgspec.structs.replace(
        failure,
        commits=failure.before and commits_between(failure.before.commit, failure.since.commit, sources),
        artifact=artifact,
        command=replay_command(portable_path(folder / artifact)) if artifact and is_replayable else failure.command,
    )


def _json(result: NightlyResult, comparison: Comparison) -> dict[str, Any]:
    return {
        "format": FORMAT,
        "began": result.began,
        "runs": Counter(run.outcome.value for run in result.runs),
        "canary": result.canary_found,
        "unchecked": result.coverage_gaps(),
        "cells": {cell: result.expectations.get(cell) for cell in result.planned_cells},
        "skipped": result.skipped,
        "reproductions": result.reproductions(),
        "assertions": result.assertions,
        "found": comparison.failures,
        "missing": comparison.absent,
        "unmatched": comparison.unmatched,
        "slower": comparison.regressions,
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
