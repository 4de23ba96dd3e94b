"""Partitions local nodes through the relay, and detects traffic that avoids it."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterator, Mapping, Sequence

from raftstorm.harness.backends.local.relay.control_protocol import Cut, GetPaths, Heal
from raftstorm.harness.backends.local.relay_client import RelayClient
from raftstorm.harness.on_nodes import probes
from raftstorm.harness.on_nodes.sockets import LISTEN, TIME_WAIT, UNCONNECTED, Socket, list_sockets
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import Link
from raftstorm.harness.shell.execution import FaultError, call
from raftstorm.harness.shell.firewall import Traffic
from raftstorm.harness.shell.partitions import direct_connections
from raftstorm.harness.shell.reachability_probe import peer_host_and_port


class RelayBarrier:
    """Cuts links by making the relay hold their traffic."""

    counter_key = "held_up"
    """The evidence key for the sum of held bytes and connection attempts."""

    def __init__(self, relay: RelayClient, probe_addresses: Mapping[str, str]) -> None:
        self._relay = relay
        self._probe_addresses = probe_addresses

    async def block(self, node: Node, fault: str, sources: Mapping[str, Node]) -> None:
        await self._relay.execute(Cut(fault, [(source, node.name) for source in sources]))

    async def unblock(self, node: Node, fault: str) -> None:
        await self._relay.execute(Heal(fault, node.name))

    async def held(self, node: Node, fault: str, sources: Mapping[str, Node]) -> Mapping[str, Traffic]:
        states = {state.source: state for state in await self._relay.execute(GetPaths(node.name))}
        if any(fault not in states[source].cuts for source in sources):
            raise FaultError(f"the relay no longer applies {fault}")
        cuts = {source: states[source].cuts[fault] for source in sources}
        return {
            source: Traffic(cut.dials + cut.bytes, states[source].affected[fault], cut.probes)
            for source, cut in cuts.items()
        }

    async def leftovers(self, node: Node) -> list[str]:
        return sorted({fault for state in await self._relay.execute(GetPaths(node.name)) for fault in state.cuts})

    def rule_name(self, fault: str) -> str:
        return fault

    async def probe(self, source: Node, targets: Mapping[str, Node], *, timeout_s: float) -> Mapping[str, str]:
        addresses = {name: peer_host_and_port(node) for name, node in targets.items()}
        return await call(source, probes.probe_relay, self._probe_addresses[source.name], addresses, timeout_s)


class RelayBypassDetector:
    """Detects node-to-node traffic that bypasses the relay. `known_ports` are the ports that the system declares."""

    def __init__(self, run_directory: str, known_ports: Collection[int]) -> None:
        self._run_directory = run_directory
        self._known_ports = known_ports
        self._closed_before: dict[str, set[Socket]] = {}

    async def find(self, fault: str, links: Collection[Link]) -> list[str]:
        sockets = await asyncio.to_thread(list_sockets, self._run_directory)
        tcp = [*map(str, direct_connections(sockets, links)), *self._short_connections(fault, sockets, links)]
        found = [f"{text} without the relay (list the port in `peer_ports`, or use --cluster docker)" for text in tcp]
        return [*found, *_udp_paths(sockets, links)]

    def _short_connections(self, fault: str, sockets: Sequence[Socket], links: Collection[Link]) -> Iterator[str]:
        """Finds connections to undeclared ports that closed during the partition. They stay visible for a minute."""
        targets = {link.target for link in links}
        undeclared = {s.port: s.node for s in sockets if s.state == LISTEN and s.port not in self._known_ports}
        closed = {s for s in sockets if s.state == TIME_WAIT and undeclared.keys() & {s.port, s.remote_port}}
        for socket in closed - self._closed_before.setdefault(fault, closed):
            for port in (socket.port, socket.remote_port):
                if undeclared.get(port) in targets:
                    yield f"{undeclared[port]} accepted a connection on the undeclared port {port}"


def _udp_paths(sockets: Sequence[Socket], links: Collection[Link]) -> Iterator[str]:
    """Reports open UDP ports. Datagrams leave no trace, so a partition cannot be verified while one is open."""
    targets = {link.target for link in links}
    for socket in sockets:
        if socket.protocol == "udp" and socket.state == UNCONNECTED and socket.node in targets:
            yield f"{socket.node} uses UDP port {socket.port}, which the relay cannot block (use --cluster docker)"


async def measure(
    source: Node, address: str, targets: Mapping[str, tuple[Node, int]], *, timeout_s: float
) -> dict[str, float | None]:
    """Sends each target the given number of bytes. Returns the round-trip times, with None for a timeout."""
    sizes = {name: (*peer_host_and_port(node), size) for name, (node, size) in targets.items()}
    seconds = await call(source, probes.measure_relay, address, sizes, timeout_s)
    return {name: seconds.get(name) for name in targets}
