"""Reads files that may be larger than memory: up to a limit, or in slices."""

from __future__ import annotations

import errno
import io
import os
import weakref
from pathlib import Path
from typing import BinaryIO, Final

MIB: Final = 1 << 20


class TooLarge(OSError):
    """Its `strerror` names the limit, so that callers report it like any other file that cannot be read."""


def read_limited(path: Path, max_bytes: int) -> bytes:
    """Reads a file. The limit counts the bytes that arrive, because a pipe or a device has no size. Raises OSError."""
    with path.open("rb") as file:
        return read_stream(file, max_bytes, str(path))


def read_stream(stream: BinaryIO, max_bytes: int, name: str) -> bytes:
    """Like `read_limited`, for a file that is open."""
    content = io.BytesIO()
    while piece := stream.read(MIB):  # a single read would reserve memory for the whole limit
        if content.tell() + len(piece) > max_bytes:
            raise TooLarge(errno.EFBIG, f"it exceeds the limit of {max_bytes / MIB:,.0f} MiB", name)
        content.write(piece)
    return content.getvalue()


class FileBytes:
    """The bytes that a file had when it was opened. It may grow or be removed meanwhile. Raises OSError.

    A memory map would do the same, but every page that was read would count as this process's memory."""

    def __init__(self, path: Path) -> None:
        self._file = path.open("rb", buffering=0)
        weakref.finalize(self, self._file.close)
        self._size = os.fstat(self._file.fileno()).st_size

    def __len__(self) -> int:
        return self._size

    def __getitem__(self, part: slice) -> bytes:
        begin, end, _ = part.indices(self._size)
        pieces = []
        while begin < end and (piece := os.pread(self._file.fileno(), end - begin, begin)):  # at most 2 GB each
            pieces.append(piece)
            begin += len(piece)
        return b"".join(pieces)
