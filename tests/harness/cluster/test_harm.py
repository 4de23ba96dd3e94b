"""The choice of which file and byte to corrupt."""

from __future__ import annotations

from collections import Counter
from fnmatch import fnmatchcase
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftstorm.harness import plugins
from raftstorm.harness.node.capabilities import Harm, Stored
from raftstorm.harness.shell.corruption import ANY, Durable, draw_wound, patterns, too_many

RAFT = plugins.load("system", "raft")
FILES = [
    Durable("wal-2", 300, 250),
    Durable("snapshot", 100, 0),
    Durable("wal-4", 50, 20),
    Durable("wal-3", 200, 150),
]
SEEDS = range(300)

PATHS = st.sampled_from(["snapshot", "wal-1", "wal-2", "other"])
files_there = st.dictionaries(PATHS, st.tuples(st.integers(1, 40), st.integers(0, 40))).map(
    lambda sizes: [Durable(path, max(both), min(both)) for path, both in sizes.items()]
)


@given(files_there, st.sampled_from(Harm), st.sampled_from([None, *Stored]), st.integers())
def test_the_end_of_the_last_file_is_spared(files: list[Durable], harm: Harm, stored: Stored | None, seed: int) -> None:
    wound = draw_wound(files, harm, Random(seed), patterns(RAFT, stored))
    if wound is None:
        return
    [file] = [file for file in files if file.path == wound.path]
    assert 0 <= wound.byte < (file.settled if file == max(files) else file.size)
    assert (wound.bit is None) == (harm is Harm.TRUNCATION)
    assert any(fnmatchcase(file.path, pattern) for pattern in patterns(RAFT, stored))
    assert harm is Harm.BIT_FLIP or file != max(files)


@pytest.mark.parametrize("harm", Harm)
def test_a_snapshot_is_hit_as_often_as_the_log(harm: Harm) -> None:
    drawn = (draw_wound(FILES, harm, Random(seed), patterns(RAFT, None)) for seed in SEEDS)
    hits = Counter(wound.path for wound in drawn if wound)
    assert hits.keys() == {"snapshot", "wal-2", "wal-3"} | ({"wal-4"} if harm is Harm.BIT_FLIP else set())
    assert 110 < hits["snapshot"] < 190


@pytest.mark.parametrize(("stored", "paths"), [(Stored.LOG, {"wal-2", "wal-3"}), (Stored.SNAPSHOT, {"snapshot"})])
def test_file_kind_can_be_targeted(stored: Stored, paths: set[str]) -> None:
    drawn = (draw_wound(FILES, Harm.TRUNCATION, Random(seed), patterns(RAFT, stored)) for seed in SEEDS)
    assert {wound.path for wound in drawn if wound} == paths


@pytest.mark.parametrize(
    ("stored", "files"),
    [
        (Stored.SNAPSHOT, [Durable("wal-1", 9, 5), Durable("wal-2", 9, 5)]),
        (Stored.LOG, [Durable("snapshot", 9, 0), Durable("wal-2", 9, 0)]),
        (None, []),
    ],
)
def test_no_matching_file(stored: Stored | None, files: list[Durable]) -> None:
    for harm in Harm:
        assert draw_wound(files, harm, Random(1), patterns(RAFT, stored)) is None


def test_system_without_file_patterns() -> None:
    etcd = plugins.load("system", "etcd")
    assert patterns(etcd, None) == ANY
    assert not patterns(etcd, Stored.LOG)


def test_majority_stays_intact() -> None:
    assert too_many({"n2", "n1"}, range(5)) is None
    assert str(too_many({"n2", "n1"}, range(4))).startswith("n1, n2 would be damaged together")
