"""Starts the user's program on every node, behind the bridge of harness/on_nodes/maelstrom, and sends it requests."""

from __future__ import annotations

import os
import re
import zlib
from collections.abc import Mapping, Sequence
from contextlib import closing
from itertools import count
from typing import Any, Final

import msgspec

from raftstorm.harness.errors import BadInput
from raftstorm.harness.on_nodes.archive import archive
from raftstorm.harness.on_nodes.maelstrom import PROTOCOL_ERROR, SEND_TIMEOUT_S
from raftstorm.harness.on_nodes.maelstrom.bridge import Config
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import (
    PROBE_KEY,
    READY,
    Definite,
    Indefinite,
    NotLeader,
    Program,
    Refused,
    Registers,
    Response,
    Status,
)
from raftstorm.harness.shell.server import start_server
from raftstorm.harness.systems.base_system import BaseSystem
from raftstorm.harness.systems.request_guard import MALFORMED, RequestGuard
from raftstorm.harness.world import Connection, World

BRIDGE: Final = "bridge.pyz"
CONFIG: Final = "bridge.json"

MISSING: Final = "key-does-not-exist"
ERRORS: Final[dict[int, tuple[str, type[Exception]]]] = {
    0: ("timeout", Indefinite),
    1: ("node-not-found", Definite),
    10: ("not-supported", Definite),
    11: ("temporarily-unavailable", Definite),
    12: ("malformed-request", Definite),
    13: ("crash", Indefinite),
    14: ("abort", Definite),
    20: (MISSING, Refused),
    21: ("key-already-exists", Refused),
    22: ("precondition-failed", Refused),
    30: ("txn-conflict", Refused),
}
"""The codes that Maelstrom defines. All others are indefinite."""
_PREFIXES: Final = ("lin-kv", "txn-list", "txn-rw", "r", "append", "rw")
_KEYS_PER_PREFIX: Final = 10**7
_OTHER_KEYS: Final = 1 << 30


# The requests of Maelstrom's key-value and transactional workloads, and the meaning of its error codes.


class Greeting(msgspec.Struct):
    """The first line from the bridge."""

    starting: bool
    leads: bool
    term: int


class MaelstromSession:
    def __init__(self, world: World, node: Node, *, timeout_s: float, session: str) -> None:
        self.session = session
        self._world, self._node, self._timeout_s = world, node, timeout_s
        self._connection: Connection | None = None
        self._guard = RequestGuard(world, self.close)
        self._ids = count(1)

    async def read(self, key: str, *, mode: str, min_index: int = 0) -> Response:
        try:
            return Response(value=await self._call("read", {"key": key_number(key)}, result="value"))
        except Refused as error:
            if str(error) != MISSING:
                raise
            return Response()

    async def write(self, key: str, value: Any) -> Response:
        await self._call("write", {"key": key_number(key), "value": value})
        return Response()

    async def cas(self, key: str, expected: Any, new: Any) -> Response:
        await self._call("cas", {"key": key_number(key), "from": expected, "to": new})
        return Response()

    async def transact(self, steps: Sequence[Sequence[Any]]) -> Response:
        names = {key_number(key): key for _, key, _ in steps}
        request = [[kind, key_number(key), value] for kind, key, value in steps]
        result = await self._call("txn", {"txn": request}, result="txn")
        try:
            return Response(value=[[kind, names.get(key, str(key)), value] for kind, key, value in result])
        except (TypeError, ValueError):
            raise Indefinite(f"{MALFORMED}: {result!r:.100}") from None

    async def read_together(self, keys: Sequence[str], *, mode: str, min_index: int = 0) -> Response:
        response = await self.transact([["r", key, None] for key in keys])
        return Response(value=[value for _, _, value in response.value])

    async def greet(self) -> Greeting:
        """Connects without sending anything to the node. Raises Definite."""
        return await self._guard.run(self._connect(), self._timeout_s)

    def close(self) -> None:
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.close()

    async def _call(self, kind: str, arguments: dict[str, Any], result: str = "type") -> Any:
        """Returns the field `result` of the response."""
        request = {"type": kind, "msg_id": next(self._ids), **arguments}
        response = await self._guard.run(self._round_trip(request), self._timeout_s)
        if response.get("type") == "error":
            raise to_exception(response)
        if response.get("type") != f"{kind}_ok" or result not in response:
            raise Indefinite(f"{MALFORMED}: {response!r:.100}")
        return response[result]

    async def _round_trip(self, request: dict[str, Any]) -> dict[str, Any]:
        if self._connection is None:
            await self._connect()
        assert self._connection is not None
        self._connection.send(msgspec.json.encode(request) + b"\n")
        self._guard.sent = True
        while True:  # a node may respond to an earlier request again
            try:
                response: dict[str, Any] = msgspec.json.decode(await self._connection.receive())
            except msgspec.DecodeError as error:
                raise Indefinite(f"{MALFORMED}: {error}") from error
            if response.get("in_reply_to") == request["msg_id"]:
                return response

    async def _connect(self) -> Greeting:
        self._connection = await self._world.connect(self._node.host, self._node.port, timeout_s=self._timeout_s)
        return msgspec.json.decode(await self._connection.receive(), type=Greeting)


