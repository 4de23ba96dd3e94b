"""Serves FUSE requests from the volume, subject to the active faults.

One event loop handles all requests. A power failure therefore kills the server and switches off the disk in one atomic
step, and requests that the kernel has already queued fail.

The kernel caches nothing beyond one open of a file, so the next process sees the full effect of a crash or fault.
"""

from __future__ import annotations

import errno
import os
import stat
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from random import Random
from typing import Any, Final

import pyfuse3
import trio

from .crash_points import WRITE, Occurrences, describe_call
from .held_calls import HeldCalls
from .namespace import Inode
from .processes import kill_server
from .volume import ROOT, Node, Outage, Volume

PROBE_NAME: Final = b".raftstorm-probe"
"""A hidden, unstored file in the root. It is subject to the same faults as other files, so the harness can verify a
fault without touching the server's data.
"""
PROBE: Final[Inode] = 1 << 62
SYNC_JITTER: Final = (0.8, 1.2)
"""The range of the random factor applied to the delay of a slow sync."""
BLOCK_BYTES: Final = 4096
WRITE_THROUGH: Final = os.O_DIRECT | os.O_DSYNC
"""The kernel follows a write to an O_SYNC or O_DSYNC file with a sync request, except for asynchronous direct I/O."""


@dataclass
class Faults:
    sync_s: float = 0.0
    """The delay added to every sync."""
    no_space: bool = False
    write_fails: bool = False
    sync_fails: bool = False
    read_fails: bool = False
    off: bool = False
    """True while the power is off."""


@dataclass
class PowerCutTrigger:
    """A pending power failure that fires after `left` more changes and syncs. With `tear`, only syncs that can be torn
    count."""

    pid: int
    rng: Random
    left: int
    tear: bool
    fired: trio.Event = field(default_factory=trio.Event)


@dataclass
class SyncStats:
    """Statistics of the server's syncs since the faults last changed."""

    count: int = 0
    failed: int = 0
    slowest_s: float = 0.0


