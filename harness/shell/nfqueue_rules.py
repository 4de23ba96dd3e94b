"""Manages the NFQUEUE rules and the packet agent on each node.

Each fault has its own chain, and all faults share one agent, which receives the full set of impairments on every
change.
"""

from __future__ import annotations

import json
import shlex
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from raftstorm.harness.on_nodes.archive import archive
from raftstorm.harness.on_nodes.link_impairment import Impairment
from raftstorm.harness.on_nodes.packets.nfqueue import DEFAULT_QUEUE_NUMBER
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.shell.execution import TIMEOUT_S, Details, FaultError, atomic_write_command, run, run_python
from raftstorm.harness.shell.firewall import (
    PREROUTING_CHAIN,
    BuiltInChain,
    Chains,
    Traffic,
    count_by_peer,
    parse_chain_names,
    queue_rules,
)
from raftstorm.harness.shell.peer_addresses import PeerAddresses
from raftstorm.harness.shell.reachability_probe import ProbePorts, peer_host_and_port

PROGRAM: Final = "packets"
_RUN_ARCHIVE: Final = "import runpy, sys; del sys.argv[0]; runpy.run_path(sys.argv[0], run_name='__main__')"
_PROGRAM_IMPORTS: Final = ("dataclasses", "ipaddress", "json", "pathlib", "pkgutil", "random", "runpy", "socket")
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
        self._peer_addresses = PeerAddresses()
        self._names: dict[str, dict[str, str]] = {}
        """For each node, the peer behind each address that its agent may report."""
        self._have_program: set[str] = set()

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
        self, name: str, fault: str, peers: Sequence[str], all_peers: Mapping[str, Impairment]
    ) -> Details:
        """Queues packets from `peers`, and applies the total impairments `all_peers`.

        Raises FaultError or ControlError."""
        node = self._nodes[name]
        families = PREROUTING_CHAIN.by_family(await self._senders(peers, node))
        commands = [self._queue_command(fault, addresses, hook) for hook, addresses in families.items()]
        response, _ = await self._impair(node, all_peers, after=" && ".join(commands))
        return {"kernel": response["kernel"]}

    async def remove_fault(self, name: str, fault: str, remaining: Mapping[str, Impairment]) -> Details:
        """Removes a fault's rules, keeping the impairments in `remaining`. Raises FaultError or ControlError."""
        node = self._nodes[name]
        chain = self._chains.of(fault)
        removal = "; ".join(hook.removal(chain) for hook in self._hooks)
        response, listing = await self._impair(node, remaining, before=f"{{ {removal}; }}", after=self._list_all)
        rules, queues = self._our_chains(listing), self._agent_is_bound(listing)
        if chain in rules:
            raise FaultError(f"{name} still has the rules of {fault}")
        if not remaining and queues:
            raise FaultError(f"{name}: the packet agent did not exit")
        return response | {"rules_left": rules, "agent": "runs" if queues else "gone"}

    async def count_queued(self, name: str, fault: str, peers: Sequence[str]) -> Mapping[str, Traffic]:
        """Returns what a fault has queued from each of the `peers` it was added with. Raises FaultError or
        ControlError."""
        node = self._nodes[name]
        return await count_by_peer(node, PREROUTING_CHAIN, self._chains.of(fault), await self._senders(peers, node))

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
        listing = await run(self._nodes[name], self._list_all)
        chains = self._our_chains(listing)
        found = [f"{name} still has the rules {', '.join(chains)}"] if chains else []
        return found + ([f"{name}: a packet agent is still running"] if self._agent_is_bound(listing) else [])

    async def _impair(self, node: Node, peers: Mapping[str, Impairment], **around: str) -> tuple[dict[str, Any], str]:
        names = self._names.setdefault(node.name, {self._address(name): name for name in self._nodes})
        names |= await self._senders(peers, node)
        impairments = {address: peers[name].as_dict() for address, name in names.items() if name in peers}
        response, rest = await self._call(node, impairments, **around)
        return {"packets": _named_counts(response["counts"], names), "kernel": response["kernel"]}, rest

    async def _call(
        self, node: Node, impairments: Mapping[str, Mapping[str, Any]], *, before: str = "", after: str = ""
    ) -> tuple[dict[str, Any], str]:
        """Sets the impairments between two shell commands. Returns the agent's response, and any later output."""
        request = {"path": _socket(node), "impairments": impairments, "number": self._number}
        impair = shlex.join([node.layout.python, "-S", "-E", await self._program(node), "impair", json.dumps(request)])
        output = await run(node, " && ".join(filter(None, (before, impair, after))), timeout_s=TIMEOUT_S)
        response, _, rest = output.partition("\n")
        return json.loads(response), rest

    async def measure(self, name: str, request: Mapping[str, Any]) -> dict[str, Any]:
        """Pings from a node, and returns the statistics by address. Raises FaultError or ControlError."""
        node = self._nodes[name]
        arguments = await self._program(node), "measure", json.dumps(request)
        output = await run_python(node, _RUN_ARCHIVE, *arguments, imports=_PROGRAM_IMPORTS, timeout_s=TIMEOUT_S)
        return dict(json.loads(output))

    async def _program(self, node: Node) -> str:
        """Returns the path of the agent's program on a node, and copies it there at first."""
        path = f"{node.layout.state}/{PROGRAM}.pyz"
        if node.name not in self._have_program:
            content = archive(PROGRAM)
            await run(node, atomic_write_command(path, len(content)), input=content, timeout_s=TIMEOUT_S)
            self._have_program.add(node.name)
        return path

    def _address(self, name: str) -> str:
        return peer_host_and_port(self._nodes[name])[0]

    async def _senders(self, peers: Iterable[str], node: Node) -> dict[str, str]:
        return await self._peer_addresses.of((self._nodes[peer] for peer in peers), seen_by=node)

    @property
    def _hooks(self) -> list[BuiltInChain]:
        return PREROUTING_CHAIN.families(with_ipv6=self._peer_addresses.has_ipv6)

    @property
    def _list_all(self) -> str:
        """A command that prints the rules and the bound queues."""
        return " && ".join([*(hook.listing for hook in self._hooks), _LIST_QUEUES])

    def _queue_command(self, fault: str, sources: Sequence[str], hook: BuiltInChain = PREROUTING_CHAIN) -> str:
        chains = self._chains
        return queue_rules(
            chains.of(fault), sources, self._number, hook=hook, exempt_ports=chains.exempt_ports, probes=chains.probes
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
    """Adds up the counters of each node's addresses, omitting zeros."""
    totals: dict[str, Counter[str]] = {}
    for address, numbers in counts.items():
        if address in names:
            totals.setdefault(names[address], Counter()).update(numbers)
    return {name: dict(+total) for name, total in totals.items()}
