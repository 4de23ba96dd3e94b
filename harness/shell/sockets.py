"""Reads the TCP sockets of a node's network namespace. A compose service shares it with a helper container."""

from __future__ import annotations

from typing import Final, NamedTuple

from raftstorm.harness.on_nodes import sockets
from raftstorm.harness.on_nodes.sockets import ESTABLISHED, LISTEN
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.shell.execution import call, required

_SSH_PORT: Final = 22


class Sockets(NamedTuple):
    """The network activity of a node's service."""

    listening: frozenset[int] = frozenset()
    """The TCP ports that other hosts can reach."""
    loopback: frozenset[int] = frozenset()
    established: frozenset[tuple[str, int]] = frozenset()
    """The address and port of each server to which it now has a connection."""
    accepted: frozenset[tuple[str, int, int]] = frozenset()
    """The address and port of each client that now has a connection to it, and the port that it connected to."""
    dialed: frozenset[str] = frozenset()
    """The addresses to which it has opened a TCP connection. The kernel remembers closed ones for a minute at most."""
    contacted: frozenset[str] = frozenset()
    """The addresses with which it has exchanged any packet."""


async def read_sockets(node: Node) -> Sockets:
    """Raises ControlError."""
    with required("list the sockets"):
        table = await call(node, sockets.tcp_sockets)
        neighbours = await call(node, sockets.neighbours)
    listeners = [each for each in table if each.state == LISTEN]
    loopback = [each for each in listeners if each.host.startswith("127.") or each.host == "::1"]
    own_ports = {each.port for each in listeners}
    outgoing = [each for each in table if each.port not in own_ports]
    incoming = [each for each in table if each.port in own_ports and each.state == ESTABLISHED]
    return Sockets(
        listening=frozenset(each.port for each in listeners if each not in loopback) - {_SSH_PORT},
        loopback=frozenset(each.port for each in loopback),
        established=frozenset((each.remote_host, each.remote_port) for each in outgoing if each.state == ESTABLISHED),
        accepted=frozenset((each.remote_host, each.remote_port, each.port) for each in incoming),
        dialed=frozenset(each.remote_host for each in outgoing),
        contacted=frozenset(neighbours),
    )


async def is_starting(node: Node, limit_s: float) -> bool:
    """Returns True if a server has neither connected to anything nor begun to listen. Raises ControlError.

    It returns False from `limit_s` after the start, since a scheduler may have nothing to do for hours."""
    with required("count the connections"):
        if not await call(node, sockets.has_yet_to_connect, node.layout.state, limit_s):
            return False
    found = await read_sockets(node)
    return not (found.listening or found.established)
