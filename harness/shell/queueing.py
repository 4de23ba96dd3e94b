"""Packet faults by a queue of the kernel, on the receiving nodes.

On each target the fault has a chain that queues the packets of its sources, and one agent (harness.on_nodes.packets)
decides what happens to them. Whenever a fault begins or ends, the agent gets the complete list of what it has to do.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from raftstorm.harness.node import Node
from raftstorm.harness.on_nodes.hindrance import Hindrance
from raftstorm.harness.on_nodes.packets.nfqueue import NUMBER
from raftstorm.harness.shell.firewall import QUEUES, Chains, our_chains, queue_rules
from raftstorm.harness.shell.probe import address
from raftstorm.harness.shell.probe_ports import ProbePorts
from raftstorm.harness.shell.program import call
from raftstorm.harness.shell.shell import Details, Trouble, run

PROGRAM: Final = "packets"
_ATTEMPT: Final = "try"
NOBODY: Final = "192.0.2.1"
"""An address that is reserved for examples (RFC 5737)."""
_HELD: Final = "{ cat /proc/net/netfilter/nfnetlink_queue 2>/dev/null || true; }"
"""The file does not exist before the first queue does."""


class Queueing:
    """`number`: of the queue on which the agent listens."""

    def __init__(
        self,
        nodes: Mapping[str, Node],
        *,
        chains: Chains | None = None,
        number: int = NUMBER,
    ) -> None:
        self._nodes = nodes
        self._chains = chains or Chains()
        self._number = number

    @property
    def probes(self) -> ProbePorts:
        """The ports of reachability probes, which it lets pass."""
        return self._chains.probes

    async def attempt(self, name: str) -> Details:
        """Tries whether the node supports such rules and such an agent, with an address from which no packets come.
        Raises Trouble if it does not, and ControlError."""
        chain, ways = self._chains.of(_ATTEMPT), {NOBODY: Hindrance(loss=1.0).as_dict()}
        try:
            await self._call(self._nodes[name], ways, after=self._queueing(_ATTEMPT, [NOBODY]))
        finally:
            await self._call(self._nodes[name], {}, before=f"{{ {QUEUES.removal(chain)}; }}")
        return {}

    async def put(self, name: str, fault: str, peers: Iterable[str], all_peers: Mapping[str, Hindrance]) -> Details:
        """`peers`: those whose packets this fault hinders; `all_peers`: all whose packets are hindered, and how. Raises
        Trouble, ControlError."""
        node, sources = self._nodes[name], [self._address(peer) for peer in peers]
        told, _ = await self._hinder(node, all_peers, after=self._queueing(fault, sources))
        return {"kernel": told["kernel"]}

    async def take(self, name: str, fault: str, left: Mapping[str, Hindrance]) -> Details:
        """Raises Trouble, ControlError."""
        node = self._nodes[name]
        chain, after = self._chains.of(fault), f"{QUEUES.listing} && {_HELD}"
        told, listing = await self._hinder(node, left, before=f"{{ {QUEUES.removal(chain)}; }}", after=after)
        rules, queues = self._listed(listing), self._queued(listing)
        if chain in rules:
            raise Trouble(f"{name} still has the rules of {fault}")
        if not left and queues:
            raise Trouble(f"{name}: the agent that held packets did not end")
        return told | {"rules_left": rules, "agent": "runs" if queues else "gone"}

    async def intact(self, name: str, fault: str) -> Details:
        """Raises Trouble if something has ended that should still run, and ControlError."""
        node = self._nodes[name]
        listing = await run(node, f"{QUEUES.listing}; {_HELD}; tail -n 1 {_socket(node)}.log 2>/dev/null; true")
        if not self._queued(listing):
            raise Trouble(
                f"{name}: the agent that hindered packets has ended by itself, and they have passed since: "
                + (listing.strip().splitlines() or ["its log is empty"])[-1]
            )
        if self._chains.of(fault) not in self._listed(listing):
            raise Trouble(f"{name} has lost the rules of {fault}")
        return {"agent": "runs"}

    async def leftovers(self, name: str) -> list[str]:
        """In words. Raises Trouble, ControlError."""
        listing = await run(self._nodes[name], f"{QUEUES.listing} && {_HELD}")
        chains = self._listed(listing)
        found = [f"{name} still has the rules {', '.join(chains)}"] if chains else []
        return found + ([f"{name}: an agent that hinders packets is still running"] if self._queued(listing) else [])

    async def _hinder(self, node: Node, peers: Mapping[str, Hindrance], **around: str) -> tuple[dict[str, Any], str]:
        ways = {self._address(peer): hindrance.as_dict() for peer, hindrance in peers.items()}
        told, rest = await self._call(node, ways, **around)
        names = {self._address(name): name for name in self._nodes}
        return {"packets": _named_counts(told["counts"], names), "kernel": told["kernel"]}, rest

    async def _call(
        self, node: Node, ways: Mapping[str, Mapping[str, Any]], **around: str
    ) -> tuple[dict[str, Any], str]:
        given = {"path": _socket(node), "ways": ways, "number": self._number}
        return await call(node, PROGRAM, "hinder", given, **around)

    def _address(self, name: str) -> str:
        return address(self._nodes[name])[0]

    def _queueing(self, fault: str, sources: Sequence[str]) -> str:
        chains = self._chains
        return queue_rules(chains.of(fault), sources, self._number, spared=chains.spared, probes=chains.probes)

    def _listed(self, listing: str) -> list[str]:
        return self._chains.among(our_chains(listing))

    def _queued(self, listing: str) -> bool:
        """Whether somebody listens on our queue, by the kernel's own list: a line for each queue, beginning with its
        number."""
        return any(line.split()[:1] == [str(self._number)] for line in listing.splitlines())


def _socket(node: Node) -> str:
    """The agent's socket; its log is next to it."""
    return f"{node.layout.state}/packets.sock"


def _named_counts(counts: Mapping[str, Mapping[str, int]], names: Mapping[str, str]) -> dict[str, dict[str, int]]:
    """By the peer's name instead of its address, for peers that have any."""
    return {
        names[peer]: {kind: number for kind, number in numbers.items() if number}
        for peer, numbers in counts.items()
        if peer in names
    }
