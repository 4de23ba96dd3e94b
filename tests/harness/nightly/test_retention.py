"""Deleting expired and unfinished run directories."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path

import pytest

from raftstorm.harness.nightly.config import Retention
from raftstorm.harness.nightly.retention import remove_expired, remove_unfinished
from raftstorm.results.bugs.finished_run import Outcome
from raftstorm.results.nightly.journal_entry import CellRun, Revision
from raftstorm.results.nightly.reader import JOURNAL
from raftstorm.results.storage.comments import add_comment, read_comments
from raftstorm.results.storage.store import RunFolder
from tests.results.nightly.fake_results import encode_entry

NOW = datetime(2026, 12, 20, tzinfo=UTC)


def entry(number: int, day: int, outcome: Outcome = Outcome.INVALID) -> CellRun:
    at = f"2026-12-{day:02}T00:00:00Z"
    return CellRun(
        cell="a",
        number=number,
        seed=1,
        backend="sim",
        simulated=True,
        outcome=outcome,
        tested=Revision(),
        ended=at,
        run=f"runs/a-{number}",
    )


@pytest.fixture
def nightly_folder(tmp_path: Path) -> Path:
    """A result with three journaled runs and one unfinished run directory."""
    journal = [entry(0, 1), entry(1, 19), entry(2, 1, Outcome.VALID)]
    (tmp_path / JOURNAL).write_bytes(b"".join(map(encode_entry, journal)))
    for number in range(4):
        (tmp_path / "runs" / f"a-{number}").mkdir(parents=True)
    (tmp_path / "failures" / "a-0").mkdir(parents=True)
    return tmp_path


def remaining(nightly_folder: Path) -> list[str]:
    return sorted(path.name for path in (nightly_folder / "runs").iterdir())


@pytest.mark.parametrize(
    ("keep", "runs"),
    [
        (Retention(), ["a-0", "a-1", "a-3"]),
        (Retention(valid="90d"), ["a-0", "a-1", "a-2", "a-3"]),
        (Retention(failing="10d", valid="10d"), ["a-1", "a-3"]),
        (Retention(failing="numbers"), ["a-3"]),
    ],
)
def test_expired_runs_are_removed(nightly_folder: Path, keep: Retention, runs: list[str]) -> None:
    remove_expired([nightly_folder, nightly_folder / "none"], keep, NOW)
    assert remaining(nightly_folder) == runs
    assert (nightly_folder / "failures" / "a-0").exists() is ("a-0" in runs)


def test_runs_missing_from_the_journal_are_removed(nightly_folder: Path) -> None:
    latest = nightly_folder / "runs" / "latest"
    latest.unlink(missing_ok=True)
    latest.symlink_to("gone")
    remove_unfinished(nightly_folder, [entry(0, 1), entry(1, 19), entry(2, 1)])
    assert remaining(nightly_folder) == ["a-0", "a-1", "a-2"]
    assert not latest.is_symlink()


@pytest.mark.parametrize("commented", ["runs/a-0", "failures/a-0"])
def test_a_run_with_comments_never_expires(nightly_folder: Path, commented: str) -> None:
    add_comment(nightly_folder / commented, "Look at n2.")
    remove_expired([nightly_folder], Retention(failing="numbers"), NOW)
    assert remaining(nightly_folder) == ["a-0", "a-3"]
    assert [comment.text for comment in read_comments(nightly_folder / commented)] == ["Look at n2."]


def test_an_unfinished_or_discarded_run_with_comments_stays(nightly_folder: Path) -> None:
    search = nightly_folder / "runs/a-3"
    for name in ("reviewed", "other"):
        (search / name).mkdir()
    add_comment(search / "reviewed", "Why did it hang?")
    remove_unfinished(nightly_folder, [])
    RunFolder(search / "reviewed").discard()
    assert (remaining(nightly_folder), [path.name for path in search.iterdir()]) == (["a-3"], ["reviewed"])
