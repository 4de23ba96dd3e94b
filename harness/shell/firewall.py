"""Manages iptables rules on a node, with one chain per fault.

Partitions drop packets in filter/INPUT. Packet faults queue them in raw/PREROUTING, so that partitions and connection
tracking see a packet only after its release. The harness's own probes and pings match rules of their own, before the
last rule for each source, whose counter therefore shows the traffic of the system under test. Only chains named
`raftstorm-*` and the jumps to them are ever changed.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from raftstorm.harness.plugins.node import Node
from raftstorm.harness.shell.execution import FaultError, run
from raftstorm.harness.shell.reachability_probe import DEFAULT_PROBE_PORTS, ProbePorts

PREFIX: Final = "raftstorm-"
_WAIT: Final = "-w 5"


class BuiltInChain(NamedTuple):
    """A built-in iptables chain that jumps to raftstorm's chains."""

    table: str
    hook: str

    @property
    def iptables(self) -> str:
        return f"iptables {_WAIT}" + (f" -t {self.table}" if self.table != "filter" else "")

    def restore(self, chain: str, rules: Iterable[str]) -> str:
        """Returns the `iptables-restore` input that sets the chain's rules."""
        lines = "".join(f"-A {chain} {rule}\n" for rule in rules)
        return f"*{self.table}\n:{chain} - [0:0]\n{lines}COMMIT\n"

    def restore_command(self, chain: str, rules: Iterable[str]) -> str:
        return f"printf %s {shlex.quote(self.restore(chain, rules))} | {RESTORE}"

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
        return f"{{ printf %s {at_once} | {RESTORE} || {{ {singly}; }}; }} 2>/dev/null; true"

    @property
    def listing(self) -> str:
        """A command that prints all rules."""
        return f"{self.iptables} -S"


INPUT_CHAIN: Final = BuiltInChain("filter", "INPUT")
PREROUTING_CHAIN: Final = BuiltInChain("raw", "PREROUTING")
RESTORE: Final = f"iptables-restore {_WAIT} --noflush"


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
    sources: Mapping[str, str],
    *,
    exempt_ports: Iterable[int] = (),
    reply_ports: Mapping[str, int] | None = None,
    probes: ProbePorts = DEFAULT_PROBE_PORTS,
) -> None:
    """Drops packets from `sources`, except those on `exempt_ports` or from each source's reply port. Idempotent."""
    rules = [f"-p tcp --{end} {port} -j RETURN" for port in exempt_ports for end in ("sport", "dport")]
    for name, address in sources.items():
        if reply_ports and name in reply_ports:
            rules.append(f"-s {address} -p tcp --sport {reply_ports[name]} -j RETURN")
        rules += [f"-s {address} -p tcp --{end} {probes.iptables_range} -j DROP" for end in ("sport", "dport")]
        rules += [f"-s {address} -p icmp -j DROP", f"-s {address} -j DROP"]
    # A command with input would need a new SSH channel.
    await run(node, f"{INPUT_CHAIN.restore_command(chain, rules)} && {INPUT_CHAIN.jump(chain)}")


async def remove_chain(node: Node, chain: str) -> None:
    """Removes a chain if it exists. Use `leftovers` to verify the result."""
    await run(node, INPUT_CHAIN.removal(chain))


def queue_rules(
    chain: str,
    sources: Iterable[str],
    queue: int,
    *,
    exempt_ports: Iterable[int] = (),
    probes: ProbePorts = DEFAULT_PROBE_PORTS,
) -> str:
    """Returns a command that queues packets from `sources`, or lets them pass if no agent is running.

    Injected duplicates, ping replies, reachability probes and `exempt_ports` are exempt."""
    rules = (
        "-i lo -j RETURN",
        "-p icmp --icmp-type echo-reply -j RETURN",
        f"-p tcp --sport {probes.iptables_range} -j RETURN",
        f"-p tcp --dport {probes.iptables_range} -j RETURN",
        *(f"-p tcp --{end} {port} -j RETURN" for port in exempt_ports for end in ("sport", "dport")),
        *(
            f"-s {source} {match}-j NFQUEUE --queue-num {queue} --queue-bypass"
            for source in sources
            for match in ("-p icmp ", "")
        ),
    )
    return f"{PREROUTING_CHAIN.restore_command(chain, rules)} && {PREROUTING_CHAIN.jump(chain)}"


async def count_packets(node: Node, hook: BuiltInChain, chain: str, sources: Sequence[str]) -> dict[str, Traffic]:
    """Returns the packets that a chain has dropped or queued, given the names of its sources in the order of its rules.

    Raises FaultError if the chain is gone, or no packet is led through it."""
    counts = packet_counts(await run(node, f"{hook.iptables} -nvxL {chain}"))
    rules, extra = divmod(len(counts), len(sources))
    if extra or not rules:
        raise FaultError(f"{node.name} has lost rules of {chain}")
    by_source = (counts[first : first + rules] for first in range(0, len(counts), rules))
    return {name: Traffic(sum(own), own[-1], own[0]) for name, own in zip(sources, by_source, strict=True)}


def packet_counts(listing: str) -> list[int]:
    """Parses the packet counters of a chain's DROP and NFQUEUE rules, in order. A chain that is not in use has none."""
    if "(0 references)" in listing:
        return []
    rows = (line.split() for line in listing.splitlines())
    return [int(row[0]) for row in rows if len(row) > 2 and row[2] in ("DROP", "NFQUEUE")]


async def leftovers(node: Node) -> list[str]:
    """Returns the names of the partition chains of all runs on the node."""
    return parse_chain_names(await run(node, INPUT_CHAIN.listing))


def parse_chain_names(rules: str) -> list[str]:
    """Extracts raftstorm's chain names from the output of `iptables -S`."""
    return sorted({word for line in rules.splitlines() for word in line.split() if word.startswith(PREFIX)})
