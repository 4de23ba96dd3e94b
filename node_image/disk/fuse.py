"""The kernel's FUSE protocol (see fuse(4)): mounts a file system, decodes its requests and encodes the responses.

pyfuse3 would hide fallocate and the flags of each write, and triple the cost of a request.
"""

from __future__ import annotations

import ctypes
import errno
import os
import select
from collections.abc import Callable, Sequence
from struct import Struct
from typing import Final, NamedTuple

from .event_loop import EventLoop
from .extents import BLOCK_BYTES
from .namespace import Inode
from .node import Node

SOURCE: Final = b"raftstorm"
"""The name of the device in the table of mounts."""
MAX_WRITE_BYTES: Final = 1 << 20
ATTRIBUTE_TIMEOUT_S: Final = 3600
"""Names are never cached, and each lookup refreshes the attributes, so a restarted server sees none that are stale."""
WRITE_FROM_CACHE: Final = 1
OPEN_UNCACHED: Final = 1
SYNC_DATA_ONLY: Final = 1
SET_MODE, SET_UID, SET_GID, SET_SIZE, SET_MTIME = 1, 2, 4, 8, 32
OPENED: Final = Struct("=QI4x")
WRITTEN: Final = Struct("=I4x")
STATISTICS: Final = Struct("=5Q3I28x")

_VERSION: Final = (7, 31)
_FEATURES: Final = 1 | 1 << 5 | 1 << 15 | 1 << 18 | 1 << 22 | 1 << 28
"""These bits are ASYNC_READ, BIG_WRITES, ASYNC_DIO, PARALLEL_DIROPS, MAX_PAGES and HANDLE_KILLPRIV_V2. Without the
last, as before Linux 5.11, the kernel asks for a file's capabilities before every write."""
_INIT: Final = 26
_WITHOUT_RESPONSE: Final = (2, 36, 42)
"""These opcodes are FORGET, INTERRUPT and BATCH_FORGET."""
_REQUEST: Final = Struct("=4xIQQII8x")
_RESPONSE: Final = Struct("=IiQ")
_SETTINGS: Final = Struct("=4I4x2IH34x")
_ATTRIBUTES: Final = Struct("=3Q3q7I4xI4x")
_ATTRIBUTE_TIMEOUT: Final = Struct("=Q8x").pack(ATTRIBUTE_TIMEOUT_S)
_ENTRY: Final = Struct("=Q16xQ8x")
_DIRECTORY_ENTRY: Final = Struct("=QQII")


class _Operation(NamedTuple):
    """A handler receives the inode, the fixed fields, and then the names, the data or the caller's uid and gid."""

    handler: str
    fields: Struct = Struct("")
    names: int = 0
    has_data: bool = False
    has_owner: bool = False


_OPERATIONS: Final = {
    1: _Operation("lookup", names=1),
    3: _Operation("getattr"),
    4: _Operation("setattr", Struct("=I12xQ16xq12xI4xI4xII")),
    5: _Operation("readlink"),
    6: _Operation("symlink", names=2, has_owner=True),
    8: _Operation("mknod", Struct("=I12x"), names=1, has_owner=True),
    9: _Operation("mkdir", Struct("=I4x"), names=1, has_owner=True),
    10: _Operation("unlink", names=1),
    11: _Operation("rmdir", names=1),
    12: _Operation("rename", Struct("=Q"), names=2),
    13: _Operation("link", Struct("=Q"), names=1),
    14: _Operation("open"),
    15: _Operation("read", Struct("=QQI")),
    16: _Operation("write", Struct("=QQ4xI8xI4x"), has_data=True),
    17: _Operation("statfs"),
    18: _Operation("release", Struct("=Q")),
    20: _Operation("fsync", Struct("=QI")),
    21: _Operation("setxattr", Struct("=8x"), names=1),
    22: _Operation("getxattr"),
    23: _Operation("listxattr", Struct("=I")),
    24: _Operation("getxattr"),  # removexattr fails in the same way
    27: _Operation("open"),
    28: _Operation("readdir", Struct("=QQI")),
    29: _Operation("release", Struct("=Q")),
    30: _Operation("fsyncdir"),
    35: _Operation("create", Struct("=4xI8x"), names=1, has_owner=True),
    43: _Operation("fallocate", Struct("=QQQI")),
    45: _Operation("rename2", Struct("=QI4x"), names=2),
    51: _Operation("tmpfile"),
}
"""Other opcodes get ENOSYS, after which the kernel does without them, as for flush, lseek and copy_file_range."""


