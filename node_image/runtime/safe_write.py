"""Writes to a connection that may have just been closed.

asyncio drops data written to a closed transport, but uvloop raises RuntimeError as soon as the handle is closed, one
loop iteration before `connection_lost`. Losing that data is normal and must not crash the node.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress


def write(transport: asyncio.WriteTransport, data: bytes) -> None:
    """Writes data to a connection, or silently drops the data if the connection is closed."""
    if not transport.is_closing():
        with suppress(RuntimeError):
            transport.write(data)
