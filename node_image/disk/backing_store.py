"""Backing storage for durable data: one file per inode in a real directory."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Protocol

from .namespace import Inode
from .unsynced_changes import Change, Resize


class Store(Protocol):
    """The durable content of every file. An unknown inode is an empty file."""

    def size(self, inode: Inode) -> int: ...

    def read(self, inode: Inode, offset: int, size: int) -> bytes:
        """Reads up to `size` bytes of a file. The result is shorter at the end of the file."""

    def apply(self, inode: Inode, changes: Sequence[Change]) -> None:
        """Applies changes to a file, so that they survive the power failures of the faulty disk."""

    def remove(self, inode: Inode) -> None: ...


class FolderStore:
    """A store that keeps each inode in a file of a real directory. Its methods raise OSError if the real disk fails.

    It never syncs, because the real disk keeps its power.
    No file stays open: a database has thousands, and Docker Engine 29 allows a process 1,024 descriptors."""

    def __init__(self, folder: Path) -> None:
        self._folder = str(folder)

    def size(self, inode: Inode) -> int:
        with self._open(inode) as file:
            return os.fstat(file).st_size

    def read(self, inode: Inode, offset: int, size: int) -> bytes:
        with self._open(inode) as file:
            return os.pread(file, size, offset)

    def apply(self, inode: Inode, changes: Sequence[Change]) -> None:
        with self._open(inode) as file:
            for change in changes:
                if isinstance(change, Resize):
                    os.ftruncate(file, change.size)
                else:
                    _write_all(file, change.data, change.offset)

    def remove(self, inode: Inode) -> None:
        with suppress(FileNotFoundError):
            os.unlink(self._path(inode))

    @contextmanager
    def _open(self, inode: Inode) -> Iterator[int]:
        file = os.open(self._path(inode), os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            yield file
        finally:
            os.close(file)

    def _path(self, inode: Inode) -> str:
        return f"{self._folder}/{inode}"


def _write_all(file: int, data: bytes, offset: int) -> None:
    left = memoryview(data)
    while left:
        done = os.pwrite(file, left, offset)
        left, offset = left[done:], offset + done