class Mount:
    """Serves requests with the coroutines of `handlers`, which return the response's body, if any, or raise OSError.

    `on_error` receives the inode and the errno of each request that fails."""

    def __init__(self, loop: EventLoop, handlers: object, path: str, on_error: Callable[[Inode, int], None]) -> None:
        self._handlers = handlers
        self._on_error = on_error
        self._buffer = memoryview(bytearray(MAX_WRITE_BYTES + BLOCK_BYTES))
        self._device = os.open("/dev/fuse", os.O_RDWR | os.O_NONBLOCK)
        # allow_other admits servers that do not run as root.
        options = b"fd=%d,rootmode=40000,user_id=0,group_id=0,default_permissions,allow_other" % self._device
        flags = ctypes.c_ulong(os.ST_NOSUID | os.ST_NODEV)
        if ctypes.CDLL(None, use_errno=True).mount(SOURCE, os.fsencode(path), b"fuse", flags, options):
            raise OSError(f"could not mount {path}: {os.strerror(ctypes.get_errno())}")
        self._loop = loop
        loop.on_ready(self._device, lambda: loop.start(self._serve_request()))

    def serve_queued(self) -> None:
        """Begins to serve every request that the kernel has queued."""
        while select.select([self._device], [], [], 0)[0]:
            self._loop.start(self._serve_request())

    async def _serve_request(self) -> None:
        try:
            size = os.readv(self._device, [self._buffer])
        except (BlockingIOError, FileNotFoundError):  # the caller was killed, and the kernel withdrew its request
            return
        opcode, request_id, inode, uid, gid = _REQUEST.unpack_from(self._buffer)
        if opcode not in _OPERATIONS:
            self._serve_without_handler(opcode, request_id)
            return
        handler, fields, names, has_data, has_owner = _OPERATIONS[opcode]
        arguments = fields.unpack_from(self._buffer, _REQUEST.size)
        if names or has_data:
            rest = self._buffer[_REQUEST.size + fields.size : size].tobytes()
            arguments += (rest,) if has_data else tuple(rest.split(b"\0")[:names])
        if has_owner:
            arguments += (uid, gid)
        try:
            body = await getattr(self._handlers, handler)(inode, *arguments)
        except OSError as error:
            self._on_error(inode, error.errno or errno.EIO)
            self._respond(request_id, error=error.errno or errno.EIO)
        else:
            self._respond(request_id, body or b"")

    def _serve_without_handler(self, opcode: int, request_id: int) -> None:
        if opcode == _INIT:
            pages = MAX_WRITE_BYTES // BLOCK_BYTES
            self._respond(request_id, _SETTINGS.pack(*_VERSION, MAX_WRITE_BYTES, _FEATURES, MAX_WRITE_BYTES, 1, pages))
        elif opcode not in _WITHOUT_RESPONSE:
            self._respond(request_id, error=errno.ENOSYS)

    def _respond(self, request_id: int, body: bytes = b"", error: int = 0) -> None:
        try:
            os.write(self._device, _RESPONSE.pack(_RESPONSE.size + len(body), -error, request_id) + body)
        except FileNotFoundError:  # the request has been aborted
            return


def encode_attributes(inode: Inode, node: Node, links: int, *, as_entry: bool = False) -> bytes:
    """Encodes the response to getattr, or with `as_entry` to a request that looks up or creates a name."""
    seconds, nanoseconds = divmod(node.mtime_ns, 10**9)
    times = [seconds] * 3 + [nanoseconds] * 3
    sectors = node.allocated.size_bytes // 512
    prefix = _ENTRY.pack(inode, ATTRIBUTE_TIMEOUT_S) if as_entry else _ATTRIBUTE_TIMEOUT
    return prefix + _ATTRIBUTES.pack(
        inode, node.size, sectors, *times, node.mode, links, node.uid, node.gid, BLOCK_BYTES
    )


def encode_listing(entries: Sequence[tuple[bytes, Inode, int]], start: int, max_bytes: int) -> bytes:
    """Encodes as many entries as fit, from the position `start`. Each has a name, an inode and a mode."""
    listing = bytearray()
    for following, (name, inode, mode) in enumerate(entries[start:], start + 1):
        entry = _DIRECTORY_ENTRY.pack(inode, following, len(name), mode >> 12) + name + bytes(-len(name) % 8)
        if len(listing) + len(entry) > max_bytes:
            break
        listing += entry
    return bytes(listing)
