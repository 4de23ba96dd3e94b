"""Writing to a just-closed connection, on a transport that behaves like uvloop's."""

from __future__ import annotations

import asyncio

import pytest

from raftstorm.node_image.runtime.safe_write import write


class Handle(asyncio.WriteTransport):
    """A transport whose handle may be `closed` before it reports `closing`."""

    def __init__(self, closed: bool, closing: bool) -> None:
        super().__init__()
        self._closed = closed
        self._closing = closing
        self.written = b""

    def is_closing(self) -> bool:
        return self._closing

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if self._closed:
            raise RuntimeError("unable to perform operation on <TCPTransport closed=True>; the handler is closed")
        self.written += bytes(data)


@pytest.mark.parametrize(
    ("closed", "closing", "written"), [(False, False, b"x"), (False, True, b""), (True, True, b""), (True, False, b"")]
)
def test_write_to_a_closed_connection_is_dropped(closed: bool, closing: bool, written: bytes) -> None:
    handle = Handle(closed, closing)
    write(handle, b"x")
    assert handle.written == written
