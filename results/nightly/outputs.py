"""Tells of a night: the morning text, and files in the night's folder for programs, CI systems and people.

summary.md    the morning text; also appended to $GITHUB_STEP_SUMMARY, where that is set
night.json    the same for programs (docs/guides/nightly.md)
junit.xml     a test for each failure that is known, by names that never change
index.html    the same for people, with the words of each failure
failures/     folders of failing runs, small enough for an artefact
"""

from __future__ import annotations

import os
import re
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

import msgspec

from raftstorm.results.errors import StoreError
from raftstorm.results.nightly.artifacts import collect_artifacts
from raftstorm.results.nightly.comparison import Comparison, CurrentFailure, compare_results
from raftstorm.results.nightly.html_summary import render_html
from raftstorm.results.nightly.junit import render_junit
from raftstorm.results.nightly.reader import NightlyResult, read_result, read_results
from raftstorm.results.nightly.text_summary import canary_found, render_text
from raftstorm.results.nightly.versions import commits_between
from raftstorm.results.store import write_atomically
from raftstorm.results.text import encodable, for_terminal, to_json

FORMAT: Final = 1
"""Of night.json."""
STEP_SUMMARY: Final = "GITHUB_STEP_SUMMARY"
SOURCES: Final = (Path(), Path(__file__).resolve().parent)
"""Where git may know the commits: here, and where the bundled node is from."""


def write_outputs(
    folder: Path, earlier: Sequence[Path], expected: Sequence[str], sources: Iterable[Path] = SOURCES
) -> str:
    """The morning text. `earlier`: folders of nights to compare with, in any order. `expected`: failures that are no
    reason to be red. `sources`: repositories in which commits are counted. Raises StoreError."""
    night, before = read_result(folder), read_results(one for one in earlier if one.resolve() != folder.resolve())
    told = compare_results(night, before, expected)
    told = replace(told, found=[_counted(one, [*sources]) for one in told.found])
    text = for_terminal(render_text(night, told))
    summary = _markdown(text)
    write_atomically(folder / "summary.md", summary)
    write_atomically(folder / "night.json", msgspec.json.format(to_json(_object(night, told)), indent=1) + b"\n")
    write_atomically(folder / "junit.xml", render_junit(night, before, expected))
    write_atomically(folder / "index.html", render_html(night, told, collect_artifacts(folder, told.found)))
    _to_github(summary)
    return text


def _counted(found: CurrentFailure, sources: Iterable[Path]) -> CurrentFailure:
    if found.before is None:
        return found
    return msgspec.structs.replace(found, commits=commits_between(found.before.commit, found.since.commit, sources))


def _markdown(text: str) -> bytes:
    """As it is: within a fence that is longer than any in it."""
    fence = "`" * max(3, 1 + max(map(len, re.findall("`+", text)), default=0))
    return encodable(f"{fence}text\n{text}\n{fence}\n").encode()


def _object(night: NightlyResult, told: Comparison) -> dict[str, Any]:
    return {
        "format": FORMAT,
        "began": night.began,
        "runs": Counter(run.came.value for run in night.runs),
        "canary": canary_found(night) if night.canary else None,
        "found": told.found,
        "missing": told.missing,
        "slower": told.slower,
    }


def _to_github(summary: bytes) -> None:
    """Other steps of the job have written there too. Raises StoreError."""
    path = os.environ.get(STEP_SUMMARY)
    if not path:
        return
    try:
        with Path(path).open("ab") as file:
            file.write(summary)
    except OSError as error:
        raise StoreError(f"{path}, which {STEP_SUMMARY} names, cannot be written: {error.strerror}.") from error
