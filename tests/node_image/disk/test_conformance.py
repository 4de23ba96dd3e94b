"""The faulty disk keeps what Linux keeps, and fails as Linux fails.

The slow runs on ext4 and XFS prove the expectations."""

from __future__ import annotations

import ctypes
import errno
import mmap
import os
import shutil
import subprocess
import sys
import time
from contextlib import closing

import pytest

from raftstorm.harness.backends.local.faulty_disk import unavailable_reason
from raftstorm.node_image.disk.sync_calls import SyncCalls
from raftstorm.node_image.runtime.files import Files
from tests.node_image.disk import writers
from tests.node_image.disk.mounted import PAGE, Ext4, FaultyDisk, Xfs
from tests.node_image.disk.writers import DATA, libc

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(unavailable_reason() is not None, reason=str(unavailable_reason())),
]
ZEROS = bytes(PAGE)
KEEP_SIZE, PUNCH_HOLE, ZERO_RANGE = 1, 2, 16
CURRENT_DIRECTORY, NOREPLACE, EXCHANGE = -100, 1, 2


EXT4, XFS = (pytest.param(each, marks=pytest.mark.slow) for each in (Ext4, Xfs))


@pytest.fixture(params=[FaultyDisk, EXT4])
def disk(request, tmp_path):
    if request.param is not FaultyDisk and not (
        shutil.which(request.param.program) and os.path.exists("/dev/loop-control")
    ):
        pytest.skip(f"this needs {request.param.program} and loop devices")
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


@pytest.mark.parametrize("writer", writers.WHOLE_DISK | writers.MISPLACED)
def test_a_sync_of_the_whole_disk_keeps_the_writes_before_it(disk, writer):
    try:
        SyncCalls()
    except OSError as error:
        pytest.skip(f"the kernel does not show these calls: {error}")
    paths = [durable(disk, str(number)) for number in range(30)]
    inside = [disk.directory / "mount" / path.name for path in paths]
    command = [*disk.enter, sys.executable, "-IS", writers.__file__, writer, *inside]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True) as server:
        assert server.stdout.readline() == b"written\n"
        disk.lose_power(server, lose_all=True)
    assert all(path.read_bytes() == DATA for path in paths) == (writer in writers.WHOLE_DISK)


def change(path, offset, then=os.fdatasync, flags=0):
    file = os.open(path, os.O_CREAT | os.O_WRONLY | flags)
    os.pwrite(file, DATA, offset)
    then(file)
    os.close(file)


def unsynced(file):
    pass


def overwrite_later(then, flags=0):
    """Linux leaves a file's metadata alone if a write comes within the same tick of the clock."""
    return lambda: (time.sleep(0.02), change("log", 0, then, flags))


def move(old="old"):
    os.rename(old, "new")


ALWAYS_KEPT = {
    "create, fsync": [lambda: change("new", 0, os.fsync)],
    "create, fdatasync": [lambda: change("new", 0)],
    "mkdir, create in it, fsync": [lambda: os.mkdir("new"), lambda: change("new/file", 0, os.fsync)],
    "mkdir, fsync of it": [lambda: os.mkdir("new"), lambda: sync("new")],
    "rename, fsync of that file": [move, lambda: sync("new")],
    "rename, append, fdatasync": [move, lambda: change("log", PAGE)],
    "rename, overwrite, fsync": [move, overwrite_later(os.fsync)],
    "rename, overwrite with O_SYNC": [move, overwrite_later(unsynced, os.O_SYNC)],
    "rename, first write to a reserved block, fdatasync": [move, lambda: change("reserved", 0)],
    "rename, chmod, fsync": [move, lambda: os.chmod("log", 0o600), lambda: sync("log")],
}
MAY_BE_LOST = {
    "create": [lambda: change("new", 0, unsynced)],
    "rename": [move],
    "create, fsync, rename": [lambda: change("tmp", 0, os.fsync), lambda: move("tmp")],
    "rename, fsync of an unchanged file": [move, lambda: sync("log")],
    "rename, overwrite, fdatasync": [move, overwrite_later(os.fdatasync)],
    "overwrite, another file's commit, rename, fsync": [
        overwrite_later(unsynced),
        lambda: change("tmp", 0),
        move,
        lambda: sync("log"),
    ],
}


def after_power_failures(disk, monkeypatch, name, calls):
    """Yields a directory after each of several power failures that follow the calls in it."""
    for attempt in range(8 if isinstance(disk, FaultyDisk) else 2):
        directory = disk.root / f"{name} {attempt}"
        directory.mkdir()
        with monkeypatch.context() as patch, subprocess.Popen(["sleep", "600"], start_new_session=True) as server:
            patch.chdir(directory)
            for each in ("old", "log"):
                change(each, 0, os.fsync)
            with open("reserved", "wb") as file:
                os.posix_fallocate(file.fileno(), 0, 4 * PAGE)
                os.fsync(file)
            sync(".")
            for call in calls:
                call()
            patch.undo()
            disk.lose_power(server)
        yield directory


@pytest.mark.parametrize("disk", [FaultyDisk, EXT4, XFS], indirect=True)
def test_a_sync_that_stores_metadata_keeps_all_earlier_names(disk, monkeypatch):
    always_kept = {
        name
        for name, calls in (ALWAYS_KEPT | MAY_BE_LOST).items()
        if all((each / "new").exists() for each in after_power_failures(disk, monkeypatch, name, calls))
    }
    assert always_kept == set(ALWAYS_KEPT)


@pytest.mark.parametrize("disk", [FaultyDisk, EXT4, XFS], indirect=True)
def test_a_sync_that_stores_metadata_keeps_the_truncation_of_another_file(disk, monkeypatch):
    calls = [lambda: os.truncate("old", 0), lambda: change("log", PAGE)]
    assert {(each / "old").stat().st_size for each in after_power_failures(disk, monkeypatch, "truncate", calls)} == {0}


def test_a_running_disk_writes_back(tmp_path):
    program = (
        "from raftstorm.node_image.disk import __main__, filesystem; filesystem.WRITE_BACK_AGE_S = 1; __main__.main()"
    )
    with closing(FaultyDisk(tmp_path, ["-c", program])) as disk:
        (disk.root / "file").write_bytes(DATA)
        deadline = time.monotonic() + 20
        while disk.request(do="files")["files"] != [["file", PAGE, 0]]:
            assert time.monotonic() < deadline
            time.sleep(0.1)


def test_a_file_has_no_extended_attributes(disk):
    path = durable(disk, "file")
    assert os.listxattr(path) == []
    for call in (os.getxattr, os.removexattr):
        with pytest.raises(OSError, match="No data"):
            call(path, "user.name")


def test_a_file_may_be_sparse_but_not_endless(disk):
    with open(durable(disk, "file", b""), "r+b", buffering=0) as file:
        os.pwrite(file.fileno(), DATA, 1 << 40)
        with pytest.raises(OSError, match="too large"):
            os.pwrite(file.fileno(), DATA, 1 << 50)
        os.fsync(file)
        assert (os.pread(file.fileno(), 2 * PAGE, (1 << 40) - PAGE), os.fstat(file.fileno()).st_blocks) == (
            ZEROS + DATA,
            8,
        )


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
