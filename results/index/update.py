"""Synchronizes the index with the run directories.

raftstorm writes a run's files by renaming them into place, which updates the directory's change time. One `stat` per
run therefore shows what has changed.
"""

from __future__ import annotations

import os
import sqlite3
import time
from collections.abc import Callable, Iterable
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


def update(connection: sqlite3.Connection, root: Path, progress: Progress, nightly: Path | None = None) -> None:
    """Indexes the new and changed runs, and drops the removed ones."""
    indexed = dict(connection.execute("SELECT name, changed_ns FROM runs"))
    present = _folders(root) | (_nightly_folders(nightly) if nightly else {})
    stale = {
        name: (nightly if nightly and "/" in name else root) / name  # only a nightly run has a "/" in its name
        for name, changed_ns in present.items()
        if changed_ns == _UNSETTLED or indexed.get(name) != changed_ns
    }
    changed = [name for name, path in stale.items() if is_run(path)]
    deleted = indexed.keys() - present
    no_longer_runs = (stale.keys() & indexed).difference(changed)
    if removed := deleted | no_longer_runs:
        _save(connection, old=removed, new=())
    for start in range(0, len(changed), BATCH):
        progress(start, len(changed))
        batch = changed[start : start + BATCH]
        _save(connection, old=batch, new=[(name, stale[name], present[name]) for name in batch])
    progress(len(changed), len(changed))


def _nightly_folders(root: Path) -> dict[str, int]:
    """Maps the run directories in nightly results to their change times.

    Copies and shrunk versions of a run count once.
    """
    folders: dict[tuple[str, str], tuple[str, int]] = {}
    for result in _folders(root):
        subdirectories = _folders(root / result)
        for directory in (name for name in NIGHTLY_RUN_DIRECTORIES if name in subdirectories):
            for run, changed_ns in _folders(root / result / directory).items():
                folders.setdefault((result, run), (f"{result}/{directory}/{run}", changed_ns))
    return dict(folders.values())


def _folders(root: Path) -> dict[str, int]:
    """Maps each subdirectory to its change time, or to _UNSETTLED if the change is too recent."""
    settled = time.time_ns() - SETTLED_NS
    found = {}
    with suppress(FileNotFoundError, NotADirectoryError), os.scandir(root) as entries:
        for entry in entries:
            with suppress(OSError):  # removed concurrently
                if entry.name[0] != "." and entry.is_dir(follow_symlinks=False):
                    changed_ns = entry.stat(follow_symlinks=False).st_ctime_ns
                    found[entry.name] = changed_ns if changed_ns < settled else _UNSETTLED
    return found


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
        entry.place,
        None if entry.seed is None else str(entry.seed),  # sqlite3 cannot bind an integer beyond 64 bits
        entry.commit,
        None if entry.cause is None else entry.cause.rule,
    )
    run_id = connection.execute(
        "INSERT INTO runs VALUES (NULL, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)",
        (changed_ns if entry.is_readable else _UNSETTLED, to_json(entry).decode(), name, *filterable),
    ).lastrowid
    connection.execute("INSERT INTO run_text (rowid, text) VALUES (?, ?)", (run_id, run.run_text.lower()))
    for observed in entry.failures:
        failure = observed.failure
        signature = (failure.system, failure.workload, failure.checker, failure.kind, failure.rule, failure.site)
        row = (run_id, *signature, failure.cannot_restart, observed.text, run.causes.get(failure, ""))
        failure_id = connection.execute(f"INSERT INTO failures VALUES (NULL{', ?' * len(row)})", row).lastrowid
        connection.execute(
            "INSERT INTO anomaly_text (rowid, text) VALUES (?, ?)", (failure_id, run.anomaly_text[failure].lower())
        )


def _remove(connection: sqlite3.Connection, name: str) -> None:
    run = "(SELECT id FROM runs WHERE name = ?)"
    connection.execute(f"DELETE FROM anomaly_text WHERE rowid IN (SELECT id FROM failures WHERE run = {run})", (name,))
    connection.execute(f"DELETE FROM failures WHERE run = {run}", (name,))
    connection.execute(f"DELETE FROM run_text WHERE rowid = {run}", (name,))
    connection.execute("DELETE FROM runs WHERE name = ?", (name,))