def to_exception(error: dict[str, Any]) -> Exception:
    """Classifies the body of an error message."""
    code, text = error.get("code"), str(error.get("text") or "")
    if type(code) is not int or code not in ERRORS:
        return Indefinite(f"unknown-error: {code!r:.20} {text:.100}".strip())
    name, kind = ERRORS[code]
    if kind is Definite and "leader" in text.lower():
        return NotLeader(name)
    return kind(name if kind is Refused or not text else f"{name}: {text:.100}")


def key_number(key: str) -> int:
    """Returns the integer that stands for a key, since nodes in typed languages accept only those."""
    match = re.fullmatch(r"([a-z-]+)([0-9]+)", key)
    if match and match[1] in _PREFIXES:
        return _PREFIXES.index(match[1]) * _KEYS_PER_PREFIX + int(match[2])
    return _OTHER_KEYS + zlib.crc32(key.encode()) % _OTHER_KEYS


READ: Final = {"type": "read", "key": key_number(PROBE_KEY)}
READ_TRANSACTION: Final = {"type": "txn", "txn": [["r", key_number(PROBE_KEY), None]]}


class MaelstromSystem(BaseSystem):
    name: str = "maelstrom"
    program: Final = Program("maelstrom-node", "")
    workloads: Sequence[str] = ("lin-kv",)
    omitted_operations: Sequence[str] = ("add", "at-least")
    failure_log_patterns: Sequence[str] = (f"^{PROTOCOL_ERROR}",)
    durable: Final = False
    default_backend: Final = "local"
    """The program usually needs an interpreter or libraries that the node image does not have."""
    needs_install: Final = True
    sends_on_outbound_only: Final = True
    tcp_user_timeout_s: Final = SEND_TIMEOUT_S

    def check(self, options: Mapping[str, Any]) -> None:
        super().check(options)
        if not options.get("programs"):
            raise BadInput("--system maelstrom runs your own node: add --server FILE.")

    async def install(self, nodes: Sequence[Node], options: Mapping[str, Any]) -> None:
        # Maelstrom counts from n0, and programs rely on that. Only the last node needs an id that is not its name.
        by_id = {f"n{number % len(nodes)}": node for number, node in enumerate(nodes, start=1)}
        peers = {node_id: _peer_address(node) for node_id, node in by_id.items()}
        for node_id, node in by_id.items():
            config = Config(
                node_id=node_id,
                peers=peers,
                listen=node.layout.listen,
                client_port=node.layout.client_port,
                peer_port=node.layout.peer_port,
                command=self.program.command,
                originals=list(map(os.path.abspath, options["programs"])),
                probe=READ if Registers in options["needs"] else READ_TRANSACTION,
                data=node.layout.data,
                state=node.layout.code,  # in a container, layout.state holds only a megabyte
            )
            await self.upload_code(node, {BRIDGE: archive("maelstrom"), CONFIG: msgspec.json.encode(config._asdict())})

    async def start(self, node: Node) -> int:
        return await start_server(node, [node.layout.python, "-S", "-E", BRIDGE, CONFIG])

    def connect(self, world: World, node: Node, *, timeout_s: float, session: str) -> MaelstromSession:
        return MaelstromSession(world, node, timeout_s=timeout_s, session=session)

    async def status(self, world: World, node: Node, *, timeout_s: float) -> Status | None:
        """Asks only the bridge, because many nodes exit on a request of another workload."""
        try:
            with closing(self.connect(world, node, timeout_s=timeout_s, session="")) as session:
                greeting = await session.greet()
        except Definite:
            return None
        if greeting.leads:
            return Status(id=node.name, role="leader", term=greeting.term, leader=node.name)
        return Status(id=node.name, role="starting" if greeting.starting else READY)


def _peer_address(node: Node) -> tuple[str, int]:
    host, _, port = node.peer_address.rpartition(":")
    return host, int(port)


SYSTEM: Final = MaelstromSystem()
