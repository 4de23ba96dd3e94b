"""Manages iptables rules on a node, with one chain per fault.

Partitions drop packets in filter/INPUT. Packet faults queue them in raw/PREROUTING, so that partitions and connection
tracking see a packet only after its release. The harness's own probes and pings match rules of their own, before the
last rule for each source, whose counter therefore shows the traffic of the system under test. Only chains named
`raftstorm-*` and the jumps to them are ever changed. If the sources have IPv6 addresses, ip6tables gets a chain of the
same name.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from raftstorm.harness.plugins.node import Node
from raftstorm.harness.shell.execution import FaultError, run
from raftstorm.harness.shell.peer_addresses import is_ipv6
from raftstorm.harness.shell.reachability_probe import DEFAULT_PROBE_PORTS, ProbePorts

PREFIX: Final = "raftstorm-"
_WAIT: Final = "-w 5"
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

    @property
    def iptables(self) -> str:
        return f"{self.program} {_WAIT}" + (f" -t {self.table}" if self.table != "filter" else "")

    @property
    def _restore_program(self) -> str:
        return f"{self.program}-restore {_WAIT} --noflush"

    def restore(self, chain: str, rules: Iterable[str]) -> str:
        """Returns the `iptables-restore` input that sets the chain's rules."""
        lines = "".join(f"-A {chain} {rule}\n" for rule in rules)
        return f"*{self.table}\n:{chain} - [0:0]\n{lines}COMMIT\n"

    def restore_command(self, chain: str, rules: Iterable[str]) -> str:
        return f"printf %s {shlex.quote(self.restore(chain, rules))} | {self._restore_program}"

    def jump(self, chain: str) -> str:
        """Returns an idempotent command that adds the jump to `chain`."""
        rule = f"{self.hook} -j {chain}"
        return f"{{ {self.iptables} -C {rule} 2>/dev/null || {self.iptables} -I {rule}; }}"

    def removal(self, chain: str) -> str:
        """Returns a command that removes the chain, and succeeds even if it does not exist."""
        steps = (f"-D {self.hook} -j {chain}", f"-F {chain}", f"-X {chain}")
        # With nftables, each transaction that deletes something takes about 15 ms. One fails if any of its steps does.
        at_once = shlex.quote("\n".join([f"*{self.table}", *steps, "COMMIT\n"]))
        singly = "; ".join(f"{self.iptables} {step}" for step in steps)
        return f"{{ printf %s {at_once} | {self._restore_program} || {{ {singly}; }}; }} 2>/dev/null; true"

    def by_family(self, addresses: Iterable[str]) -> dict[BuiltInChain, list[str]]:
        """Returns this chain with the IPv4 addresses, and its twin with the IPv6 addresses, unless it has none."""
        families: dict[BuiltInChain, list[str]] = {}
        for address in addresses:
            families.setdefault(self.ipv6 if is_ipv6(address) else self, []).append(address)
        return families

    def families(self, *, with_ipv6: bool) -> list[BuiltInChain]:
        return [self, self.ipv6] if with_ipv6 else [self]

    @property
    def listing(self) -> str:
        """A command that prints all rules."""
        return f"{self.iptables} -S"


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


async def block(
    node: Node,
    chain: str,
    sources: Iterable[str],
    *,
    hook: BuiltInChain = INPUT_CHAIN,
    exempt_ports: Iterable[int] = (),
    reply_ports: Mapping[str, int] | None = None,
    probes: ProbePorts = DEFAULT_PROBE_PORTS,
) -> None:
    """Drops packets from `sources`, except those on `exempt_ports` or from each source's reply port. Idempotent."""
    rules = hook.neighbour_discovery
    rules += [f"-p tcp --{end} {port} -j RETURN" for port in exempt_ports for end in ("sport", "dport")]
    for address in sources:
        if reply_ports:
            rules.append(f"-s {address} -p tcp --sport {reply_ports[address]} -j RETURN")
        rules += [f"-s {address} -p tcp --{end} {probes.iptables_range} -j DROP" for end in ("sport", "dport")]
        rules += [f"-s {address} -p {hook.icmp} -j DROP", f"-s {address} -j DROP"]
    # A command with input would need a new SSH channel.
    await run(node, f"{hook.restore_command(chain, rules)} && {hook.jump(chain)}")


async def remove_chain(node: Node, chain: str, *, with_ipv6: bool) -> None:
    """Removes a chain if it exists. Use `leftovers` to verify the result."""
    await run(node, "; ".join(hook.removal(chain) for hook in INPUT_CHAIN.families(with_ipv6=with_ipv6)))


def queue_rules(
    chain: str,
    sources: Iterable[str],
    queue: int,
    *,
    hook: BuiltInChain = PREROUTING_CHAIN,
    exempt_ports: Iterable[int] = (),
    probes: ProbePorts = DEFAULT_PROBE_PORTS,
) -> str:
    """Returns a command that queues packets from `sources`, or lets them pass if no agent is running.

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
    return f"{hook.restore_command(chain, rules)} && {hook.jump(chain)}"


async def count_packets(node: Node, hook: BuiltInChain, chain: str, sources: Sequence[str]) -> dict[str, Traffic]:
    """Returns the packets that a chain has dropped or queued, given the names of its sources in the order of its rules.

    Raises FaultError if the chain is gone, or no packet is led through it."""
    counts = packet_counts(await run(node, f"{hook.iptables} -nvxL {chain}"))
    rules, extra = divmod(len(counts), len(sources))
    if extra or not rules:
        raise FaultError(f"{node.name} has lost rules of {chain}")
    by_source = (counts[first : first + rules] for first in range(0, len(counts), rules))
    return {name: Traffic(sum(own), own[-1], own[0]) for name, own in zip(sources, by_source, strict=True)}


async def count_by_peer(node: Node, hook: BuiltInChain, chain: str, senders: Mapping[str, str]) -> dict[str, Traffic]:
    """Adds up the traffic from each peer. `senders` maps each address to its node's name, in the order of the rules.

    Only the probes from a peer's first address count, since that is where they must be dropped."""
    traffic: dict[str, Traffic] = {}
    for family, addresses in hook.by_family(senders).items():
        for address, counted in (await count_packets(node, family, chain, addresses)).items():
            own = traffic.get(senders[address], Traffic(0, 0, counted.probes))
            traffic[senders[address]] = Traffic(own.total + counted.total, own.affected + counted.affected, own.probes)
    return traffic


def packet_counts(listing: str) -> list[int]:
    """Parses the packet counters of a chain's DROP and NFQUEUE rules, in order. A chain that is not in use has none."""
    if "(0 references)" in listing:
        return []
    rows = (line.split() for line in listing.splitlines())
    return [int(row[0]) for row in rows if len(row) > 2 and row[2] in ("DROP", "NFQUEUE")]


async def leftovers(node: Node, *, with_ipv6: bool) -> list[str]:
    """Returns the names of the partition chains of all runs on the node."""
    listings = [hook.listing for hook in INPUT_CHAIN.families(with_ipv6=with_ipv6)]
    return parse_chain_names(await run(node, " && ".join(listings)))


def parse_chain_names(rules: str) -> list[str]:
    """Extracts raftstorm's chain names from the output of `iptables -S`."""
    return sorted({word for line in rules.splitlines() for word in line.split() if word.startswith(PREFIX)})
