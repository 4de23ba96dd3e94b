"""Finds all addresses of the nodes. They know each other by one IPv4 address, but a fault must reach all traffic.

A host may have a second network, and an interface usually has a link-local IPv6 address that nobody has configured.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final, NamedTuple

from raftstorm.harness.on_nodes import addresses
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.shell.execution import call
from raftstorm.harness.shell.reachability_probe import peer_host_and_port
from raftstorm.harness.world import World
from raftstorm.harness.world.sync import gather

_LINK_LOCAL: Final = "fe80:"


def is_ipv6(host: str) -> bool:
    return ":" in host


class _Address(NamedTuple):
    host: str
    interface: str


class PeerAddresses:
    """Asks each node once, when it is first needed. All methods may raise FaultError or ControlError."""

    def __init__(self) -> None:
        self._by_node: dict[str, list[_Address]] = {}

    @classmethod
    async def read(cls, world: World, nodes: Collection[Node]) -> PeerAddresses:
        """Asks all nodes at once."""
        known = cls()
        await gather(world, {node.name: known._read(node) for node in nodes}, name="addresses")
        return known

    @property
    def hosts(self) -> set[str]:
        """The addresses that have been read so far."""
        return {each.host for own in self._by_node.values() for each in own}

    @property
    def has_ipv6(self) -> bool:
        """If False, no fault has added IPv6 rules."""
        return any(map(is_ipv6, self.hosts))

    def added_since(self, earlier: PeerAddresses) -> list[tuple[str, str]]:
        """Returns each node with each address that one of its interfaces has got since, as one that floats does.

        New interfaces and link-local addresses come with every container that a host starts, and are left out."""
        added = []
        for name, old in earlier._by_node.items():
            interfaces = {each.interface for each in old}
            new = [each for each in self._by_node[name] if each not in old and each.interface in interfaces]
            added += [(name, each.host) for each in new if not each.host.startswith(_LINK_LOCAL)]
        return added

    async def _read(self, node: Node) -> list[_Address]:
        if node.name not in self._by_node:
            self._by_node[node.name] = [_Address(*each) for each in await call(node, addresses.list_addresses)]
        return self._by_node[node.name]

    async def _foreign(self, peer: Node, node: Node) -> list[_Address]:
        """Leaves out what both have, such as the fe80::1 of a bridge on each, which identifies neither."""
        own = {each.host for each in await self._read(node)}
        receives_ipv6 = any(map(is_ipv6, own))
        foreign = [each for each in await self._read(peer) if each.host not in own]
        return [each for each in foreign if receives_ipv6 or not is_ipv6(each.host)]

    async def of(self, peers: Iterable[Node], *, seen_by: Node) -> dict[str, str]:
        """Maps each address from which one of the `peers` may send to a node to the name of that peer.

        The peer addresses come first."""
        by_name = {peer.name: peer for peer in peers}
        names = {peer_host_and_port(peer)[0]: name for name, peer in by_name.items()}
        for name, peer in by_name.items():
            for address in await self._foreign(peer, seen_by):
                names.setdefault(address.host, name)
        return names

    async def ipv6_routes(self, source: Node, target: Node) -> list[str]:
        """Returns the target's IPv6 addresses on the nodes' common network, as the source must write them."""
        target_interface = await self._peer_interface(target)
        interface = await self._peer_interface(source)
        if interface is None:
            return []
        on_network = [each.host for each in await self._foreign(target, source) if each.interface == target_interface]
        return [f"{host}%{interface}" if host.startswith(_LINK_LOCAL) else host for host in filter(is_ipv6, on_network)]

    async def _peer_interface(self, node: Node) -> str | None:
        peer_host, _ = peer_host_and_port(node)
        return next((each.interface for each in await self._read(node) if each.host == peer_host), None)
