"""The unsynced changes of one file: how they appear to readers, and what survives a power failure.

A write is *torn* if only a part of it reaches the disk. `survivors` may tear a write by chance, and `torn` always does.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Final, Literal

SECTOR_BYTES: Final = 512
PAGE_BYTES: Final = 4096
EMPTY_FILE_PROBABILITY: Final = 0.5
"""The probability that a file without synced content stays empty, as is usual with delayed allocation."""
TORN_WRITE_PROBABILITY: Final = 0.7
"""The probability that part of the first lost write survives."""
SECTOR_LOSS_PROBABILITY: Final = 0.3
"""The probability that a power failure also drops individual sectors of the surviving writes."""
PER_SECTOR_LOSS_PROBABILITY: Final = 0.4
GAP_PROBABILITY: Final = 0.5
"""The probability that a write that is torn on purpose lacks a sector rather than its end."""
INDEX_UNIT_BYTES: Final = 1 << 16

Tear = bool | Literal["sector"]
"""Whether to tear a write on purpose. With "sector", it always lacks a sector rather than its end."""


@dataclass(slots=True)
class Write:
    offset: int
    data: bytes
    at: int = field(default=0, compare=False)
    """Its position in the order of all changes to the volume."""

    @property
    def end(self) -> int:
        return self.offset + len(self.data)


@dataclass(slots=True)
class Resize:
    """Truncates or extends a file. New bytes read as zeros."""

    size: int
    at: int = field(default=0, compare=False)


@dataclass(slots=True)
class Hole:
    """Zeroes a range and frees its blocks, without changing the size."""

    offset: int
    end: int
    at: int = field(default=0, compare=False)


Change = Write | Resize | Hole
"""Changes are idempotent: applying the same sequence twice equals applying it once."""


class ChangeIndex:
    """An index by offset over a growing list of changes. Reads update it lazily, so that writes stay cheap."""

    def __init__(self) -> None:
        self._indexed = 0
        """How many changes of the list are in the index."""
        self._writes: dict[int, list[int]] = {}
        """For each chunk of the file, the list indexes of the writes that touch it."""
        self._resizes_and_holes: list[int] = []
        """The list indexes of truncations and holes, which any read must consider."""

    def find(self, changes: Sequence[Change], begin: int, end: int) -> list[Change]:
        """Returns the changes that may affect a range of bytes, in order."""
        for index, change in enumerate(changes[self._indexed :], self._indexed):
            if isinstance(change, Write):
                for chunk in _chunks(change.offset, change.end):
                    self._writes.setdefault(chunk, []).append(index)
            else:
                self._resizes_and_holes.append(index)
        self._indexed = len(changes)
        indexes = {index for chunk in _chunks(begin, end) for index in self._writes.get(chunk, ())}
        return [changes[index] for index in sorted(indexes.union(self._resizes_and_holes))]


def _chunks(begin: int, end: int) -> range:
    return range(begin // INDEX_UNIT_BYTES, (end - 1) // INDEX_UNIT_BYTES + 1)


def written_bytes(changes: Iterable[Change]) -> int:
    return sum(len(change.data) for change in changes if isinstance(change, Write))


def size_after(size: int, changes: Iterable[Change]) -> int:
    """Returns the size of a file of `size` bytes after the changes."""
    for change in changes:
        if isinstance(change, Resize):
            size = change.size
        elif isinstance(change, Write) and change.data:
            size = max(size, change.end)
    return size


def has_unwritten_bytes(size: int, changes: Sequence[Change]) -> bool:
    """Returns True if the changes extend a file of `size` bytes by a range that they do not write."""
    final_size = size_after(size, changes)
    written: list[tuple[int, int]] = []
    limit = final_size  # the smallest size that the file has after the change in question
    for change in reversed(changes):
        if isinstance(change, Resize):
            limit = min(limit, change.size)
        elif isinstance(change, Write):
            written.append((change.offset, min(change.end, limit)))
    filled = min(size, limit)  # the length of the prefix that has no gap
    for begin, end in sorted(written):
        if begin <= filled:
            filled = max(filled, end)
    return filled < final_size


def settled_after(settled: int, changes: Sequence[Change]) -> int:
    """Returns the length of the file prefix that the changes leave untouched, or `settled` if there are no changes."""
    if not changes:
        return settled
    return min([0 if isinstance(change, Resize) else change.offset for change in changes])


def overlay(content: bytearray, offset: int, changes: Iterable[Change]) -> None:
    """Applies the changes to `content`, a slice of the file from `offset` that is zero-padded past the old end."""
    for change in changes:
        if isinstance(change, Resize):
            kept = min(max(change.size - offset, 0), len(content))
            content[kept:] = bytes(len(content) - kept)
        else:
            begin, end = max(change.offset, offset), min(change.end, offset + len(content))
            if begin >= end:
                continue
            if isinstance(change, Hole):
                content[begin - offset : end - offset] = bytes(end - begin)
            else:
                content[begin - offset : end - offset] = change.data[begin - change.offset : end - change.offset]


def survivors(changes: Sequence[Change], size: int, rng: Random, *, any_byte: bool = False) -> list[Change]:
    """Returns the changes that survive a power failure, for a file whose durable size is `size`.

    The result is a prefix of the changes, possibly followed by part of the next write, and possibly with sectors
    missing. With `any_byte`, a file that grows may end anywhere.
    """
    if not size and rng.random() < EMPTY_FILE_PROBABILITY:
        return []
    kept = list(changes[: rng.randint(0, len(changes))])
    first_lost = changes[len(kept)] if len(kept) < len(changes) else None
    if isinstance(first_lost, Write):
        lengths = _tear_lengths(first_lost, size_after(size, kept), any_byte)
        if lengths and rng.random() < TORN_WRITE_PROBABILITY:
            kept.append(lengths.cut(first_lost, rng))
    if rng.random() >= SECTOR_LOSS_PROBABILITY:
        return kept
    return _without_some_sectors(kept, size, rng)


def torn(
    changes: Sequence[Change], size: int, rng: Random, tear: Tear = True, *, any_byte: bool = False
) -> list[Change]:
    """Returns the changes before the last tearable write, followed by part of that write. Requires `can_tear`.

    The write either ends early, or has its full length without one sector, which a check of lengths cannot detect.
    An append within one page cannot end early, so it always lacks a sector."""
    index, write = _tearable_writes(changes, size)[-1]
    earlier = changes[:index]
    lengths = _tear_lengths(write, size_after(size, earlier), any_byte)
    lacks_sector = tear == "sector" or rng.random() < GAP_PROBABILITY
    if lengths and not lacks_sector:
        return [*earlier, lengths.cut(write, rng)]
    pieces = [piece for _, piece in split(write)]
    del pieces[rng.randrange(len(pieces))]
    full_size = Resize(size_after(size, [*earlier, write]), write.at)  # in case the missing sector is the last
    return [*earlier, full_size, *pieces]


def can_tear(changes: Sequence[Change], size: int) -> bool:
    return bool(_tearable_writes(changes, size))


def _tearable_writes(changes: Sequence[Change], size: int) -> list[tuple[int, Write]]:
    """Returns the writes that can be torn, with their indexes. `size` is the file's size before the changes."""
    tearable = []
    for index, change in enumerate(changes):
        if isinstance(change, Write) and _tear_lengths(change, size, any_byte=True):
            tearable.append((index, change))
        size = size_after(size, [change])
    return tearable


