"""Reads the TCP sockets of a node's network namespace. A compose service shares it with a helper container."""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from raftstorm.harness.plugins.node import Node
from raftstorm.harness.shell.server import run_checked

_SSH_PORT: Final = 22
_COUNT_OPENED: Final = "set -- $(grep ^Tcp: /proc/net/snmp | tail -n 1); echo $(($6 - $8))"
"""Prints ActiveOpens minus AttemptFails. Unlike a list of sockets, this does not miss brief connections."""
_OPENED_FILE: Final = "connections-before-start"
_SLOW_RETRANSMISSIONS: Final = 5
"""Each doubles the pause before the next, which is then over 6 s. It grows up to two minutes."""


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


class _Socket(NamedTuple):
    state: str
    host: str
    port: int
    peer_host: str
    peer_port: str


async def read_sockets(node: Node) -> Sockets:
    """Lists a node's sockets with `ss`, and the hosts that it has contacted with `ip`. Raises ControlError."""
    listing = await run_checked(node, "list the sockets", "ss -Htan && echo - && ip -4 neighbour")
    with_plain_ipv4 = listing.replace("[::ffff:", "[")  # an IPv6 socket shows IPv4 addresses with this prefix
    table, _, neighbours = f"\n{with_plain_ipv4}".partition("\n-\n")  # the table may be empty
    sockets = [_parse(line) for line in table.strip().splitlines()]
    listeners = [each for each in sockets if each.state == "LISTEN"]
    loopback = [each for each in listeners if each.host.startswith("127.") or each.host == "::1"]
    own_ports = {each.port for each in listeners}
    outgoing = [each for each in sockets if each.port not in own_ports]
    incoming = [each for each in sockets if each.port in own_ports and each.state == "ESTAB"]
    return Sockets(
        listening=frozenset(each.port for each in listeners if each not in loopback) - {_SSH_PORT},
        loopback=frozenset(each.port for each in loopback),
        established=frozenset((each.peer_host, int(each.peer_port)) for each in outgoing if each.state == "ESTAB"),
        accepted=frozenset((each.peer_host, int(each.peer_port), each.port) for each in incoming),
        dialed=frozenset(each.peer_host for each in outgoing),
        contacted=frozenset(line.split()[0] for line in neighbours.splitlines()),
    )


def _parse(line: str) -> _Socket:
    state, _, _, local, peer, *_ = line.split()
    host, _, port = local.rpartition(":")
    peer_host, _, peer_port = peer.rpartition(":")
    return _Socket(state, _bare(host), int(port), _bare(peer_host), peer_port)


def _bare(host: str) -> str:
    """Returns "fe80::1" for "[fe80::1]%eth0"."""
    return host.partition("%")[0].strip("[]")


def backed_off_peers(listing: str) -> set[str]:
    """Takes the output of `ss -Htno`. Returns the peers of the open sockets whose retransmissions have slowed down."""
    timers = ((line, re.search(r"timer:\(on,[^,]*,(\d+)\)", line)) for line in listing.splitlines())
    sockets = (_parse(line) for line, timer in timers if timer and int(timer[1]) >= _SLOW_RETRANSMISSIONS)
    return {each.peer_host.removeprefix("::ffff:") for each in sockets if each.state in ("ESTAB", "SYN-SENT")}


def mark_start_command(node: Node) -> str:
    """Returns the command that must precede each start of a server, for `is_starting`."""
    return f"({_COUNT_OPENED}) > {node.layout.state}/{_OPENED_FILE}"


async def is_starting(node: Node, limit_s: float) -> bool:
    """Returns True if a server has neither connected to anything nor begun to listen. Raises ControlError.

    It returns False from `limit_s` after the start, since a scheduler may have nothing to do for hours."""
    recent = f"find {node.layout.state} -name {_OPENED_FILE} -newermt '-{round(limit_s)} seconds' -exec cat {{}} +"
    output = await run_checked(node, "count the connections", f"{recent}; {_COUNT_OPENED}")
    counts = [int(word) for word in output.split()]
    if len(counts) == 1:  # the file that `mark_start_command` wrote is older than `limit_s`
        return False
    opened_at_start, opened_now = counts[0], counts[-1]
    if opened_now > opened_at_start:
        return False
    sockets = await read_sockets(node)
    return not (sockets.listening or sockets.established)
