"""Manages iptables rules on a node, with one chain per fault.

Partitions drop packets in filter/INPUT. Packet faults queue them in raw/PREROUTING, so that partitions and connection
tracking see a packet only after its release. Only chains named `raftstorm-*` and the jumps to them are ever changed.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from raftstorm.harness.node import Node
from raftstorm.harness.shell.execution import run
from raftstorm.harness.shell.probe_ports import USUAL, ProbePorts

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
        """The input for `iptables-restore`: the chain with exactly these rules."""
        lines = "".join(f"-A {chain} {rule}\n" for rule in rules)
        return f"*{self.table}\n:{chain} - [0:0]\n{lines}COMMIT\n"

    def restoring(self, chain: str, rules: Iterable[str]) -> str:
        """A command that gives the chain these rules."""
        return f"printf %s {shlex.quote(self.restore(chain, rules))} | {RESTORE}"

    def jump(self, chain: str) -> str:
        """Return an idempotent command that adds the jump to `chain`."""
        words = f"{self.hook} -j {chain}"
        return f"{{ {self.iptables} -C {words} 2>/dev/null || {self.iptables} -I {words}; }}"

    def removal(self, chain: str) -> str:
        """A command that removes the chain if it is there, and does not fail."""
        steps = (f"-D {self.hook} -j {chain}", f"-F {chain}", f"-X {chain}")
        return "; ".join(f"{self.iptables} {step} 2>/dev/null" for step in steps) + "; true"

    @property
    def listing(self) -> str:
        """A command that prints all rules (`our_chains` reads them)."""
        return f"{self.iptables} -S"


CUTS: Final = BuiltInChain("filter", "INPUT")
QUEUES: Final = BuiltInChain("raw", "PREROUTING")
RESTORE: Final = f"iptables-restore {_WAIT} --noflush"


class Chains:
    """Names a run's chains. `spared` ports are exempt from all faults, and `probes` from packet faults."""

    def __init__(self, *, spared: Iterable[int] = (), probes: ProbePorts = USUAL) -> None:
        self.spared = tuple(spared)
        self.probes = probes

    def of(self, fault: str) -> str:
        """Return the name of a fault's chain."""
        return PREFIX + fault

    def among(self, names: Iterable[str]) -> list[str]:
        """Select the chain names that belong to this run."""
        return list(names)


async def block(
    node: Node,
    chain: str,
    sources: Mapping[str, str],
    *,
    spared: Iterable[int] = (),
    answering: Mapping[str, int] | None = None,
) -> None:
    """Drop packets from `sources`, except on `spared` ports and from each source's `answering` port. Idempotent."""
    rules = [f"-p tcp --{end} {port} -j RETURN" for port in spared for end in ("sport", "dport")]
    for name, address in sources.items():
        if answering and name in answering:
            rules.append(f"-s {address} -p tcp --sport {answering[name]} -j RETURN")
        rules.append(f"-s {address} -j DROP")
    await run(node, f"{RESTORE} && {CUTS.jump(chain)}", input=CUTS.restore(chain, rules).encode())


async def unblock(node: Node, chain: str) -> None:
    """Removes this chain, if it is there. `leftovers` shows whether it worked. Raises FaultError."""
    await run(node, CUTS.removal(chain))


def queue_rules(
    chain: str, sources: Iterable[str], queue: int, *, spared: Iterable[int] = (), probes: ProbePorts = USUAL
) -> str:
    """Return a command that queues packets from `sources`, or lets them pass if no agent is running.

    Injected duplicates, ping replies, reachability probes and `spared` ports are exempt.
    """
    rules = (
        "-i lo -j RETURN",
        "-p icmp --icmp-type echo-reply -j RETURN",
        f"-p tcp --sport {probes.words} -j RETURN",
        f"-p tcp --dport {probes.words} -j RETURN",
        *(f"-p tcp --{end} {port} -j RETURN" for port in spared for end in ("sport", "dport")),
        *(f"-s {source} -j NFQUEUE --queue-num {queue} --queue-bypass" for source in sources),
    )
    return f"{QUEUES.restoring(chain, rules)} && {QUEUES.jump(chain)}"


async def dropped(node: Node, chain: str, sources: Mapping[str, str]) -> dict[str, int]:
    """Packets that the chain's rules have dropped, by the source's name. Raises FaultError."""
    listing = await run(node, f"{CUTS.iptables} -nvxL {chain}")
    return dict(zip(sources, drop_counts(listing), strict=True))


def drop_counts(listing: str) -> list[int]:
    """The packet counters of a chain's DROP rules, in the order of the rules."""
    rows = (line.split() for line in listing.splitlines())
    return [int(row[0]) for row in rows if len(row) > 2 and row[2] == "DROP"]


async def leftovers(node: Node) -> list[str]:
    """The names of all our chains for cuts on the node, whichever run made them. Raises FaultError."""
    return our_chains(await run(node, CUTS.listing))


def our_chains(rules: str) -> list[str]:
    """Extract raftstorm's chain names from the output of `iptables -S`."""
    return sorted({word for line in rules.splitlines() for word in line.split() if word.startswith(PREFIX)})
