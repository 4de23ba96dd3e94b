"""The backend-specific mechanism that cuts links, and its iptables implementation."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Protocol

from raftstorm.harness.on_nodes import iptables
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.shell import firewall
from raftstorm.harness.shell.execution import call
from raftstorm.harness.shell.firewall import INPUT_CHAIN, Chains, Traffic
from raftstorm.harness.shell.peer_addresses import PeerAddresses
from raftstorm.harness.shell.reachability_probe import REACHED, peer_host_and_port, probe, probe_addresses


class Barrier(Protocol):
    """Blocks traffic between nodes. All methods may raise FaultError or ControlError."""

    @property
    def counter_key(self) -> str:
        """The evidence key for the totals that `held` returns."""

    async def block(self, node: Node, fault: str, sources: Mapping[str, Node]) -> None:
        """Blocks all traffic from these sources to the node. Idempotent."""

    async def unblock(self, node: Node, fault: str) -> None:
        """Removes this fault's rules. Idempotent."""

    async def held(self, node: Node, fault: str, sources: Mapping[str, Node]) -> Mapping[str, Traffic]:
        """Returns how much traffic this fault has blocked, by source."""

    async def leftovers(self, node: Node) -> list[str]:
        """Returns the names of all fault rules on the node."""

    def rule_name(self, fault: str) -> str:
        """Returns the name under which `leftovers` lists this fault's rule."""

    async def probe(self, source: Node, targets: Mapping[str, Node], *, timeout_s: float) -> Mapping[str, str]:
        """Returns "open", "refused", "silent" or an errno name for each target."""


class PacketFilter:
    """Drops a peer's packets, from all its addresses, with firewall rules on the receiving node.

    Replies on connections that the receiver opened can be allowed. Otherwise the lost ACKs make a one-way cut block
    both directions.
    """

    counter_key = "dropped_packets"

    def __init__(self, *, allow_replies: bool = False, chains: Chains | None = None) -> None:
        self._allow_replies = allow_replies
        self._chains = chains or Chains()
        self._addresses: dict[str, PeerAddresses] = {}
        """What the rules of each fault cover."""
        self._has_ipv6 = False

    def cover(self, fault: str, addresses: PeerAddresses) -> None:
        """Sets the addresses that a fault's rules are to name, unless it already has rules."""
        self._addresses.setdefault(fault, addresses)
        self._has_ipv6 |= addresses.has_ipv6

    def covered(self, fault: str) -> PeerAddresses:
        return self._addresses.get(fault) or PeerAddresses()

    def forget(self, fault: str) -> None:
        self._addresses.pop(fault, None)

    async def block(self, node: Node, fault: str, sources: Mapping[str, Node]) -> None:
        senders = await self.covered(fault).of(sources.values(), seen_by=node)
        reply_ports = {address: peer_host_and_port(sources[name])[1] for address, name in senders.items()}
        chains = [
            firewall.dropping_chain(
                hook,
                self._chains.of(fault),
                addresses,
                exempt_ports=self._chains.exempt_ports,
                reply_ports=reply_ports if self._allow_replies else None,
                probes=self._chains.probes,
            )
            for hook, addresses in INPUT_CHAIN.by_family(senders).items()
        ]
        await call(node, iptables.set_chains, chains)

    async def unblock(self, node: Node, fault: str) -> None:
        hooks = INPUT_CHAIN.families(with_ipv6=self._has_ipv6)
        await call(node, iptables.remove_chains, [hook.chain(self._chains.of(fault)) for hook in hooks])

    async def held(self, node: Node, fault: str, sources: Mapping[str, Node]) -> Mapping[str, Traffic]:
        senders = await self.covered(fault).of(sources.values(), seen_by=node)
        return await firewall.count_by_peer(node, INPUT_CHAIN, self._chains.of(fault), senders)

    async def leftovers(self, node: Node) -> list[str]:
        return self._chains.among(await firewall.leftovers(node, INPUT_CHAIN, with_ipv6=self._has_ipv6))

    async def open_over_ipv6(
        self, fault: str, source: Node, targets: Mapping[str, Node], timeout_s: float
    ) -> list[str]:
        """Describes each IPv6 address of the targets that responds to the source."""
        addresses = {}
        for name, target in targets.items():
            for host in await self.covered(fault).ipv6_routes(source, target):
                addresses[f"{name}@{host}"] = host, peer_host_and_port(target)[1]
        if not addresses:
            return []
        outcomes = await probe_addresses(source, addresses, timeout_s=timeout_s, ports=self._chains.probes)
        return [f"{source.name} reaches {address}" for address, outcome in outcomes.items() if outcome in REACHED]

    def rule_name(self, fault: str) -> str:
        return self._chains.of(fault)

    async def probe(self, source: Node, targets: Mapping[str, Node], *, timeout_s: float) -> Mapping[str, str]:
        return await probe(source, targets, timeout_s=timeout_s, ports=self._chains.probes)
