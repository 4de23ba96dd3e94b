"""Packet faults: links that lose, duplicate, corrupt, delay and reorder packets, or are narrow or clogged.

They are made on the receiving nodes, by a queue of the packet filter (queueing.py). Faults are independent, and a link
does everything that the faults on it ask for (`together`), so that lifting one leaves the others in force.

A fault is proven by what its links do to packets: trains of pings from each link's source show every requested effect
(harness.on_nodes.packets.pings), except corruption, for which the receiver counts wrong checksums. The fault is lifted
when its rules are gone and pings come back as before: each once, in order, and as fast. A link that something else
hinders or cuts cannot show that; there, the missing rules have to be enough. Nor does a link show anything while
something else cuts or clogs it: a fault is proven on those of its links that are open.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from typing import Any, Final

from raftstorm.harness.node import Node
from raftstorm.harness.node.capabilities import IN_FORCE, Evidence, Link
from raftstorm.harness.on_nodes.hindrance import FREE, Hindrance, together
from raftstorm.harness.shell.network import by_link
from raftstorm.harness.shell.probe import SILENT, address, probe
from raftstorm.harness.shell.program import call
from raftstorm.harness.shell.queueing import PROGRAM, Queueing
from raftstorm.harness.shell.shell import Details, Trouble, by_name, evidence, on_each, run
from raftstorm.harness.world import World
from raftstorm.harness.world.gather import gather
from raftstorm.harness.world.sync import Lock

SHOW_S: Final = 2.0
"""How long links have to show what they do, in addition to the time that it takes, and to show that they are free
again."""
MOST_SHOW_S: Final = 7.0
PROOFS_S: Final = 3.0
"""How long a proof is tried again: on a very busy machine, pings wait longer than packets are held. It is no longer
because the fault is in force meanwhile."""
REACH_S: Final = 0.3
AS_BEFORE_S: Final = 0.005
"""The quickest of several pings may take this much longer than before, at most, on a link that nothing hinders."""
WIDTH_SLACK: Final = 1.3
"""Packets that are sent after a pause arrive early."""

Both = tuple[Hindrance, Hindrance]
"""What a link has to show, and everything that it does."""
Seen = dict[str, Any]
"""What one link's pings showed (harness.on_nodes.packets.pings.Train)."""


