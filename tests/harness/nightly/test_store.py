"""Creating and resuming nightly result directories."""

from __future__ import annotations

import shutil
from pathlib import Path

import msgspec
import pytest

from raftstorm.harness.errors import CannotRun
from raftstorm.harness.nightly.plan import Shard
from raftstorm.harness.nightly.store import create_store, read_manifest, result_folders, resume_store
from raftstorm.results.bugs.finished_run import Outcome
from raftstorm.results.nightly.journal_entry import CellRun, Revision
from raftstorm.results.nightly.reader import JOURNAL

ALL = Shard()


def entry(number: int, at: str = "2026-12-02T22:00:10Z") -> CellRun:
    return CellRun(
        cell="a",
        number=number,
        seed=1,
        backend="sim",
        simulated=True,
        outcome=Outcome.VALID,
        tested=Revision(),
        ended=at,
    )


def test_resume_restores_entries_and_seed(tmp_path: Path) -> None:
    with create_store(tmp_path, "night.toml", "seeds = 1", 5, ALL) as store:
        store.add(entry(0))
        store.add(entry(1))
    with resume_store(tmp_path, "night.toml", ALL) as again:
        assert [one.number for one in again.entries] == [0, 1]
        assert again.manifest.seed == 5
        assert (tmp_path / "latest").resolve() == again.folder
        assert len(read_manifest(again.folder).began) == 2


def test_incomplete_entry_is_discarded(tmp_path: Path) -> None:
    with create_store(tmp_path, "night.toml", "", None, ALL) as store:
        store.add(entry(0))
    journal = store.folder / JOURNAL
    journal.write_bytes(journal.read_bytes() + b'{"cell":"a","numb')
    with resume_store(tmp_path, "night.toml", ALL) as again:
        again.add(entry(1))
    with resume_store(tmp_path, "night.toml", ALL) as last:
        assert [one.number for one in last.entries] == [0, 1]


def test_concurrent_session_is_refused(tmp_path: Path) -> None:
    with create_store(tmp_path, "night.toml", "", None, ALL) as store:
        with pytest.raises(CannotRun, match=r"in use by another"), resume_store(tmp_path, "night.toml", ALL):
            pass
        assert len(read_manifest(store.folder).began) == 1


def test_results_are_separate_per_shard_and_file(tmp_path: Path) -> None:
    for file, seed, shard in (("night.toml", 1, ALL), ("night.toml", 2, Shard(2, 4)), ("other.toml", 3, ALL)):
        with create_store(tmp_path, file, "", seed, shard):
            pass
    assert {read_manifest(folder).seed for folder in result_folders(tmp_path, "elsewhere/night.toml")} == {1, 2}
    with resume_store(tmp_path, "night.toml", Shard(2, 4)) as store:
        assert store.manifest.seed == 2


def test_time_between_sessions_does_not_count(tmp_path: Path) -> None:
    with create_store(tmp_path, "night.toml", "", None, ALL) as store:
        store.add(entry(0, "2026-12-02T22:00:40Z"))
        store.add(entry(1, "2026-12-02T23:10:30Z"))
        began = ("2026-12-02T22:00:00Z", "2026-12-02T23:10:00Z", "2026-12-02T23:59:00Z")
        store.manifest = msgspec.structs.replace(store.manifest, began=began)
        assert store.used_s() == 70


def test_full_disk_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    usage = shutil.disk_usage(tmp_path)
    monkeypatch.setattr(shutil, "disk_usage", lambda path: usage._replace(free=12_345_678))
    with pytest.raises(CannotRun) as error, create_store(tmp_path / "nights", "night.toml", "", None, ALL):
        pass
    where = tmp_path / "nights"
    assert str(error.value) == (f"Only 12 MB are free in {where}, and a nightly run needs at least 100 MB.")
    assert not where.exists()
