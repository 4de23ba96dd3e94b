"""What becomes durable without a sync, and in which order metadata survives."""

import errno
from random import Random

import pytest

from raftstorm.node_image.disk import volume as volume_module
from raftstorm.node_image.disk.unsynced_changes import INDEX_UNIT_BYTES, ChangeIndex, Hole, Resize, Write
from raftstorm.node_image.disk.volume import ROOT, Unsynced
from tests.node_image.disk.memory_store import changed
from tests.node_image.disk.test_volume import content, durable, make, outcomes, volume

PAGE = 4096


def test_write_back_keeps_old_data_and_names_but_a_strict_failure_may_undo_the_names():
    def write_twice(disk):
        disk.write(make(disk, b"old"), 0, b"1")
        disk.write_back(disk.position)
        position = disk.position
        disk.write(make(disk, b"new"), 0, b"2")
        disk.write_back(position)

    old = (b"old", b"1")
    assert outcomes(write_twice) == {(old,), (old, (b"new", b"")), (old, (b"new", b"2"))}
    assert outcomes(write_twice, strict=True) == outcomes(write_twice) | {()}


def test_write_back_commits_old_names_without_any_data():
    def create(disk):
        make(disk, b"old")
        position = disk.position
        make(disk, b"new")
        disk.write_back(position)

    assert outcomes(create) == {((b"old", b""),), ((b"old", b""), (b"new", b""))}


def test_memory_pressure_stores_the_file_that_has_waited_longest(monkeypatch):
    monkeypatch.setattr(volume_module, "MAX_DIRTY_BYTES", 25_000)
    disk = volume()
    removed, synced, first, second = (make(disk, name) for name in (b"r", b"s", b"a", b"b"))
    for _ in range(2):
        disk.write(synced, 0, bytes(5000))
    disk.sync_file(synced)
    disk.write(removed, 0, bytes(10_000))
    disk.unlink(ROOT, b"r")
    disk.sync_folder(ROOT)
    for inode in (first, second):
        disk.write(inode, 0, bytes(10_000))
    assert (disk.is_dirty(first), disk.is_dirty(second)) == (True, True), "synced and removed data takes no memory"
    disk.write(first, 0, b"x" * 10_000)
    assert (disk.is_dirty(first), disk.is_dirty(second)) == (False, True)
    assert disk.store.files[first] == b"x" * 10_000


@pytest.mark.parametrize(("limit", "value"), [("MAX_JOURNAL_STEPS", 4), ("MAX_REMOVED_BYTES", 20)])
def test_removed_files_do_not_fill_the_store(monkeypatch, limit, value):
    monkeypatch.setattr(volume_module, limit, value)
    disk = volume()
    for _ in range(20):
        disk.write(make(disk, b"tmp"), 0, b"0123456789")
        disk.unlink(ROOT, b"tmp")
        disk.write_back(disk.position)
        assert len(disk.store.files) <= 3


def test_an_append_survives_only_with_the_names_before_it():
    def rename_and_append(disk):
        log = durable(disk, b"log", b"1")
        disk.rename(ROOT, b"log", ROOT, b"new")
        disk.write(log, 1, b"2")

    assert {name for [(name, data)] in outcomes(rename_and_append) if len(data) == 2} == {b"new"}
    assert {name for [(name, data)] in outcomes(rename_and_append, strict=True) if len(data) == 2} == {b"log", b"new"}


@pytest.mark.parametrize(
    ("change", "result"),
    [(lambda disk, log: disk.resize(log, 1), b"1"), (lambda disk, log: disk.punch_hole(log, 0, 1), b"\x002")],
    ids=["truncation", "hole"],
)
def test_a_name_survives_only_with_the_metadata_before_it(change, result):
    def change_and_rename(disk):
        change(disk, durable(disk, b"log", b"12"))
        disk.rename(ROOT, b"log", ROOT, b"new")

    in_order = {((b"log", b"12"),), ((b"log", result),), ((b"new", result),)}
    assert outcomes(change_and_rename) == in_order
    assert outcomes(change_and_rename, strict=True) == in_order | {((b"new", b"12"),)}


