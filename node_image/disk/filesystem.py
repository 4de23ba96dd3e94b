"""Serves FUSE requests from the volume, subject to the active faults.

One event loop handles all requests. A power failure therefore kills the server and switches off the disk in one atomic
step, and requests that the kernel has already queued fail.

The kernel caches nothing beyond one open of a file, so the next process sees the full effect of a crash or fault.

A fault can wait for the server's calls in two ways. `FileSystem.pending_cut` cuts the power after a number of
calls. `FileSystem.calls` holds, stalls or fails one particular call (held_calls.py). Both act within `_before_change`
and `_attempt_sync`, so those two methods may wait, cut the power, or raise OSError.
"""

from __future__ import annotations

import errno
import os
import stat
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random
from typing import Final, NoReturn

from . import fuse
from .crash_points import WRITE, Call, Occurrences, describe_call
from .event_loop import Event, sleep
from .held_calls import HeldCalls
from .namespace import Inode
from .node import Node
from .processes import kill_server
from .sync_calls import SyncCalls, Target
from .unsynced_changes import Tear
from .volume import ROOT, Outage, Volume, fail_if, os_error

PROBE_NAME: Final = b".raftstorm-probe"
"""A hidden, unstored file in the root. It is subject to the same faults as other files, so the harness can verify a
fault without touching the server's data.
"""
PROBE: Final[Inode] = 1 << 62
SYNC_JITTER: Final = (0.8, 1.2)
"""The range of the random factor applied to the delay of a slow sync."""
WRITE_BACK_AGE_S: Final = 30
"""This is Linux's vm.dirty_expire_centisecs, and the interval at which XFS commits its log."""
SYNC_CALL_S: Final = 1.0
"""The requests that belong to a sync(2) or syncfs(2) arrive within this time of its beginning."""
KEEP_SIZE, PUNCH_HOLE, ZERO_RANGE = 1, 2, 16
RENAME_NOREPLACE, RENAME_EXCHANGE = 1, 2
FAILURE_SPACING_S: Final = 0.05
MAX_FAILURE_TIMES: Final = 2000
"""The time of a failed call is kept if it is this long after the last one, and only this many are kept."""
WRITE_THROUGH: Final = os.O_DIRECT | os.O_DSYNC
"""A write with both flags has to sync by itself, since the kernel sends no sync request for asynchronous direct I/O."""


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
class PowerCut:
    """A request to cut the power. `pid` is the server to kill. `Volume.lose_power` explains what is lost."""

    pid: int
    rng: Random
    tear: Tear = False
    strict: bool = False
    any_byte: bool = False
    lose_all: bool = False
    calls_left: int = 0
    """How many more changes and syncs a deferred cut lets pass. With `tear`, only syncs that can be torn count."""
    outage: Outage | None = None
    """The result of a deferred cut. It stays None if the cut is cancelled."""
    fired: Event = field(default_factory=Event)


@dataclass
class SyncStats:
    """Statistics of the server's syncs since the faults last changed."""

    count: int = 0
    failed: int = 0
    slowest_s: float = 0.0


@dataclass
class _Handle:
    inode: Inode
    error: int | None
    """The errno for the next sync. Linux reports a failure to store a file's pages once to each of its descriptors."""


