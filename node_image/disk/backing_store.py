"""Backing storage for durable data: one file per inode in a real directory."""

from __future__ import annotations

import ctypes
import os
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, Protocol

from .namespace import Inode
from .unsynced_changes import Change, Hole, Resize

MAX_OPEN_FILES: Final = 16
"""Files cannot all stay open: a database has thousands, and Docker Engine 29 allows a process 1,024 descriptors."""
_PUNCH_HOLE: Final = 3
"""These bits are FALLOC_FL_PUNCH_HOLE and FALLOC_FL_KEEP_SIZE."""
_ZEROS: Final = bytes(1 << 20)


class StoreFailed(Exception):
    """The real disk has failed or is full. This ends the process, because the server must not be blamed for it."""


class Store(Protocol):
    """The durable content of every file. An unknown inode is an empty file."""

    def read(self, inode: Inode, offset: int, size: int) -> bytes:
        """Reads up to `size` bytes of a file. The result is shorter at the end of the file."""

    def apply(self, inode: Inode, changes: Sequence[Change]) -> None:
        """Applies changes to a file, so that they survive the power failures of the faulty disk."""

    def remove(self, inode: Inode) -> None: ...


class FolderStore:
    """A store that keeps each inode in a file of a real directory.

    It never syncs, because the real disk keeps its power."""

    def __init__(self, folder: Path) -> None:
        self._folder = str(folder)
        self._files: dict[Inode, int] = {}
        """The open file descriptors, oldest first."""

    def read(self, inode: Inode, offset: int, size: int) -> bytes:
        return os.pread(self._open(inode), size, offset)

    def apply(self, inode: Inode, changes: Sequence[Change]) -> None:
        try:
            file = self._open(inode)
            for change in changes:
                if isinstance(change, Resize):
                    os.ftruncate(file, change.size)
                elif isinstance(change, Hole):
                    _punch_hole(file, change)
                else:
                    _write_all(file, change.data, change.offset)
        except OSError as error:
            raise StoreFailed(f"could not write to {self._folder}: {error.strerror}") from error

    def remove(self, inode: Inode) -> None:
        if inode in self._files:
            os.close(self._files.pop(inode))
        with suppress(FileNotFoundError):
            os.unlink(self._path(inode))

    def _open(self, inode: Inode) -> int:
        if inode not in self._files:
            if len(self._files) == MAX_OPEN_FILES:
                oldest = next(iter(self._files))
                os.close(self._files.pop(oldest))
            self._files[inode] = os.open(self._path(inode), os.O_RDWR | os.O_CREAT, 0o600)
        return self._files[inode]

    def _path(self, inode: Inode) -> str:
        return f"{self._folder}/{inode}"


def _punch_hole(file: int, hole: Hole) -> None:
    """Punches a hole into a file, or writes zeros if the real file system does not support that."""
    length = hole.end - hole.offset
    libc = ctypes.CDLL(None)
    status = libc.fallocate(file, _PUNCH_HOLE, ctypes.c_int64(hole.offset), ctypes.c_int64(length))
    if status != 0:
        end = min(hole.end, os.fstat(file).st_size)
        for offset in range(hole.offset, end, len(_ZEROS)):
            _write_all(file, _ZEROS[: end - offset], offset)


def _write_all(file: int, data: bytes, offset: int) -> None:
    while data:
        written = os.pwrite(file, data, offset)
        data, offset = data[written:], offset + written
