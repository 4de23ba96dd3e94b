"""A session with one bundled node.

Nothing is sent before the node's hello, so earlier failures are definite. Afterwards only the errors in connection.py
can be. A request is never resent, except through `numbered`. A timeout drops the connection, so the next call to an
unresponsive node fails definitely. Calls may overlap, which is why `RequestGuard` is not used.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from typing import Any, Final
from zlib import crc32

from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.session import CommandId
from raftstorm.harness.plugins.system import Definite, Indefinite, Response
from raftstorm.harness.systems.raft.connection import (
    MALFORMED,
    NO_HELLO,
    REFUSED,
    TIMEOUT,
    RaftConnection,
    classify_error,
    dial,
)
from raftstorm.harness.world import Disconnected, Unreachable, World
from raftstorm.harness.world.sync import Lock

ANONYMOUS_ONE_IN: Final = 3
"""One in this many clients sends commands without ids, which exposes nodes that resend commands themselves."""

_MISSING: Final = object()
OWNERS: Final = 8
"""The number of keys over which a name's owners are spread."""


class RaftOperations(ABC):
    """Translates session operations into the bundled node's requests (docs/internals/client-protocol.md).

    Subclasses decide how a command gets its id. A response with a missing field is indeterminate."""

    @abstractmethod
    async def _read(self, request: Mapping[str, Any], mode: str, min_index: int) -> dict[str, Any]:
        """Sends a read and returns the successful response.

        Raises Definite (no effect) or Indefinite (unknown outcome)."""

    @abstractmethod
    async def _command(self, request: Mapping[str, Any]) -> dict[str, Any]:
        """Sends a command and returns the successful response.

        Raises Definite (no effect) or Indefinite (unknown outcome)."""

    # Plain values

    async def read(self, key: str, *, mode: str, min_index: int = 0) -> Response:
        return _result(await self._read({"key": key}, mode, min_index))

    async def write(self, key: str, value: Any) -> Response:
        return _acknowledged(await self._command({"op": "write", "key": key, "value": value}), value)

    async def write_for(self, key: str, value: Any, seconds: float) -> Response:
        request = {"op": "write", "key": key, "value": value, "ttl_ms": round(seconds * 1000)}
        return _acknowledged(await self._command(request), value)

    async def cas(self, key: str, expected: Any, new: Any) -> Response:
        response = await self._command({"op": "cas", "key": key, "expected": expected, "new": new})
        matched = response.get("matched")
        if not isinstance(matched, bool):
            raise Indefinite(MALFORMED)
        value = new if matched else response.get("value")
        return Response(value=value, matched=matched, log_index=_index(response))

    # Objects

    async def set_add(self, key: str, element: Any) -> Response:
        return _acknowledged(await self._command({"op": "set-add", "key": key, "element": element}), element)

    async def set_remove(self, key: str, element: Any) -> Response:
        return _acknowledged(await self._command({"op": "set-remove", "key": key, "element": element}), element)

    async def set_contains(self, key: str, element: Any, *, mode: str, min_index: int = 0) -> Response:
        return _result(await self._read({"key": key, "contains": element}, mode, min_index))

    async def set_read(self, key: str, *, mode: str, min_index: int = 0) -> Response:
        return _result(await self._read({"key": key}, mode, min_index), default=[])

    async def counter_add(self, key: str, amount: int) -> Response:
        return _acknowledged(await self._command({"op": "counter-add", "key": key, "amount": amount}), amount)

    async def counter_read(self, key: str, *, mode: str, min_index: int = 0) -> Response:
        return _result(await self._read({"key": key}, mode, min_index), default=0)

    async def enqueue(self, key: str, element: Any) -> Response:
        return _acknowledged(await self._command({"op": "enqueue", "key": key, "element": element}), element)

    async def dequeue(self, key: str) -> Response:
        return _result(await self._command({"op": "dequeue", "key": key}))

    async def drain(self, key: str) -> Response:
        return _result(await self._command({"op": "drain", "key": key}))

    async def acquire(self, key: str) -> Response:
        return _result(await self._command({"op": "acquire", "key": key}), field="token")

    async def acquire_for(self, key: str, seconds: float) -> Response:
        request = {"op": "acquire", "key": key, "ttl_ms": round(seconds * 1000)}
        return _result(await self._command(request), field="token")

    async def release(self, key: str, token: int) -> Response:
        return _acknowledged(await self._command({"op": "release", "key": key, "token": token}), token)

    async def generate(self) -> Response:
        return _result(await self._command({"op": "generate"}))

    # Several keys

    async def transact(self, steps: Sequence[Sequence[Any]]) -> Response:
        response = _result(await self._command({"op": "txn", "steps": steps}))
        if not _are_steps(response.value):
            raise Indefinite(MALFORMED)
        return response

    async def read_together(self, keys: Sequence[str], *, mode: str, min_index: int = 0) -> Response:
        return _result(await self._read({"keys": keys}, mode, min_index))

    async def claim(self, key: str, owner: int) -> Response:
        unclaimed, own = ["none", f"{key}/", None], ["w", f"{key}/{owner % OWNERS}", owner]
        return _acknowledged(await self._command({"op": "txn", "steps": [unclaimed, own]}), owner)

    async def owners(self, key: str, *, mode: str, min_index: int = 0) -> Response:
        response = await self.read_together([f"{key}/{slot}" for slot in range(OWNERS)], mode=mode, min_index=min_index)
        if not isinstance(response.value, list):
            raise Indefinite(MALFORMED)
        return Response(value=[owner for owner in response.value if owner is not None], log_index=response.log_index)


