"""Observes sync(2) and syncfs(2), which the kernel does not pass on to a FUSE file system.

The kernel's tracepoints for the two calls write a record to a buffer as each call begins (see perf_event_open(2)). So
the record of a call precedes every request that the caller makes later, and anything that it acknowledges.

A seccomp filter could also make the call wait. But only an ancestor of the server can install one, which rules out a
systemd service, and in a container it would disable setuid programs and file capabilities.
"""

from __future__ import annotations

import ctypes
import errno
import mmap
import os
import select
from collections.abc import Iterator
from enum import Enum, auto
from pathlib import Path
from struct import Struct
from typing import Final

from .fuse import SOURCE

_FSOPEN, _FSCONFIG, _FSMOUNT = 430, 431, 432
_CREATE_FILE_SYSTEM: Final = 6
_PERF_EVENT_OPEN: Final = {"x86_64": 298, "aarch64": 241}
_TRACEPOINT: Final = 2
_SAMPLE: Final = 9
_THREAD_AND_ARGUMENTS: Final = 1 << 1 | 1 << 10
"""These bits are PERF_SAMPLE_TID and PERF_SAMPLE_RAW."""
_ATTRIBUTES: Final = Struct("=IIQQQ16xI12x")
"""The type, size, tracepoint, period and content of samples, and after how many of them the reader wakes."""
_POSITION: Final = Struct("=Q")
_HEAD_OFFSET, _TAIL_OFFSET = 1024, 1032
_HEADER: Final = Struct("=I2xH")
_CALLER: Final = Struct("=12xI")
_DESCRIPTOR: Final = Struct("=36xI")

_LIBC: Final = ctypes.CDLL(None, use_errno=True)


class Target(Enum):
    """What a call has synced."""

    THIS_DISK = auto()
    """This also stands for any call that cannot be attributed. To store data early is lawful, and to lose it is not."""
    OTHER_DESCRIPTOR = auto()
    """The descriptor of a syncfs is now that of another file system. It may have been closed and reused since."""
    OTHER_NODE = auto()


class SyncCalls:
    """Raises OSError if the kernel has no tracepoints for system calls, or does not let this process use them."""

    def __init__(self) -> None:
        self._ready = select.epoll()
        self._buffers: list[tuple[_Buffer, bool]] = []
        """Each buffer, and whether its call takes a descriptor."""
        for call, tracepoint in _tracepoints("sync", "syncfs").items():
            for descriptor in _open_on_each_cpu(tracepoint):
                self._ready.register(descriptor, select.EPOLLIN)
                self._buffers.append((_Buffer(descriptor), call == "syncfs"))

    def fileno(self) -> int:
        """Returns a descriptor that becomes readable at each call."""
        return self._ready.fileno()

    def read(self) -> set[Target]:
        """Returns the targets of the calls that have begun since the last read."""
        records = ((record, has_descriptor) for buffer, has_descriptor in self._buffers for record in buffer.read())
        return {_target(record, has_descriptor) for record, has_descriptor in records}


class _Buffer:
    """A page of control fields, and a ring of one page."""

    def __init__(self, descriptor: int) -> None:
        self._memory = mmap.mmap(descriptor, 2 * mmap.PAGESIZE)
        self._tail = 0

    def read(self) -> Iterator[bytes]:
        [head] = _POSITION.unpack_from(self._memory, _HEAD_OFFSET)
        if head == self._tail:
            return
        ring = self._memory[mmap.PAGESIZE :] * 2  # a record may wrap around
        while self._tail < head:
            start = self._tail % mmap.PAGESIZE
            _, size = _HEADER.unpack_from(ring, start)
            self._tail += size
            yield ring[start : start + size]
        _POSITION.pack_into(self._memory, _TAIL_OFFSET, self._tail)


def _target(record: bytes, has_descriptor: bool) -> Target:
    kind, _ = _HEADER.unpack_from(record)
    if kind != _SAMPLE:  # it says that records were dropped
        return Target.THIS_DISK
    [thread] = _CALLER.unpack_from(record)
    if thread == 0:  # it is in another container
        return Target.OTHER_NODE
    try:
        if has_descriptor:
            [descriptor] = _DESCRIPTOR.unpack_from(record)
            return _target_of_syncfs(thread, descriptor)
        return _target_of_sync(thread)
    except (OSError, KeyError):  # the caller has exited, or has closed the descriptor
        return Target.THIS_DISK


def _target_of_sync(thread: int) -> Target:
    """Local nodes share a machine, but each has a mount namespace with only its own disk."""
    if os.readlink(f"/proc/{thread}/ns/mnt") == os.readlink("/proc/self/ns/mnt"):
        return Target.THIS_DISK
    return Target.THIS_DISK if any(_mounts(thread).values()) else Target.OTHER_NODE


def _target_of_syncfs(thread: int, descriptor: int) -> Target:
    """It does not stat the file, since this process would have to serve that request itself."""
    words = Path(f"/proc/{thread}/fdinfo/{descriptor}").read_bytes().split()
    mount = int(words[words.index(b"mnt_id:") + 1])
    return Target.THIS_DISK if _mounts(thread)[mount] else Target.OTHER_DESCRIPTOR


def _mounts(thread: int) -> dict[int, bool]:
    """Returns whether each mount that a thread sees, by its id, is of this disk."""
    own_devices = {row[2] for row in _mount_table("self") if row[-2] == SOURCE}
    return {int(row[0]): row[2] in own_devices for row in _mount_table(str(thread))}


def _mount_table(process: str) -> list[list[bytes]]:
    return [line.split() for line in Path(f"/proc/{process}/mountinfo").read_bytes().splitlines()]


def _tracepoints(*calls: str) -> dict[str, int]:
    """Reads the ids from a tracefs that is attached nowhere, so that no mount can be left behind."""
    context = _syscall(_FSOPEN, b"tracefs", 0)
    _syscall(_FSCONFIG, context, _CREATE_FILE_SYSTEM, 0, 0, 0)
    root = _syscall(_FSMOUNT, context, 0, 0)
    events = Path(f"/proc/self/fd/{root}/events/syscalls")
    ids = {call: int((events / f"sys_enter_{call}/id").read_text()) for call in calls}
    os.close(root)
    os.close(context)
    return ids


def _open_on_each_cpu(tracepoint: int) -> Iterator[int]:
    number = _PERF_EVENT_OPEN.get(os.uname().machine)
    if number is None:
        raise OSError(errno.ENOSYS, "the processor is not supported")
    attributes = _ATTRIBUTES.pack(_TRACEPOINT, _ATTRIBUTES.size, tracepoint, 1, _THREAD_AND_ARGUMENTS, 1)
    any_process, no_group = -1, -1
    for cpu in range(os.sysconf("SC_NPROCESSORS_CONF")):
        try:
            yield _syscall(number, attributes, any_process, cpu, no_group, 0)
        except OSError as error:
            if error.errno not in (errno.ENODEV, errno.EINVAL) or cpu == 0:  # others may be offline or absent
                raise


def _syscall(number: int, *arguments: int | bytes) -> int:
    words = [each if isinstance(each, bytes) else ctypes.c_long(each) for each in arguments]
    result: int = _LIBC.syscall(ctypes.c_long(number), *words)
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result