class FileSystem(pyfuse3.Operations):  # type: ignore[misc]
    """The FUSE request handlers of the faulty disk, with the method names that pyfuse3 requires."""

    def __init__(self, volume: Volume, store_path: str) -> None:
        super().__init__()
        self.volume = volume
        self.faults = Faults()
        self.syncs = SyncStats()
        self.sync_delay_s = 0.0
        """The speed of the healthy disk. A fault's delay comes on top."""
        self.calls = HeldCalls()
        self.occurrences = Occurrences()
        self.trigger: PowerCutTrigger | None = None
        self.outage: Outage | None = None
        """The most recent power failure."""
        self._store_path = store_path
        self._rng = Random()
        self._handles: dict[int, Inode] = {}
        """The inode of each open file handle."""
        self._write_through: set[int] = set()
        self._last_handle = 0
        self._probe = b""

    def lose_power(self, pid: int, rng: Random, *, tear: bool = False) -> Outage:
        """Kills the server, discards unsynced data and switches the disk off."""
        kill_server(pid)
        self.faults.off = True
        self.calls.release_all()
        trigger, self.trigger = self.trigger, None
        self._handles.clear()
        self.outage = self.volume.lose_power(rng, tear=tear)
        if trigger is not None:
            trigger.fired.set()
        return self.outage

    # Names

    async def lookup(self, parent_inode: Inode, name: bytes, ctx: Any = None) -> Any:
        with self._errors():
            if (parent_inode, name) == (ROOT, PROBE_NAME):
                return self._attributes(PROBE)
            return self._attributes(self.volume.lookup(parent_inode, name))

    async def getattr(self, inode: Inode, ctx: Any = None) -> Any:
        with self._errors():
            return self._attributes(inode)

    async def create(self, parent_inode: Inode, name: bytes, mode: int, flags: int, ctx: Any) -> tuple[Any, Any]:
        with self._errors():
            await self._before_change("create", parent_inode, name)
            inode = self.volume.create(parent_inode, name, self._node(mode, ctx))
            return self._opened(inode, flags), self._attributes(inode)

    async def mknod(self, parent_inode: Inode, name: bytes, mode: int, rdev: int, ctx: Any) -> Any:
        if not stat.S_ISREG(mode):
            raise pyfuse3.FUSEError(errno.EPERM)
        return await self._make(parent_inode, name, mode, ctx)

    async def mkdir(self, parent_inode: Inode, name: bytes, mode: int, ctx: Any) -> Any:
        return await self._make(parent_inode, name, mode | stat.S_IFDIR, ctx)

    async def _make(self, folder: Inode, name: bytes, mode: int, ctx: Any) -> Any:
        with self._errors():
            await self._before_change("create", folder, name)
            return self._attributes(self.volume.create(folder, name, self._node(mode, ctx)))

    async def link(self, inode: Inode, new_parent_inode: Inode, new_name: bytes, ctx: Any) -> Any:
        with self._errors():
            await self._before_change("create", new_parent_inode, new_name)
            self.volume.link(inode, new_parent_inode, new_name)
            return self._attributes(inode)

    async def unlink(self, parent_inode: Inode, name: bytes, ctx: Any) -> None:
        with self._errors():
            await self._before_change("remove", parent_inode, name, grows=False)
            self.volume.unlink(parent_inode, name)

    async def rmdir(self, parent_inode: Inode, name: bytes, ctx: Any) -> None:
        with self._errors():
            await self._before_change("remove", parent_inode, name, grows=False)
            self.volume.rmdir(parent_inode, name)

    async def rename(
        self, parent_inode_old: Inode, name_old: bytes, parent_inode_new: Inode, name_new: bytes, flags: int, ctx: Any
    ) -> None:
        if flags:  # RENAME_NOREPLACE and RENAME_EXCHANGE, which many file systems reject too
            raise pyfuse3.FUSEError(errno.EINVAL)
        with self._errors():
            await self._before_change("rename", parent_inode_new, name_new, grows=False)
            self.volume.rename(parent_inode_old, name_old, parent_inode_new, name_new)

    async def opendir(self, inode: Inode, ctx: Any) -> int:
        return inode

    async def readdir(self, fh: int, start_id: int, token: Any) -> None:
        """Lists a directory.

        Inodes serve as entry ids, so that a listing resumes correctly after concurrent changes.
        """
        with self._errors():
            for name, inode in self.volume.entries(fh):
                if inode > start_id and not pyfuse3.readdir_reply(token, name, self._attributes(inode), inode):
                    return

    # Content

    async def open(self, inode: Inode, flags: int, ctx: Any) -> Any:
        with self._errors():
            if flags & os.O_TRUNC and inode != PROBE:
                await self._before_change("truncate", inode, grows=False)
                self.volume.resize(inode, 0)
            return self._opened(inode, flags)

    async def read(self, fh: int, off: int, size: int) -> bytes:
        with self._errors():
            self._fail_if(self.faults.read_fails, errno.EIO)
            inode = self._inode(fh)
            return self._probe[off : off + size] if inode == PROBE else self.volume.read(inode, off, size)

    async def write(self, fh: int, off: int, buf: bytes) -> int:
        with self._errors():
            inode = self._inode(fh)
            await self._before_change(WRITE, inode)
            if inode == PROBE:
                self._probe = buf
            else:
                self.volume.write(inode, off, buf)
                self.volume.node(inode).mtime_ns = time.time_ns()
                if fh in self._write_through:
                    self._make_durable(inode)
            return len(buf)

    async def setattr(self, inode: Inode, attr: Any, fields: Any, fh: int | None, ctx: Any) -> Any:
        with self._errors():
            if fields.update_size and inode != PROBE:
                await self._before_change("truncate", inode, grows=attr.st_size > self.volume.node(inode).size)
                self.volume.resize(inode, attr.st_size)
            if inode != PROBE:
                self._update_attributes(self.volume.node(inode), attr, fields)
            return self._attributes(inode)

    async def flush(self, fh: int) -> None:
        """Does nothing, because closing a file does not make its data durable."""

    async def release(self, fh: int) -> None:
        self._write_through.discard(fh)
        inode = self._handles.pop(fh, None)
        if inode is not None and inode != PROBE:
            self.volume.closed(inode)

    async def statfs(self, ctx: Any) -> Any:
        real, stats = os.statvfs(self._store_path), pyfuse3.StatvfsData()
        for name in ("f_bsize", "f_frsize", "f_blocks", "f_files", "f_ffree", "f_favail", "f_namemax"):
            setattr(stats, name, getattr(real, name))
        stats.f_bfree = 0 if self.faults.no_space else real.f_bfree
        stats.f_bavail = 0 if self.faults.no_space else real.f_bavail
        return stats

    # Durability

    async def fsync(self, fh: int, datasync: bool) -> None:
        with self._errors():
            inode = self._inode(fh)
            await self._sync(inode, is_probe=inode == PROBE)

    async def fsyncdir(self, fh: int, datasync: bool) -> None:
        with self._errors():
            await self._sync(fh, is_probe=False)

    async def _sync(self, inode: Inode, *, is_probe: bool) -> None:
        """Makes a file or directory durable."""
        began = time.monotonic()
        if not is_probe:
            await self._before_sync(inode)
        self._fail_if(self.faults.off, errno.EIO)
        # PostgreSQL syncs each of its thousand files as it recovers, which takes a real disk no time.
        has_work = not is_probe and self.volume.is_dirty(inode)
        if delay_s := (self.sync_delay_s if has_work else 0.0) + self.faults.sync_s:
            await trio.sleep(delay_s * self._rng.uniform(*SYNC_JITTER))
            self._fail_if(self.faults.off, errno.EIO)
        if self.faults.sync_fails:
            self._fail_sync(inode, is_probe)
        if not is_probe:
            self._make_durable(inode)
            self.syncs.count += 1
            self.syncs.slowest_s = max(self.syncs.slowest_s, time.monotonic() - began)

    def _fail_sync(self, inode: Inode, is_probe: bool, error: int = errno.EIO) -> None:
        if not is_probe:
            self.syncs.failed += 1
            # No kernel takes back the names in a directory while it stays writable.
            if not self.volume.node(inode).is_folder:
                self.volume.fail_sync(inode)
        raise pyfuse3.FUSEError(error)

    def _make_durable(self, inode: Inode) -> None:
        if self.volume.node(inode).is_folder:
            self.volume.sync_folder(inode)
        else:
            self.volume.sync_file(inode)

    # Fault injection

    async def _before_change(self, call: str, inode: Inode, name: bytes | None = None, *, grows: bool = True) -> None:
        if inode != PROBE:
            if error := await self._admit(call, inode, name):
                raise pyfuse3.FUSEError(error)
            self._advance_trigger(syncing=False)
        self._fail_if(self.faults.off or self.faults.write_fails, errno.EIO)
        self._fail_if(grows and self.faults.no_space, errno.ENOSPC)

    async def _before_sync(self, inode: Inode) -> None:
        if error := await self._admit("sync", inode):
            self._fail_sync(inode, is_probe=False, error=error)
        self._advance_trigger(syncing=True)

    async def _admit(self, name: str, inode: Inode, entry: bytes | None = None) -> int | None:
        """Records a call and lets triggers act on it. Returns the errno with which it must fail, if any."""
        outage = self.outage
        await self.calls.wait_for_turn()
        self._fail_if(self.faults.off or self.outage is not outage, errno.EIO)
        call = describe_call(self.volume, name, self.volume.path(inode, entry))
        self.occurrences.add(call.point)
        error = await self.calls.admit(call)
        self._fail_if(self.faults.off or self.outage is not outage, errno.EIO)
        return error

    def _advance_trigger(self, *, syncing: bool) -> None:
        """Counts one operation toward the pending power failure, and cuts the power when it is due."""
        trigger = self.trigger
        if trigger is None or (trigger.tear and not (syncing and self.volume.can_tear())):
            return
        if trigger.left == 0:
            self.lose_power(trigger.pid, trigger.rng, tear=trigger.tear)
        trigger.left -= 1

    def _fail_if(self, fails: bool, number: int) -> None:
        if fails:
            raise pyfuse3.FUSEError(number)

    @contextmanager
    def _errors(self) -> Iterator[None]:
        """Converts OSErrors to FUSE errors."""
        try:
            yield
        except OSError as error:
            raise pyfuse3.FUSEError(error.errno or errno.EIO) from error

    # Handles and attributes

    def _opened(self, inode: Inode, flags: int) -> Any:
        if inode != PROBE:
            self.volume.opened(inode)
        self._last_handle += 1
        self._handles[self._last_handle] = inode
        if flags & WRITE_THROUGH == WRITE_THROUGH:
            self._write_through.add(self._last_handle)
        return pyfuse3.FileInfo(fh=self._last_handle, keep_cache=False)

    def _inode(self, handle: int) -> Inode:
        """Returns the inode of an open handle. A power failure invalidates all handles."""
        self._fail_if(handle not in self._handles, errno.EIO)
        return self._handles[handle]

    def _node(self, mode: int, ctx: Any) -> Node:
        return Node(mode, ctx.uid, ctx.gid, time.time_ns())

    def _update_attributes(self, node: Node, attr: Any, fields: Any) -> None:
        if fields.update_mode:
            node.mode = attr.st_mode
        if fields.update_uid:
            node.uid = attr.st_uid
        if fields.update_gid:
            node.gid = attr.st_gid
        if fields.update_mtime:
            node.mtime_ns = attr.st_mtime_ns

    def _attributes(self, inode: Inode) -> Any:
        attributes = pyfuse3.EntryAttributes()
        attributes.st_ino, attributes.entry_timeout, attributes.attr_timeout = inode, 0, 0
        node = Node(stat.S_IFREG | 0o600, size=len(self._probe)) if inode == PROBE else self.volume.node(inode)
        attributes.st_mode, attributes.st_uid, attributes.st_gid, attributes.st_size = (
            node.mode,
            node.uid,
            node.gid,
            node.size,
        )
        attributes.st_mtime_ns = attributes.st_ctime_ns = attributes.st_atime_ns = node.mtime_ns
        attributes.st_nlink = 1 if inode == PROBE else self.volume.links(inode)
        attributes.st_blksize, attributes.st_blocks = BLOCK_BYTES, -(-node.size // 512)
        return attributes
