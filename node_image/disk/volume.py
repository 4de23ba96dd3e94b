"""The file system model: what processes see, what is durable, and what survives a power failure.

It does no I/O except through its store. Errors are OSErrors with the errno that the kernel would return.

All changes are numbered in one sequence, and a change's number is its *position*. Three things make a change durable:

- A file's writes, resizes and holes wait in `Node.changes` until a sync or a write-back *stores* them.
- A creation, rename or removal (a `NameChange`) waits in `Namespace.journal` until its directory is *synced*.
- Whenever a sync stores metadata, such as a new size, ext4 and XFS *commit* all metadata up to the latest position: the
  steps, resizes and holes of every file. POSIX does not guarantee this, so a *strict* power failure ignores commits.

For example, a server creates "tmp" (position 1), writes to it (2), syncs it, and renames it to "wal" (3). The sync
stores the write and commits position 2. A power failure may undo the rename, and a strict one the creation too.

A failed sync leaves its writes in `Node.cached_only`. They can be read, but are stored only if their page changes
again, when `Node.mark_dirty` returns them to `Node.changes`.
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from random import Random
from typing import Final, NamedTuple

from .backing_store import Store
from .extents import BLOCK_BYTES
from .namespace import Inode, Name, NameChange, Namespace
from .node import MAX_FILE_BYTES, Loss, Node
from .unsynced_changes import Change, Hole, Resize, Tear, Write, can_tear, settled_after, size_after, split

ROOT: Final[Inode] = 1
MAX_DIRTY_BYTES: Final = 64 << 20
"""When unsynced changes take more memory, the files that have waited longest are written back."""
CHANGE_OVERHEAD_BYTES: Final = 200
MAX_JOURNAL_STEPS: Final = 4096
MAX_REMOVED_BYTES: Final = 256 << 20
"""Beyond these two limits, old changes of names become durable even for a strict power failure."""


class DurableFile(NamedTuple):
    """A file's durable size, and its size before the last sync that extended it."""

    path: str
    inode: Inode
    size: int
    settled: int


class Unsynced(NamedTuple):
    """A change that a power failure may undo. checkers/faults has the same record, and lists its kinds."""

    kind: str
    path: str
    source: str = ""


@dataclass(frozen=True)
class Outage:
    """The file data and directory changes that a power failure lost."""

    files: list[Loss]
    names: list[Unsynced]
    only_under_posix: list[Unsynced]
    """Those of `names` that ext4 and XFS would have kept."""

    @property
    def lost_bytes(self) -> int:
        return sum(loss.lost_bytes for loss in self.files)


def os_error(number: int) -> OSError:
    return OSError(number, os.strerror(number))


def fail_if(fails: bool, number: int) -> None:
    if fails:
        raise os_error(number)


def _check_size(size: int) -> None:
    fail_if(size > MAX_FILE_BYTES, errno.EFBIG)


