"""Finds the nodes' IPv6 addresses. Nodes know each other by IPv4 addresses, but a fault must also reach IPv6 traffic.

A network interface usually has a link-local address even if nobody has configured IPv6.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from raftstorm.harness.plugins.node import Node
from raftstorm.harness.shell.execution import python_command, run
from raftstorm.harness.shell.reachability_probe import peer_host_and_port

# Prints each address, its interface, and whether that interface has the node's peer address.
_SCRIPT: Final = """\
import sys
from _socket import AF_INET6, inet_ntoa, inet_ntop, socket
from fcntl import ioctl
try:
    rows = [line.split() for line in open("/proc/net/if_inet6")]
except FileNotFoundError:
    rows = []
for address, *_, interface in rows:
    try:
        ipv4 = inet_ntoa(ioctl(socket(), 0x8915, interface.encode().ljust(40, bytes(1)))[20:24])  # SIOCGIFADDR
    except OSError:
        ipv4 = None
    if interface != "lo":
        print(inet_ntop(AF_INET6, bytes.fromhex(address)), interface, ipv4 == sys.argv[1])
"""


class _Address(NamedTuple):
    host: str
    interface: str
    faces_peers: bool


class Ipv6Addresses:
    """Asks each node once, when a fault first needs it. All methods may raise FaultError or ControlError."""

    def __init__(self) -> None:
        self._by_node: dict[str, list[_Address]] = {}

    @property
    def known(self) -> set[str]:
        """The addresses that have been read so far. Without any, no fault has added IPv6 rules."""
        return {each.host for addresses in self._by_node.values() for each in addresses}

    async def _read(self, node: Node) -> list[_Address]:
        if node.name not in self._by_node:
            output = await run(node, python_command(node, _SCRIPT, peer_host_and_port(node)[0]))
            rows = map(str.split, output.splitlines())
            self._by_node[node.name] = [_Address(host, interface, flag == "True") for host, interface, flag in rows]
        return self._by_node[node.name]

    async def _foreign(self, peer: Node, node: Node) -> list[_Address]:
        """Leaves out what both have, such as the fe80::1 of a bridge on each, which identifies neither."""
        addresses = await self._read(peer)
        own = {each.host for each in await self._read(node)} if addresses else set()
        if not own:  # the node cannot receive any IPv6 packet
            return []
        return [each for each in addresses if each.host not in own]

    async def of(self, peers: Iterable[Node], *, seen_by: Node) -> dict[str, str]:
        """Maps each address from which one of the `peers` may send to a node to the name of that peer."""
        return {each.host: peer.name for peer in peers for each in await self._foreign(peer, seen_by)}

    async def routes(self, source: Node, target: Node) -> list[str]:
        """Returns the target's addresses on the nodes' common network, as the source must write them."""
        hosts = [each.host for each in await self._foreign(target, source) if each.faces_peers]
        interface = next((each.interface for each in await self._read(source) if each.faces_peers), None)
        if interface is None:
            return []
        return [f"{host}%{interface}" if host.startswith("fe80:") else host for host in hosts]
