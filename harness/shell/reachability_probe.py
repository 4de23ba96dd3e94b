"""Tests TCP reachability from one node to its peers.

The kernel responds even for a paused or dead server, so "refused" proves that the link works and only silence means a
cut. Probes use ports that packet faults exempt, so a lossy link is not mistaken for a cut one. A
server's connection on such a port would be exempt too, so the ports must lie outside every node's ephemeral range.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Final, NamedTuple

from raftstorm.harness.on_nodes import probes
from raftstorm.harness.on_nodes.link_impairment import FIRST_PROBE_PORT
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.shell.execution import call

REACHED: Final = ("open", "refused")

PORT_COUNT: Final = 1 << 16
MIN_RANGE_SIZE: Final = 512
"""The smallest usable range, given that a port stays in TIME_WAIT for a minute."""


class ProbePorts(NamedTuple):
    """A port range whose size is a power of two and divides `first`."""

    first: int
    size: int

    @property
    def last(self) -> int:
        return self.first + self.size - 1

    @property
    def iptables_range(self) -> str:
        return f"{self.first}:{self.last}"


DEFAULT_PROBE_PORTS: Final = ProbePorts(FIRST_PROBE_PORT, PORT_COUNT - FIRST_PROBE_PORT)
"""The ports above Linux's default ephemeral range."""


def free_ports(ephemeral: Iterable[tuple[int, int]], used: Collection[int]) -> ProbePorts | None:
    """Returns the largest, highest range that avoids the ephemeral ranges and `used` ports, or None."""
    ranges = [*ephemeral, *((port, port) for port in used)]
    size = DEFAULT_PROBE_PORTS.size
    while size >= MIN_RANGE_SIZE:
        for first in range(PORT_COUNT - size, 0, -size):
            ports = ProbePorts(first, size)
            if all(last < ports.first or ports.last < begin for begin, last in ranges):
                return ports
        size //= 2
    return None


def peer_host_and_port(node: Node) -> tuple[str, int]:
    """Returns the host and port at which other nodes reach a node's server."""
    host, _, port = node.peer_address.rpartition(":")
    return host, int(port)


async def probe(
    source: Node, targets: Mapping[str, Node], *, timeout_s: float, ports: ProbePorts = DEFAULT_PROBE_PORTS
) -> dict[str, str]:
    """Returns "open", "refused", "silent" or an errno name for each target. Raises FaultError or ControlError."""
    addresses = {name: peer_host_and_port(node) for name, node in targets.items()}
    return await probe_addresses(source, addresses, timeout_s=timeout_s, ports=ports)


async def probe_addresses(
    source: Node, addresses: Mapping[str, tuple[str, int]], *, timeout_s: float, ports: ProbePorts
) -> dict[str, str]:
    """Like `probe`, for hosts and ports of either address family."""
    return await call(source, probes.probe, addresses, timeout_s, ports.first, ports.size)
