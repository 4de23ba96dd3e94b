"""Manages the NFQUEUE rules and the packet agent on each node.

Each fault has its own chain, and all faults share one agent, which receives the full set of impairments on every
change.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from raftstorm.harness.on_nodes.link_impairment import Impairment
from raftstorm.harness.on_nodes.packets.nfqueue import DEFAULT_QUEUE_NUMBER
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.shell.execution import Details, FaultError, run, run_program
from raftstorm.harness.shell.firewall import (
    PREROUTING_CHAIN,
    Chains,
    Traffic,
    count_packets,
    parse_chain_names,
    queue_rules,
)
from raftstorm.harness.shell.reachability_probe import ProbePorts, peer_host_and_port

PROGRAM: Final = "packets"
_SELF_TEST: Final = "try"
UNUSED_ADDRESS: Final = "192.0.2.1"
"""An address that is reserved for examples (RFC 5737)."""
_LIST_QUEUES: Final = "{ cat /proc/net/netfilter/nfnetlink_queue 2>/dev/null || true; }"
"""Lists the bound queues. The file appears only once a queue exists."""


class Queueing:
    """Routes packets to the agent through the NFQUEUE with the given `number`."""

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

    @property
    def probes(self) -> ProbePorts:
        return self._chains.probes

    async def self_test(self, name: str) -> Details:
        """Tests NFQUEUE support on a node, using an unused address. Raises FaultError or ControlError."""
        chain, impairments = self._chains.of(_SELF_TEST), {UNUSED_ADDRESS: Impairment(loss=1.0).as_dict()}
        try:
            await self._call(self._nodes[name], impairments, after=self._queue_command(_SELF_TEST, [UNUSED_ADDRESS]))
        finally:
            await self._call(self._nodes[name], {}, before=f"{{ {PREROUTING_CHAIN.removal(chain)}; }}")
        return {}

    async def add_fault(
        self, name: str, fault: str, peers: Iterable[str], all_peers: Mapping[str, Impairment]
    ) -> Details:
        """Queues packets from `peers`, and applies the total impairments `all_peers`.

        Raises FaultError or ControlError."""
        node, sources = self._nodes[name], [self._address(peer) for peer in peers]
        response, _ = await self._impair(node, all_peers, after=self._queue_command(fault, sources))
        return {"kernel": response["kernel"]}

    async def remove_fault(self, name: str, fault: str, remaining: Mapping[str, Impairment]) -> Details:
        """Removes a fault's rules, keeping the impairments in `remaining`. Raises FaultError or ControlError."""
        node = self._nodes[name]
        chain, after = self._chains.of(fault), f"{PREROUTING_CHAIN.listing} && {_LIST_QUEUES}"
        response, listing = await self._impair(
            node, remaining, before=f"{{ {PREROUTING_CHAIN.removal(chain)}; }}", after=after
        )
        rules, queues = self._our_chains(listing), self._agent_is_bound(listing)
        if chain in rules:
            raise FaultError(f"{name} still has the rules of {fault}")
        if not remaining and queues:
            raise FaultError(f"{name}: the packet agent did not exit")
        return response | {"rules_left": rules, "agent": "runs" if queues else "gone"}

    async def count_queued(self, name: str, fault: str, peers: Sequence[str]) -> Mapping[str, Traffic]:
        """Returns what a fault has queued from each of the `peers` it was added with. Raises FaultError or
        ControlError."""
        return await count_packets(self._nodes[name], PREROUTING_CHAIN, self._chains.of(fault), peers)

    async def verify_active(self, name: str, fault: str) -> Details:
        """Raises FaultError if the fault's rules or the agent have disappeared."""
        node = self._nodes[name]
        listing = await run(
            node, f"{PREROUTING_CHAIN.listing}; {_LIST_QUEUES}; tail -n 1 {_socket(node)}.log 2>/dev/null; true"
        )
        if not self._agent_is_bound(listing):
            raise FaultError(
                f"{name}: the packet agent exited unexpectedly, which ended the fault: "
                + (listing.strip().splitlines() or ["its log is empty"])[-1]
            )
        if f"-j {self._chains.of(fault)}\n" not in listing:
            raise FaultError(f"{name} has lost the rules of {fault}")
        return {"agent": "runs"}

    async def leftovers(self, name: str) -> list[str]:
        """Describes the rules and agents left on a node. Raises FaultError or ControlError."""
        listing = await run(self._nodes[name], f"{PREROUTING_CHAIN.listing} && {_LIST_QUEUES}")
        chains = self._our_chains(listing)
        found = [f"{name} still has the rules {', '.join(chains)}"] if chains else []
        return found + ([f"{name}: a packet agent is still running"] if self._agent_is_bound(listing) else [])

    async def _impair(self, node: Node, peers: Mapping[str, Impairment], **around: str) -> tuple[dict[str, Any], str]:
        impairments = {self._address(peer): impairment.as_dict() for peer, impairment in peers.items()}
        response, rest = await self._call(node, impairments, **around)
        names = {self._address(name): name for name in self._nodes}
        return {"packets": _named_counts(response["counts"], names), "kernel": response["kernel"]}, rest

    async def _call(
        self, node: Node, impairments: Mapping[str, Mapping[str, Any]], **around: str
    ) -> tuple[dict[str, Any], str]:
        request = {"path": _socket(node), "impairments": impairments, "number": self._number}
        return await run_program(node, PROGRAM, "impair", request, **around)

    def _address(self, name: str) -> str:
        return peer_host_and_port(self._nodes[name])[0]

    def _queue_command(self, fault: str, sources: Sequence[str]) -> str:
        chains = self._chains
        return queue_rules(
            chains.of(fault), sources, self._number, exempt_ports=chains.exempt_ports, probes=chains.probes
        )

    def _our_chains(self, listing: str) -> list[str]:
        return self._chains.among(parse_chain_names(listing))

    def _agent_is_bound(self, listing: str) -> bool:
        """Returns True if the kernel lists a listener on our queue."""
        return any(line.split()[:1] == [str(self._number)] for line in listing.splitlines())


def held_count(removed: Details, peer: str) -> int:
    """Returns how many packets of a peer's connection were held, given the result of `remove_fault`."""
    return int(removed["packets"].get(peer, {}).get("held", 0))


def _socket(node: Node) -> str:
    return f"{node.layout.state}/packets.sock"


def _named_counts(counts: Mapping[str, Mapping[str, int]], names: Mapping[str, str]) -> dict[str, dict[str, int]]:
    """Key the counters by node name instead of address, omitting zeros."""
    return {
        names[peer]: {kind: number for kind, number in numbers.items() if number}
        for peer, numbers in counts.items()
        if peer in names
    }
