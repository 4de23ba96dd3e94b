"""The ports from which reachability is probed. Packet faults let TCP to and from them pass.

No server's connection may get one of them by chance, or it would pass as well. So they are ports that the nodes'
kernels do not assign by themselves, which each machine can configure.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final, NamedTuple

from raftstorm.harness.on_nodes.impairment import FIRST_PROBE_PORT

ALL: Final = 1 << 16
LEAST: Final = 512
"""The smallest usable range, given that a port stays in TIME_WAIT for a minute."""


class ProbePorts(NamedTuple):
    """A port range whose size is a power of two and divides `first`."""

    first: int
    size: int

    @property
    def last(self) -> int:
        return self.first + self.size - 1

    @property
    def words(self) -> str:
        """The range in iptables notation."""
        return f"{self.first}:{self.last}"


USUAL: Final = ProbePorts(FIRST_PROBE_PORT, ALL - FIRST_PROBE_PORT)
"""The ports above Linux's default ephemeral range."""


def free_ports(ephemeral: Iterable[tuple[int, int]], used: Collection[int]) -> ProbePorts | None:
    """Return the largest, highest range that avoids the ephemeral ranges and `used` ports, or None."""
    ranges = [*ephemeral, *((port, port) for port in used)]
    size = USUAL.size
    while size >= LEAST:
        for first in range(ALL - size, 0, -size):
            ports = ProbePorts(first, size)
            if all(last < ports.first or ports.last < begin for begin, last in ranges):
                return ports
        size //= 2
    return None
