"""Queue operations on RabbitMQ. Messages are acknowledged after receipt, so delivery is at least once.

A drain must know that no message is left, whether ready or delivered but unacknowledged. RabbitMQ counts each
unacknowledged get as a consumer, but reports 0 for both counts when the leader is unreachable. A drain therefore
publishes a null marker first, and ends when no message is ready and the consumer count equals the messages it holds.
"""

from __future__ import annotations

from collections.abc import Coroutine
from typing import Any, Final, TypeVar

import msgspec
from pamqp.commands import Basic, Queue

from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import Definite, Response
from raftstorm.harness.systems.rabbitmq import connection as errors
from raftstorm.harness.systems.rabbitmq.connection import RabbitConnection, dial
from raftstorm.harness.systems.request_guard import RequestGuard
from raftstorm.harness.world import World

T = TypeVar("T")

POLL_INTERVAL_S: Final = 0.05


class RabbitSession:
    """A RabbitMQ session that implements `Queues`.

    Calls must not overlap. `members` is the number of replicas per queue."""

    def __init__(self, world: World, node: Node, *, timeout_s: float, session: str, members: int) -> None:
        self.session = session
        self._world = world
        self._node = node
        self._timeout_s = timeout_s
        self._members = members
        self._connection: RabbitConnection | None = None
        self._declared: set[str] = set()
        """The queues already declared on this connection."""
        self._guard = RequestGuard(world, self.close, self._reason)

    async def enqueue(self, key: str, element: Any) -> Response:
        await self._call(self._enqueue(key, element))
        return Response(value=element)

    async def dequeue(self, key: str) -> Response:
        return Response(value=await self._call(self._dequeue(key)))

    async def drain(self, key: str) -> Response:
        return Response(value=await self._call(self._drain(key)))

    def close(self) -> None:
        connection, self._connection = self._connection, None
        self._declared.clear()
        if connection is not None:
            connection.close()

    async def _call(self, work: Coroutine[Any, Any, T]) -> T:
        return await self._guard.run(work, self._timeout_s)

    def _reason(self, error: Exception, sent: bool) -> str:
        return errors.reason(error, greeted=self._connection is not None)

    async def _enqueue(self, key: str, element: Any) -> None:
        connection = await self._with_queue(key)
        self._guard.sent = True
        await _put(connection, key, element)

    async def _dequeue(self, key: str) -> Any:
        connection = await self._with_queue(key)
        if (found := await connection.get(key)) is None:
            return None
        tag, body = found
        connection.send(Basic.Ack(tag))
        return _element(body)

    async def _drain(self, key: str) -> list[Any]:
        connection = await self._with_queue(key)
        await _put(connection, key, None)
        tag, elements = 0, []
        while True:
            while found := await connection.get(key):
                tag, body = found
                elements.append(_element(body))
            counts = await connection.request(Queue.Declare(queue=key, passive=True), Queue.DeclareOk)
            if (counts.message_count, counts.consumer_count) == (0, len(elements)):
                break
            await self._world.sleep(POLL_INTERVAL_S)
        connection.send(Basic.Ack(tag, multiple=True))
        return [element for element in elements if element is not None]

    async def _with_queue(self, key: str) -> RabbitConnection:
        """Returns a connection on which the queue has been declared. Raises Unreachable or Disconnected."""
        if self._connection is None:
            self._connection = await dial(self._world, self._node.host, self._node.port, timeout_s=self._timeout_s)
        if key not in self._declared:
            await self._connection.declare(key, self._members)
            self._declared.add(key)
        return self._connection


async def _put(connection: RabbitConnection, key: str, element: Any) -> None:
    """Publishes an element. Raises Definite if it was dropped, or Disconnected."""
    response = await connection.publish(key, msgspec.json.encode(element))
    if response in errors.DROPPED:
        raise Definite(errors.DROPPED[response])


def _element(body: bytes) -> Any:
    """Decodes a message body. Raises Disconnected if it is malformed."""
    try:
        return msgspec.json.decode(body)
    except msgspec.MsgspecError:
        raise errors.Closed(errors.MALFORMED) from None
