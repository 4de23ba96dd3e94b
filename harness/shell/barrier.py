"""The backend-specific mechanism that cuts links, and its iptables implementation."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Protocol

from raftstorm.harness.node import Node
from raftstorm.harness.shell import firewall
from raftstorm.harness.shell.firewall import Chains
from raftstorm.harness.shell.probe import address, probe


class Barrier(Protocol):
    """Blocks traffic between nodes. All methods may raise FaultError or ControlError."""

    @property
    def counted(self) -> str:
        """The evidence key for the counters that `held` returns."""

    async def block(self, node: Node, fault: str, sources: Mapping[str, Node]) -> None:
        """Block all traffic from these sources to the node. Idempotent."""

    async def unblock(self, node: Node, fault: str) -> None:
        """Removes what `block` added for this fault, if it is there."""

    async def held(self, node: Node, fault: str, sources: Mapping[str, Node]) -> Mapping[str, int]:
        """Return how much traffic this fault has blocked, by source."""

    async def leftovers(self, node: Node) -> list[str]:
        """Return the names of all fault rules on the node."""

    def rule_of(self, fault: str) -> str:
        """The name that `leftovers` gives to the rule of this fault."""

    async def probe(self, source: Node, targets: Mapping[str, Node], *, timeout_s: float) -> Mapping[str, str]:
        """Return "open", "refused", "silent" or an errno name for each target."""


class PacketFilter:
    """Drops a peer's packets with iptables rules on the receiving node.

    Replies on connections that the receiver opened can be allowed. Otherwise the lost ACKs make a one-way cut block
    both directions.
    """

    counted = "dropped_packets"

    def __init__(self, *, answers_pass: bool = False, chains: Chains | None = None) -> None:
        self._allow_replies = answers_pass
        self._chains = chains or Chains()

    async def block(self, node: Node, fault: str, sources: Mapping[str, Node]) -> None:
        answering = {name: address(source)[1] for name, source in sources.items()} if self._allow_replies else {}
        spared, chain = self._chains.spared, self._chains.of(fault)
        await firewall.block(node, chain, _addresses(sources), spared=spared, answering=answering)

    async def unblock(self, node: Node, fault: str) -> None:
        await firewall.unblock(node, self._chains.of(fault))

    async def held(self, node: Node, fault: str, sources: Mapping[str, Node]) -> Mapping[str, int]:
        return await firewall.dropped(node, self._chains.of(fault), _addresses(sources))

    async def leftovers(self, node: Node) -> list[str]:
        return self._chains.among(await firewall.leftovers(node))

    def rule_of(self, fault: str) -> str:
        return self._chains.of(fault)

    async def probe(self, source: Node, targets: Mapping[str, Node], *, timeout_s: float) -> Mapping[str, str]:
        return await probe(source, targets, timeout_s=timeout_s, ports=self._chains.probes)


def _addresses(sources: Mapping[str, Node]) -> dict[str, str]:
    return {name: address(node)[0] for name, node in sources.items()}
