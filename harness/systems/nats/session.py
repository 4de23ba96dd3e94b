"""A session with one NATS server.

All messages of a run are in one stream, and the index of an answer is a message's place in it. What belongs to one key
has a subject of its own. The stream's leader answers linearizable reads, from what it has applied; stale ones are
answered by any replica.

Keys and their values are messages too: the last one on a key's subject is its value, and a compare-and-set publishes on
the condition that the last one is still the one that was read.
"""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Coroutine, Mapping
from typing import Any, Final, TypeVar

import msgspec

from raftstorm.harness.node import Node
from raftstorm.harness.request_guard import RequestGuard
from raftstorm.harness.system import Answer, Definite, Indefinite
from raftstorm.harness.systems.nats import errors
from raftstorm.harness.systems.nats.connection import NO_RESPONDERS, Message, NatsConnection, dial
from raftstorm.harness.systems.nats.errors import ApiError, decoded, refusal
from raftstorm.harness.world import World

T = TypeVar("T")

STREAM: Final = "raftstorm"
USER: Final = "client"
LINEARIZABLE: Final = "linearizable"
STALE: Final = "stale"
REMEMBERED_NS: Final = 3_600 * 10**9
"""For how long the stream knows a message by its id."""
CREATE_AGAIN_S: Final = 0.2
END_OF_BATCH: Final = 204
NOT_FOUND: Final = 404
AT_ONCE: Final = 500
"""Messages in one answer to a stale read. (Servers before 2.11 give one.)"""


class Acknowledgement(msgspec.Struct, frozen=True):
    seq: int = 0
    error: ApiError | None = None


class Stored(msgspec.Struct, frozen=True):
    seq: int
    data: str = ""


class Found(msgspec.Struct, frozen=True):
    message: Stored | None = None
    error: ApiError | None = None


class Created(msgspec.Struct, frozen=True):
    config: dict[str, Any] | None = None
    error: ApiError | None = None


