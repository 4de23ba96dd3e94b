"""A connection to a bundled node: a hello, then overlapping requests whose responses are matched by id.

If the connection breaks or receives malformed data, all pending requests fail with Disconnected.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

import msgspec

from raftstorm.harness.plugins.system import Definite, Indefinite, Refused
from raftstorm.harness.systems.request_guard import BROKEN as BROKEN
from raftstorm.harness.systems.request_guard import MALFORMED as MALFORMED
from raftstorm.harness.systems.request_guard import NO_HELLO as NO_HELLO
from raftstorm.harness.systems.request_guard import REFUSED as REFUSED
from raftstorm.harness.systems.request_guard import TIMEOUT as TIMEOUT
from raftstorm.harness.world import Connection, Disconnected, Future, Unreachable, World
from raftstorm.harness.world.handshake_errors import handshake

HELLO: Final = "raftstorm"

_decode: Final = msgspec.json.Decoder(dict[str, Any]).decode
_encode: Final = msgspec.json.Encoder().encode

BAD_REQUEST: Final = "bad-request"
"""The request is unknown or malformed."""

MAY_BE_DEFINITE: Final = {
    BAD_REQUEST: True,
    "no-leader": True,
    "not-leader": True,
    "transferring": True,
    "not-ready": True,
    "change-under-way": True,
    "not-caught-up": False,
    "not-transferred": False,
    "overwritten": True,
    "session-expired": True,
    "lease-expired": True,
    "read-not-confirmed": True,
    "unavailable": True,
    "leader-changed": True,
    "stale-sequence": False,
    "wrong-type": True,
    "out-of-range": True,
    "held": True,
    "not-held": True,
    "condition-failed": True,
}
"""Whether the node may mark each error as definite. For `unavailable` and `leader-changed` that depends on the request.
"""

REJECTED_BY_STATE: Final = frozenset({"wrong-type", "out-of-range", "held", "not-held", "condition-failed"})
"""Errors from commands that were committed but changed nothing."""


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


# Classifies the bundled node's errors (docs/internals/client-protocol.md).
#
# The node marks errors as definite, but it is the system under test, so this table must agree as well.


def classify_error(response: dict[str, Any]) -> Definite | Indefinite:
    """Converts an error response into an exception."""
    error = response.get("error")
    if not isinstance(error, str):
        return Indefinite(MALFORMED)
    if response.get("definite") is not True or not MAY_BE_DEFINITE.get(error, False):
        return Indefinite(error)
    return Refused(error) if error in REJECTED_BY_STATE else Definite(error)
