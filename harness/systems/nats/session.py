"""Stream and register operations on NATS JetStream.

All messages go to one stream, with one subject per key, and the log index is the sequence number. The stream leader
serves linearizable reads from its local state; any replica serves stale reads.

A register's value is the last message on its subject. Compare-and-set publishes on the condition that this message is
still the last.
"""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Coroutine, Mapping
from typing import Any, Final, TypeVar

import msgspec

from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import Definite, Indefinite, Response
from raftstorm.harness.systems.nats import errors
from raftstorm.harness.systems.nats.connection import NO_RESPONDERS, Message, NatsConnection, dial
from raftstorm.harness.systems.nats.errors import ApiError, classify_error, decode
from raftstorm.harness.systems.request_guard import RequestGuard
from raftstorm.harness.world import World

T = TypeVar("T")

STREAM: Final = "raftstorm"
USER: Final = "client"
LINEARIZABLE: Final = "linearizable"
STALE: Final = "stale"
DUPLICATE_WINDOW_NS: Final = 3_600 * 10**9
CREATE_RETRY_INTERVAL_S: Final = 0.2
END_OF_BATCH: Final = 204
NOT_FOUND: Final = 404
BATCH_SIZE: Final = 500
"""The batch size of stale reads. Servers before 2.11 return one message per request."""


class Acknowledgement(msgspec.Struct, frozen=True):
    seq: int = 0
    error: ApiError | None = None


class StoredMessage(msgspec.Struct, frozen=True):
    seq: int
    data: str = ""


class GetResponse(msgspec.Struct, frozen=True):
    message: StoredMessage | None = None
    error: ApiError | None = None


class StreamInfo(msgspec.Struct, frozen=True):
    config: dict[str, Any] | None = None
    error: ApiError | None = None


