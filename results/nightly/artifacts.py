"""Fills `failures/` with copies of failing runs, within a size limit that suits CI artifacts.

Space goes first to the files needed to replay one run per failure, then to the logs and reports of those runs, then to
further runs, then to the reports of the failures that cells expect, and last to an inconclusive run of each cell. The
original run directories stay complete.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator, Sequence
from itertools import chain, zip_longest
from pathlib import Path
from typing import Final, NamedTuple

from raftstorm.results.nightly.comparison import CurrentFailure
from raftstorm.results.nightly.reader import NightlyResult
from raftstorm.results.storage.comments import FILE as COMMENTS
from raftstorm.results.storage.comments import remove_unless_commented
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.replay_command import command_for, replay_command
from raftstorm.results.storage.store import BUG_REPORT, DATA, SOURCES, RunFolder

FOLDER: Final = "failures"
MAX_BYTES: Final = 19_000_000
"""Together with the summaries, the artifact stays below 20 MB."""
REPORT: Final = "report.html"
REPRODUCER: Final = "reproducer.toml"
"""The experiment file, with its schedule, in the directory of a reduced run."""
REPLAY_FILES: Final = ("run.json", "verdict.json", "history.jsonl", "schedule.toml", REPRODUCER, BUG_REPORT)
OMITTED: Final = "messages.jsonl"
"""This file is large, and a replay recreates it."""


class _Part(NamedTuple):
    """Files of one run that are copied together or not at all."""

    run: str
    files: list[Path]
    extends_copy: bool = False
    """True if they are useful only beside an earlier part of the same run."""


def collect_artifacts(result: NightlyResult, failures: Sequence[CurrentFailure]) -> dict[str, str]:
    """Rebuilds `failures/`, and maps each copied run to its copy, both relative to the result. Raises StoreError."""
    folder, bytes_left = result.folder, MAX_BYTES
    copies: dict[str, str] = {}
    try:
        remove_unless_commented(folder / FOLDER)
        for run, files, extends_copy in _by_priority(result, failures):
            if extends_copy and run not in copies:
                continue  # the run's first part did not fit
            if not extends_copy and run in copies:
                continue  # the run was copied for an earlier reason
            size = sum(file.stat().st_size for file in files)
            if not files or size > bytes_left:
                continue
            bytes_left -= size
            copies[run] = f"{FOLDER}/{Path(run).name}"
            for file in files:
                link_or_copy(file, folder / copies[run] / file.relative_to(folder / run))
    except OSError as error:
        raise StoreError(f"{folder / FOLDER} cannot be written: {error.strerror}.") from error
    return copies


def _by_priority(result: NightlyResult, failures: Sequence[CurrentFailure]) -> Iterator[_Part]:
    yield from _parts_of_failing_runs(result.folder, failures)
    failing_runs = {run for failure in failures for run in failure.runs}
    for expected in result.reproductions():
        if expected.run and expected.run not in failing_runs:
            yield _Part(expected.run, _report_of(result.folder, expected.run))
    last_inconclusive = {entry.cell: entry.run for entry in result.runs if entry.run and not entry.has_verdict}
    for run in last_inconclusive.values():
        yield _Part(run, [*run_files(result.folder, run)])


def _parts_of_failing_runs(folder: Path, failures: Sequence[CurrentFailure]) -> Iterator[_Part]:
    examples = {failure.runs[0]: [*run_files(folder, failure.runs[0])] for failure in failures if failure.runs}
    for run, files in examples.items():
        yield _Part(run, [file for file in files if file.name in REPLAY_FILES])
    for run, files in examples.items():
        yield _Part(run, [file for file in files if file.name not in (*REPLAY_FILES, REPORT)], extends_copy=True)
    for run in examples:
        yield _Part(run, _report_of(folder, run), extends_copy=True)
    for run in _further_runs(failures):
        yield _Part(run, [file for file in run_files(folder, run) if file.name != REPORT])
        yield _Part(run, _report_of(folder, run), extends_copy=True)


def _further_runs(failures: Sequence[CurrentFailure]) -> list[str]:
    """Returns the second run of every failure, then the third, and so on, without repeating a run."""
    examples = {failure.runs[0] for failure in failures if failure.runs}
    rounds = zip_longest(*(failure.runs[1:] for failure in failures))
    return list(dict.fromkeys(run for run in chain.from_iterable(rounds) if run and run not in examples))


def _report_of(folder: Path, run: str) -> list[Path]:
    return [file for file in run_files(folder, run) if file.name == REPORT]


def run_files(folder: Path, run: str) -> Iterator[Path]:
    if ".." in Path(run).parts or Path(run).is_absolute():  # the journal is untrusted input
        return
    for directory, subdirectories, names in os.walk(folder / run):
        if Path(directory).parent.name == "nodes" and DATA in subdirectories:  # a server's files may hold anything
            subdirectories.remove(DATA)
        for path in (Path(directory, name) for name in sorted(names)):
            if path.is_file() and not path.is_symlink() and path.name not in (OMITTED, SOURCES):
                yield path


def link_or_copy(source: Path, target: Path) -> None:
    target.parent.mkdir(parents=True, exist_ok=True)
    if target.exists():  # the earlier copy has been kept for its comments
        if target.name == COMMENTS:
            return
        target.unlink()
    if source.name == BUG_REPORT:
        target.write_text(RunFolder(source.parent).public_bug_report(), "utf-8")
        return
    try:
        os.link(source, target)
    except OSError:  # some file systems have no hard links
        shutil.copy2(source, target)


def main_file(folder: Path, run: str) -> str | None:
    """Returns a run's report, or the log that explains why it has none, relative to `folder`."""
    file = folder / run / REPORT
    logs = sorted(path for path in (folder / run).glob("nodes/*/*.log") if path.is_file())
    if logs and not (folder / run / "verdict.json").exists():
        file = next((log for log in logs if log.stat().st_size > 0), logs[0])
    return file.relative_to(folder).as_posix() if file.is_file() else None


def portable_path(path: Path) -> Path:
    """Makes a path relative to the working directory if possible, so that it is valid in a downloaded artifact."""
    return path.relative_to(Path.cwd()) if path.is_relative_to(Path.cwd()) else path


def repeat_command(run: Path) -> str:
    """Returns the command that repeats a run. A reduced schedule is run again, since a replay would end early."""
    return command_for("run", run / REPRODUCER) if (run / REPRODUCER).exists() else replay_command(run)
