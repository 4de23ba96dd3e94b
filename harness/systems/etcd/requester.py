"""Sends requests to one etcd node, each exactly once, and classifies their failures.

Nothing is sent until the node has reported its version, so earlier failures are definite. Afterwards only the errors
that errors.py lists as definite are.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from raftstorm.harness.plugins.node import Node
from raftstorm.harness.systems.etcd.connection import dial, receive_response, send_request
from raftstorm.harness.systems.etcd.wire import Message
from raftstorm.harness.systems.request_guard import RequestGuard, failure_reason
from raftstorm.harness.world import Disconnected, World
from raftstorm.harness.world.http import HttpConnection
from raftstorm.harness.world.sync import Lock


class SessionBase:
    """The state shared by the key, lock and watch mixins of `EtcdSession`."""

    def __init__(self, world: World, node: Node, *, timeout_s: float, session: str) -> None:
        self.session = session
        self._world = world
        self._node = node
        self._timeout_s = timeout_s
        self._requester = Requester(world, node, timeout_s=timeout_s)

    def close(self) -> None:
        self._requester.close()


class Requester:
    """Serialises requests over one connection, which is opened on demand and reopened after a failure."""

    def __init__(self, world: World, node: Node, *, timeout_s: float) -> None:
        self._world = world
        self._node = node
        self._timeout_s = timeout_s
        self._connection: HttpConnection | None = None
        self._lock = Lock(world)
        self._guard = RequestGuard(world, self.close, _reason)

    async def call(self, path: str, request: Mapping[str, Any] | None, *, timeout_s: float | None = None) -> Message:
        """POSTs the request, or GETs the path if it is None.

        Raises Definite (no effect) or Indefinite (unknown outcome)."""
        async with self._lock:
            return await self._guard.run(
                self._exchange(path, request), self._timeout_s if timeout_s is None else timeout_s
            )

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    async def _exchange(self, path: str, request: Mapping[str, Any] | None) -> Message:
        connection = await self._send(path, request)
        self._guard.sent = True
        return await receive_response(connection)

    async def _send(self, path: str, request: Mapping[str, Any] | None) -> HttpConnection:
        """Sends a request over the open connection, or reconnects first if the connection is known to be broken."""
        if self._connection is not None and self._connection.alive:
            try:
                send_request(self._connection, path, request)
                return self._connection
            except Disconnected:
                self.close()
        self._connection = await dial(self._world, self._node.host, self._node.port, timeout_s=self._timeout_s)
        send_request(self._connection, path, request)
        return self._connection


def _reason(error: Exception, sent: bool) -> str:
    return str(error) if sent and isinstance(error, Disconnected) else failure_reason(error, sent)