class NatsSession:
    """A NATS session that implements `Registers`, and `Streams` with offsets. Calls must not overlap."""

    def __init__(self, world: World, node: Node, *, timeout_s: float, session: str, replicas: int) -> None:
        self.session = session
        self._world = world
        self._node = node
        self._timeout_s = timeout_s
        self._replicas = replicas
        self._connection: NatsConnection | None = None
        self._guard = RequestGuard(world, self.close)

    # Streams

    async def publish(self, key: str, message: Any, *, name: str | None = None) -> Response:
        headers = {} if name is None else {"Nats-Msg-Id": name}
        index = await self._call(self._publish(f"log.{key}", message, headers))
        return Response(value=message, log_index=index)

    async def published(self, key: str, *, mode: str, min_index: int = 0) -> Response:
        stored = await self._call(self._all(f"log.{key}", mode))
        return Response(value=[value for _, value in stored], log_index=stored[-1][0] if stored else None)

    async def poll(self, key: str, offset: int, *, mode: str) -> Response:
        return Response(value=[list(record) for record in await self._call(self._all(f"log.{key}", mode, offset))])

    async def commit_offset(self, key: str, offset: int) -> Response:
        await self._call(self._publish(f"log.{key}.commits", offset, {}))
        return Response()

    async def committed_offset(self, key: str) -> Response:
        """Commits form a log of their own. A deposed leader may serve it, so the read must include a new marker."""
        marker = await self._call(self._publish(f"log.{key}.commits", None, {}))
        commits = await self._call(self._all(f"log.{key}.commits", LINEARIZABLE))
        if (marker, None) not in commits:
            raise Definite("stale-leader")
        return Response(value=max((offset for _, offset in commits if offset is not None), default=None))

    # Keys

    async def read(self, key: str, *, mode: str, min_index: int = 0) -> Response:
        index, value = await self._call(self._last(f"key.{key}", mode))
        return Response(value=value, log_index=index or None)

    async def write(self, key: str, value: Any) -> Response:
        return Response(value=value, log_index=await self._call(self._publish(f"key.{key}", value, {})))

    async def cas(self, key: str, expected: Any, new: Any) -> Response:
        index, value = await self._call(self._last(f"key.{key}", LINEARIZABLE))
        if value != expected:
            return Response(value=value, matched=False)
        condition = {"Nats-Expected-Last-Subject-Sequence": str(index)}
        return Response(value=new, log_index=await self._call(self._publish(f"key.{key}", new, condition)))

    def close(self) -> None:
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.close()

    async def _call(self, work: Coroutine[Any, Any, T]) -> T:
        return await self._guard.run(work, self._timeout_s)

    # Requests

    async def _publish(self, subject: str, message: Any, headers: Mapping[str, str]) -> int:
        """Publishes a message and returns its sequence number.

        Raises Definite (no effect) or Indefinite (unknown outcome)."""
        connection = await self._connected()
        connection.send_request(subject, msgspec.json.encode(message), headers)
        self._guard.sent = True
        response = decode(_require_responder(await connection.receive_reply()).body, Acknowledgement)
        if response.error is not None:
            raise classify_error(response.error)
        return int(response.seq)

    async def _last(self, subject: str, mode: str) -> tuple[int, Any]:
        """Returns the sequence number and value of the last message, or (0, None)."""
        if mode == STALE:
            found = await self._direct({"last_by_subj": subject})
            return found[-1] if found else (0, None)
        return await self._from_leader({"last_by_subj": subject}) or (0, None)

    async def _all(self, subject: str, mode: str, start: int = 1) -> list[tuple[int, Any]]:
        """Fetches all messages on a subject from the sequence number `start`, oldest first."""
        found: list[tuple[int, Any]] = []
        while True:
            after = {"seq": found[-1][0] + 1 if found else max(start, 1), "next_by_subj": subject}
            if mode == STALE:
                more = await self._direct({**after, "batch": BATCH_SIZE})
            else:
                message = await self._from_leader(after)
                more = [] if message is None else [message]
            if not more:
                return found
            found += more

    async def _from_leader(self, query: Mapping[str, Any]) -> tuple[int, Any] | None:
        connection = await self._connected()
        connection.send_request(f"$JS.API.STREAM.MSG.GET.{STREAM}", msgspec.json.encode(query))
        response = decode(_require_responder(await connection.receive_reply()).body, GetResponse)
        if response.error is not None and response.error.err_code != errors.NO_SUCH_MESSAGE:
            raise classify_error(response.error)
        if response.error is not None:
            return None
        if response.message is None:
            raise Indefinite(errors.MALFORMED)
        return response.message.seq, decode(b64decode(response.message.data), Any)

    async def _direct(self, query: Mapping[str, Any]) -> list[tuple[int, Any]]:
        """Fetches one message, or a batch that ends with a status, from any replica."""
        connection = await self._connected()
        connection.send_request(f"$JS.API.DIRECT.GET.{STREAM}", msgspec.json.encode(query))
        found = []
        while (message := _require_responder(await connection.receive_reply())).status is None:
            found.append((_sequence(message), decode(message.body, Any)))
            if "Nats-Num-Pending" not in message.headers:
                return found
        if message.status not in (END_OF_BATCH, NOT_FOUND):
            raise Definite(f"direct-get-status-{message.status}")
        return found

    async def _connected(self) -> NatsConnection:
        """Returns a connection through which the stream is reachable. Raises Unreachable or Disconnected."""
        if self._connection is None:
            self._connection = await dial(
                self._world, self._node.host, self._node.port, USER, timeout_s=self._timeout_s
            )
            await self._find_stream(self._connection)
        return self._connection

    async def _find_stream(self, connection: NatsConnection) -> None:
        """Waits for the stream, creating it if necessary. A new cluster needs a few seconds for that."""
        while True:
            connection.send_request(f"$JS.API.STREAM.INFO.{STREAM}", b"")
            response = _parse_stream_info(await connection.receive_reply())
            if response.error is not None and response.error.err_code == errors.NO_SUCH_STREAM:
                connection.send_request(
                    f"$JS.API.STREAM.CREATE.{STREAM}", msgspec.json.encode(stream_config(self._replicas))
                )
                response = _parse_stream_info(await connection.receive_reply())
            if response.config is not None:
                return
            await self._world.sleep(CREATE_RETRY_INTERVAL_S)


def stream_config(replicas: int) -> dict[str, Any]:
    return {
        "name": STREAM,
        "subjects": ["log.>", "key.>"],
        "storage": "file",
        "num_replicas": replicas,
        "allow_direct": True,
        "duplicate_window": DUPLICATE_WINDOW_NS,
    }


def _require_responder(message: Message) -> Message:
    """Returns the reply, or raises Definite if the request had no responder."""
    if message.status == NO_RESPONDERS:
        raise Definite(errors.NO_RESPONDERS)
    return message


def _parse_stream_info(message: Message) -> StreamInfo:
    if message.status is not None:
        return StreamInfo()
    response: StreamInfo = decode(message.body, StreamInfo)
    return response


def _sequence(message: Message) -> int:
    try:
        return int(message.headers["Nats-Sequence"])
    except (KeyError, ValueError):
        raise Indefinite(errors.MALFORMED) from None
