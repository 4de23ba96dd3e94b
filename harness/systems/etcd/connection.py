"""An HTTP/1.1 connection to etcd's JSON gateway.

A published port accepts connections even for a dead node, so a new connection first requests the version, which every
running node can serve locally.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

import msgspec

from raftstorm.harness.plugins.system import Indefinite
from raftstorm.harness.systems.etcd.errors import MALFORMED, classify_error
from raftstorm.harness.systems.etcd.wire import Message
from raftstorm.harness.world import Unreachable, World
from raftstorm.harness.world.handshake_errors import handshake
from raftstorm.harness.world.http import HttpConnection, connect_http

VERSION: Final = "/version"
OK: Final = 200


def decode(body: bytes) -> Any:
    """Parses a JSON body. Raises Indefinite if it is malformed."""
    try:
        return msgspec.json.decode(body)
    except msgspec.DecodeError:
        raise Indefinite(MALFORMED) from None


def send_request(connection: HttpConnection, path: str, request: Mapping[str, Any] | None) -> None:
    """POSTs a request, or GETs the path if it is None. Raises Disconnected only if nothing was sent."""
    if request is None:
        connection.send("GET", path)
    else:
        connection.send("POST", path, msgspec.json.encode(request))


async def receive_response(connection: HttpConnection) -> Message:
    """Returns the response to the last request. Raises Disconnected, Definite or Indefinite."""
    reply = await connection.receive()
    response = decode(reply.body)
    if reply.status != OK:
        raise classify_error(response)
    if not isinstance(response, dict):
        raise Indefinite(MALFORMED)
    return response


async def dial(world: World, host: str, port: int, *, timeout_s: float) -> HttpConnection:
    """Connects and verifies that the server is etcd. Raises Unreachable. `timeout_s` limits only the TCP handshake."""
    http = await connect_http(world, host, port, timeout_s=timeout_s)
    with handshake(http, Indefinite):
        http.send("GET", VERSION)
        reply = await http.receive()
        body = decode(reply.body)
        if reply.status != OK or not isinstance(body, dict) or "etcdserver" not in body:
            raise Unreachable(f"the server at {host}:{port} is not etcd: {body!r}")
    return http
