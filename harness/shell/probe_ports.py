"""Chooses the source ports of reachability probes, which packet faults exempt.

A server's connection on such a port would be exempt too, so the ports must lie outside every node's ephemeral range.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final, NamedTuple

from raftstorm.harness.on_nodes.link_impairment import FIRST_PROBE_PORT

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