class NatsSession:
    """A `KeyValue`, with `Streams`. One call at a time."""

    def __init__(self, world: World, node: Node, *, timeout_s: float, session: str, replicas: int) -> None:
        self.session = session
        self._world = world
        self._node = node
        self._timeout_s = timeout_s
        self._replicas = replicas
        self._connection: NatsConnection | None = None
        self._guard = RequestGuard(world, self.close)

    # Streams

    async def publish(self, key: str, message: Any, *, name: str | None = None) -> Answer:
        headers = {} if name is None else {"Nats-Msg-Id": name}
        index = await self._call(self._publish(f"log.{key}", message, headers))
        return Answer(value=message, log_index=index)

    async def published(self, key: str, *, mode: str, min_index: int = 0) -> Answer:
        stored = await self._call(self._all(f"log.{key}", mode))
        return Answer(value=[value for _, value in stored], log_index=stored[-1][0] if stored else None)

    # Keys

    async def read(self, key: str, *, mode: str, min_index: int = 0) -> Answer:
        index, value = await self._call(self._last(f"key.{key}", mode))
        return Answer(value=value, log_index=index or None)

    async def write(self, key: str, value: Any) -> Answer:
        return Answer(value=value, log_index=await self._call(self._publish(f"key.{key}", value, {})))

    async def cas(self, key: str, expected: Any, new: Any) -> Answer:
        index, value = await self._call(self._last(f"key.{key}", LINEARIZABLE))
        if value != expected:
            return Answer(value=value, matched=False)
        condition = {"Nats-Expected-Last-Subject-Sequence": str(index)}
        return Answer(value=new, log_index=await self._call(self._publish(f"key.{key}", new, condition)))

    def close(self) -> None:
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.close()

    async def _call(self, work: Coroutine[Any, Any, T]) -> T:
        return await self._guard.run(work, self._timeout_s)

    # One question at a time

    async def _publish(self, subject: str, message: Any, headers: Mapping[str, str]) -> int:
        """The message's place in the stream. Raises Definite, Indefinite."""
        connection = await self._connected()
        connection.ask(subject, msgspec.json.encode(message), headers)
        self._guard.sent = True
        told = decoded(_taken(await connection.answer()).body, Acknowledgement)
        if told.error is not None:
            raise refusal(told.error)
        return int(told.seq)

    async def _last(self, subject: str, mode: str) -> tuple[int, Any]:
        """Place and value of the last message; 0 and None if there is none."""
        if mode == STALE:
            found = await self._direct({"last_by_subj": subject})
            return found[-1] if found else (0, None)
        return await self._from_leader({"last_by_subj": subject}) or (0, None)

    async def _all(self, subject: str, mode: str) -> list[tuple[int, Any]]:
        """From the first on. Answers are asked for until there are no more."""
        found: list[tuple[int, Any]] = []
        while True:
            after = {"seq": found[-1][0] + 1 if found else 1, "next_by_subj": subject}
            if mode == STALE:
                more = await self._direct({**after, "batch": AT_ONCE})
            else:
                one = await self._from_leader(after)
                more = [] if one is None else [one]
            if not more:
                return found
            found += more

    async def _from_leader(self, which: Mapping[str, Any]) -> tuple[int, Any] | None:
        connection = await self._connected()
        connection.ask(f"$JS.API.STREAM.MSG.GET.{STREAM}", msgspec.json.encode(which))
        told = decoded(_taken(await connection.answer()).body, Found)
        if told.error is not None and told.error.err_code != errors.NO_SUCH_MESSAGE:
            raise refusal(told.error)
        if told.error is not None:
            return None
        if told.message is None:
            raise Indefinite(errors.MALFORMED)
        return told.message.seq, decoded(b64decode(told.message.data), Any)

    async def _direct(self, which: Mapping[str, Any]) -> list[tuple[int, Any]]:
        """From any replica: one message, or several up to an answer with a status."""
        connection = await self._connected()
        connection.ask(f"$JS.API.DIRECT.GET.{STREAM}", msgspec.json.encode(which))
        found = []
        while (message := _taken(await connection.answer())).status is None:
            found.append((_sequence(message), decoded(message.body, Any)))
            if "Nats-Num-Pending" not in message.headers:
                return found
        if message.status not in (END_OF_BATCH, NOT_FOUND):
            raise Definite(f"direct-get-status-{message.status}")
        return found

    async def _connected(self) -> NatsConnection:
        """To a server from which the stream can be reached. Raises Unreachable, Disconnected."""
        if self._connection is None:
            self._connection = await dial(
                self._world, self._node.host, self._node.port, USER, timeout_s=self._timeout_s
            )
            await self._find_stream(self._connection)
        return self._connection

    async def _find_stream(self, connection: NatsConnection) -> None:
        """Makes the stream if there is none: a cluster that has just started takes a few seconds until it can."""
        while True:
            connection.ask(f"$JS.API.STREAM.INFO.{STREAM}", b"")
            told = _created(await connection.answer())
            if told.error is not None and told.error.err_code == errors.NO_SUCH_STREAM:
                connection.ask(f"$JS.API.STREAM.CREATE.{STREAM}", msgspec.json.encode(stream(self._replicas)))
                told = _created(await connection.answer())
            if told.config is not None:
                return
            await self._world.sleep(CREATE_AGAIN_S)


def stream(replicas: int) -> dict[str, Any]:
    """The configuration of the one stream."""
    return {
        "name": STREAM,
        "subjects": ["log.>", "key.>"],
        "storage": "file",
        "num_replicas": replicas,
        "allow_direct": True,
        "duplicate_window": REMEMBERED_NS,
    }


def _taken(message: Message) -> Message:
    """Raises Definite if nobody has taken the question."""
    if message.status == NO_RESPONDERS:
        raise Definite(errors.NO_RESPONDERS)
    return message


def _created(message: Message) -> Created:
    if message.status is not None:
        return Created()
    told: Created = decoded(message.body, Created)
    return told


def _sequence(message: Message) -> int:
    try:
        return int(message.headers["Nats-Sequence"])
    except (KeyError, ValueError):
        raise Indefinite(errors.MALFORMED) from None