class FileSystem:
    """The FUSE request handlers of the faulty disk, with the names and arguments that `fuse` lists."""

    def __init__(self, volume: Volume, store_path: str, sync_calls: SyncCalls | None = None) -> None:
        self.volume = volume
        self.sync_calls = sync_calls
        self.may_sync_unseen = False
        """True while sync(2) and syncfs(2) cannot be observed, and the server has made no other sync."""
        self.serve_queued: Callable[[], None] = lambda: None
        """Serves the requests that the kernel has queued."""
        self.faults = Faults()
        self.syncs = SyncStats()
        self.sync_delay_s = 0.0
        """The speed of the healthy disk. A fault's delay comes on top."""
        self.calls = HeldCalls()
        self.occurrences = Occurrences()
        self.pending_cut: PowerCut | None = None
        self.outage: Outage | None = None
        """The most recent power failure."""
        self.unsupported: dict[str, float] = {}
        """The calls that a real file system would have served, with the time at which each was last refused."""
        self.failed_calls = 0
        """How many of the server's calls a fault has failed since the faults last changed."""
        self.failure_times: deque[float] = deque(maxlen=MAX_FAILURE_TIMES)
        self.reread_bytes = 0
        """How much has been read since the last power failure from files that have changed since `began_at`."""
        self.began_at = 0
        """The volume's position when the servers had first started."""
        self._syncing_until = 0.0
        """Until then, the mapped pages that arrive count as those of a sync(2) or syncfs(2)."""
        self._release_syncs_until = 0.0
        """Until then, the release of a handle may be that of the descriptor with which syncfs(2) was called."""
        self._store_path = store_path
        self._recent_positions: deque[int] = deque(maxlen=WRITE_BACK_AGE_S + 1)
        """The volume's position (the number of its latest change) in each of the last seconds, oldest first."""
        self._rng = Random()
        self._handles: dict[int, _Handle] = {}
        self._last_handle = 0
        self._listings: dict[int, list[tuple[bytes, Inode, int]]] = {}
        self._unreported_errors: dict[Inode, int] = {}
        """The errors that no descriptor has received yet, and that new descriptors therefore inherit."""

    def lose_power(self, cut: PowerCut) -> Outage:
        """Kills the server, discards unsynced data and switches the disk off."""
        kill_server(cut.pid, self._switch_off)
        self.calls.release_all()
        self._handles.clear()
        self.reread_bytes = 0
        self._unreported_errors.clear()
        self.outage = self.volume.lose_power(
            cut.rng, tear=cut.tear, strict=cut.strict, any_byte=cut.any_byte, lose_all=cut.lose_all
        )
        self.end_pending_cut(self.outage)
        return self.outage

    def _switch_off(self) -> None:
        """Keeps what the stopped server has synced. Its death will write out mapped pages that it has not synced."""
        self.notice_sync_calls()
        if self.may_sync_unseen:
            self._sync_all()
        self.faults.off = True
        if time.monotonic() < self._syncing_until:
            self.serve_queued()
        self._syncing_until = 0.0

    def end_pending_cut(self, outage: Outage | None = None) -> None:
        """Completes the pending power cut with an outage or, without one, cancels it."""
        if self.pending_cut is not None:
            self.pending_cut.outage = outage
            self.pending_cut.fired.set()
            self.pending_cut = None

    def note_error(self, inode: Inode, error: int) -> None:
        """Records a call that a fault has failed. Only that gives a server a reason to exit."""
        if error not in (errno.EIO, errno.ENOSPC) or inode == PROBE or self.faults.off:
            return
        self.failed_calls += 1
        now = time.monotonic()
        if not self.failure_times or now > self.failure_times[-1] + FAILURE_SPACING_S:
            self.failure_times.append(now)

    def notice_sync_calls(self) -> None:
        """Stores everything after a sync(2) or syncfs(2). No fault applies, since the caller could not learn of it."""
        targets = self.sync_calls.read() if self.sync_calls else set()
        if Target.THIS_DISK in targets:
            self._sync_all()
        elif Target.OTHER_DESCRIPTOR in targets:
            self._release_syncs_until = time.monotonic() + SYNC_CALL_S

    def _sync_all(self) -> None:
        if not self.faults.off:
            self.volume.sync_all()
            self._syncing_until = time.monotonic() + SYNC_CALL_S

    def write_back(self) -> None:
        """Stores old changes as Linux does, unless a fault or a trigger blocks the disk. Call it once a second."""
        self._recent_positions.append(self.volume.position)
        is_blocked = self.calls.held or self.calls.stalled or self.faults.sync_fails or self.faults.write_fails
        if len(self._recent_positions) > WRITE_BACK_AGE_S and not is_blocked:
            self.volume.write_back(self._recent_positions[0])

    # Names

    async def lookup(self, folder: Inode, name: bytes) -> bytes:
        inode = PROBE if (folder, name) == (ROOT, PROBE_NAME) else self.volume.lookup(folder, name)
        return self._attributes(inode, as_entry=True)

    async def create(self, folder: Inode, mode: int, name: bytes, uid: int, gid: int) -> bytes:
        entry = await self._make(folder, name, Node(mode, uid, gid))
        return entry + await self.open(self.volume.lookup(folder, name))

    async def mknod(self, folder: Inode, mode: int, name: bytes, uid: int, gid: int) -> bytes:
        fail_if(stat.S_ISCHR(mode) or stat.S_ISBLK(mode), errno.EPERM)
        return await self._make(folder, name, Node(mode, uid, gid))

    async def mkdir(self, folder: Inode, mode: int, name: bytes, uid: int, gid: int) -> bytes:
        inherited = self.volume.node(folder).mode & stat.S_ISGID
        return await self._make(folder, name, Node(mode | stat.S_IFDIR | inherited, uid, gid))

    async def symlink(self, folder: Inode, name: bytes, target: bytes, uid: int, gid: int) -> bytes:
        return await self._make(folder, name, Node(stat.S_IFLNK | 0o777, uid, gid, size=len(target), target=target))

    async def readlink(self, inode: Inode) -> bytes:
        return self.volume.node(inode).target

    async def _make(self, folder: Inode, name: bytes, node: Node) -> bytes:
        await self._before_change("create", folder, name, needs_space=True)
        parent = self.volume.node(folder)
        node.mtime_ns = parent.mtime_ns
        if parent.mode & stat.S_ISGID:
            node.gid = parent.gid
        return self._attributes(self.volume.create(folder, name, node), as_entry=True)

    async def link(self, folder: Inode, inode: Inode, name: bytes) -> bytes:
        await self._before_change("create", folder, name, needs_space=True)
        self.volume.link(inode, folder, name)
        return self._attributes(inode, as_entry=True)

    async def unlink(self, folder: Inode, name: bytes) -> None:
        await self._before_change("remove", folder, name)
        self.volume.unlink(folder, name)

    async def rmdir(self, folder: Inode, name: bytes) -> None:
        await self._before_change("remove", folder, name)
        self.volume.rmdir(folder, name)

    async def rename(self, folder: Inode, to_folder: Inode, name: bytes, to_name: bytes) -> None:
        await self.rename2(folder, to_folder, 0, name, to_name)

    async def rename2(self, folder: Inode, to_folder: Inode, flags: int, name: bytes, to_name: bytes) -> None:
        """Renames or exchanges. The kernel has already enforced RENAME_NOREPLACE, and keeps both directories locked."""
        if flags & ~(RENAME_NOREPLACE | RENAME_EXCHANGE):
            self._refuse("RENAME_WHITEOUT")
        await self._before_change("rename", to_folder, to_name)
        move = self.volume.exchange if flags & RENAME_EXCHANGE else self.volume.rename
        move(folder, name, to_folder, to_name)
        self.volume.node(folder).mtime_ns = time.time_ns()

    async def readdir(self, folder: Inode, handle: int, start: int, max_bytes: int) -> bytes:
        """Lists a directory as it was at the first request, so that concurrent changes do not shift the positions."""
        if start == 0 or handle not in self._listings:
            entries = [(b".", folder), (b"..", self.volume.lookup(folder, b"..")), *self.volume.entries(folder)]
            self._listings[handle] = [(name, inode, self.volume.node(inode).mode) for name, inode in entries]
        return fuse.encode_listing(self._listings[handle], start, max_bytes)

    # Content

    async def open(self, inode: Inode) -> bytes:
        if inode != PROBE:
            self.volume.opened(inode)
        self._last_handle += 1
        self._handles[self._last_handle] = _Handle(inode, self._unreported_errors.get(inode))
        return fuse.OPENED.pack(self._last_handle, fuse.OPEN_UNCACHED if inode == PROBE else 0)

    async def release(self, inode: Inode, handle: int) -> None:
        if time.monotonic() < self._release_syncs_until:
            self._release_syncs_until = 0.0
            self._sync_all()
        self._listings.pop(handle, None)
        if self._handles.pop(handle, None) is not None:
            self.volume.closed(inode)

    async def read(self, inode: Inode, handle: int, offset: int, size: int) -> bytes:
        fail_if(self.faults.read_fails or handle not in self._handles, errno.EIO)
        if inode == PROBE:
            return b""
        data = self.volume.read(inode, offset, size)
        if self.volume.node(inode).changed_at > self.began_at:
            self.reread_bytes += len(data)
        return data

    async def write(self, inode: Inode, handle: int, offset: int, origin: int, flags: int, data: bytes) -> bytes:
        if origin & fuse.WRITE_FROM_CACHE:
            await self._write_mapped_pages(inode, handle, offset, data)
        elif inode == PROBE:
            self._check_writable(needs_space=True)
        else:
            fail_if(handle not in self._handles, errno.EIO)
            await self._before_change(WRITE, inode)
            fail_if(self.faults.no_space and self.volume.needs_space(inode, offset, len(data)), errno.ENOSPC)
            self.volume.write(inode, offset, data)
            if flags & WRITE_THROUGH == WRITE_THROUGH:
                syncs_metadata = flags & os.O_SYNC == os.O_SYNC
                await self.fsync(inode, handle, 0 if syncs_metadata else fuse.SYNC_DATA_ONLY)
        return fuse.WRITTEN.pack(len(data))

    async def _write_mapped_pages(self, inode: Inode, handle: int, offset: int, data: bytes) -> None:
        """Accepts the pages of a shared mapping, or drops them if the power has failed since they were mapped.

        It never raises, because the kernel would remember the error beyond a power failure. The next sync reports it.
        A power failure closes all handles, and may happen while this call waits."""
        if handle not in self._handles:
            return
        if time.monotonic() < self._syncing_until:
            self.volume.write(inode, offset, data)
            self.volume.sync_file(inode)
            return
        error = None
        try:
            await self._before_change(WRITE, inode)
        except OSError as failure:
            error = failure.errno
        if handle in self._handles:
            self.volume.write(inode, offset, data)
            if error:
                self._fail_writeback(inode, error)

    async def fallocate(self, inode: Inode, handle: int, offset: int, size: int, mode: int) -> None:
        fail_if(handle not in self._handles, errno.EIO)
        allocates = not mode & PUNCH_HOLE
        may_extend = not mode & KEEP_SIZE
        needs_space = allocates and self.volume.needs_space(inode, offset, size)
        extends = may_extend and offset + size > self.volume.node(inode).size
        call = "truncate" if extends else WRITE
        await self._before_change(call, inode, needs_space=needs_space)
        if mode & (PUNCH_HOLE | ZERO_RANGE):
            self.volume.punch_hole(inode, offset, size)
        if allocates:
            self.volume.allocate(inode, offset, size)
        if extends:
            self.volume.resize(inode, offset + size)

    # Attributes

    async def getattr(self, inode: Inode) -> bytes:
        return self._attributes(inode)

    async def setattr(
        self, inode: Inode, fields: int, size: int, seconds: int, nanoseconds: int, mode: int, uid: int, gid: int
    ) -> bytes:
        fail_if(self.faults.off, errno.EIO)
        node = self.volume.node(inode)
        self.volume.touch(node)
        if fields & fuse.SET_SIZE:
            await self._before_change("truncate", inode)
            self.volume.resize(inode, size)
        if fields & fuse.SET_MODE:
            node.mode = mode
        if fields & fuse.SET_UID:
            node.uid = uid
        if fields & fuse.SET_GID:
            node.gid = gid
        if fields & fuse.SET_MTIME:
            node.mtime_ns = seconds * 10**9 + nanoseconds
        return self._attributes(inode)

    async def statfs(self, inode: Inode) -> bytes:
        real = os.statvfs(self._store_path)
        free = real.f_bfree, real.f_bavail
        if self.faults.no_space:  # a server may give up at this response, without trying to write
            self.note_error(inode, errno.ENOSPC)
            free = 0, 0
        sizes = real.f_bsize, real.f_namemax, real.f_frsize
        return fuse.STATISTICS.pack(real.f_blocks, *free, real.f_files, real.f_ffree, *sizes)

    def _attributes(self, inode: Inode, *, as_entry: bool = False) -> bytes:
        if inode == PROBE:
            return fuse.encode_attributes(inode, Node(stat.S_IFREG | 0o600), 1, as_entry=as_entry)
        return fuse.encode_attributes(inode, self.volume.node(inode), self.volume.links(inode), as_entry=as_entry)

    async def getxattr(self, inode: Inode) -> None:
        raise OSError(errno.ENODATA, "no file has extended attributes")

    async def listxattr(self, inode: Inode, max_bytes: int) -> bytes:
        """Returns an empty list, or its size if that is what the caller asks for."""
        return b"" if max_bytes else fuse.WRITTEN.pack(0)

    # Unsupported calls

    async def setxattr(self, inode: Inode, name: bytes) -> None:
        fail_if(name.startswith(b"system."), errno.EOPNOTSUPP)  # `cp -a` tries to set an ACL, and falls back to chmod
        self._refuse("setxattr")

    async def tmpfile(self, folder: Inode) -> None:
        self._refuse("O_TMPFILE")

    def _refuse(self, call: str) -> NoReturn:
        self.unsupported[call] = time.monotonic()
        raise OSError(errno.EOPNOTSUPP, call)

    # Durability

    async def fsync(self, inode: Inode, handle: int, flags: int) -> None:
        fail_if(handle not in self._handles, errno.EIO)
        if inode == PROBE:
            await self._delay_sync(self.faults.sync_s, can_be_held=False)
            fail_if(self.faults.sync_fails, errno.EIO)
            return
        opened = self._handles[handle]
        if error := await self._attempt_sync(inode):
            self._fail_writeback(inode, error)
        else:
            self.volume.sync_file(inode, data_only=bool(flags & fuse.SYNC_DATA_ONLY))
        if error := opened.error:  # `_fail_writeback` has set it, just now or earlier
            opened.error = None
            self._unreported_errors.pop(inode, None)
            raise os_error(error)

    async def fsyncdir(self, folder: Inode) -> None:
        if error := await self._attempt_sync(folder):
            raise os_error(error)
        self.volume.sync_folder(folder)

    async def _attempt_sync(self, inode: Inode) -> int | None:
        """Waits as long as a sync takes, and returns the errno with which it fails, if any.

        Raises OSError if the power is off."""
        began = time.monotonic()
        if inode != PROBE:
            self.may_sync_unseen = False
        error = await self._intercept("sync", inode)
        if error:
            self.syncs.failed += 1
            return error
        delay_s = self.faults.sync_s
        # As on a real disk, syncing a clean file takes no time. PostgreSQL syncs a thousand of them as it recovers.
        if self.sync_delay_s and self.volume.is_dirty(inode):
            delay_s += self.sync_delay_s
        if delay_s:
            await self._delay_sync(delay_s)
        if self.faults.sync_fails:
            self.syncs.failed += 1
            return errno.EIO
        self.syncs.count += 1
        self.syncs.slowest_s = max(self.syncs.slowest_s, time.monotonic() - began)
        return None

    async def _delay_sync(self, delay_s: float, *, can_be_held: bool = True) -> None:
        outage = self.outage
        await sleep(delay_s * self._rng.uniform(*SYNC_JITTER))
        if can_be_held:
            await self.calls.wait_for_turn()
        self._check_power_since(outage)

    def _check_power_since(self, last_outage: Outage | None) -> None:
        """Raises OSError if the power is off, or if it has failed again while a call was waiting."""
        fail_if(self.faults.off or self.outage is not last_outage, errno.EIO)

    def _fail_writeback(self, inode: Inode, error: int) -> None:
        """Fails to store a file's unsynced pages, and leaves the error for the next sync of each of its handles."""
        self.volume.fail_sync(inode)
        self.note_error(inode, error)
        self._unreported_errors[inode] = error
        for handle in self._handles.values():
            if handle.inode == inode:
                handle.error = error

    # Fault injection

    async def _before_change(
        self, call: str, inode: Inode, name: bytes | None = None, *, needs_space: bool = False
    ) -> None:
        """Raises OSError if a fault prevents a change, and otherwise updates the modification time."""
        if error := await self._intercept(call, inode, name):
            raise os_error(error)
        self._check_writable(needs_space=needs_space)
        self.volume.node(inode).mtime_ns = time.time_ns()

    def _check_writable(self, *, needs_space: bool) -> None:
        fail_if(self.faults.off or self.faults.write_fails, errno.EIO)
        fail_if(needs_space and self.faults.no_space, errno.ENOSPC)

    async def _intercept(self, name: str, inode: Inode, entry: bytes | None = None) -> int | None:
        """Records the call `name` on an inode, or on its directory `entry`, and lets waiting faults act on the call.

        Returns the errno with which it must fail, if any. Raises OSError if the power is off or fails meanwhile."""
        outage = self.outage
        if self.calls.held is not None:
            await self.calls.wait_for_turn()
        self._check_power_since(outage)
        call = describe_call(self.volume, name, self.volume.path(inode, entry))
        self.occurrences.add(call.point)
        if self.pending_cut is None and not self.calls.is_armed:
            return None
        error = await self.calls.admit(call)
        if self.pending_cut is not None and not error:
            self._count_toward_cut(self.pending_cut, call)
        self._check_power_since(outage)
        return error

    def _count_toward_cut(self, cut: PowerCut, call: Call) -> None:
        """Counts a call toward the pending power cut, and cuts the power when it is due."""
        if cut.tear:
            is_tearable = call.name == "sync" and self.volume.can_tear()
            if not is_tearable:
                return
        if cut.calls_left != 0:
            cut.calls_left -= 1
            return
        try:
            self.lose_power(cut)
        except ProcessLookupError:  # the server has already ended, which must not fail the current call
            self.end_pending_cut()
