"""Barriers: what cuts the links between nodes, and how we know that it does. Which one a place has depends on how its
nodes reach each other. The faults and their proofs (network.py) are the same everywhere.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Protocol

from raftstorm.harness.node import Node
from raftstorm.harness.shell import firewall
from raftstorm.harness.shell.firewall import Chains
from raftstorm.harness.shell.probe import address, probe


class Barrier(Protocol):
    """All methods raise Trouble and ControlError."""

    @property
    def counted(self) -> str:
        """The name, in the evidence, of what `held` counts."""

    async def block(self, node: Node, fault: str, sources: Mapping[str, Node]) -> None:
        """Cuts off everything that these sources (by name) send to the node. Can be repeated without harm."""

    async def unblock(self, node: Node, fault: str) -> None:
        """Removes what `block` added for this fault, if it is there."""

    async def held(self, node: Node, fault: str, sources: Mapping[str, Node]) -> Mapping[str, int]:
        """How much from each source this fault has kept from the node."""

    async def leftovers(self, node: Node) -> list[str]:
        """What is left of any fault. Each name ends with the fault's id."""

    def rule_of(self, fault: str) -> str:
        """The name that `leftovers` gives to the rule of this fault."""

    async def probe(self, source: Node, targets: Mapping[str, Node], *, timeout_s: float) -> Mapping[str, str]:
        """What each target answers: an outcome of harness.shell.probe."""


class PacketFilter:
    """A `Barrier`: rules on the receiving node that drop whatever comes from a peer's address.

    `answers_pass`: except what the peer sends on connections that it did not dial. If a system's nodes send messages
    only on their own connections, that is just the acknowledgements of messages in the other direction. Without them a
    one-way cut would cut both ways.
    """

    counted = "dropped_packets"

    def __init__(self, *, answers_pass: bool = False, chains: Chains | None = None) -> None:
        self._answers_pass = answers_pass
        self._chains = chains or Chains()

    async def block(self, node: Node, fault: str, sources: Mapping[str, Node]) -> None:
        answering = {name: address(source)[1] for name, source in sources.items()} if self._answers_pass else {}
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
