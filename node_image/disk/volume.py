"""The file system model: what processes see, what is durable, and what survives a power failure.

It does no I/O except through its store. Errors are OSErrors with the errno that the kernel would return.
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Final, NamedTuple

from .backing_store import Store
from .namespace import Inode, Namespace, Step
from .unsynced_changes import (
    Change,
    Resize,
    Write,
    can_tear,
    overlay,
    settled_after,
    split,
    survivors,
    torn,
    written_bytes,
)

ROOT: Final[Inode] = 1
BLOCK_BYTES: Final = 4096
"""The unit of allocation, and the size of a page in the cache."""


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
    """The changes since the last sync."""
    settled: int = 0
    """The number of bytes that were durable before the last sync that extended the file."""
    opened: int = 0
    """The number of open handles."""
    resized: bool = False
    """Whether the size has changed since the last sync."""
    cached_only: dict[int, Write] = field(default_factory=dict)
    """The writes of failed syncs, by page. They are readable, but no sync stores them until their page changes."""
    allocated: int = 0
    """The bit set of the blocks that can be written while the disk is full."""
    target: bytes = b""
    """The target of a symbolic link."""

    @property
    def is_folder(self) -> bool:
        return stat.S_ISDIR(self.mode)

    def mark_dirty(self, pages: Iterable[int]) -> None:
        """Lets the next sync store what a failed one has left in these pages."""
        self.changes += [self.cached_only.pop(page) for page in pages if page in self.cached_only]


class DurableFile(NamedTuple):
    """A file's durable size, and its size before the last sync that extended it."""

    path: str
    inode: Inode
    size: int
    settled: int


class Loss(NamedTuple):
    """How much of one file's unsynced data a power failure lost and kept."""

    path: str
    lost_bytes: int
    kept_bytes: int


@dataclass(frozen=True)
class Outage:
    """The file data and directory changes that a power failure lost."""

    files: list[Loss]
    names: list[str]
    kept_by_ext4: list[str] = field(default_factory=list)
    """Those of `names` that came before the sync of a new or resized file, which makes them durable on ext4."""

    @property
    def lost_bytes(self) -> int:
        return sum(loss.lost_bytes for loss in self.files)


