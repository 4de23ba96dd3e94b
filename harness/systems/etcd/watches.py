"""Watch operations on top of etcd's streaming watch API.

A stream stays open between calls. It is reopened if it broke or a call does not continue from its last revision. Events
received before a stream broke are still returned. etcd cancels a stream whose next revision has been compacted; that
becomes an event without a key, after which the watch resumes at the oldest revision that is left.
"""

from __future__ import annotations

from contextlib import closing
from typing import Any, Final

from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import Definite, Indefinite, Response
from raftstorm.harness.systems.etcd import wire
from raftstorm.harness.systems.etcd.connection import OK, decode, dial, send_request
from raftstorm.harness.systems.etcd.errors import MALFORMED, NO_HELLO, NOT_CAUGHT_UP, REFUSED, classify_error
from raftstorm.harness.systems.etcd.key_operations import PUT, RANGE
from raftstorm.harness.systems.etcd.requester import SessionBase
from raftstorm.harness.world import Disconnected, Unreachable, World
from raftstorm.harness.world.http import HttpConnection

WATCH: Final = "/v3/watch"
LINGER_S: Final = 0.05
"""How long to wait after an event for further ones."""
MAX_EVENTS: Final = 100
"""The approximate limit on events per response."""
DELETED: Final = "DELETE"
BOOKMARK: Final = "~bookmark"
"""`watch_to_newest` writes this key under its prefix and watches until that write arrives. It could not otherwise know
where to stop, because no request returns the revision of a final delete. Events of this key are not reported."""

WatchEvent = tuple[int, str | None, Any]
"""The revision, key and value. For a compaction, the key is None and the revision is the oldest that is left."""


class WatchStream:
    """An open watch. `last` is the revision of the last event returned, or the one the watch started after."""

    def __init__(self, connection: HttpConnection, after: int) -> None:
        self.last = after
        self.compacted = False
        self._connection = connection
        self._rest = b""
        """The incomplete last line of what has been received."""
        self._buffered: list[WatchEvent] = []

    @property
    def alive(self) -> bool:
        return self._connection.alive and not self.compacted

    def close(self) -> None:
        self._connection.close()

    def take(self) -> list[WatchEvent]:
        """Returns the buffered events and advances `last`."""
        taken, self._buffered = self._buffered, []
        if taken:
            revision, key, _ = taken[-1]
            self.compacted = key is None
            self.last = revision - 1 if self.compacted else revision
        return [(revision, key, value) for revision, key, value in taken if key is None or not key.endswith(BOOKMARK)]

    async def receive(self) -> int:
        """Waits for data and returns the number of buffered events. It is safe to cancel and call again."""
        part = await self._connection.receive_part()
        if not part:
            self.close()
            raise Disconnected("the stream ended")
        *lines, self._rest = (self._rest + part).split(b"\n")
        for line in lines:
            self._buffered += _events(decode(line))
        return len(self._buffered)


