"""Deletes run directories that are unfinished or have expired. Journals, and runs with comments, are never deleted."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path

from raftstorm.checkers.formatting.durations import parse_duration
from raftstorm.harness.nightly import shrinking
from raftstorm.harness.nightly.config import NUMBERS, Retention
from raftstorm.harness.nightly.store import RUNS
from raftstorm.results.bugs.finished_run import Outcome
from raftstorm.results.nightly import artifacts
from raftstorm.results.nightly.journal_entry import CellRun
from raftstorm.results.nightly.reader import ENTRY_LINES, JOURNAL, read_entries
from raftstorm.results.storage import comments
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.store import LATEST


def remove_unfinished(folder: Path, entries: Sequence[CellRun]) -> None:
    """Deletes the run directories that no journal entry refers to, such as those of a killed session."""
    stored = {Path(entry.run).name for entry in entries if entry.run}
    for path in (folder / RUNS).glob("*"):
        if path.is_dir() and not path.is_symlink() and path.name not in stored:
            comments.remove_unless_commented(path)
    latest = folder / RUNS / LATEST
    if latest.is_symlink() and not latest.exists():
        latest.unlink()


def remove_expired(folders: Sequence[Path], retention: Retention, now: datetime | None = None) -> None:
    now = now or datetime.now(UTC)
    for folder in folders:
        with suppress(OSError, StoreError):  # an unreadable result is left alone
            entries = read_entries(folder / JOURNAL, ENTRY_LINES)
            expired = {Path(entry.run).name for entry in entries if entry.run and _has_expired(entry, retention, now)}
            for name in expired:
                _remove_run_and_copies(folder, name)


def _remove_run_and_copies(folder: Path, name: str) -> None:
    """A comment on a shrunk run or on the copy for CI also keeps the original, which alone is complete."""
    parents = (folder / RUNS, folder / shrinking.FOLDER, folder / artifacts.FOLDER)
    copies = [path for parent in parents for path in parent.glob("*") if path.name == name]
    if not any((path / comments.FILE).exists() for path in copies):
        for path in copies:
            comments.remove_unless_commented(path)


def _has_expired(entry: CellRun, retention: Retention, now: datetime) -> bool:
    period = retention.valid if entry.outcome is Outcome.VALID else retention.failing
    if period == NUMBERS:  # only the journal entry is kept
        return True
    return now - datetime.fromisoformat(entry.ended) > timedelta(seconds=parse_duration(period))
