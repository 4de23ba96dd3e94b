"""A minimal NATS protocol client that makes one request at a time.

A port may accept connections for a dead or starting server, so a connection is only used after a PING succeeds.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

import msgspec

from raftstorm.harness.systems.nats.errors import BROKEN, MALFORMED
from raftstorm.harness.world import Connection, Disconnected, World
from raftstorm.harness.world.handshake_errors import handshake

HEADERS: Final = b"NATS/1.0"
NO_RESPONDERS: Final = 503
"""The status that the server returns when a subject has no subscriber."""


class Message(NamedTuple):
    """A reply. `status` is set for status messages such as 503, and None otherwise."""

    status: int | None
    headers: Mapping[str, str]
    body: bytes


class NatsConnection:
    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._received = b""
        self._inbox = ""
        self._request_id = 0
        self.server_id = ""
        self.version = ""

    async def log_in(self, user: str) -> None:
        """Logs in and subscribes to the reply inbox. Raises Disconnected."""
        info_line = await self._read_line()
        if not info_line.startswith(b"INFO "):
            raise Disconnected(MALFORMED)
        info = _decode(info_line[5:])
        self.server_id, self.version = str(info.get("server_id")), str(info.get("version"))
        self._inbox = f"_INBOX.{self.server_id}.{info.get('client_id')}"
        options = {"verbose": False, "headers": True, "no_responders": True, "protocol": 1, "user": user, "pass": user}
        hello = msgspec.json.encode({**options, "lang": "raftstorm", "version": "1", "pedantic": False})
        self._connection.send(b"CONNECT %b\r\nSUB %b.* 1\r\nPING\r\n" % (hello, self._inbox.encode()))
        while await self._read_line() != b"PONG":
            pass

    def send_request(self, subject: str, body: bytes, headers: Mapping[str, str] | None = None) -> None:
        """Publishes a request. Raises Disconnected only if nothing was sent."""
        self._request_id += 1
        head = b""
        if headers:
            lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
            head = b"%b\r\n%b\r\n" % (HEADERS, lines.encode())
        sizes = f"{len(head)} {len(head) + len(body)}" if head else f"{len(body)}"
        line = f"{'HPUB' if head else 'PUB'} {subject} {self._inbox}.{self._request_id} {sizes}\r\n"
        self._connection.send(line.encode() + head + body + b"\r\n")

    async def receive_reply(self) -> Message:
        """Returns the next reply to the last request, which may have several. Raises Disconnected."""
        while True:
            fields = (await self._read_line()).split()
            if fields and fields[0] in (b"MSG", b"HMSG"):
                message = await self._message(fields)
                if fields[1].rpartition(b".")[2] == str(self._request_id).encode():
                    return message
            elif fields == [b"PING"]:
                self._connection.send(b"PONG\r\n")

    async def _message(self, fields: list[bytes]) -> Message:
        """Reads the payload after `MSG subject sid [reply] size` or `HMSG subject sid [reply] header-size size`."""
        try:
            size = int(fields[-1])
            head_size = int(fields[-2]) if fields[0] == b"HMSG" else 0
        except (ValueError, IndexError):
            raise Disconnected(MALFORMED) from None
        content = await self._read_exactly(size + 2)
        status, headers = _headers(content[:head_size])
        return Message(status, headers, content[head_size:size])

    async def _read_line(self) -> bytes:
        while b"\r\n" not in self._received:
            self._received += await self._connection.receive_some()
        line, _, self._received = self._received.partition(b"\r\n")
        if line.startswith(b"-ERR"):
            raise Disconnected(f"{BROKEN}: {line[5:].decode(errors='replace')}")
        return line

    async def _read_exactly(self, size: int) -> bytes:
        while len(self._received) < size:
            self._received += await self._connection.receive_some()
        content, self._received = self._received[:size], self._received[size:]
        return content

    def close(self) -> None:
        self._connection.close()


async def dial(world: World, host: str, port: int, user: str, *, timeout_s: float) -> NatsConnection:
    """Connects and logs in. Raises Unreachable. `timeout_s` limits only the TCP handshake."""
    connection = NatsConnection(await world.connect(host, port, timeout_s=timeout_s))
    with handshake(connection):
        await connection.log_in(user)
    return connection


def _headers(head: bytes) -> tuple[int | None, dict[str, str]]:
    if not head:
        return None, {}
    first, *lines = head.decode(errors="replace").split("\r\n")
    status = first.removeprefix(HEADERS.decode()).split()
    pairs = (line.partition(":") for line in lines if line)
    return (int(status[0]) if status and status[0].isdecimal() else None), {n: v.strip() for n, _, v in pairs}


def _decode(text: bytes) -> dict[str, Any]:
    try:
        return msgspec.json.decode(text, type=dict[str, Any])
    except msgspec.MsgspecError:
        raise Disconnected(MALFORMED) from None
