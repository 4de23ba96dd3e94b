"""A connection to a bundled node: a hello, then overlapping requests whose responses are matched by id.

If the connection breaks or receives malformed data, all pending requests fail with Disconnected.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

import msgspec

from raftstorm.harness.systems.raft.errors import BROKEN, MALFORMED
from raftstorm.harness.world import Connection, Disconnected, Future, Unreachable, World
from raftstorm.harness.world.handshake_errors import handshake

HELLO: Final = "raftstorm"

_decode: Final = msgspec.json.Decoder(dict[str, Any]).decode
_encode: Final = msgspec.json.Encoder().encode


class RaftConnection:
    """An open connection. `applied` is the log index from the node's hello."""

    def __init__(self, world: World, connection: Connection, applied: int) -> None:
        self.applied = applied
        self.alive = True
        self._world = world
        self._connection = connection
        self._waiting: dict[int, Future[dict[str, Any]]] = {}
        self._last_id = 0
        world.spawn(self._listen(), name="connection")

    def send_request(self, request: Mapping[str, Any]) -> Future[dict[str, Any]]:
        """Sends a request and returns a future for its response. Raises Disconnected only if nothing was sent."""
        self._last_id += 1
        self._connection.send(_encode({"id": self._last_id, **request}) + b"\n")
        future: Future[dict[str, Any]] = self._world.future()
        self._waiting[self._last_id] = future
        return future

    def close(self) -> None:
        self._connection.close()
        self._fail_pending(BROKEN)

    async def _listen(self) -> None:
        reason = BROKEN
        try:
            while True:
                self._deliver(_decode(await self._connection.receive()))
        except Disconnected:
            pass
        except msgspec.DecodeError:
            reason = MALFORMED
        self._connection.close()
        self._fail_pending(reason)

    def _deliver(self, response: dict[str, Any]) -> None:
        """Delivers a response to its request, ignoring unknown ids."""
        future = self._waiting.pop(response.get("id"), None)  # type: ignore[arg-type]
        if future is not None:
            future.set_result(response)

    def _fail_pending(self, reason: str) -> None:
        self.alive = False
        waiting, self._waiting = self._waiting, {}
        for future in waiting.values():
            future.set_exception(Disconnected(reason))


async def dial(world: World, host: str, port: int, *, timeout_s: float) -> RaftConnection:
    """Connects and waits for the node's hello. Raises Unreachable. `timeout_s` limits only the TCP handshake."""
    connection = await world.connect(host, port, timeout_s=timeout_s)
    with handshake(connection, msgspec.DecodeError, TypeError, ValueError):
        hello = _decode(await connection.receive())
        if hello.get("hello") != HELLO:
            raise Unreachable(f"the server at {host}:{port} is not a node: {hello!r}")
        applied = int(hello.get("applied", 0))
    return RaftConnection(world, connection, applied)
