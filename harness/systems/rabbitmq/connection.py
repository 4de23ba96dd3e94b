"""A minimal AMQP 0-9-1 client with one channel and publisher confirms. pamqp only encodes and decodes frames.

A port may accept connections for a dead node, so a connection is only used once its channel is open.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, TypeVar

from pamqp.body import ContentBody
from pamqp.commands import Basic, Channel, Confirm, Connection, Queue
from pamqp.constants import FRAME_HEADER_SIZE
from pamqp.exceptions import CLASS_MAPPING, UnmarshalingException
from pamqp.frame import FrameTypes, frame_parts, marshal, unmarshal
from pamqp.header import ContentHeader, ProtocolHeader
from pamqp.heartbeat import Heartbeat

from raftstorm.harness.systems.request_guard import MALFORMED as MALFORMED
from raftstorm.harness.systems.request_guard import failure_reason
from raftstorm.harness.world import Connection as Stream
from raftstorm.harness.world import Disconnected, World
from raftstorm.harness.world.handshake_errors import handshake

F = TypeVar("F")

USER: Final = "guest"
"""RabbitMQ's default user name, which is also its password."""
CHANNEL: Final = 1
PERSISTENT: Final = 2
CAPABILITIES: Final = {"publisher_confirms": True, "basic.nack": True}

DROPPED: Final[Mapping[type, str]] = {
    Basic.Return: "no-such-queue",
    Basic.Nack: "no-leader",
}
"""The responses that mean a published message was dropped for good."""


class RabbitConnection:
    def __init__(self, stream: Stream) -> None:
        self._stream = stream
        self._received = b""
        self.version = ""

    async def log_in(self) -> None:
        """Logs in, opens the channel and enables confirms. Raises Disconnected."""
        self._stream.send(ProtocolHeader().marshal())
        started = await self.receive(Connection.Start)
        self.version = str((started.server_properties or {}).get("version"))
        self._send(0, Connection.StartOk({"capabilities": CAPABILITIES}, response=f"\0{USER}\0{USER}"))
        tuned = await self.receive(Connection.Tune)
        # Heartbeats are unnecessary, since an abandoned client closes its connection.
        self._send(0, Connection.TuneOk(tuned.channel_max, tuned.frame_max, 0), Connection.Open())
        await self.receive(Connection.OpenOk)
        await self.request(Channel.Open(), Channel.OpenOk)
        await self.request(Confirm.Select(), Confirm.SelectOk)

    async def declare(self, queue: str, members: int) -> None:
        """Creates the quorum queue unless it exists. Raises Disconnected."""
        arguments = {"x-queue-type": "quorum", "x-quorum-initial-group-size": members}
        await self.request(Queue.Declare(queue=queue, durable=True, arguments=arguments), Queue.DeclareOk)

    async def publish(self, queue: str, body: bytes) -> type:
        """Publishes a message.

        Returns Basic.Ack once a majority has stored it, or Basic.Return or Basic.Nack if it was dropped."""
        # Without `mandatory`, RabbitMQ acknowledges messages that it discards for lack of a queue.
        publish = Basic.Publish(routing_key=queue, mandatory=True)
        properties = Basic.Properties(delivery_mode=PERSISTENT)
        self.send(publish, ContentHeader(body_size=len(body), properties=properties), ContentBody(body))
        response = await self.receive(Basic.Ack, Basic.Nack, Basic.Return)
        if isinstance(response, Basic.Return):
            await self._body()
            await self.receive(Basic.Ack)
        return type(response)

    async def get(self, queue: str) -> tuple[int, bytes] | None:
        """Returns a delivery tag and body, or None. Unacknowledged messages are requeued when the connection closes."""
        response = await self.request(Basic.Get(queue=queue), Basic.GetOk, Basic.GetEmpty)
        return (response.delivery_tag, await self._body()) if isinstance(response, Basic.GetOk) else None

    async def request(self, frame: FrameTypes, *response_types: type[F]) -> F:
        """Sends a frame and returns the response, which must have one of the given types."""
        self.send(frame)
        return await self.receive(*response_types)

    def send(self, *frames: FrameTypes) -> None:
        """Sends frames on the channel. Raises Disconnected only if nothing was sent."""
        self._send(CHANNEL, *frames)

    async def receive(self, *types: type[F]) -> F:
        """Returns the next frame. Raises Disconnected if it has none of the given types."""
        while isinstance(frame := await self._frame(), Heartbeat):
            pass
        if isinstance(frame, types):
            return frame
        raise close_error(frame) if isinstance(frame, Channel.Close | Connection.Close) else Closed(MALFORMED)

    def close(self) -> None:
        self._stream.close()

    def _send(self, channel: int, *frames: FrameTypes) -> None:
        self._stream.send(b"".join(marshal(frame, channel) for frame in frames))

    async def _body(self) -> bytes:
        size = (await self.receive(ContentHeader)).body_size
        body = b""
        while len(body) < size:
            body += (await self.receive(ContentBody)).value
        return body

    async def _frame(self) -> FrameTypes:
        """Reads one frame: a header with the length, the payload and an end byte."""
        while len(self._received) < FRAME_HEADER_SIZE + (frame_parts(self._received)[2] or 0) + 1:
            self._received += await self._stream.receive_some()
        try:
            length, _, frame = unmarshal(self._received)
        except UnmarshalingException:
            raise Closed(MALFORMED) from None
        self._received = self._received[length:]
        return frame


async def dial(world: World, host: str, port: int, *, timeout_s: float) -> RabbitConnection:
    """Connects and opens a channel. Raises Unreachable. `timeout_s` limits only the TCP handshake."""
    connection = RabbitConnection(await world.connect(host, port, timeout_s=timeout_s))
    with handshake(connection):
        await connection.log_in()
    return connection


# Classifies RabbitMQ's failures as definite or indeterminate.
#
# The channel returns a message if the queue does not exist, and rejects it if it cannot register with the queue's
# leader (`enqueue` in rabbit_fifo_client.erl). Both happen before anything is stored. Afterwards it resends the message
# to each new leader, so a timeout or a closed channel is indeterminate.
#
# A dequeue is never indeterminate: a message stays in the queue until the client has received and acknowledged it.


class Closed(Disconnected):
    """The server closed the channel or connection, or sent an invalid frame. `str(error)` is the reason."""


def close_error(closing: Channel.Close | Connection.Close) -> Closed:
    known = CLASS_MAPPING.get(closing.reply_code)
    return Closed(str(getattr(known, "name", closing.reply_code)).lower())


def reason(error: Exception, *, greeted: bool) -> str:
    """Returns the name under which the history records a failure. `greeted` is True if the channel had been opened."""
    return str(error) if isinstance(error, Closed) else failure_reason(error, greeted)
