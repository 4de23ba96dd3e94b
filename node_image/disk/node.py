"""The state of one file or directory. A file's data is in up to three places:

- *stored*: in the backing store, where it survives a power failure;
- *unsynced*: in `Node.changes`, which the next sync stores;
- *cached only*: left behind by a failed sync. It can be read, but no sync stores it until its page changes again.

All changes to the volume are numbered in one sequence. A change's number is its *position*.
"""

from __future__ import annotations

import stat
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Final, NamedTuple

from .extents import BLOCK_BYTES, Extents
from .unsynced_changes import (
    Change,
    ChangeIndex,
    Hole,
    Tear,
    Write,
    can_tear,
    has_unwritten_bytes,
    overlay,
    split,
    survivors,
    torn,
    written_bytes,
)

MAX_FILE_BYTES: Final = (1 << 44) - BLOCK_BYTES
"""This is the limit of ext4."""


class Loss(NamedTuple):
    """How much of one file's unsynced data a power failure lost and kept."""

    path: str
    lost_bytes: int
    kept_bytes: int
    left_zeros: bool = False
    """True if the file has grown by data that was lost."""


@dataclass
class Node:
    """A file or directory. `mode` includes the file type. A power failure never loses owner, mode or times."""

    mode: int
    uid: int = 0
    gid: int = 0
    mtime_ns: int = 0
    size: int = 0
    """The size including unsynced changes."""
    changes: list[Change] = field(default_factory=list)
    """The changes since the last sync or write-back."""
    index: ChangeIndex | None = None
    """An index of `changes`, which the first read creates."""
    dirty_bytes: int = 0
    """The memory that the changes take."""
    stored_size: int = 0
    """The durable size."""
    stored: Extents = field(default_factory=Extents)
    """The blocks that have durable data. Storing data in any other block changes the file's metadata."""
    changed_at: int = 0
    """The position of the latest change that fsync has to store: of data, names or attributes."""
    allocated_at: int = 0
    """The position of its creation or of its latest fallocate, which even fdatasync has to store."""
    settled: int = 0
    """The number of bytes that were durable before the last sync that extended the file."""
    opened: int = 0
    """The number of open handles."""
    cached_only: dict[int, Write] = field(default_factory=dict)
    """The writes of failed syncs, by page."""
    allocated: Extents = field(default_factory=Extents)
    """The blocks that can be written while the disk is full."""
    target: bytes = b""
    """The target of a symbolic link."""

    @property
    def is_folder(self) -> bool:
        return stat.S_ISDIR(self.mode)

    def mark_dirty(self, pages: Iterable[int]) -> None:
        """Turns the `cached_only` writes of these pages into unsynced changes again, for the next sync to store."""
        self.changes += [self.cached_only.pop(page) for page in pages if page in self.cached_only]

    def overlay_unstored(self, content: bytearray, offset: int) -> None:
        """Applies the unsynced and cached-only data to `content`, which holds the stored bytes from `offset` on."""
        end = offset + len(content)
        if self.changes:
            self.index = self.index or ChangeIndex()
            overlay(content, offset, self.index.find(self.changes, offset, end))
        if self.cached_only:
            pages = range(offset // BLOCK_BYTES, end // BLOCK_BYTES + 1)
            overlay(content, offset, (self.cached_only[page] for page in pages if page in self.cached_only))

    def record_stored(self, change: Change) -> bool:
        """Updates the durable size and blocks for a stored change. Returns True if that changes the file's metadata."""
        old_size = self.stored_size
        if isinstance(change, Write):
            end = change.end
            self.stored_size = max(old_size, end)
            has_new_blocks = self.stored.add(change.offset, end)
            return has_new_blocks or end > old_size
        if isinstance(change, Hole):
            self.stored.remove(change.offset, change.end)
            return True
        self.stored_size = change.size
        self.stored.remove(change.size, MAX_FILE_BYTES)
        return change.size != old_size

    def unsynced_ranges(self) -> dict[int, tuple[int, int]]:
        """Returns, for each page with unsynced writes, the offsets at which those writes begin and end."""
        ranges: dict[int, tuple[int, int]] = {}
        for change in self.changes:
            if isinstance(change, Write):
                for page, piece in split(change, BLOCK_BYTES):
                    begin, end = ranges.get(page, (piece.offset, piece.end))
                    ranges[page] = min(begin, piece.offset), max(end, piece.end)
        return ranges

    def choose_survivors(self, rng: Random, tear: Tear, *, any_byte: bool) -> list[Change]:
        """Chooses the unsynced changes that survive a power failure."""
        if tear and can_tear(self.changes, self.stored_size):
            return torn(self.changes, self.stored_size, rng, tear, any_byte=any_byte)
        return survivors(self.changes, self.stored_size, rng, any_byte=any_byte)

    def describe_loss(self, path: str, surviving: Sequence[Change]) -> Loss:
        """Summarizes what the file loses. The `surviving` changes must not have been stored yet."""
        all_bytes = written_bytes([*self.changes, *self.cached_only.values()])
        kept_bytes = written_bytes(surviving)
        is_sparse_anyway = has_unwritten_bytes(self.stored_size, self.changes)
        left_zeros = has_unwritten_bytes(self.stored_size, surviving) and not is_sparse_anyway
        return Loss(path, all_bytes - kept_bytes, kept_bytes, left_zeros)
