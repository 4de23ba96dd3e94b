"""What stays of a night's run folders, and for how long. The journal stays in any case."""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path

import msgspec

from raftstorm.harness.batch import durations
from raftstorm.harness.nightly.config import NUMBERS, Retention
from raftstorm.harness.nightly.shrinking import FOLDER as SMALL
from raftstorm.harness.nightly.store import RUNS
from raftstorm.results.nightly.artifacts import FOLDER as FAILURES
from raftstorm.results.nightly.journal_entry import JournalEntry, Outcome, decode_entries
from raftstorm.results.nightly.reader import JOURNAL
from raftstorm.results.store import LATEST


def remove_unfinished(folder: Path, ended: Sequence[JournalEntry]) -> None:
    """Removes what killed sessions of a night left half done."""
    kept = {Path(one.run).name for one in ended if one.run}
    for path in (folder / RUNS).glob("*"):
        if path.is_dir() and not path.is_symlink() and path.name not in kept:
            shutil.rmtree(path, ignore_errors=True)
    latest = folder / RUNS / LATEST
    if latest.is_symlink() and not latest.exists():
        latest.unlink()


def remove_expired(nights: Sequence[Path], keep: Retention, now: datetime | None = None) -> None:
    """Removes the run folders of these nights whose time is over."""
    for night in nights:
        with suppress(OSError, msgspec.MsgspecError):  # what cannot be read is not ours to remove
            ended = decode_entries((night / JOURNAL).read_bytes())
            over = {Path(one.run).name for one in ended if one.run and _is_over(one, keep, now or datetime.now(UTC))}
            for path in (path for folder in (RUNS, SMALL, FAILURES) for path in (night / folder).glob("*")):
                if path.name in over:
                    shutil.rmtree(path, ignore_errors=True)


def _is_over(ended: JournalEntry, keep: Retention, now: datetime) -> bool:
    length = keep.valid if ended.came is Outcome.VALID else keep.failing
    if length == NUMBERS:
        return True
    return now - datetime.fromisoformat(ended.ended) > timedelta(seconds=durations.parse_duration(length))