class ShellPackets:
    def __init__(self, world: World, nodes: Sequence[Node], queueing: Queueing | None = None) -> None:
        self._world = world
        self._nodes = by_name(nodes)
        self._queueing = queueing or Queueing(self._nodes)
        self._in_force: dict[str, dict[Link, Hindrance]] = {}
        self._lifting: set[str] = set()
        """Faults that are being lifted, until their links have been seen to be free: what nodes are sent meanwhile
        leaves them out."""
        self._locks = {name: Lock(world) for name in self._nodes}
        """Each node is sent one fault at a time, so that its latest orders are in force."""
        self._kernels: dict[str, dict[str, Any]] = {}
        """By fault and place: the kernel's counters when it began."""
        self._spoilt_before: dict[str, dict[str, int]] = {}
        """By corrupting fault and target: pings with a wrong checksum when it began."""
        self._usual_ms: dict[Link, float] = {}
        """The quickest round trip on a link that nothing hinders."""
        self._usual = Lock(world)
        """It is measured once, even if several faults begin at the same moment."""

    async def disturb(self, fault: str, links: Collection[Link], hindrance: Hindrance) -> Evidence:
        try:
            async with self._usual:
                await self._measure_usual()
            # Noted before anything is done: what fails half way has to be lifted too.
            self._in_force[fault] = dict.fromkeys(links, hindrance)
            return await self._disturb(fault, sorted(links))
        except Trouble as trouble:
            return evidence({}, [str(trouble)])

    async def holds(self, fault: str) -> Evidence:
        return await self._on_targets(fault, lambda name: self._intact(name, fault), "holds")

    async def calm(self, fault: str) -> Evidence:
        self._lifting.add(fault)
        lifted = await self._on_targets(fault, lambda name: self._take(name, fault), "calm")
        if not lifted.effective:
            return lifted
        links = self._in_force.get(fault, {})
        try:
            seen, troubles = await self._show_free(link for link in links if self._on(link) is FREE)
        except Trouble as trouble:
            return evidence(lifted.details, [str(trouble)])
        if not troubles:  # otherwise it is still being lifted, so that it is checked again
            self._forget(fault)
        return evidence(lifted.details | {"links": by_link(seen)}, troubles)

    async def verify_healed(self) -> Evidence:
        checks = {name: self._queueing.leftovers(name) for name in self._nodes}
        try:
            left = await gather(self._world, checks, name="leftovers")
            seen, troubles = await self._show_free(self._usual_ms)  # of links that were never hindered, none
        except Trouble as trouble:
            return evidence({}, [str(trouble)])
        return evidence({"links": by_link(seen)}, [*(trouble for each in left.values() for trouble in each), *troubles])

    # Adding, removing

    def _forget(self, fault: str) -> None:
        for noted in (self._in_force, self._kernels, self._spoilt_before):
            noted.pop(fault, None)
        self._lifting.discard(fault)

    async def _disturb(self, fault: str, links: Sequence[Link]) -> Evidence:
        corrupted = {link.target for link in links if self._in_force[fault][link].corrupt}
        self._spoilt_before[fault] = await self._checksum_errors(corrupted)
        began = self._world.now()
        put = await self._on_targets(fault, lambda name: self._put(name, fault), "disturb")
        if not put.effective:
            return put
        after = {IN_FORCE: round((self._world.now() - began) / 1e9, 3)}
        last_ns = self._world.now() + int(PROOFS_S * 1e9)
        proof = await self._proof(fault, links)
        while not proof.effective and self._world.now() < last_ns:
            proof = await self._proof(fault, links)
        return Evidence(effective=proof.effective, details=put.details | after | proof.details, trouble=proof.trouble)

    async def _proof(self, fault: str, links: Sequence[Link]) -> Evidence:
        wanted = {link: self._on(link) for link in links}
        seen = await self._measure(self._in_force[fault], wanted)
        cut = await self._cut(link for link in links if not seen[link]["answered"])
        clogged = [link for link in links if wanted[link].clogged and not self._in_force[fault][link].clogged]
        open_links = [link for link in links if link not in cut and link not in clogged]
        corrupting = [link for link in open_links if self._in_force[fault][link].corrupt and not wanted[link].clogged]
        spoilt = await self._spoilt(fault, {link.target for link in corrupting})
        hidden = {"cut": [link.words for link in cut], "clogged": [link.words for link in clogged]}
        details = {"links": by_link(seen), "checksum_errors": spoilt, **hidden}
        troubles = [
            f"{link.words} {trouble}"
            for link in open_links
            if (trouble := unproven(seen[link], self._in_force[fault][link], wanted[link]))
        ]
        if not open_links:
            troubles.append("something else cuts or clogs all of these links")
        shown = {name: value for name, value in details.items() if value}
        return evidence(shown, troubles + not_spoilt(spoilt))

    async def _put(self, name: str, fault: str) -> Details:
        async with self._locks[name]:
            told = await self._queueing.put(name, fault, _sources(self._in_force[fault], name), self._peers(name))
            self._kernels.setdefault(fault, {})[name] = told.pop("kernel", {})
            return told

    async def _intact(self, name: str, fault: str) -> Details:
        async with self._locks[name]:
            return await self._queueing.intact(name, fault)

    async def _take(self, name: str, fault: str) -> Details:
        async with self._locks[name]:
            told = await self._queueing.take(name, fault, self._peers(name))
            before = self._kernels.get(fault, {}).get(name, {})
            after = told.pop("kernel", {})
            return told | {"kernel": {count: after[count] - before.get(count, after[count]) for count in after}}

    def _peers(self, name: str) -> dict[str, Hindrance]:
        """Everything that hinders links to this node, by source."""
        links = {link for fault in self._lasting() for link in self._in_force[fault]}
        return {source: self._on(Link(source, name)) for source in _sources(links, name)}

    def _on(self, link: Link) -> Hindrance:
        """Everything that hinders the link."""
        return together(self._in_force[fault][link] for fault in self._lasting() if link in self._in_force[fault])

    def _lasting(self) -> list[str]:
        """The faults in force that are not being lifted."""
        return sorted(self._in_force.keys() - self._lifting)

    async def _on_targets(self, fault: str, act: Callable[[str], Awaitable[Details]], name: str) -> Evidence:
        """Empty if the fault was never noted."""
        targets = sorted({link.target for link in self._in_force.get(fault, {})})
        told = await on_each(self._world, {target: act(target) for target in targets}, name=name)
        return Evidence(effective=told.effective, details={"nodes": told.details}, trouble=told.trouble)

    # Proof

    async def _measure_usual(self) -> None:
        """All links at once, then again those that are hindered or do not answer."""
        unknown = [link for link in self._all_links() if link not in self._usual_ms and self._on(link) is FREE]
        if not unknown or (self._usual_ms and self._in_force):
            return
        free = dict.fromkeys(unknown, FREE)
        for link, seen in (await self._measure(free, free)).items():
            if "round_trip_ms" in seen:
                self._usual_ms[link] = seen["round_trip_ms"][0]

    async def _measure(self, wanted: Mapping[Link, Hindrance], does: Mapping[Link, Hindrance]) -> dict[Link, Seen]:
        """Which of the wanted effects pings show, on all links at once. `does`: everything that the links do. Raises
        Trouble, ControlError."""
        targets: dict[str, dict[str, Both]] = {}
        for link in sorted(wanted):
            targets.setdefault(link.source, {})[link.target] = wanted[link], does[link]
        asked = {source: self._measure_from(source, targets[source]) for source in targets}
        told = await gather(self._world, asked, name="measure")
        return {Link(source, target): told[source][target] for source, target in sorted(wanted)}

    async def _measure_from(self, source: str, targets: Mapping[str, Both]) -> dict[str, Seen]:
        by_address = {address(self._nodes[target])[0]: target for target in targets}
        links = {each: [one.as_dict() for one in targets[target]] for each, target in by_address.items()}
        takes_s = max(does.delay_s + does.jitter_s + does.slow_s for _, does in targets.values())
        seconds = min(MOST_SHOW_S, SHOW_S + 3 * takes_s)
        told, _ = await call(self._nodes[source], PROGRAM, "measure", {"links": links, "seconds": seconds})
        return {by_address[each]: told[each] for each in told}

    async def _cut(self, silent: Iterable[Link]) -> list[Link]:
        """The links on which even packets that no fault touches get no answer."""
        asked: dict[str, dict[str, Node]] = {}
        for source, target in silent:
            asked.setdefault(source, {})[target] = self._nodes[target]
        ports = self._queueing.probes
        probes = {name: probe(self._nodes[name], asked[name], timeout_s=REACH_S, ports=ports) for name in asked}
        outcomes = await gather(self._world, probes, name="reach")
        return [Link(source, to) for source in outcomes for to in outcomes[source] if outcomes[source][to] == SILENT]

    async def _spoilt(self, fault: str, targets: Collection[str]) -> dict[str, int]:
        """By target: pings with a wrong checksum since the fault began."""
        now = await self._checksum_errors(targets)
        return {name: now[name] - self._spoilt_before[fault][name] for name in now}

    async def _checksum_errors(self, targets: Collection[str]) -> dict[str, int]:
        reads = {name: run(self._nodes[name], "grep ^Icmp: /proc/net/snmp") for name in sorted(targets)}
        printed = await gather(self._world, reads, name="checksums")
        return {name: _snmp(printed[name])["InCsumErrors"] for name in printed}

    async def _show_free(self, links: Iterable[Link]) -> tuple[dict[Link, Seen], list[str]]:
        """What links show once none of our faults hinders them, and what is wrong with those that nothing cuts."""
        listed = sorted(links)
        free = dict.fromkeys(listed, FREE)
        seen = await self._measure(free, free)
        slow = [link for link in listed if not seen[link]["shown"] or self._slower(link, seen[link])]
        cut = await self._cut(slow)
        return seen, [f"{link.words} is not as before: {seen[link]}" for link in slow if link not in cut]

    def _slower(self, link: Link, seen: Seen) -> bool:
        usual_ms = self._usual_ms.get(link)
        return usual_ms is not None and seen["round_trip_ms"][0] > usual_ms + AS_BEFORE_S * 1000

    def _all_links(self) -> list[Link]:
        return [Link(source, target) for source in self._nodes for target in self._nodes if source != target]


