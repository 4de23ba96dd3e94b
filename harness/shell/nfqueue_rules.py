"""Manages the NFQUEUE rules and the packet daemon on each node.

Each fault has its own chain, and all faults share one daemon, which receives the full set of impairments on every
change.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from raftstorm.harness.on_nodes import iptables
from raftstorm.harness.on_nodes.iptables import Chain
from raftstorm.harness.on_nodes.link_impairment import Impairment
from raftstorm.harness.on_nodes.packets import control
from raftstorm.harness.on_nodes.packets.nfqueue import DEFAULT_QUEUE_NUMBER
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.shell.execution import Details, FaultError, call
from raftstorm.harness.shell.firewall import (
    PREROUTING_CHAIN,
    BuiltInChain,
    Chains,
    Traffic,
    count_by_peer,
    leftovers,
    own_chains,
    queueing_chain,
)
from raftstorm.harness.shell.peer_addresses import PeerAddresses
from raftstorm.harness.shell.reachability_probe import ProbePorts, peer_host_and_port

_SELF_TEST: Final = "try"
UNUSED_ADDRESS: Final = "192.0.2.1"
"""An address that is reserved for examples (RFC 5737)."""


class Queueing:
    """Routes packets to the daemon through the NFQUEUE with the given `number`."""

    def __init__(
        self,
        nodes: Mapping[str, Node],
        *,
        chains: Chains | None = None,
        number: int = DEFAULT_QUEUE_NUMBER,
    ) -> None:
        self._nodes = nodes
        self._chains = chains or Chains()
        self._number = number
        self._peer_addresses = PeerAddresses()
        self._names: dict[str, dict[str, str]] = {}
        """For each node, the peer behind each address that its daemon may report."""

    @property
    def probes(self) -> ProbePorts:
        return self._chains.probes

    async def self_test(self, name: str) -> Details:
        """Tests NFQUEUE support on a node, using an unused address. Raises FaultError or ControlError."""
        node = self._nodes[name]
        chains = [self._chain(PREROUTING_CHAIN, _SELF_TEST, [UNUSED_ADDRESS])]
        try:
            await call(node, control.begin, self._number, {UNUSED_ADDRESS: Impairment(loss=1.0).as_dict()}, chains)
        finally:
            await call(node, control.end, self._number, {}, chains)
        return {}

    async def add_fault(
        self, name: str, fault: str, peers: Sequence[str], all_peers: Mapping[str, Impairment]
    ) -> Details:
        """Queues packets from `peers`, and applies the total impairments `all_peers`.

        Raises FaultError or ControlError."""
        node = self._nodes[name]
        families = PREROUTING_CHAIN.by_family(await self._senders(peers, node))
        chains = [self._chain(hook, fault, addresses) for hook, addresses in families.items()]
        counters = await call(node, control.begin, self._number, await self._by_address(node, all_peers), chains)
        return {"kernel": counters.kernel}

    async def remove_fault(self, name: str, fault: str, remaining: Mapping[str, Impairment]) -> Details:
        """Removes a fault's rules, keeping the impairments in `remaining`. Raises FaultError or ControlError."""
        node = self._nodes[name]
        chain = self._chains.of(fault)
        impairments = await self._by_address(node, remaining)
        chains = [hook.chain(chain) for hook in PREROUTING_CHAIN.families(with_ipv6=self._peer_addresses.has_ipv6)]
        counters, left = await call(node, control.end, self._number, impairments, chains)
        is_bound = await call(node, control.is_bound, self._number)
        if chain in left:
            raise FaultError(f"{name} still has the rules of {fault}")
        if not remaining and is_bound:
            raise FaultError(f"{name}: the packet daemon did not exit")
        return {
            "packets": _named_counts(counters.packets, self._names[name]),
            "kernel": counters.kernel,
            "rules_left": self._chains.among(own_chains(left)),
            "agent": "runs" if is_bound else "gone",
        }

    async def count_queued(self, name: str, fault: str, peers: Sequence[str]) -> Mapping[str, Traffic]:
        """Returns what a fault has queued from each of the `peers` it was added with. Raises FaultError or
        ControlError."""
        node = self._nodes[name]
        return await count_by_peer(node, PREROUTING_CHAIN, self._chains.of(fault), await self._senders(peers, node))

    async def verify_active(self, name: str, fault: str) -> Details:
        """Raises FaultError if the fault's rules or the daemon have disappeared."""
        node = self._nodes[name]
        if not await call(node, control.is_bound, self._number):
            raise FaultError(f"{name}: the packet daemon exited unexpectedly, which ended the fault")
        [counts] = await call(node, iptables.count_packets, [PREROUTING_CHAIN.chain(self._chains.of(fault))])
        if not counts:
            raise FaultError(f"{name} has lost the rules of {fault}")
        return {"agent": "runs"}

    async def leftovers(self, name: str) -> list[str]:
        """Describes the rules and daemons left on a node. Raises FaultError or ControlError."""
        node = self._nodes[name]
        chains = self._chains.among(await leftovers(node, PREROUTING_CHAIN, with_ipv6=self._peer_addresses.has_ipv6))
        found = [f"{name} still has the rules {', '.join(chains)}"] if chains else []
        if await call(node, control.is_bound, self._number):
            found.append(f"{name}: a packet daemon is still running")
        return found

    async def _by_address(self, node: Node, peers: Mapping[str, Impairment]) -> dict[str, dict[str, Any]]:
        names = self._names.setdefault(node.name, {self._address(name): name for name in self._nodes})
        names |= await self._senders(peers, node)
        return {address: peers[name].as_dict() for address, name in names.items() if name in peers}

    def _address(self, name: str) -> str:
        return peer_host_and_port(self._nodes[name])[0]

    async def _senders(self, peers: Iterable[str], node: Node) -> dict[str, str]:
        return await self._peer_addresses.of((self._nodes[peer] for peer in peers), seen_by=node)

    def _chain(self, hook: BuiltInChain, fault: str, sources: Sequence[str]) -> Chain:
        chains = self._chains
        return queueing_chain(
            hook, chains.of(fault), sources, self._number, exempt_ports=chains.exempt_ports, probes=chains.probes
        )


def held_count(removed: Details, peer: str) -> int:
    """Returns how many packets of a peer's connection were held, given the result of `remove_fault`."""
    return int(removed["packets"].get(peer, {}).get("held", 0))


def _named_counts(counts: Mapping[str, Mapping[str, int]], names: Mapping[str, str]) -> dict[str, dict[str, int]]:
    """Adds up the counters of each node's addresses, omitting zeros."""
    totals: dict[str, Counter[str]] = {}
    for address, numbers in counts.items():
        if address in names:
            totals.setdefault(names[address], Counter()).update(numbers)
    return {name: dict(+total) for name, total in totals.items()}