@dataclass(frozen=True, slots=True)
class _TearLengths:
    """The lengths to which a write can be torn. It is false if there are none."""

    in_old_content: range
    in_new_content: Sequence[int]

    def __bool__(self) -> bool:
        return bool(self.in_old_content or self.in_new_content)

    def cut(self, write: Write, rng: Random) -> Write:
        """Returns the write, cut to a random one of these lengths."""
        old, new = self.in_old_content, self.in_new_content
        choice = rng.randrange(len(old) + len(new))
        length = old[choice] if choice < len(old) else new[choice - len(old)]
        return Write(write.offset, write.data[:length], write.at)


def _tear_lengths(write: Write, size: int, any_byte: bool) -> _TearLengths:
    """Returns where a write to a file of `size` bytes can be torn.

    Existing content is overwritten in whole sectors. The stored size of a growing file moves to the end of a page
    or of a write: see ext4's `mpage_map_and_submit_extent` and XFS's `xfs_new_eof`. POSIX allows any size."""
    overwritten = min(max(size - write.offset, 0), len(write.data))
    sectors = _aligned_lengths(write, SECTOR_BYTES, below=overwritten)
    if any_byte:
        return _TearLengths(sectors, range(max(overwritten, 1), len(write.data)))
    at_old_end = [overwritten] if 0 < overwritten < len(write.data) else []
    pages = _aligned_lengths(write, PAGE_BYTES, below=len(write.data))
    return _TearLengths(sectors, at_old_end + [length for length in pages if length > overwritten])


def _aligned_lengths(write: Write, unit_bytes: int, *, below: int) -> range:
    """Returns the lengths that end at a boundary. For sectors and a write at offset 500, those are 12, 524, ..."""
    return range(unit_bytes - write.offset % unit_bytes, below, unit_bytes)


def _without_some_sectors(changes: Sequence[Change], size: int, rng: Random) -> list[Change]:
    """Drops random sectors from the writes, but keeps the file size, which is stored separately.

    A lost sector reads as before, or as zeros if it is new. A sector written several times may keep any of its
    versions.
    """
    write_counts = Counter(sector for change in changes if isinstance(change, Write) for sector, _ in split(change))
    writes_to_keep = {
        sector: rng.randrange(count) if rng.random() < PER_SECTOR_LOSS_PROBABILITY else count
        for sector, count in write_counts.items()
    }
    surviving: list[Change] = []
    for change in changes:
        size = size_after(size, [change])
        if not isinstance(change, Write):
            surviving.append(change)
            continue
        surviving.append(Resize(size, change.at))
        for sector, piece in split(change):
            if writes_to_keep[sector]:
                writes_to_keep[sector] -= 1
                surviving.append(piece)
    return surviving


def split(write: Write, unit_bytes: int = SECTOR_BYTES) -> Iterator[tuple[int, Write]]:
    """Splits a write at the boundaries of sectors or blocks, and yields each piece with the number of its unit."""
    begin = write.offset
    while begin < write.end:
        end = min(write.end, (begin // unit_bytes + 1) * unit_bytes)
        yield begin // unit_bytes, Write(begin, write.data[begin - write.offset : end - write.offset], write.at)
        begin = end
