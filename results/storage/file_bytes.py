"""A file that can be sliced like bytes, without being in memory."""

from __future__ import annotations

import os
import weakref
from pathlib import Path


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
