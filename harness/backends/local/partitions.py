"""Partitions local nodes through the relay, and detects traffic that avoids it."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final

from raftstorm.harness.backends.local.relay.control_protocol import Cut, GetPaths, Heal
from raftstorm.harness.backends.local.relay_client import RelayClient
from raftstorm.harness.on_nodes.sockets import LISTEN, TIME_WAIT, UNCONNECTED, Socket, list_sockets
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import Link
from raftstorm.harness.shell.execution import FaultError, python_command, run
from raftstorm.harness.shell.firewall import Traffic
from raftstorm.harness.shell.partitions import direct_connections

_SCRIPT: Final = """\
import errno, select, sys, time
from _socket import SOL_SOCKET, SO_ERROR, socket
deadline, own = time.monotonic() + float(sys.argv[1]), sys.argv[2]
poll, dialing = select.poll(), {}
for word in sys.argv[3:]:
    name, host, port = word.split(",")
    dial = socket()
    dial.setblocking(False)
    dial.bind((own, 0))
    dial.connect_ex((host, int(port)))
    poll.register(dial, select.POLLIN)
    dialing[dial.fileno()] = name, dial
while dialing:
    left = deadline - time.monotonic()
    ready = poll.poll(max(0, left) * 1000)  # poll even past the deadline, in case we were descheduled
    if left <= 0 and not ready:
        break
    for number, _ in ready:
        name, dial = dialing.pop(number)
        poll.unregister(number)
        try:
            print(name, dial.recv(16).decode() or "ended")
        except OSError as error:
            print(name, errno.errorcode[error.errno])
for name, _ in dialing.values():
    print(name, "silent")
"""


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
        return await probe(source, self._probe_addresses[source.name], targets, timeout_s=timeout_s)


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


# Measures reachability and latency between local nodes through the relay.
#
# The relay recognises probes by their source address, and replies with the outcome of its own connection to the target.
# A refusal therefore proves that the link is open; only silence means that it is cut.


async def probe(source: Node, address: str, targets: Mapping[str, Node], *, timeout_s: float) -> dict[str, str]:
    """Tests connections from `address`, and returns "open", "refused", "silent" or an errno name for each target."""
    arguments = [f"{name},{node.peer_address.replace(':', ',')}" for name, node in targets.items()]
    output = await run(source, python_command(source, _SCRIPT, str(timeout_s), address, *arguments))
    return {name: outcome for name, _, outcome in (line.partition(" ") for line in output.splitlines())}


_MEASURE: Final = """\
import select, sys, time
from _socket import SHUT_WR, socket
began, own = time.monotonic(), sys.argv[2]
deadline = began + float(sys.argv[1])
poll, pending = select.poll(), {}
for word in sys.argv[3:]:
    name, host, port, size = word.split(",")
    line = socket()
    line.bind((own, 0))
    line.connect((host, int(port)))
    line.send(bytes(int(size)))
    line.shutdown(SHUT_WR)
    poll.register(line, select.POLLIN)
    pending[line.fileno()] = name, line, time.monotonic()
while pending:
    left = deadline - time.monotonic()
    ready = poll.poll(max(0, left) * 1000)  # poll even past the deadline, in case we were descheduled
    if left <= 0 and not ready:
        break
    for number, _ in ready:
        name, line, since = pending.pop(number)
        poll.unregister(number)
        try:
            if line.recv(16):
                print(name, time.monotonic() - since)
        except OSError:
            pass
"""


async def measure(
    source: Node, address: str, targets: Mapping[str, tuple[Node, int]], *, timeout_s: float
) -> dict[str, float | None]:
    """Sends each target the given number of bytes. Returns the round-trip times, with None for a timeout."""
    arguments = [f"{name},{node.peer_address.replace(':', ',')},{size}" for name, (node, size) in targets.items()]
    output = await run(source, python_command(source, _MEASURE, str(timeout_s), address, *arguments))
    seconds = {name: float(elapsed) for name, elapsed in (line.split() for line in output.splitlines())}
    return {name: seconds.get(name) for name in targets}