class Volume:
    def __init__(self, store: Store) -> None:
        self.store = store
        self._names = Namespace()
        self._nodes: dict[Inode, Node] = {ROOT: Node(stat.S_IFDIR | 0o755)}
        self._last_inode: Inode = ROOT
        self._content_at_risk: dict[Inode, str] = {}
        """The files whose whole content a power failure may lose. The value is "new data" if the unsynced changes began
        with an empty file, or "truncation" if they shrank it."""
        self.position = 0
        """The position of the latest change."""
        self._committed = 0
        """The position up to which ext4 or XFS would have committed all metadata."""
        self._dirty_since: dict[Inode, int] = {}
        """The position of each file's first unsynced change. The file that has waited longest comes first."""
        self._dirty_bytes = 0
        self._path_cache: dict[Inode, str] = {}
        """The paths that were looked up since a name last changed."""

    # Names

    def node(self, inode: Inode) -> Node:
        """Returns the file or directory with the given inode. Raises OSError (ESTALE) if it no longer exists."""
        node = self._nodes.get(inode)
        if node is None:
            raise os_error(errno.ESTALE)
        return node

    def lookup(self, folder: Inode, name: bytes) -> Inode:
        if name in (b".", b".."):
            return folder if name == b"." else self._parent(folder)
        inode = self._names.current.get((folder, name))
        if inode is None:
            raise os_error(errno.ENOENT)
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
        self._last_inode += 1
        self._nodes[self._last_inode] = node
        self._change_names(((folder, name), self._last_inode))
        node.allocated_at = node.changed_at
        return self._last_inode

    def link(self, inode: Inode, folder: Inode, name: bytes) -> None:
        self._check_free(folder, name)
        fail_if(self.node(inode).is_folder, errno.EPERM)
        self._change_names(((folder, name), inode))

    def unlink(self, folder: Inode, name: bytes) -> None:
        fail_if(self.node(self.lookup(folder, name)).is_folder, errno.EISDIR)
        self._change_names(((folder, name), None))

    def rmdir(self, folder: Inode, name: bytes) -> None:
        inode = self.lookup(folder, name)
        fail_if(not self.node(inode).is_folder, errno.ENOTDIR)
        fail_if(bool(self._names.entries(inode)), errno.ENOTEMPTY)
        self._change_names(((folder, name), None))

    def rename(self, folder: Inode, name: bytes, to_folder: Inode, to_name: bytes) -> None:
        """Renames a file atomically, so that exactly one of the two names exists after a crash."""
        inode = self.lookup(folder, name)
        target = self._names.current.get((to_folder, to_name))
        if target == inode:
            return
        if target is not None:
            self._check_replaceable(self.node(inode), target)
        self._change_names(((folder, name), None), ((to_folder, to_name), inode))

    def exchange(self, folder: Inode, name: bytes, to_folder: Inode, to_name: bytes) -> None:
        """Swaps two names atomically."""
        first, second = (folder, name), (to_folder, to_name)
        self._change_names((first, self.lookup(*second)), (second, self.lookup(*first)))

    def _change_names(self, *names: tuple[Name, Inode | None]) -> None:
        """Points each name at its inode, or removes it if that is None, in one atomic step."""
        self.position += 1
        for (folder, name), new_inode in names:
            old_inode = self._names.current.get((folder, name))
            for touched in (folder, old_inode, new_inode):
                if touched is not None:
                    self._nodes[touched].changed_at = self.position
        self._names.change(NameChange(names, self.position))
        self._path_cache.clear()
        if len(self._names.journal) > MAX_JOURNAL_STEPS:
            self._sync_names(MAX_JOURNAL_STEPS // 2)

    def touch(self, node: Node) -> int:
        """Records a change to a file's data or attributes, and returns its position."""
        self.position = node.changed_at = self.position + 1
        return self.position

    def _check_free(self, folder: Inode, name: bytes) -> None:
        fail_if(not self.node(folder).is_folder, errno.ENOTDIR)
        fail_if((folder, name) in self._names.current, errno.EEXIST)

    def _check_replaceable(self, node: Node, target: Inode) -> None:
        fail_if(self.node(target).is_folder != node.is_folder, errno.ENOTDIR if node.is_folder else errno.EISDIR)
        fail_if(bool(self._names.entries(target)), errno.ENOTEMPTY)

    def _parent(self, folder: Inode) -> Inode:
        return next((parent for parent, _ in self._names.links.get(folder, ())), ROOT)

    # Content

    def read(self, inode: Inode, offset: int, size: int) -> bytes:
        node = self.node(inode)
        content = bytearray(max(0, min(size, node.size - offset)))
        durable = self.store.read(inode, offset, len(content))
        content[: len(durable)] = durable
        node.overlay_unstored(content, offset)
        return bytes(content)

    def write(self, inode: Inode, offset: int, data: bytes) -> None:
        node, end = self.node(inode), offset + len(data)
        _check_size(end)
        if node.cached_only:
            node.mark_dirty(page for page, _ in split(Write(offset, data), BLOCK_BYTES))
        node.allocated.add(offset, end)
        write = Write(offset, data, at=self.touch(node))
        self._add_change(inode, node, write, size=max(node.size, end), data_bytes=len(data))

    def resize(self, inode: Inode, size: int) -> None:
        node = self.node(inode)
        _check_size(size)
        if size < node.size:
            node.allocated.remove(size, MAX_FILE_BYTES)
            node.mark_dirty([page for page, write in node.cached_only.items() if write.end > size])
        self._add_change(inode, node, Resize(size, at=self.touch(node)), size)

    def needs_space(self, inode: Inode, offset: int, size: int) -> bool:
        return not self.node(inode).allocated.covers(offset, offset + size)

    def allocate(self, inode: Inode, offset: int, size: int) -> None:
        node = self.node(inode)
        _check_size(offset + size)
        if node.allocated.add(offset, offset + size):
            node.allocated_at = self.touch(node)

    def punch_hole(self, inode: Inode, offset: int, size: int) -> None:
        """Zeroes a range without extending the file, and frees the blocks that lie entirely within it."""
        node, end = self.node(inode), min(offset + size, MAX_FILE_BYTES)
        node.allocated.remove(offset, end)
        if offset < node.size:
            pages = [page for page, write in node.cached_only.items() if offset < write.end and write.offset < end]
            node.mark_dirty(pages)
            self._add_change(inode, node, Hole(offset, end, at=self.touch(node)), node.size)

    def _add_change(self, inode: Inode, node: Node, change: Change, size: int, data_bytes: int = 0) -> None:
        """Records an unsynced change, after which the file has this size. Writes files back if memory runs out."""
        was_empty = node.size == 0 and not node.changes
        if was_empty and size > 0:
            self._content_at_risk[inode] = "new data"
        if size < node.size:
            self._content_at_risk.setdefault(inode, "truncation")
        node.changes.append(change)
        node.size = size
        self._dirty_since.setdefault(inode, change.at)
        node.dirty_bytes += data_bytes + CHANGE_OVERHEAD_BYTES
        self._dirty_bytes += data_bytes + CHANGE_OVERHEAD_BYTES
        while self._dirty_bytes > MAX_DIRTY_BYTES:
            longest_waiting = next(iter(self._dirty_since))
            self._flush(longest_waiting)

    # Durability

    def is_dirty(self, inode: Inode) -> bool:
        node = self.node(inode)
        return bool(self._names.steps_to_sync(inode) if node.is_folder else node.changes)

    def sync_file(self, inode: Inode, *, data_only: bool = False) -> None:
        """Serves fsync, or with `data_only` fdatasync."""
        self._flush(inode)
        node = self.node(inode)
        # fdatasync has to commit the file's creation and its last fallocate, and fsync every change to the file.
        metadata_at = node.allocated_at if data_only else max(node.allocated_at, node.changed_at)
        if metadata_at > self._committed:
            self._committed = self.position

    def sync_folder(self, folder: Inode) -> None:
        if self.node(folder).changed_at > self._committed:
            self._committed = self.position
        self._sync_names(self._names.steps_to_sync(folder))

    def sync_all(self) -> None:
        """Serves sync and syncfs."""
        self.write_back(self.position)
        self._sync_names(len(self._names.journal))

    def write_back(self, until: int) -> None:
        """Stores the files whose first unsynced change is at or before a position, and commits that far."""
        for inode in [inode for inode, since in self._dirty_since.items() if since <= until]:
            self._flush(inode)
        self._committed = max(self._committed, until)
        # A removed file takes space for as long as a power failure can bring it back.
        removed_bytes = sum(node.size for inode, node in self._nodes.items() if inode not in self._names.links)
        if removed_bytes > MAX_REMOVED_BYTES:
            self._sync_names(self._names.steps_until(self._committed))

    def _sync_names(self, steps: int) -> None:
        """Makes this many of the oldest unsynced changes of names durable."""
        if steps:
            self._committed = max(self._committed, self._names.journal[steps - 1].at)
        self._names.sync(steps)
        self.collect_garbage()

    def _flush(self, inode: Inode) -> None:
        """Stores a file's changes, and commits all metadata if they have changed the file's size or blocks."""
        node = self.node(inode)
        layout_changes = self._store(inode, node, node.changes)
        if layout_changes:
            self._committed = self.position
        node.settled = settled_after(node.settled, node.changes)
        self._forget_changes(inode, node)

    def _store(self, inode: Inode, node: Node, changes: Sequence[Change]) -> list[Change]:
        """Makes changes durable, and returns those that have changed the file's size or blocks."""
        self.store.apply(inode, changes)
        return [change for change in changes if node.record_stored(change)]

    def _forget_changes(self, inode: Inode, node: Node) -> None:
        self._dirty_bytes -= node.dirty_bytes
        node.changes, node.index, node.dirty_bytes = [], None, 0
        self._dirty_since.pop(inode, None)
        self._content_at_risk.pop(inode, None)

    def fail_sync(self, inode: Inode) -> None:
        """Marks a file's unsynced pages as clean without storing them. The next sync stores only the file's size."""
        node = self.node(inode)
        for page, (begin, end) in node.unsynced_ranges().items():
            if data := self.read(inode, begin, end - begin):
                node.cached_only[page] = Write(begin, data)
        node.changes = [change for change in node.changes if not isinstance(change, Write)]
        node.index = None
        if size_after(node.stored_size, node.changes) != node.size:
            node.changes.append(Resize(node.size, self.touch(node)))

    # Power failure

    def can_tear(self) -> bool:
        """Returns True if some unsynced write can be torn."""
        return any(can_tear(self._nodes[inode].changes, self._nodes[inode].stored_size) for inode in self._dirty_since)

    def lose_power(
        self, rng: Random, *, tear: Tear = False, strict: bool = False, any_byte: bool = False, lose_all: bool = False
    ) -> Outage:
        """Discards a random part of what is unsynced, or with `lose_all` as much as the semantics allow.

        With `tear`, each file's last write is torn where possible.
        With `strict` or `any_byte`, an append may be cut at any byte rather than at a page boundary."""
        paths = self.paths()
        dirty_files = {inode: node for inode, node in self._nodes.items() if node.changes or node.cached_only}

        # 1. Store a random part of each file's changes. Metadata reaches the disk in order, so if one of them changes
        #    a size or a block, all earlier metadata survives too.
        losses = []
        file_survives_until: dict[Inode, int] = {}
        metadata_survives_until = self._committed
        for inode, node in dirty_files.items():
            survivors = [] if lose_all else node.choose_survivors(rng, tear, any_byte=strict or any_byte)
            losses.append(node.describe_loss(paths.get(inode, f"inode {inode}"), survivors))
            file_survives_until[inode] = max((change.at for change in survivors), default=0)
            for layout_change in self._store(inode, node, survivors):
                metadata_survives_until = max(metadata_survives_until, layout_change.at)

        # 2. Keep a random prefix of the steps. These are metadata too.
        min_steps = 0 if strict else self._names.steps_until(metadata_survives_until)
        kept_steps = min_steps if lose_all else rng.randint(min_steps, len(self._names.journal))
        if kept_steps:
            metadata_survives_until = max(metadata_survives_until, self._names.journal[kept_steps - 1].at)
        lost_steps = self._names.lose_power(kept_steps)

        # 3. Store the further resizes and holes that survive as metadata, and discard all other changes.
        for inode in dirty_files:
            if not strict:
                self._store_metadata(inode, after=file_survives_until[inode], until=metadata_survives_until)
            self._revert_to_stored(inode)

        outage = Outage(
            files=[loss for loss in losses if loss.lost_bytes or loss.kept_bytes],
            names=[_describe_step(step, paths) for step in lost_steps],
            only_under_posix=[_describe_step(step, paths) for step in lost_steps if step.at <= self._committed],
        )
        self._remount()
        return outage

    def _store_metadata(self, inode: Inode, *, after: int, until: int) -> None:
        node = self._nodes[inode]
        resizes_and_holes = [change for change in node.changes if not isinstance(change, Write)]
        self._store(inode, node, [change for change in resizes_and_holes if after < change.at <= until])

    def _revert_to_stored(self, inode: Inode) -> None:
        node = self._nodes[inode]
        node.cached_only.clear()
        self._forget_changes(inode, node)
        node.size = node.stored_size
        node.settled = 0
        for begin, end in node.stored:  # a truncation may have been undone
            node.allocated.add(begin, end)

    def _remount(self) -> None:
        self._path_cache.clear()
        self._committed = self.position
        for node in self._nodes.values():
            node.opened = 0
        self.collect_garbage()

    # Inspection and cleanup

    def path(self, inode: Inode, name: bytes | None = None) -> str:
        """Returns the path of an inode, or of the entry `name` in it."""
        if name is not None:
            return self._find_path(inode, [name])
        if inode not in self._path_cache:
            self._path_cache[inode] = self._find_path(inode, [])
        return self._path_cache[inode]

    def _find_path(self, inode: Inode, parts: list[bytes]) -> str:
        """Walks up to the root, appending each name to `parts`, which holds the path in reverse."""
        while inode != ROOT:
            if inode not in self._names.links:
                return "(removed)"
            inode, part = self._names.links[inode][-1]
            parts.append(part)
        return b"/".join(reversed(parts)).decode(errors="replace") or "."

    def at_risk(self) -> list[Unsynced]:
        """Describes the files whose whole content a power failure may lose, or else the last unsynced name."""
        risks = [
            Unsynced(risk, self.path(inode))
            for inode, risk in self._content_at_risk.items()
            if inode in self._names.links
        ]
        if risks or not self._names.journal:
            return risks
        step = self._names.journal[-1]
        folder_paths = {folder: self.path(folder) for (folder, _name), _inode in step.names}
        return [_describe_step(step, folder_paths)]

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
        files = []
        for inode, path in self.paths().items():
            node = self._nodes[inode]
            if stat.S_ISREG(node.mode):
                size = 0 if node.changes or node.cached_only else node.stored_size
                files.append(DurableFile(path, inode, size, node.settled))
        return sorted(files)

    def corrupt(self, inode: Inode, changes: Sequence[Change]) -> None:
        """Changes durable data in place, as a failing disk does."""
        node = self.node(inode)
        self._store(inode, node, changes)
        node.size = node.stored_size

    def opened(self, inode: Inode) -> None:
        self.node(inode).opened += 1

    def closed(self, inode: Inode) -> None:
        """Releases a handle, unless a power failure has lost the file."""
        node = self._nodes.get(inode)
        if node is None or node.opened == 0:
            return
        node.opened -= 1
        has_name = inode == ROOT or inode in self._names.links
        if node.opened == 0 and not has_name:
            self.collect_garbage()

    def collect_garbage(self) -> None:
        """Removes inodes that are not open, have no name and cannot regain one."""
        while unused := self._unused():
            for inode in unused:
                node = self._nodes.pop(inode)
                if node.is_folder:
                    self._names.drop(inode)
                else:
                    self.store.remove(inode)
                    self._forget_changes(inode, node)

    def _unused(self) -> list[Inode]:
        used = self._names.used() | {ROOT}
        return [inode for inode, node in self._nodes.items() if inode not in used and not node.opened]


def _describe_step(step: NameChange, paths: dict[Inode, str]) -> Unsynced:
    """Describes a change of names. `paths` has the paths of their directories."""
    gone = [_full_path(name, paths) for name, inode in step.names if inode is None]
    new = [_full_path(name, paths) for name, inode in step.names if inode is not None]
    if len(new) > 1:
        return Unsynced("exchanging", new[1], new[0])
    if gone and new:
        return Unsynced("renaming", new[0], gone[0])
    return Unsynced("removing", gone[0]) if gone else Unsynced("creating", new[0])


def _full_path(name: Name, paths: dict[Inode, str]) -> str:
    folder, last = name
    prefix = f"{paths.get(folder, folder)}/" if folder != ROOT else ""
    return prefix + last.decode(errors="replace")