def _result(response: Mapping[str, Any], *, field: str = "value", default: Any = None) -> Response:
    """Extracts a field of the response, substituting `default` for null."""
    value = response.get(field, _MISSING)
    if value is _MISSING:
        raise Indefinite(MALFORMED)
    return Response(value=default if value is None else value, log_index=_index(response))


def _are_steps(value: Any) -> bool:
    """Returns whether a transaction result has the shape that checkers rely on."""
    return isinstance(value, list) and all(isinstance(step, list) and len(step) == 3 for step in value)


def _acknowledged(response: Mapping[str, Any], value: Any) -> Response:
    return Response(value=value, log_index=_index(response))


def _index(response: Mapping[str, Any]) -> int:
    index = response.get("index")
    if not isinstance(index, int):
        raise Indefinite(MALFORMED)
    return index


class RaftSession(RaftOperations):
    """A session with one bundled node.

    Calls may overlap, but commands should not, since a node remembers only the last command of each session."""

    def __init__(self, world: World, node: Node, *, timeout_s: float, session: str) -> None:
        self.session = session
        self._world = world
        self._node = node
        self._timeout_s = timeout_s
        self._connection: RaftConnection | None = None
        self._connect_lock = Lock(world)
        self._sequence = 0
        self._uses_command_ids = crc32(session.encode()) % ANONYMOUS_ONE_IN != 0
        self._opened: int | None = None
        """The log index in the session's first hello. It lets nodes distinguish a new session from one that they have
        forgotten."""
        self._newest = 0
        """The highest log index seen so far."""

    async def status(self) -> dict[str, Any]:
        """Returns the node's raw status response."""
        return await self.request({"op": "status"})

    async def request(self, request: Mapping[str, Any]) -> dict[str, Any]:
        """Sends a request outside the session and returns the raw response.

        Raises Definite (no effect) or Indefinite (unknown outcome)."""
        return await self._call(request)

    async def command(self, request: Mapping[str, Any]) -> dict[str, Any]:
        return await self._command(request)

    async def query(self, request: Mapping[str, Any], mode: str, min_index: int) -> dict[str, Any]:
        return await self._read(request, mode, min_index)

    async def next_number(self, session: str | None = None) -> CommandId:
        try:
            async with self._world.timeout(self._timeout_s):
                await self._connected()
        except Unreachable:
            raise Definite(REFUSED) from None
        except TimeoutError:
            self.close()
            raise Definite(NO_HELLO) from None
        return self._next_in_session() if session is None else CommandId(session, 1, self._newest)

    def numbered(self, number: CommandId) -> NumberedCommand:
        return NumberedCommand(self, number)

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    async def _read(self, request: Mapping[str, Any], mode: str, min_index: int) -> dict[str, Any]:
        fields = {"op": "read", "mode": mode, "min_index": min_index, "timeout_s": self._timeout_s}
        return await self._call({**fields, **request})

    async def _command(self, request: Mapping[str, Any]) -> dict[str, Any]:
        return await self._call(request, in_session=True)

    async def _call(self, request: Mapping[str, Any], *, in_session: bool = False) -> dict[str, Any]:
        """Sends a request and returns the successful response.

        Raises Definite (no effect) or Indefinite (unknown outcome)."""
        sent = False
        try:
            async with self._world.timeout(self._timeout_s):
                connection = await self._connected()
                numbered = in_session and self._uses_command_ids
                pending = connection.send_request(
                    {**request, **_fields(self._next_in_session())} if numbered else request
                )
                sent = True
                response = await pending
        except Unreachable:
            raise Definite(REFUSED) from None
        except TimeoutError:
            self.close()
            raise (Indefinite(TIMEOUT) if sent else Definite(NO_HELLO)) from None
        except Disconnected as error:
            raise (Indefinite(str(error)) if sent else Definite(REFUSED)) from None
        if response.get("ok") is not True:
            raise classify_error(response)
        index = response.get("index")
        if isinstance(index, int) and index > self._newest:
            self._newest = index
        return response

    async def _connected(self) -> RaftConnection:
        async with self._connect_lock:
            if self._connection is None or not self._connection.alive:
                self._connection = None
                self._connection = await dial(self._world, self._node.host, self._node.port, timeout_s=self._timeout_s)
            if self._opened is None:
                self._opened = self._connection.applied
                self._newest = max(self._newest, self._opened)
            return self._connection

    def _next_in_session(self) -> CommandId:
        """Allocates the next command id.

        Ids are not reused even after a definite failure: if the node were wrong about that failure, a reused id
        would return the other command's result."""
        self._sequence += 1
        return CommandId(self.session, self._sequence, self._opened)


class NumberedCommand(RaftOperations):
    """A session's command with a fixed number. It may be sent more than once, through any node's session."""

    def __init__(self, session: RaftSession, number: CommandId) -> None:
        self._session = session
        self._number = number

    async def _read(self, request: Mapping[str, Any], mode: str, min_index: int) -> dict[str, Any]:
        return await self._session._read(request, mode, min_index)

    async def _command(self, request: Mapping[str, Any]) -> dict[str, Any]:
        return await self._session._call({**request, **_fields(self._number)})


def _fields(number: CommandId) -> dict[str, Any]:
    return {"session": number.session, "seq": number.seq, "opened": number.opened}
