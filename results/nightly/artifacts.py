"""Fills `failures/` with copies of failing runs, within a size limit that suits CI artifacts.

Space goes first to the files needed to replay one run per failure, then to the logs and reports of those runs, then to
further runs, and last to the reports of the failures that cells expect. The original run directories stay complete.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator, Sequence
from itertools import zip_longest
from pathlib import Path
from typing import Final

from raftstorm.results.nightly.comparison import CurrentFailure
from raftstorm.results.nightly.reproductions import Reproduction
from raftstorm.results.storage.errors import StoreError

FOLDER: Final = "failures"
MAX_BYTES: Final = 19_000_000
"""Together with the summaries, the artifact stays below 20 MB."""
REPORT: Final = "report.html"
REPLAY_FILES: Final = ("run.json", "verdict.json", "history.jsonl", "schedule.toml")
OMITTED: Final = "messages.jsonl"
"""This file is large, and a replay recreates it."""


def collect_artifacts(
    folder: Path, failures: Sequence[CurrentFailure], reproductions: Sequence[Reproduction]
) -> dict[str, str]:
    """Rebuilds `failures/`, and maps each copied run to its copy, both relative to `folder`. Raises StoreError."""
    bytes_left = MAX_BYTES
    copies: dict[str, str] = {}
    try:
        shutil.rmtree(folder / FOLDER, ignore_errors=True)
        for run, files, is_addition in _by_priority(folder, failures, reproductions):
            size = sum(file.stat().st_size for file in files)
            if not files or size > bytes_left or (run in copies) != is_addition:
                continue
            bytes_left -= size
            copies[run] = f"{FOLDER}/{Path(run).name}"
            for file in files:
                _link_or_copy(file, folder / copies[run] / file.relative_to(folder / run))
    except OSError as error:
        raise StoreError(f"{folder / FOLDER} cannot be written: {error.strerror}.") from error
    return copies


def portable_path(path: Path) -> Path:
    """Makes a path relative to the working directory if possible, so that it is valid in a downloaded artifact."""
    return path.relative_to(Path.cwd()) if path.is_relative_to(Path.cwd()) else path


def _by_priority(
    folder: Path, failures: Sequence[CurrentFailure], reproductions: Sequence[Reproduction]
) -> Iterator[tuple[str, list[Path], bool]]:
    """Yields the artifacts to copy, most important first, as (run, files, whether they extend an earlier copy)."""
    examples = {failure.runs[0]: [*_files(folder, failure.runs[0])] for failure in failures if failure.runs}
    for run, files in examples.items():
        yield run, [file for file in files if file.name in REPLAY_FILES], False
    for run, files in examples.items():
        yield run, [file for file in files if file.name not in (*REPLAY_FILES, REPORT)], True
    for run, files in examples.items():
        yield run, [file for file in files if file.name == REPORT], True
    for runs in zip_longest(*(failure.runs[1:] for failure in failures)):
        for run in filter(None, runs):
            yield run, [file for file in _files(folder, run) if file.name != REPORT], False
    replayable = {run for failure in failures for run in failure.runs}  # these need more than a report
    for run in (each.run for each in reproductions if each.run and each.run not in replayable):
        yield run, [file for file in _files(folder, run) if file.name == REPORT], False


def _files(folder: Path, run: str) -> Iterator[Path]:
    if ".." in Path(run).parts or Path(run).is_absolute():  # the journal is untrusted input
        return
    for directory, _, names in os.walk(folder / run):
        for path in (Path(directory, name) for name in sorted(names)):
            if path.is_file() and not path.is_symlink() and path.name != OMITTED:
                yield path


def _link_or_copy(source: Path, target: Path) -> None:
    target.parent.mkdir(parents=True, exist_ok=True)
    try:
        os.link(source, target)
    except OSError:  # some file systems have no hard links
        shutil.copy2(source, target)
