"""The choice of which file and byte to corrupt."""

from __future__ import annotations

from collections import Counter
from fnmatch import fnmatchcase
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftstorm.harness import plugins
from raftstorm.harness.plugins.node.capabilities import Corruption, FileKind
from raftstorm.harness.shell.disk_faults import ANY, SyncedFile, choose_damage, file_patterns, majority_error

RAFT = plugins.load("system", "raft")
FILES = [
    SyncedFile("wal-2", 300, 250),
    SyncedFile("snapshot", 100, 0),
    SyncedFile("wal-4", 50, 20),
    SyncedFile("wal-3", 200, 150),
]
SEEDS = range(300)

PATHS = st.sampled_from(["snapshot", "wal-1", "wal-2", "other"])
files_there = st.dictionaries(PATHS, st.tuples(st.integers(1, 40), st.integers(0, 40))).map(
    lambda sizes: [SyncedFile(path, max(both), min(both)) for path, both in sizes.items()]
)


@given(files_there, st.sampled_from(Corruption), st.sampled_from([None, *FileKind]), st.integers())
def test_the_end_of_the_last_file_is_spared(
    files: list[SyncedFile], corruption: Corruption, stored: FileKind | None, seed: int
) -> None:
    damage = choose_damage(files, corruption, Random(seed), file_patterns(RAFT, stored))
    if damage is None:
        return
    [file] = [file for file in files if file.path == damage.path]
    assert 0 <= damage.byte < (file.settled if file == max(files) else file.size)
    assert (damage.bit is None) == (corruption is Corruption.TRUNCATION)
    assert any(fnmatchcase(file.path, pattern) for pattern in file_patterns(RAFT, stored))
    assert corruption is Corruption.BIT_FLIP or file != max(files)


@pytest.mark.parametrize("corruption", Corruption)
def test_a_snapshot_is_hit_as_often_as_the_log(corruption: Corruption) -> None:
    drawn = (choose_damage(FILES, corruption, Random(seed), file_patterns(RAFT, None)) for seed in SEEDS)
    hits = Counter(damage.path for damage in drawn if damage)
    assert hits.keys() == {"snapshot", "wal-2", "wal-3"} | ({"wal-4"} if corruption is Corruption.BIT_FLIP else set())
    assert 110 < hits["snapshot"] < 190


@pytest.mark.parametrize(("stored", "paths"), [(FileKind.LOG, {"wal-2", "wal-3"}), (FileKind.SNAPSHOT, {"snapshot"})])
def test_file_kind_can_be_targeted(stored: FileKind, paths: set[str]) -> None:
    drawn = (choose_damage(FILES, Corruption.TRUNCATION, Random(seed), file_patterns(RAFT, stored)) for seed in SEEDS)
    assert {damage.path for damage in drawn if damage} == paths


@pytest.mark.parametrize(
    ("stored", "files"),
    [
        (FileKind.SNAPSHOT, [SyncedFile("wal-1", 9, 5), SyncedFile("wal-2", 9, 5)]),
        (FileKind.LOG, [SyncedFile("snapshot", 9, 0), SyncedFile("wal-2", 9, 0)]),
        (None, []),
    ],
)
def test_no_matching_file(stored: FileKind | None, files: list[SyncedFile]) -> None:
    for corruption in Corruption:
        assert choose_damage(files, corruption, Random(1), file_patterns(RAFT, stored)) is None


def test_system_without_file_patterns() -> None:
    etcd = plugins.load("system", "etcd")
    assert file_patterns(etcd, None) == ANY
    assert not file_patterns(etcd, FileKind.LOG)


def test_majority_stays_intact() -> None:
    assert majority_error({"n2", "n1"}, range(5)) is None
    assert str(majority_error({"n2", "n1"}, range(4))).startswith("n1, n2 would be damaged together")
