"""The kernel's protocol, with a socket in place of /dev/fuse."""

import errno
import os
import socket
import struct
from types import SimpleNamespace

import pytest

from raftstorm.node_image.disk import fuse
from raftstorm.node_image.disk.event_loop import EventLoop

LOOKUP, FORGET, SYMLINK, WRITE, FLUSH = 1, 2, 6, 16, 25


class Echo:
    async def lookup(self, folder, name):
        raise OSError(errno.ENOENT, "no such file")

    async def symlink(self, *arguments):
        return repr(arguments).encode()

    write = symlink


@pytest.fixture
def mount(monkeypatch):
    """Takes the result of mount(2), and returns the kernel's end of the device and the mount."""
    kernel, device = socket.socketpair(type=socket.SOCK_SEQPACKET | socket.SOCK_NONBLOCK)

    def mount(result):
        libc = SimpleNamespace(mount=lambda *_: result)
        with monkeypatch.context() as patch:
            patch.setattr(os, "open", lambda *_: device.fileno())
            patch.setattr(fuse.ctypes, "CDLL", lambda *_, **__: libc)
            return kernel, fuse.Mount(EventLoop(), Echo(), "/mnt/data", lambda inode, error: None)

    with kernel, device:
        yield mount


def test_a_failed_mount_names_its_path(mount):
    with pytest.raises(OSError, match="could not mount /mnt/data"):
        mount(-1)


@pytest.mark.parametrize(
    ("opcode", "body", "response"),
    [
        (SYMLINK, b"link\0target\0", (0, b"(5, b'link', b'target', 7, 8)")),
        (WRITE, struct.pack("=QQIIQII", 1, 2, 3, 0, 0, 4, 0) + b"a\0b", (0, b"(5, 1, 2, 0, 4, b'a\\x00b')")),
        (LOOKUP, b"name\0", (-errno.ENOENT, b"")),
        (FLUSH, b"", (-errno.ENOSYS, b"")),
        (FORGET, b"", None),
    ],
)
def test_a_request_reaches_its_handler_and_gets_at_most_one_response(mount, opcode, body, response):
    kernel, mounted = mount(0)
    kernel.send(struct.pack("=IIQQII8x", 0, opcode, 99, 5, 7, 8) + body)
    for _ in range(2):  # the second finds no request
        with pytest.raises(StopIteration):
            mounted._serve_request().send(None)
    if response is not None:
        error, text = response
        assert kernel.recv(999) == struct.pack("=IiQ", 16 + len(text), error, 99) + text
    with pytest.raises(BlockingIOError):
        kernel.recv(999)


@pytest.mark.parametrize(("start", "max_bytes", "names"), [(0, 999, [b"a", b"b"]), (1, 999, [b"b"]), (0, 63, [b"a"])])
def test_a_listing_has_as_many_entries_as_fit(start, max_bytes, names):
    listing = fuse.encode_listing([(b"a", 2, 0), (b"b", 3, 0)], start, max_bytes)
    assert [name for *_, name in struct.iter_unpack("=QQII1s7x", listing)] == names
