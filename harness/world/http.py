"""An HTTP/1.1 client over a world's connections, built on h11.

It sends one request at a time and never redirects, retries or reconnects. The caller therefore knows what was sent,
which decides whether an error is definite.
"""

from __future__ import annotations

from typing import Final, NamedTuple

import h11

from raftstorm.harness.world import Connection, Disconnected, World

CLOSED: Final = "connection-broken"
MALFORMED: Final = "malformed-answer"


class Reply(NamedTuple):
    status: int
    body: bytes


class HttpConnection:
    """Each response must be received completely before the next request.

    `alive` is False once the connection is known to be unusable.
    """

    def __init__(self, connection: Connection, host: str) -> None:
        self._connection = connection
        self._host = host
        self._protocol = h11.Connection(h11.CLIENT)
        self.alive = True

    def send(self, method: str, path: str, body: bytes = b"") -> None:
        """Sends a request. Raises Disconnected only if nothing was sent."""
        headers = [("Host", self._host), ("Content-Type", "application/json"), ("Content-Length", str(len(body)))]
        parts = (h11.Request(method=method, target=path, headers=headers), h11.Data(data=body), h11.EndOfMessage())
        self._connection.send(b"".join(self._protocol.send(part) or b"" for part in parts))

    async def receive(self) -> Reply:
        """Returns the complete response. Raises Disconnected."""
        status = await self.receive_status()
        parts = []
        while part := await self.receive_part():
            parts.append(part)
        return Reply(status, b"".join(parts))

    async def receive_status(self) -> int:
        """Returns the status code, after which `receive_part` reads the body. Raises Disconnected."""
        event = await self._next()
        while isinstance(event, h11.InformationalResponse):
            event = await self._next()
        if not isinstance(event, h11.Response):
            raise self._broken(MALFORMED)
        return event.status_code

    async def receive_part(self) -> bytes:
        """Returns the next chunk of the body, or b"" at its end. Raises Disconnected."""
        event = await self._next()
        if isinstance(event, h11.Data):
            return bytes(event.data)
        if not isinstance(event, h11.EndOfMessage):
            raise self._broken(MALFORMED)
        if self._protocol.our_state is h11.DONE and self._protocol.their_state is h11.DONE:
            self._protocol.start_next_cycle()
        else:
            self.close()
        return b""

    def close(self) -> None:
        self.alive = False
        self._connection.close()

    async def _next(self) -> object:
        try:
            while (event := self._protocol.next_event()) is h11.NEED_DATA:
                self._protocol.receive_data(await self._connection.receive_some())
        except h11.RemoteProtocolError:
            raise self._broken(MALFORMED) from None
        except Disconnected:
            raise self._broken(CLOSED) from None
        return event

    def _broken(self, reason: str) -> Disconnected:
        self.close()
        return Disconnected(reason)


async def connect_http(world: World, host: str, port: int, *, timeout_s: float) -> HttpConnection:
    """Opens an HTTP connection. Raises Unreachable."""
    return HttpConnection(await world.connect(host, port, timeout_s=timeout_s), f"{host}:{port}")