class Watches(SessionBase):
    def __init__(self, world: World, node: Node, *, timeout_s: float, session: str) -> None:
        super().__init__(world, node, timeout_s=timeout_s, session=session)
        self._streams: dict[str, WatchStream] = {}
        """The open streams, by prefix."""

    async def watch(self, prefix: str, *, after: int, seconds: float) -> Response:
        stream = await self._stream(prefix, after)
        events: list[WatchEvent] = []
        try:
            async with self._world.timeout(seconds):
                await stream.receive()
                events += stream.take()
                while len(events) < MAX_EVENTS and not stream.compacted:
                    async with self._world.timeout(LINGER_S):
                        await stream.receive()
                    events += stream.take()
        except TimeoutError:
            pass
        except Disconnected as error:
            self._drop(prefix)
            if not events:
                raise Definite(str(error)) from None
        except BaseException:
            self._drop(prefix)
            raise
        return Response(value=[list(event) for event in (*events, *stream.take())], log_index=stream.last or None)

    async def watch_to_newest(self, prefix: str) -> Response:
        events: list[WatchEvent] = []
        try:
            bookmark = {"key": wire.key(prefix + BOOKMARK), "value": wire.value(0)}
            newest = wire.revision(await self._requester.call(PUT, bookmark))
            async with self._world.timeout(self._timeout_s):
                after = 0
                while after < newest:
                    after = await self._follow(prefix, after, newest, events)
        except TimeoutError:
            raise Definite(NOT_CAUGHT_UP) from None
        except (Disconnected, Unreachable, Indefinite) as error:
            raise Definite(str(error)) from None
        return Response(value=[list(event) for event in events], log_index=newest)

    async def _follow(self, prefix: str, after: int, newest: int, events: list[WatchEvent]) -> int:
        """Appends to `events` up to `newest` or a compaction, and returns the revision after which to continue.

        If a compaction ends the stream, its event is the last. That event is given a value: all keys and values under
        the prefix at the oldest revision that is left."""
        with closing(await self._open(prefix, after)) as stream:
            while stream.last < newest and not stream.compacted:
                await stream.receive()
                events += stream.take()
        if stream.compacted:
            oldest_left = stream.last + 1
            events[-1] = oldest_left, None, await self._state(prefix, oldest_left)
            if stream.last <= after:  # without progress, a new watch would be cancelled too, so give up
                return newest
        return stream.last

    def close(self) -> None:
        for prefix in tuple(self._streams):
            self._drop(prefix)
        super().close()

    def _drop(self, prefix: str) -> None:
        if stream := self._streams.pop(prefix, None):  # the session may have been closed during a call
            stream.close()

    async def _state(self, prefix: str, revision: int) -> dict[str, Any]:
        response = await self._requester.call(RANGE, {**wire.prefix(prefix), "revision": str(revision)})
        pairs = {wire.key_of(pair): wire.value_of(pair) for pair in wire.messages(response, "kvs")}
        return {key: value for key, value in pairs.items() if not key.endswith(BOOKMARK)}

    async def _stream(self, prefix: str, after: int) -> WatchStream:
        """Reuses or opens the stream for a prefix. A watch changes nothing, so failures raise Definite."""
        stream = self._streams.get(prefix)
        if stream is not None and stream.alive and stream.last == after:
            return stream
        self._drop(prefix)
        try:
            async with self._world.timeout(self._timeout_s):
                self._streams[prefix] = await self._open(prefix, after)
        except TimeoutError:
            raise Definite(NO_HELLO) from None
        except (Disconnected, Unreachable):
            raise Definite(REFUSED) from None
        return self._streams[prefix]

    async def _open(self, prefix: str, after: int) -> WatchStream:
        connection = await dial(self._world, self._node.host, self._node.port, timeout_s=self._timeout_s)
        try:
            # The start revision is inclusive. It is never 0, which etcd would take to mean "from now on".
            create = {**wire.prefix(prefix), "start_revision": str(after + 1)}
            send_request(connection, WATCH, {"create_request": create})
            if await connection.receive_status() != OK:
                raise Definite(REFUSED)
            return WatchStream(connection, after)
        except BaseException:
            connection.close()
            raise


def _events(message: Any) -> list[WatchEvent]:
    """Parses one line of a watch stream. Raises Definite or Indefinite for errors and cancellations."""
    if not isinstance(message, dict):
        raise Indefinite(MALFORMED)
    if "error" in message:
        raise classify_error(message["error"])
    result = wire.submessage(message, "result")
    if compacted := wire.integer(result, "compact_revision"):
        return [(compacted, None, None)]
    if result.get("canceled"):
        raise Definite("watch-cancelled")
    return [_event(event) for event in wire.messages(result, "events")]


def _event(event: wire.Message) -> WatchEvent:
    pair = wire.submessage(event, "kv")
    value = None if event.get("type") == DELETED else wire.value_of(pair)
    return wire.integer(pair, "mod_revision"), wire.key_of(pair), value
