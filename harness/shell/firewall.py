"""Manages iptables rules on a node, with one chain per fault.

Partitions drop packets in filter/INPUT. Packet faults queue them in raw/PREROUTING, so that partitions and connection
tracking see a packet only after its release. The harness's own probes and pings match rules of their own, before the
last rule for each source, whose counter therefore shows the traffic of the system under test. Only chains named
`raftstorm-*` and the jumps to them are ever changed. If the sources have IPv6 addresses, ip6tables gets a chain of the
same name.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from raftstorm.harness.on_nodes import iptables
from raftstorm.harness.on_nodes.iptables import Chain
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.shell.execution import FaultError, call
from raftstorm.harness.shell.peer_addresses import is_ipv6
from raftstorm.harness.shell.reachability_probe import DEFAULT_PROBE_PORTS, ProbePorts

PREFIX: Final = "raftstorm-"
_NEIGHBOUR_DISCOVERY: Final = range(133, 137)
"""The ICMPv6 types with which hosts find routers and each other."""


class BuiltInChain(NamedTuple):
    """A built-in iptables chain that jumps to raftstorm's chains."""

    table: str
    hook: str
    program: str = "iptables"

    @property
    def ipv6(self) -> BuiltInChain:
        return self._replace(program="ip6tables")

    @property
    def icmp(self) -> str:
        return "icmp" if self.program == "iptables" else "ipv6-icmp"

    @property
    def neighbour_discovery(self) -> list[str]:
        """Rules that exempt what ARP does for IPv4. Without it, a one-way cut would block both directions."""
        types = () if self.program == "iptables" else _NEIGHBOUR_DISCOVERY
        return [f"-p ipv6-icmp --icmpv6-type {number} -j RETURN" for number in types]

    def chain(self, name: str, rules: Iterable[str] = ()) -> Chain:
        """Returns a chain of ours to which this one jumps."""
        return Chain(self.program, self.table, name, [self.hook], [*rules])

    def by_family(self, addresses: Iterable[str]) -> dict[BuiltInChain, list[str]]:
        """Returns this chain with the IPv4 addresses, and its twin with the IPv6 addresses, unless it has none."""
        families: dict[BuiltInChain, list[str]] = {}
        for address in addresses:
            families.setdefault(self.ipv6 if is_ipv6(address) else self, []).append(address)
        return families

    def families(self, *, with_ipv6: bool) -> list[BuiltInChain]:
        return [self, self.ipv6] if with_ipv6 else [self]


INPUT_CHAIN: Final = BuiltInChain("filter", "INPUT")
PREROUTING_CHAIN: Final = BuiltInChain("raw", "PREROUTING")


class Traffic(NamedTuple):
    """How much traffic a fault has met on one link."""

    total: int
    affected: int
    """The part that was not the harness's own probes."""
    probes: int = 0
    """The probes that the link's source has sent."""


class Chains:
    """The names of a run's iptables chains.

    `exempt_ports` are exempt from all faults, and the `probes` ports from packet faults."""

    def __init__(self, *, exempt_ports: Iterable[int] = (), probes: ProbePorts = DEFAULT_PROBE_PORTS) -> None:
        self.exempt_ports = tuple(exempt_ports)
        self.probes = probes

    def of(self, fault: str) -> str:
        """Returns the name of a fault's chain."""
        return PREFIX + fault

    def among(self, names: Iterable[str]) -> list[str]:
        """Selects the chain names that belong to this run."""
        return list(names)


def dropping_chain(
    hook: BuiltInChain,
    name: str,
    sources: Iterable[str],
    *,
    exempt_ports: Iterable[int] = (),
    reply_ports: Mapping[str, int] | None = None,
    probes: ProbePorts = DEFAULT_PROBE_PORTS,
) -> Chain:
    """Returns a chain that drops packets from `sources`, except on `exempt_ports` or from each source's reply port."""
    rules = hook.neighbour_discovery
    rules += [f"-p tcp --{end} {port} -j RETURN" for port in exempt_ports for end in ("sport", "dport")]
    for address in sources:
        if reply_ports:
            rules.append(f"-s {address} -p tcp --sport {reply_ports[address]} -j RETURN")
        rules += [f"-s {address} -p tcp --{end} {probes.iptables_range} -j DROP" for end in ("sport", "dport")]
        rules += [f"-s {address} -p {hook.icmp} -j DROP", f"-s {address} -j DROP"]
    return hook.chain(name, rules)


def queueing_chain(
    hook: BuiltInChain,
    name: str,
    sources: Iterable[str],
    queue: int,
    *,
    exempt_ports: Iterable[int] = (),
    probes: ProbePorts = DEFAULT_PROBE_PORTS,
) -> Chain:
    """Returns a chain that queues packets from `sources`, or lets them pass if no daemon is running.

    Injected duplicates, ping replies, reachability probes and `exempt_ports` are exempt."""
    rules = (
        "-i lo -j RETURN",
        *(hook.neighbour_discovery or ["-p icmp --icmp-type echo-reply -j RETURN"]),
        f"-p tcp --sport {probes.iptables_range} -j RETURN",
        f"-p tcp --dport {probes.iptables_range} -j RETURN",
        *(f"-p tcp --{end} {port} -j RETURN" for port in exempt_ports for end in ("sport", "dport")),
        *(
            f"-s {source} {match}-j NFQUEUE --queue-num {queue} --queue-bypass"
            for source in sources
            for match in (f"-p {hook.icmp} ", "")
        ),
    )
    return hook.chain(name, rules)


async def count_by_peer(node: Node, hook: BuiltInChain, name: str, senders: Mapping[str, str]) -> dict[str, Traffic]:
    """Returns the packets of each peer that a chain has dropped or queued. `senders` maps each address to its node's
    name, in the order of the rules.

    Raises FaultError if the chain is gone, or no packet is led through it."""
    families = hook.by_family(senders)
    counters = await call(node, iptables.count_packets, [family.chain(name) for family in families])
    traffic: dict[str, Traffic] = {}
    for addresses, counts in zip(families.values(), counters, strict=True):
        rules, extra = divmod(len(counts), len(addresses))
        if extra or not rules:
            raise FaultError(f"{node.name} has lost rules of {name}")
        for index, address in enumerate(addresses):
            own = counts[index * rules : (index + 1) * rules]
            # Only the probes from a peer's first address count, since that is where they must be dropped.
            total, affected, probes = traffic.get(senders[address], Traffic(0, 0, own[0]))
            traffic[senders[address]] = Traffic(total + sum(own), affected + own[-1], probes)
    return traffic


async def leftovers(node: Node, hook: BuiltInChain, *, with_ipv6: bool) -> list[str]:
    """Returns the names of the chains of all runs in this hook's table."""
    programs = [family.program for family in hook.families(with_ipv6=with_ipv6)]
    return own_chains(await call(node, iptables.list_chains, programs, hook.table))


def own_chains(names: Iterable[str]) -> list[str]:
    return [name for name in names if name.startswith(PREFIX)]
