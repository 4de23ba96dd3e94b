"""Tests TCP reachability from one node to its peers.

The kernel responds even for a paused or dead server, so "refused" proves that the link works and only silence means a
cut. Probes use ports that packet faults exempt, so a lossy link is not mistaken for a cut one. A
server's connection on such a port would be exempt too, so the ports must lie outside every node's ephemeral range.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Final, NamedTuple

from raftstorm.harness.on_nodes.link_impairment import FIRST_PROBE_PORT
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.shell.execution import run_python

SILENT: Final = "silent"
"""The outcome of a probe without a response, and the only one that a cut allows."""
REACHED: Final = ("open", "refused")

# Importing socket and os instead of their C modules would take longer than the rest of the script.
_SCRIPT: Final = """\
import errno, select, sys, time
from posix import urandom
from _socket import AF_INET, AF_INET6, SOL_SOCKET, SO_ERROR, if_nametoindex, socket
deadline, first, count = time.monotonic() + float(sys.argv[1]), int(sys.argv[2]), int(sys.argv[3])
poll, dialing = select.poll(), {}
for word in sys.argv[4:]:
    name, host, port = word.split(",")
    host, _, interface = host.partition("%")
    scope = (0, if_nametoindex(interface)) if interface else ()
    dial = socket(AF_INET6 if ":" in host else AF_INET)
    dial.setblocking(False)
    for _ in range(50):
        try:
            dial.bind(("", first + int.from_bytes(urandom(2), "big") % count))
            break
        except OSError:
            continue
    begun = dial.connect_ex((host, int(port), *scope))
    if begun not in (0, errno.EINPROGRESS):
        print(name, errno.errorcode[begun])
        continue
    poll.register(dial, select.POLLOUT)
    dialing[dial.fileno()] = name, dial
while dialing:
    left = deadline - time.monotonic()
    ready = poll.poll(max(0, left) * 1000)  # poll even past the deadline, in case we were descheduled
    if left <= 0 and not ready:
        break
    for number, _ in ready:
        name, dial = dialing.pop(number)
        poll.unregister(number)
        error = dial.getsockopt(SOL_SOCKET, SO_ERROR)
        known = {0: "open", errno.ECONNREFUSED: "refused", errno.ETIMEDOUT: "silent"}
        print(name, known.get(error) or errno.errorcode[error])
for name, _ in dialing.values():
    print(name, "silent")
"""
_IMPORTS: Final = ("select", "_socket")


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
    arguments = [f"{name},{host},{port}" for name, (host, port) in addresses.items()]
    output = await run_python(source, _SCRIPT, str(timeout_s), *map(str, ports), *arguments, imports=_IMPORTS)
    return {name: outcome for name, _, outcome in (line.partition(" ") for line in output.splitlines())}