@pytest.mark.parametrize(
    ("call", "commits"),
    [
        (lambda disk, log: disk.write(log, 0, b"x"), False),
        (lambda disk, log: disk.allocate(log, 0, 1), False),
        (lambda disk, log: disk.allocate(log, 4 * PAGE, 1), True),
        (lambda disk, log: disk.resize(log, 1), True),
        (lambda disk, log: disk.punch_hole(log, 0, PAGE), True),
        (lambda disk, log: disk.write(log, PAGE, b"x"), True),
        (lambda disk, log: disk.write(log, 2 * PAGE, b"x"), True),
    ],
    ids=["overwrite", "allocate again", "allocate", "truncate", "punch", "fill a hole", "fill after a truncation"],
)
def test_when_fdatasync_commits_a_name(call, commits):
    def create_and_sync(disk):
        log = durable(disk, b"log", b"1" * 3 * PAGE)
        disk.punch_hole(log, PAGE, PAGE)
        disk.resize(log, 2 * PAGE)
        disk.resize(log, 3 * PAGE)
        disk.sync_file(log)
        make(disk, b"new")
        call(disk, log)
        disk.sync_file(log, data_only=True)

    assert {len(tree) for tree in outcomes(create_and_sync, 12)} == ({2} if commits else {1, 2})


def test_a_strict_outage_tells_which_names_linux_would_have_kept():
    found = set()
    for seed in range(30):
        disk = volume()
        disk.sync_file(make(disk, b"synced"), data_only=True)
        make(disk, b"later")
        outage = disk.lose_power(Random(seed), strict=True)
        found.add((len(outage.names), *outage.only_under_posix))
    assert found == {(0,), (1,), (2, Unsynced("creating", "synced"))}


def test_reads_agree_with_a_plain_file_between_changes():
    rng, disk, size = Random(1), volume(), 3 * INDEX_UNIT_BYTES
    inode, expected = make(disk, b"a"), b""
    for _ in range(300):
        begin, end = sorted(rng.sample(range(size), 2))
        match change := rng.choice([Write(begin, rng.randbytes(end - begin))] * 3 + [Resize(end), Hole(begin, end)]):
            case Write():
                disk.write(inode, begin, change.data)
            case Resize():
                disk.resize(inode, end)
            case Hole():
                disk.punch_hole(inode, begin, end - begin)
        expected = changed(expected, [change])
        rng.choice([disk.sync_file, disk.fail_sync, *[disk.node] * 8])(inode)
        begin, end = sorted(rng.sample(range(size), 2))
        assert disk.read(inode, begin, end - begin) == expected[begin:end]


def test_a_read_meets_only_the_writes_near_it():
    changes = [Write(unit * INDEX_UNIT_BYTES, b"x") for unit in range(5)]
    assert ChangeIndex().find(changes, 2 * INDEX_UNIT_BYTES, 3 * INDEX_UNIT_BYTES) == [changes[2]]


def test_blocks_follow_a_truncation_that_is_undone():
    found = set()
    for seed in range(10):
        disk = volume()
        inode = durable(disk, b"a", b"x")
        disk.resize(inode, 0)
        disk.lose_power(Random(seed))
        found.add((content(disk, inode), disk.needs_space(inode, 0, 1)))
    assert found == {(b"x", False), (b"", True)}


@pytest.mark.parametrize("call", [("write", 1 << 50, b"x"), ("resize", 1 << 50), ("allocate", 0, 1 << 50)])
def test_a_file_cannot_exceed_the_limit(call):
    disk = volume()
    with pytest.raises(OSError, match="too large") as raised:
        getattr(disk, call[0])(make(disk, b"a"), *call[1:])
    assert raised.value.errno == errno.EFBIG