def _sources(links: Iterable[Link], target: str) -> list[str]:
    """Of the links to this node."""
    return sorted(link.source for link in links if link.target == target)


def unproven(seen: Seen, wanted: Hindrance, does: Hindrance) -> str | None:
    """Which effect a link failed to show, given everything that it does."""
    if not seen["shown"]:
        return f"did not show {', '.join(wanted.as_dict())}: {seen}"
    least_ms = 1000 * (does.delay_s - does.jitter_s)
    quickest_ms = seen["round_trip_ms"][0] if "round_trip_ms" in seen else None  # there is none if all are lost
    if not does.clogged and quickest_ms is not None and quickest_ms < least_ms:
        return f"takes {quickest_ms:g} ms, not {least_ms:g} ms or more"
    if wanted.bytes_per_s and not wanted.clogged and seen["bytes_per_s"] > WIDTH_SLACK * wanted.bytes_per_s:
        return f"carries {seen['bytes_per_s']:g} bytes a second, not {wanted.bytes_per_s:g}"
    return None


def not_spoilt(spoilt: Mapping[str, int]) -> list[str]:
    return [f"{name} has seen no wrong checksum" for name, count in spoilt.items() if count <= 0]


def _snmp(text: str) -> dict[str, int]:
    """The counters of one protocol in /proc/net/snmp: a line of names and one of numbers."""
    names, numbers = (line.split()[1:] for line in text.splitlines()[:2])
    return dict(zip(names, map(int, numbers), strict=True))
