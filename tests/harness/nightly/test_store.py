"""What is kept of a night, and how it goes on."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
import pytest

from raftstorm.harness.errors import CannotRun
from raftstorm.harness.nightly.paired_runs import run_pairs
from raftstorm.harness.nightly.plan import Shard
from raftstorm.harness.nightly.shrinking import shrink_failures
from raftstorm.harness.nightly.store import NightlyStore, create_store, read_manifest, result_folders, resume_store
from raftstorm.results.nightly.journal_entry import JournalEntry, Outcome, Revision, encode_entry
from raftstorm.results.nightly.reader import JOURNAL, PAIRS, SHRUNK, read_result

ALL = Shard()


def ended(number: int, at: str = "2026-12-02T22:00:10Z") -> JournalEntry:
    return JournalEntry(cell="a", number=number, seed=1, place="sim", came=Outcome.VALID, tested=Revision(), ended=at)


def test_a_night_goes_on_with_what_it_has(tmp_path: Path) -> None:
    with create_store(tmp_path, "night.toml", "seeds = 1", 5, ALL) as book:
        book.add(ended(0))
        book.add(ended(1))
    with resume_store(tmp_path, "night.toml", ALL) as again:
        assert [one.number for one in again.ended] == [0, 1]
        assert again.plan.seed == 5
        assert (tmp_path / "latest").resolve() == again.folder
        assert len(read_manifest(again.folder).began) == 2


def test_a_line_that_was_cut_off_never_ended(tmp_path: Path) -> None:
    with create_store(tmp_path, "night.toml", "", None, ALL) as book:
        book.add(ended(0))
    journal = book.folder / JOURNAL
    journal.write_bytes(journal.read_bytes() + b'{"cell":"a","numb')
    with resume_store(tmp_path, "night.toml", ALL) as again:
        again.add(ended(1))
    with resume_store(tmp_path, "night.toml", ALL) as last:
        assert [one.number for one in last.ended] == [0, 1]


def test_only_one_session_is_at_it(tmp_path: Path) -> None:
    with create_store(tmp_path, "night.toml", "", None, ALL) as book:
        with pytest.raises(CannotRun, match=r"is going on already\.$"):
            resume_store(tmp_path, "night.toml", ALL)
        assert len(read_manifest(book.folder).began) == 1


def test_each_shard_and_file_has_its_own_nights(tmp_path: Path) -> None:
    for file, seed, shard in (("night.toml", 1, ALL), ("night.toml", 2, Shard(2, 4)), ("other.toml", 3, ALL)):
        create_store(tmp_path, file, "", seed, shard).__exit__()
    assert {read_manifest(folder).seed for folder in result_folders(tmp_path, "elsewhere/night.toml")} == {1, 2}
    with resume_store(tmp_path, "night.toml", Shard(2, 4)) as book:
        assert book.plan.seed == 2


def test_time_between_sessions_does_not_count(tmp_path: Path) -> None:
    with create_store(tmp_path, "night.toml", "", None, ALL) as book:
        book.add(ended(0, "2026-12-02T22:00:40Z"))
        book.add(ended(1, "2026-12-02T23:10:30Z"))
        began = ("2026-12-02T22:00:00Z", "2026-12-02T23:10:00Z", "2026-12-02T23:59:00Z")
        assert NightlyStore.used_s(_with(book, began)) == 70


class _Told(NamedTuple):
    plan: Any
    ended: Any


def _with(book: NightlyStore, began: tuple[str, ...]) -> Any:
    return _Told(msgspec.structs.replace(book.plan, began=began), book.ended)


def test_a_results_folder_that_is_full(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    usage = shutil.disk_usage(tmp_path)
    monkeypatch.setattr(shutil, "disk_usage", lambda path: usage._replace(free=12_345_678))
    with pytest.raises(CannotRun) as error:
        create_store(tmp_path / "nights", "night.toml", "", None, ALL)
    where = tmp_path / "nights"
    assert str(error.value) == (
        f"The results folder {where} is full: 12 MB are free there, and a night takes 100 MB and more."
    )
    assert not where.exists()


def test_a_disk_that_fills_up_loses_no_line(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with create_store(tmp_path, "night.toml", "", None, ALL) as book:
        book.add(ended(0))
        monkeypatch.setattr(book, "_journal", _Narrow(book._journal))
        with pytest.raises(CannotRun, match="No space left on device"):
            book.add(ended(1))
    with resume_store(tmp_path, "night.toml", ALL) as again:
        again.add(ended(2))
        assert [one.number for one in again.ended] == [0, 2]


class _Narrow:
    """A file on a disk with room for ten more bytes."""

    def __init__(self, file: Any) -> None:
        self._file = file

    def write(self, data: bytes) -> int:
        return int(self._file.write(data[:10]))

    def __getattr__(self, name: str) -> Any:
        return getattr(self._file, name)


def test_what_was_cut_off_beside_the_journal_is_mended_too(tmp_path: Path) -> None:
    with create_store(tmp_path, "night.toml", "", None, ALL) as book:
        book.add(ended(0))
        for name in (SHRUNK, PAIRS):
            (book.folder / name).write_bytes(encode_entry(ended(0)) + b'{"cell":"a","numb')
        shrink_failures(book, lambda: 60.0, lambda: False, lambda: None)
        run_pairs(book.folder, [], [], lambda: 60.0, lambda: False, print, None)
    for name in (SHRUNK, PAIRS):
        assert (book.folder / name).read_bytes() == encode_entry(ended(0))
    assert len(read_result(book.folder).pairs) == 1
