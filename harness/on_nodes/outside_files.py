"""Finds the files outside the faulty disk that may hold a server's data. No power loss reaches those.

Such a file has been written along with the last requests, and is read again after a restart. That tells it from a log,
which is only written, and from a configuration, which is written at the start. A file that has been replaced since,
as a status file is by write and rename, is another file, whose access time says nothing about the old one.
"""

from __future__ import annotations

import ctypes
import os
import stat
import time
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import NamedTuple

from raftstorm.harness.on_nodes.server_processes import printable

NEVER_DATA = ("/proc", "/sys", "/var/log")
NOT_SEARCHED = ("/bin", "/sbin", "/lib", "/usr/bin", "/usr/include", "/usr/lib", "/usr/share", "/var/lib/dpkg")
"""These are large, and a file in them counts only if the server has it open."""
MAX_SEARCH_S = 1.0
MAX_FILES = 100
AT_FDCWD = -100
STATX_BTIME = 0x800


class WrittenFile(NamedTuple):
    path_hex: str
    """The bytes of the path, which need not be UTF-8."""
    inode: int
    birth_ns: int | None
    """It tells a later file with the same inode number, which ext4 reuses at once."""
    access_ns: int | None
    """None if the file has been read since it was last written. With relatime, another read leaves no trace then."""


class _Statx(ctypes.Structure):
    """`struct statx` of statx(2). `os.stat` has no birth time on Linux."""

    _fields_ = (
        ("mask", ctypes.c_uint32),
        ("before_birth", ctypes.c_byte * 76),
        ("birth_s", ctypes.c_int64),
        ("birth_ns", ctypes.c_uint32),
        ("after_birth", ctypes.c_byte * 164),
    )


def recently_written(
    pids: Sequence[int], disk: str, within_s: float, search_from: str, ignored: Sequence[str]
) -> list[WrittenFile]:
    """Looks at the files that the processes have open, and at those below the directory `search_from`."""
    root = f"/proc/{pids[0]}/root"
    disk_device = os.stat(disk).st_dev
    since_s = time.time() - within_s
    skipped = (*NEVER_DATA, *ignored)
    paths = {path for pid in pids for path in _open_files(pid)}
    paths.update(_files_below(root, search_from, disk_device, (*skipped, *NOT_SEARCHED)))
    written: list[WrittenFile] = []
    for path in sorted(paths):
        if _is_below(path, skipped) or len(written) == MAX_FILES:
            continue
        with suppress(OSError):  # it has been removed
            file = os.stat(root + path)
            has_content = stat.S_ISREG(file.st_mode) and file.st_size > 0
            if has_content and file.st_dev != disk_device and file.st_mtime >= since_s:
                # The times are equal if the file was created and written within one tick of the kernel's clock.
                access_ns = file.st_atime_ns if file.st_atime_ns <= file.st_mtime_ns else None
                written.append(WrittenFile(os.fsencode(path).hex(), file.st_ino, _birth_ns(root + path), access_ns))
    return written


def read_again(pid: int, written: Sequence[WrittenFile]) -> list[str]:
    """Returns the files of `recently_written` that still exist, except those that are known not to have been read."""
    found = []
    for file in map(WrittenFile._make, written):  # JSON has made lists of them
        name = os.fsdecode(bytes.fromhex(file.path_hex))
        path = f"/proc/{pid}/root{name}"
        with suppress(OSError):
            if not _is_replaced(path, file) and not _is_unread(path, file.access_ns):
                found.append(printable(name))
    return found


def _is_replaced(path: str, before: WrittenFile) -> bool:
    return os.stat(path).st_ino != before.inode or _birth_ns(path) != before.birth_ns


def _is_unread(path: str, access_ns: int | None) -> bool:
    if os.stat(path).st_atime_ns != access_ns:
        return False
    with open(path, "rb", buffering=0) as file:
        file.read(1)
    return os.stat(path).st_atime_ns != access_ns  # or else the file system keeps no access times


def _birth_ns(path: str) -> int | None:
    """Returns None if the C library or the file system does not tell."""
    statx = getattr(ctypes.CDLL(None), "statx", None)
    result = _Statx()
    if statx is None or statx(AT_FDCWD, os.fsencode(path), 0, STATX_BTIME, ctypes.byref(result)) != 0:
        return None
    if not result.mask & STATX_BTIME:
        return None
    return int(result.birth_s * 10**9 + result.birth_ns)


def _open_files(pid: int) -> Iterator[str]:
    with suppress(OSError):  # the process has ended
        for descriptor in os.listdir(f"/proc/{pid}/fd"):
            with suppress(OSError):
                target = os.readlink(f"/proc/{pid}/fd/{descriptor}")
                if target.startswith("/") and descriptor not in ("1", "2"):
                    yield target
        with open(f"/proc/{pid}/maps", errors="surrogateescape") as mappings:
            for fields in (line.rstrip("\n").split(maxsplit=5) for line in mappings):
                if fields[1] == "rw-s" and len(fields) == 6:
                    yield fields[5]


def _files_below(root: str, directory: str, disk_device: int, skipped: Sequence[str]) -> Iterator[str]:
    """Yields the nearest files first, for as long as there is time."""
    deadline = time.monotonic() + MAX_SEARCH_S
    waiting = deque([directory])
    while waiting and time.monotonic() < deadline:
        directory = waiting.popleft()
        with suppress(OSError):
            if _is_below(directory, skipped) or os.stat(root + directory).st_dev == disk_device:
                continue
            for entry in list(os.scandir(root + directory)):
                path = os.path.join(directory, entry.name)
                if entry.is_dir(follow_symlinks=False):
                    waiting.append(path)
                elif entry.is_file(follow_symlinks=False):
                    yield path


def _is_below(path: str, directories: Sequence[str]) -> bool:
    return any(f"{path}/".startswith(f"{directory}/") for directory in directories)