class Volume:
    def __init__(self, store: Store) -> None:
        self.store = store
        self._names = Namespace()
        self._nodes: dict[Inode, Node] = {ROOT: Node(stat.S_IFDIR | 0o755)}
        self._last: Inode = ROOT
        self._risks: dict[Inode, str] = {}
        """A risk is "new data" if the unsynced changes began with an empty file, or "truncation" if they shrank it."""

    # Names

    def node(self, inode: Inode) -> Node:
        """Returns the file or directory with the given inode. Raises OSError (ESTALE) if it no longer exists."""
        node = self._nodes.get(inode)
        if node is None:
            raise _error(errno.ESTALE)
        return node

    def lookup(self, folder: Inode, name: bytes) -> Inode:
        if name in (b".", b".."):
            return folder if name == b"." else self._parent(folder)
        inode = self._names.current.get((folder, name))
        if inode is None:
            raise _error(errno.ENOENT)
        return inode

    def entries(self, folder: Inode) -> list[tuple[bytes, Inode]]:
        """Lists a directory, oldest file first."""
        return sorted(self._names.entries(folder).items(), key=lambda entry: (entry[1], entry[0]))

    def links(self, inode: Inode) -> int:
        if self.node(inode).is_folder:
            return 2
        return len(self._names.links.get(inode, ()))

    def create(self, folder: Inode, name: bytes, node: Node) -> Inode:
        """Creates a file or directory."""
        self._check_free(folder, name)
        self._last += 1
        self._nodes[self._last] = node
        self._names.change(((folder, name), self._last))
        return self._last

    def link(self, inode: Inode, folder: Inode, name: bytes) -> None:
        self._check_free(folder, name)
        if self.node(inode).is_folder:
            raise _error(errno.EPERM)
        self._names.change(((folder, name), inode))

    def unlink(self, folder: Inode, name: bytes) -> None:
        if self.node(self.lookup(folder, name)).is_folder:
            raise _error(errno.EISDIR)
        self._names.change(((folder, name), None))

    def rmdir(self, folder: Inode, name: bytes) -> None:
        inode = self.lookup(folder, name)
        if not self.node(inode).is_folder:
            raise _error(errno.ENOTDIR)
        if self._names.entries(inode):
            raise _error(errno.ENOTEMPTY)
        self._names.change(((folder, name), None))

    def rename(self, folder: Inode, name: bytes, to_folder: Inode, to_name: bytes) -> None:
        """Renames a file atomically, so that exactly one of the two names exists after a crash."""
        inode = self.lookup(folder, name)
        target = self._names.current.get((to_folder, to_name))
        if target == inode:
            return
        if target is not None:
            self._check_replaceable(self.node(inode), target)
        self._names.change(((folder, name), None), ((to_folder, to_name), inode))

    def exchange(self, folder: Inode, name: bytes, to_folder: Inode, to_name: bytes) -> None:
        """Swaps two names atomically."""
        first, second = (folder, name), (to_folder, to_name)
        self._names.change((first, self.lookup(*second)), (second, self.lookup(*first)))

    def _check_free(self, folder: Inode, name: bytes) -> None:
        if not self.node(folder).is_folder:
            raise _error(errno.ENOTDIR)
        if (folder, name) in self._names.current:
            raise _error(errno.EEXIST)

    def _check_replaceable(self, node: Node, target: Inode) -> None:
        if self.node(target).is_folder != node.is_folder:
            raise _error(errno.EISDIR if self.node(target).is_folder else errno.ENOTDIR)
        if self._names.entries(target):
            raise _error(errno.ENOTEMPTY)

    def _parent(self, folder: Inode) -> Inode:
        return next((parent for parent, _ in self._names.links.get(folder, ())), ROOT)

    # Content

    def read(self, inode: Inode, offset: int, size: int) -> bytes:
        node = self.node(inode)
        content = bytearray(max(0, min(size, node.size - offset)))
        durable = self.store.read(inode, offset, len(content))
        content[: len(durable)] = durable
        overlay(content, offset, node.changes)
        overlay(content, offset, node.cached_only.values())
        return bytes(content)

    def write(self, inode: Inode, offset: int, data: bytes) -> None:
        node = self.node(inode)
        if node.cached_only:
            node.mark_dirty(page for page, _ in split(Write(offset, data), BLOCK_BYTES))
        node.allocated |= _block_set(offset, len(data))
        self._change(inode, node, Write(offset, data), max(node.size, offset + len(data)))

    def resize(self, inode: Inode, size: int) -> None:
        node = self.node(inode)
        if size < node.size:
            node.allocated &= _block_set(0, size)
            node.mark_dirty([page for page, write in node.cached_only.items() if write.end > size])
        self._change(inode, node, Resize(size), size)

    def needs_space(self, inode: Inode, offset: int, size: int) -> bool:
        return bool(_block_set(offset, size) & ~self.node(inode).allocated)

    def allocate(self, inode: Inode, offset: int, size: int) -> None:
        self.node(inode).allocated |= _block_set(offset, size)

    def punch_hole(self, inode: Inode, offset: int, size: int) -> None:
        """Zeroes a range without extending the file, and frees the blocks that lie entirely within it."""
        node = self.node(inode)
        if offset < node.size:
            self.write(inode, offset, bytes(min(size, node.size - offset)))
        end = min(offset + size, node.allocated.bit_length() * BLOCK_BYTES)
        freed = _block_set(0, end - end % BLOCK_BYTES) & ~_block_set(0, offset)
        node.allocated &= ~freed

    def _change(self, inode: Inode, node: Node, change: Change, size: int) -> None:
        if size and not node.size and not node.changes:
            self._risks[inode] = "new data"
        if size < node.size:
            self._risks.setdefault(inode, "truncation")
        node.resized |= size != node.size
        node.changes.append(change)
        node.size = size

    # Durability

    def is_dirty(self, inode: Inode) -> bool:
        node = self.node(inode)
        return bool(self._names.steps_to_sync(inode) if node.is_folder else node.changes)

    def sync_file(self, inode: Inode) -> None:
        node = self.node(inode)
        self.store.apply(inode, node.changes)
        node.settled = settled_after(node.settled, node.changes)
        node.changes.clear()
        if node.resized:
            self._names.implied = len(self._names.journal)
        node.resized = False
        self._risks.pop(inode, None)

    def sync_folder(self, folder: Inode) -> None:
        self._names.sync(self._names.steps_to_sync(folder))
        self.collect_garbage()

    def fail_sync(self, inode: Inode) -> None:
        """Marks a file's unsynced pages as clean without storing them. The next sync stores only the file's size."""
        node = self.node(inode)
        written: dict[int, list[Write]] = {}
        for change in node.changes:
            if isinstance(change, Write):
                for page, piece in split(change, BLOCK_BYTES):
                    written.setdefault(page, []).append(piece)
        for page, pieces in written.items():
            begin, end = min(piece.offset for piece in pieces), max(piece.end for piece in pieces)
            if data := self.read(inode, begin, end - begin):
                node.cached_only[page] = Write(begin, data)
        node.changes = [change for change in node.changes if isinstance(change, Resize)]
        if node.resized:
            node.changes.append(Resize(node.size))

    def can_tear(self) -> bool:
        """Returns True if some unsynced write can be torn."""
        return any(
            node.changes and can_tear(node.changes, self.store.size(inode)) for inode, node in self._nodes.items()
        )

    def lose_power(self, rng: Random, *, tear: bool = False) -> Outage:
        """Discards a random part of the unsynced data. With `tear`, each file's last write is torn where possible."""
        paths = self.paths()
        losses = [
            self._lose(inode, node, paths.get(inode, f"inode {inode}"), rng, tear)
            for inode, node in self._nodes.items()
            if node.changes or node.cached_only
        ]
        self._risks.clear()
        names, kept_by_ext4 = ([_describe(step, paths) for step in steps] for steps in self._names.lose_power(rng))
        for node in self._nodes.values():
            node.opened = 0
        self.collect_garbage()
        return Outage([loss for loss in losses if loss.lost_bytes or loss.kept_bytes], names, kept_by_ext4)

    def _lose(self, inode: Inode, node: Node, path: str, rng: Random, tear: bool) -> Loss:
        surviving: Sequence[Change]
        size = self.store.size(inode)
        if tear and can_tear(node.changes, size):
            surviving = torn(node.changes, size, rng)
        else:
            surviving = survivors(node.changes, size, rng)
        self.store.apply(inode, surviving)
        written, kept = written_bytes([*node.changes, *node.cached_only.values()]), written_bytes(surviving)
        node.cached_only.clear()
        node.changes.clear()
        node.size, node.settled = self.store.size(inode), 0
        node.allocated |= _block_set(0, min(size, node.size))  # a truncation may have been undone
        return Loss(path, written - kept, kept)

    # Inspection and cleanup

    def path(self, inode: Inode, name: bytes | None = None) -> str:
        """Returns the path of an inode, or of the entry `name` in it."""
        parts = [] if name is None else [name]
        while inode != ROOT:
            if inode not in self._names.links:
                return "(removed)"
            inode, part = self._names.links[inode][-1]
            parts.append(part)
        return b"/".join(reversed(parts)).decode(errors="replace") or "."

    def at_risk(self) -> list[str]:
        """Describes the files whose whole content a power failure may lose, or else the last unsynced name."""
        risks = [f"{risk} of {self.path(inode)}" for inode, risk in self._risks.items() if inode in self._names.links]
        if risks or not self._names.journal:
            return risks
        step = self._names.journal[-1]
        return [_describe(step, {folder: self.path(folder) for (folder, _), _ in step.names})]

    def paths(self) -> dict[Inode, str]:
        """Returns the path of every linked inode. An inode with several names gets the last one."""
        return {inode: path.decode(errors="replace") for inode, path in self._walk(ROOT, b"")}

    def _walk(self, folder: Inode, prefix: bytes) -> Iterator[tuple[Inode, bytes]]:
        for name, inode in sorted(self._names.entries(folder).items()):
            yield inode, prefix + name
            if self._nodes[inode].is_folder:
                yield from self._walk(inode, prefix + name + b"/")

    def durable_files(self) -> list[DurableFile]:
        """Returns all files, sorted by path. A file with unsynced changes has size 0, as its content is unsettled."""
        return sorted(
            DurableFile(path, inode, 0 if node.changes or node.cached_only else self.store.size(inode), node.settled)
            for inode, path in self.paths().items()
            if stat.S_ISREG((node := self._nodes[inode]).mode)
        )

    def corrupt(self, inode: Inode, changes: Sequence[Change]) -> None:
        """Changes durable data in place, as a failing disk does."""
        self.store.apply(inode, changes)
        self.node(inode).size = self.store.size(inode)

    def opened(self, inode: Inode) -> None:
        self.node(inode).opened += 1

    def closed(self, inode: Inode) -> None:
        """Releases a handle, unless a power failure has lost the file."""
        if (node := self._nodes.get(inode)) is not None and node.opened:
            node.opened -= 1
            if not node.opened and inode != ROOT and inode not in self._names.links:
                self.collect_garbage()

    def collect_garbage(self) -> None:
        """Removes inodes that are not open, have no name and cannot regain one."""
        while unused := self._unused():
            for inode in unused:
                if self._nodes.pop(inode).is_folder:
                    self._names.drop(inode)
                else:
                    self.store.remove(inode)
                    self._risks.pop(inode, None)

    def _unused(self) -> list[Inode]:
        used = self._names.used() | {ROOT}
        return [inode for inode, node in self._nodes.items() if inode not in used and not node.opened]


def _block_set(offset: int, size: int) -> int:
    """Returns the bit set of the blocks that a range of bytes touches."""
    first, last = offset // BLOCK_BYTES, (offset + size - 1) // BLOCK_BYTES
    return ((1 << last - first + 1) - 1) << first


def _describe(step: Step, paths: dict[Inode, str]) -> str:
    """Describes a lost directory change."""
    gone = [_name(name, paths) for name, inode in step.names if inode is None]
    new = [_name(name, paths) for name, inode in step.names if inode is not None]
    if len(new) > 1:
        return f"exchanging {new[0]} and {new[1]}"
    if gone and new:
        return f"renaming {gone[0]} to {new[0]}"
    return f"removing {gone[0]}" if gone else f"creating {new[0]}"


def _name(name: tuple[Inode, bytes], paths: dict[Inode, str]) -> str:
    folder, last = name
    prefix = f"{paths.get(folder, folder)}/" if folder != ROOT else ""
    return prefix + last.decode(errors="replace")


def _error(number: int) -> OSError:
    return OSError(number, os.strerror(number))
