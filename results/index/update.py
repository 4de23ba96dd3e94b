"""Synchronizes the index with the run directories.

raftstorm writes a run's files by renaming them into place, which updates the directory's change time. One `stat` per
run therefore shows what has changed.
"""

from __future__ import annotations

import os
import sqlite3
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from raftstorm.results.index.entry import IndexedRun, read_entry
from raftstorm.results.storage.sanitize import to_json
from raftstorm.results.storage.store import RunFolder, is_run

NIGHTLY_RUN_DIRECTORIES: Final = ("runs", "failures", "small")
BATCH: Final = 500
"""The number of runs per transaction. Readers can proceed between batches."""
SETTLED_NS: Final = 2_000_000_000
"""Timestamps are coarse, so a directory younger than this may change again with the same timestamp."""
_UNSETTLED: Final = 0
"""Takes the place of a change time that cannot be trusted, so that the next update reads the run again."""

Progress = Callable[[int, int], None]
"""A callback that receives the number of runs read and the total."""


def update(
    connection: sqlite3.Connection,
    root: Path,
    progress: Progress,
    nightly: Path | None = None,
    searches: Path | None = None,
) -> None:
    """Indexes the new and changed runs, and drops the removed ones."""
    indexed_change_times = dict(connection.execute("SELECT name, changed_ns FROM runs"))
    found = [(name, root / name, changed_ns) for name, changed_ns in _change_times(root).items()]
    if nightly:
        found += [(name, nightly / name, changed_ns) for name, changed_ns in _nightly_change_times(nightly).items()]
    if searches:
        found += _runs_of_searches(searches)
    run_names = set()
    to_read = []
    for name, path, changed_ns in found:
        if changed_ns != _UNSETTLED and changed_ns == indexed_change_times.get(name):
            run_names.add(name)
        elif is_run(path):
            run_names.add(name)
            to_read.append((name, path, changed_ns))

    if removed_names := indexed_change_times.keys() - run_names:
        _save(connection, old=removed_names, new=())
    for start in range(0, len(to_read), BATCH):
        progress(start, len(to_read))
        batch = to_read[start : start + BATCH]
        _save(connection, old=[name for name, _, _ in batch], new=batch)
    progress(len(to_read), len(to_read))


def _nightly_change_times(root: Path) -> dict[str, int]:
    """Maps paths like "RESULT/failures/RUN" to their change times. Copies and shrunk versions of a run count once."""
    change_times = {}
    for result in _change_times(root):
        subdirectories = _change_times(root / result)
        listed_runs = set()
        for directory in (name for name in NIGHTLY_RUN_DIRECTORIES if name in subdirectories):
            for run, changed_ns in _change_times(root / result / directory).items():
                if run not in listed_runs:
                    listed_runs.add(run)
                    change_times[f"{result}/{directory}/{run}"] = changed_ns
    return change_times


def _runs_of_searches(root: Path) -> Iterator[tuple[str, Path, int]]:
    """Yields the name, such as "/SEARCH/RUN", the path and the change time of each run that a search has kept."""
    for search in (name for name in _change_times(root) if "runs" in _change_times(root / name)):
        for run, changed_ns in _change_times(root / search / "runs").items():
            yield f"/{search}/{run}", root / search / "runs" / run, changed_ns


def _change_times(root: Path) -> dict[str, int]:
    """Maps each subdirectory to its change time, or to _UNSETTLED if the change is too recent."""
    settled = time.time_ns() - SETTLED_NS
    change_times = {}
    with suppress(FileNotFoundError, NotADirectoryError), os.scandir(root) as entries:
        for entry in entries:
            with suppress(OSError):  # removed concurrently
                if entry.name[0] != "." and entry.is_dir(follow_symlinks=False):
                    changed_ns = entry.stat(follow_symlinks=False).st_ctime_ns
                    change_times[entry.name] = changed_ns if changed_ns < settled else _UNSETTLED
    return change_times


def _save(connection: sqlite3.Connection, old: Iterable[str], new: Iterable[tuple[str, Path, int]]) -> None:
    """Removes and adds runs in one transaction. Each new run is given by its name, path and change time."""
    runs = [(name, changed_ns, read_entry(RunFolder(path))) for name, path, changed_ns in new]
    connection.execute("BEGIN IMMEDIATE")
    try:
        for name in old:
            _remove(connection, name)
        for name, changed_ns, run in runs:
            _add(connection, name, changed_ns, run)
        connection.execute("COMMIT")
    except BaseException:
        with suppress(sqlite3.Error):  # some errors roll back automatically
            connection.execute("ROLLBACK")
        raise


def _add(connection: sqlite3.Connection, name: str, changed_ns: int, run: IndexedRun) -> None:
    """Inserts a run. An unreadable run is retried on every update, since its files may still be being copied."""
    entry = msgspec.structs.replace(run.entry, name=name)
    filterable = (
        entry.created,
        entry.verdict,
        entry.system,
        to_json(entry.workloads).decode(),
        entry.backend,
        None if entry.seed is None else str(entry.seed),  # sqlite3 cannot bind an integer beyond 64 bits
        entry.commit,
        None if entry.cause is None else entry.cause.rule,
        run.routine_text,
    )
    run_id = connection.execute(
        "INSERT INTO runs VALUES (NULL, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)",
        (changed_ns if entry.is_readable else _UNSETTLED, to_json(entry).decode(), name, *filterable),
    ).lastrowid
    connection.execute("INSERT INTO run_text (rowid, text) VALUES (?, ?)", (run_id, run.run_text.lower()))
    for observed in entry.failures:
        failure = observed.failure
        row = run_id, failure.kind, failure.rule
        failure_id = connection.execute("INSERT INTO failures VALUES (NULL, ?, ?, ?)", row).lastrowid
        connection.execute(
            "INSERT INTO anomaly_text (rowid, text) VALUES (?, ?)", (failure_id, run.anomaly_text[failure].lower())
        )


def _remove(connection: sqlite3.Connection, name: str) -> None:
    run = "(SELECT id FROM runs WHERE name = ?)"
    connection.execute(f"DELETE FROM anomaly_text WHERE rowid IN (SELECT id FROM failures WHERE run = {run})", (name,))
    connection.execute(f"DELETE FROM failures WHERE run = {run}", (name,))
    connection.execute(f"DELETE FROM run_text WHERE rowid = {run}", (name,))
    connection.execute("DELETE FROM runs WHERE name = ?", (name,))
