"""The faulty disk keeps what Linux keeps, and fails as Linux fails. The slow runs on ext4 prove the expectations."""

from __future__ import annotations

import ctypes
import errno
import mmap
import os
import shutil
import subprocess
import sys
from contextlib import closing

import pytest

from raftstorm.harness.backends.local.faulty_disk import unavailable_reason
from raftstorm.node_image.runtime.files import Files
from tests.node_image.disk import writers
from tests.node_image.disk.mounted import PAGE, Ext4, FaultyDisk
from tests.node_image.disk.writers import DATA, libc

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(unavailable_reason() is not None, reason=str(unavailable_reason())),
]
ZEROS = bytes(PAGE)
KEEP_SIZE, PUNCH_HOLE, ZERO_RANGE = 1, 2, 16
CURRENT_DIRECTORY, NOREPLACE, EXCHANGE = -100, 1, 2


@pytest.fixture(params=[FaultyDisk, pytest.param(Ext4, marks=pytest.mark.slow)])
def disk(request, tmp_path):
    if request.param is Ext4 and not (shutil.which("mkfs.ext4") and os.path.exists("/dev/loop-control")):
        pytest.skip("ext4 needs mkfs.ext4 and loop devices")
    with closing(request.param(tmp_path)) as mounted:
        yield mounted


def sync(path):
    file = os.open(path, os.O_RDONLY)
    os.fsync(file)
    os.close(file)


def durable(disk, name, content=ZEROS):
    path = disk.root / name
    path.write_bytes(content)
    sync(path)
    sync(disk.root)
    return path


def power_failure(disk, writer="write", paths=()):
    command = [sys.executable, "-IS", writers.__file__, writer, *paths]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True) as server:
        assert server.stdout.readline() == b"written\n"
        disk.lose_power(server)


def fallocate(file, mode, offset, size):
    return libc.fallocate(file.fileno(), mode, ctypes.c_long(offset), ctypes.c_long(size)) and ctypes.get_errno()


def rename(old, new, flags):
    return libc.renameat2(CURRENT_DIRECTORY, bytes(old), CURRENT_DIRECTORY, bytes(new), flags) and ctypes.get_errno()


@pytest.mark.parametrize("writer", writers.DURABLE | writers.UNSYNCED)
def test_a_power_failure_keeps_only_synced_writes_and_leaves_no_error(disk, writer):
    paths = [durable(disk, str(number)) for number in range(12)]
    power_failure(disk, writer, paths)
    for path in paths:
        sync(path)
    assert all(path.read_bytes() == DATA for path in paths) == (writer in writers.DURABLE)


def test_no_stale_size_is_cached_after_a_power_failure(disk):
    paths = [durable(disk, str(number), b"") for number in range(12)]
    for path in paths:
        with open(path, "ab") as file:
            file.write(DATA)
        assert path.stat().st_size == PAGE
    power_failure(disk)
    sizes = [path.stat().st_size for path in paths]
    assert min(sizes) < PAGE
    assert sizes == [len(path.read_bytes()) for path in paths]


def test_a_full_disk_refuses_only_new_blocks(disk):
    path = durable(disk, "file", 2 * ZEROS)
    with open(path, "r+b", buffering=0) as file, mmap.mmap(file.fileno(), PAGE) as mapping:
        assert fallocate(file, KEEP_SIZE, 2 * PAGE, PAGE) == 0
        with disk.full():
            mapping.write(DATA)
            os.pwrite(file.fileno(), 2 * DATA, PAGE)
            os.fsync(file)
            assert (path.read_bytes(), mapping[:]) == (3 * DATA, DATA)
            file.truncate(100 * PAGE)
            with pytest.raises(OSError, match="No space"):
                os.pwrite(file.fileno(), DATA, 50 * PAGE)
            assert fallocate(file, 0, 0, 100 * PAGE) == errno.ENOSPC


