"""Outbound connections to peers.

Each direction has its own TCP connection, and only the dialing node sends on it. A one-way partition that filters by
destination port therefore affects only one direction; on a shared connection, missing ACKs would stall both. Dial
timeouts are short, and TCP_USER_TIMEOUT closes a connection whose data goes unacknowledged, so messages queued during a
partition are lost instead of arriving long after it heals. Messages that cannot be sent now are dropped, and Raft
retransmits them.
"""

from __future__ import annotations

import asyncio
import logging
import socket
from collections.abc import Sequence
from typing import Final, cast

from .config import Address
from .frames import greeting
from .safe_write import write

DIAL_TIMEOUT_S: Final = 0.5
REDIAL_DELAY_S: Final = 0.1
USER_TIMEOUT_S: Final = 1.5
MAX_QUEUED_BYTES: Final = 8 << 20
"""The limit on data queued in this process, in addition to the kernel's socket buffer."""

log = logging.getLogger("peers")


class PeerLink(asyncio.Protocol):
    """An outbound connection to one peer that reconnects automatically."""

    def __init__(self, node: str, peer: str, address: Address) -> None:
        self._greeting = greeting(node)
        self._peer = peer
        self._address = address
        self._transport: asyncio.Transport | None = None
        self._lost: asyncio.Event = asyncio.Event()
        self._reported = False

    def send(self, frames: Sequence[bytes]) -> None:
        """Sends the frames, or drops them if the peer is disconnected or too far behind."""
        transport = self._transport
        if transport is not None and transport.get_write_buffer_size() <= MAX_QUEUED_BYTES:
            write(transport, b"".join(frames))

    async def run(self) -> None:
        """Reconnects until cancelled."""
        try:
            while True:
                await self._dial()
                await asyncio.sleep(REDIAL_DELAY_S)
        finally:
            if self._transport is not None:
                self._transport.abort()

    async def _dial(self) -> None:
        """Connects and waits until the connection is lost."""
        self._lost.clear()
        loop = asyncio.get_running_loop()
        try:
            async with asyncio.timeout(DIAL_TIMEOUT_S):
                await loop.create_connection(lambda: self, self._address.host, self._address.port)
        except OSError as error:
            self._report(error)
        else:
            await self._lost.wait()

    def _report(self, error: Exception | None) -> None:
        """Logs the error once per outage."""
        if not self._reported:
            log.info("no link to %s (%s:%d): %s", self._peer, *self._address, error or "closed by the peer")
        self._reported = True

    # asyncio.Protocol

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        transport = cast(asyncio.Transport, transport)
        sock: socket.socket = transport.get_extra_info("socket")
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, round(USER_TIMEOUT_S * 1000))
        write(transport, self._greeting)
        self._transport = transport
        self._reported = False
        log.info("link to %s (%s:%d) is up", self._peer, *self._address)

    def connection_lost(self, error: Exception | None) -> None:
        self._transport = None
        self._report(error)
        self._lost.set()