@pytest.mark.parametrize("changed_again", [False, True])
def test_after_a_failed_sync_the_data_is_only_in_the_cache(disk, changed_again):
    path = durable(disk, "log", b"")
    with open(path, "r+b", buffering=0) as first, open(path, "rb") as second:
        assert fallocate(first, KEEP_SIZE, 0, 16 * PAGE) == 0
        first.write(DATA)
        os.fsync(first)
        with disk.failing(first.fileno(), PAGE):
            first.write(DATA)
            with pytest.raises(OSError, match=r"Input/output|No space"):
                os.fsync(first)
        with pytest.raises(OSError, match=r"Input/output|No space"):
            os.fsync(second)
        os.fsync(first)
        os.fsync(second)
        with mmap.mmap(first.fileno(), 0) as mapping:
            assert mapping[:] == 2 * DATA
        if changed_again:
            os.pwrite(first.fileno(), b"x", PAGE)
    sync(path)
    assert path.read_bytes() == 2 * DATA
    power_failure(disk)
    assert path.read_bytes() == DATA + (DATA if changed_again else ZEROS)


@pytest.mark.parametrize(
    ("mode", "content", "blocks"),
    [
        (0, 2 * DATA + ZEROS, 3),
        (KEEP_SIZE, 2 * DATA, 3),
        (KEEP_SIZE | PUNCH_HOLE, DATA + ZEROS, 1),
        (ZERO_RANGE, DATA + 2 * ZEROS, 3),
    ],
    ids=["extend", "reserve", "punch", "zero"],
)
def test_fallocate(disk, mode, content, blocks):
    path = durable(disk, "file", 2 * DATA)
    with open(path, "r+b") as file:
        assert fallocate(file, mode, PAGE, 2 * PAGE) == 0
        os.fsync(file)
    power_failure(disk)
    assert (path.read_bytes(), path.stat().st_blocks * 512) == (content, blocks * PAGE)


def test_the_flags_of_rename(disk):
    a, b = durable(disk, "a", b"1"), durable(disk, "b", b"2")
    assert rename(a, b, NOREPLACE) == errno.EEXIST
    assert rename(a, b, EXCHANGE) == 0
    assert rename(b, disk.root / "c", NOREPLACE) == 0
    assert {path.name: path.read_bytes() for path in disk.root.glob("?")} == {"a": b"2", "c": b"1"}


def test_every_hard_link_is_listed_while_they_are_removed(disk):
    path, directory = durable(disk, "file"), disk.root / "links"
    directory.mkdir()
    for number in range(1000):
        os.link(path, directory / f"{number:040}")
    assert path.stat().st_nlink == 1001
    for entry in os.scandir(directory):
        os.unlink(entry)
    assert path.stat().st_nlink == 1


def test_special_files_and_attributes(disk):
    path = durable(disk, "file", DATA)
    (disk.root / "link").symlink_to("file")
    os.mkfifo(disk.root / "fifo")
    assert (disk.root / "link").read_bytes() == DATA
    assert (disk.root / "fifo").is_fifo()
    os.chown(path, 7, 8)
    path.chmod(0o640)
    os.utime(path, ns=(1, 5_000_000_006))
    found = path.stat()
    assert (found.st_uid, found.st_gid, found.st_mode, found.st_mtime_ns) == (7, 8, 0o100640, 5_000_000_006)
    assert os.statvfs(path).f_namemax == 255


def test_unsupported_calls_are_reported(tmp_path):
    with closing(FaultyDisk(tmp_path)) as disk:
        with pytest.raises(OSError, match="not supported"):
            os.setxattr(durable(disk, "file"), "user.name", b"value")
        assert list(disk.request(do="status")["unsupported_ages_s"]) == ["setxattr"]


def test_the_bundled_node_keeps_a_log_that_it_recovered_after_a_failed_sync(tmp_path):
    def append(disk):
        outcomes = []
        with closing(Files(disk.root, outcomes.append, lambda error: outcomes.append("failed"))) as files:
            files.write("log", DATA)
            files.sync("log", "synced")
        return outcomes

    with closing(FaultyDisk(tmp_path)) as disk:
        with open(durable(disk, "log", b""), "wb", buffering=0) as log, disk.failing(log.fileno(), 0):
            log.write(DATA)
            with pytest.raises(OSError, match="Input/output"):
                os.fsync(log)
        assert append(disk) == ["synced"]
        power_failure(disk)
        assert (disk.root / "log").read_bytes() == 2 * DATA
