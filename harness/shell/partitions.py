"""Injects and verifies network partitions.

Each fault has its own rules, so faults overlap and heal independently. Clients and the harness are never cut off.

A cut is verified when the rule of each link has counted a probe. What a rule has blocked gets no response, so the first
probes wait for none. Only if one was not counted do further probes wait, to find out whether the link is still open. If
another fault cuts the same link, its rule may get the probes first, and their silence is the evidence. If the nodes
have IPv6 addresses, probes to those must get no response either. The rules name every address that a node has when the
cut begins, so one that it gets later is a bypass.

Healing is verified when the rule is gone and a probe succeeds; the probe is skipped while another fault cuts either
direction.

The evidence of cutting and of healing also counts the traffic other than probes that the cut has affected so far.
"""

from __future__ import annotations

from collections.abc import Collection, Coroutine, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final, NamedTuple, Protocol

from raftstorm.checkers.coverage.fault_coverage import AFFECTED, BYPASS
from raftstorm.harness.on_nodes.probes import SILENT
from raftstorm.harness.on_nodes.sockets import ESTABLISHED, LISTEN, Socket, backed_off_peers
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import Evidence, Link
from raftstorm.harness.shell.execution import Details, FaultError, by_name, call, evidence, took_effect
from raftstorm.harness.shell.firewall import Traffic
from raftstorm.harness.shell.link_blocking import Barrier, PacketFilter
from raftstorm.harness.shell.peer_addresses import PeerAddresses
from raftstorm.harness.shell.reachability_probe import REACHED, peer_host_and_port
from raftstorm.harness.world import World
from raftstorm.harness.world.sync import gather

CUT_PROBE_S: Final = 0.25
"""How long to wait for the response to a probe, if the last one was not counted. It normally takes 0.1 ms."""
MAX_VERIFY_ATTEMPTS: Final = 3
"""The number of such attempts, since a packet can outlast a probe on a busy machine."""
FIRST_TRAFFIC_S: Final = 0.25
"""How long cuts wait for the system's own traffic, until one has met some. Until then the nemesis adds extra faults."""
HEALED_PROBE_S: Final = 1.0
"""The probe timeout when a link is expected to work."""


class BypassDetector(Protocol):
    """Detects node-to-node traffic that a partition does not block.

    Probes verify only the path that the harness controls. Local nodes can also connect to each other without the relay.
    SSH hosts can use a port that the firewall rules exempt for clients. Containers need no such check, because the
    rules cover all of their ports."""

    async def find(self, fault: str, links: Collection[Link]) -> list[str]:
        """Describes all traffic that bypasses the cut links. Called after cutting them, and again before healing."""


class ShellNetwork:
    def __init__(
        self,
        world: World,
        nodes: Sequence[Node],
        barrier: Barrier | None = None,
        detector: BypassDetector | None = None,
    ) -> None:
        self._world = world
        self._barrier = barrier or PacketFilter()
        self._detector = detector
        self._nodes = by_name(nodes)
        self._cuts: dict[str, frozenset[Link]] = {}
        self._applied: set[str] = set()
        self._has_met_traffic = False
        # Healing may take several attempts, but only the first finds the rules. So what it saw is kept, by fault.
        self._final_traffic: dict[str, Details] = {}
        self._removal_times: dict[str, Details] = {}

    async def cut(self, fault: str, links: Collection[Link]) -> Evidence:
        # Recorded first, so that a partly applied cut is healed too.
        self._cuts[fault] = frozenset(links)
        try:
            return await self._cut(fault, self._cuts[fault])
        except FaultError as error:
            return evidence({}, [str(error)])

    async def _cut(self, fault: str, links: frozenset[Link]) -> Evidence:
        if isinstance(self._barrier, PacketFilter):
            self._barrier.cover(fault, await PeerAddresses.read(self._world, self._nodes_of(links)))
        sources = self._sources_by_target(links)
        blocks = {name: self._barrier.block(self._nodes[name], fault, sources[name]) for name in sources}
        start_ns = self._world.now()
        await gather(self._world, blocks, name="cut")
        blocked = took_effect(self._world, start_ns)
        self._applied.add(fault)
        for timeout_s in (0.0, *[CUT_PROBE_S] * MAX_VERIFY_ATTEMPTS):
            result = await self._verify_cut(fault, links, sources, timeout_s)
            if timeout_s:  # an earlier probe may have passed unseen, before its rule held
                blocked = took_effect(self._world, start_ns)
            if result.effective or set(result.details["probes"].values()).intersection(REACHED):
                break
        if result.effective and not self._has_met_traffic:
            await self._world.sleep(FIRST_TRAFFIC_S)
            result.details |= affected_evidence(await self._count_blocked(fault, sources))
        if bypasses := await self._bypasses(fault, links):
            return evidence(result.details | {BYPASS: bypasses}, [f"traffic bypasses the partition: {bypasses[0]}"])
        return Evidence(effective=result.effective, details={**result.details, **blocked}, reason=result.reason)

    def has_applied(self, fault: str) -> bool:
        return fault in self._applied

    async def _bypasses(self, fault: str, links: frozenset[Link]) -> list[str]:
        found = await self._detector.find(fault, links) if self._detector and links else []
        return sorted({*found, *await self._open_over_ipv6(fault, links)})

    async def _new_addresses(self, fault: str, links: frozenset[Link]) -> list[str]:
        """Describes the addresses that the fault's rules have missed, or have attributed to the wrong node."""
        if not isinstance(self._barrier, PacketFilter):
            return []
        current = await PeerAddresses.read(self._world, self._nodes_of(links))
        added = current.added_since(self._barrier.covered(fault))
        return [f"{name} got the address {host} while it was cut off" for name, host in added]

    async def _open_over_ipv6(self, fault: str, links: Iterable[Link]) -> list[str]:
        if not isinstance(self._barrier, PacketFilter) or not self._barrier.covered(fault).has_ipv6:
            return []
        probes = {
            name: self._barrier.open_over_ipv6(fault, self._nodes[name], targets, CUT_PROBE_S)
            for name, targets in self._targets_by_source(links).items()
        }
        return [each for found in (await gather(self._world, probes, name="ipv6")).values() for each in found]

    async def _verify_cut(
        self, fault: str, links: frozenset[Link], sources: Mapping[str, Mapping[str, Node]], timeout_s: float
    ) -> Evidence:
        outcomes = await self._probe(links, timeout_s)
        traffic = await self._count_blocked(fault, sources)  # by target and source
        reached = [f"{link.source} still reaches {link.target}" for link in outcomes if outcomes[link] != SILENT]
        unverified = [
            f"{link.target} has dropped no probe from {link.source}"
            for link in sorted(links)
            if not traffic[link.target][link.source].probes and not (timeout_s and self._is_cut_by_other(link, fault))
        ]
        totals = {target: {source: each.total for source, each in traffic[target].items()} for target in traffic}
        details = {"probes": by_link(outcomes), self._barrier.counter_key: totals, **affected_evidence(traffic)}
        return evidence(details, reached + unverified)

    async def _count_blocked(
        self, fault: str, sources: Mapping[str, Mapping[str, Node]]
    ) -> dict[str, Mapping[str, Traffic]]:
        counts = {name: self._barrier.held(self._nodes[name], fault, sources[name]) for name in sources}
        traffic = await gather(self._world, counts, name="count")
        self._has_met_traffic |= any(each.affected for own in traffic.values() for each in own.values())
        return traffic

    async def heal(self, fault: str) -> Evidence:
        try:
            healed = await self._heal(fault, self._cuts.get(fault, frozenset()))
        except FaultError as error:
            return evidence({}, [str(error)])
        if healed.effective:
            self._cuts.pop(fault, None)
            self._applied.discard(fault)
            self._final_traffic.pop(fault, None)
            self._removal_times.pop(fault, None)
            if isinstance(self._barrier, PacketFilter):
                self._barrier.forget(fault)
        return healed

    async def _heal(self, fault: str, links: frozenset[Link]) -> Evidence:
        bypasses = await self._bypasses(fault, links)
        lapsed = await self._count_final_traffic(fault, links)
        removal = await self._remove_rules(fault, links)
        checks: dict[str, Coroutine[Any, Any, Any]] = {
            "probes": self._probe(self._links_cut_only_by(links, fault), HEALED_PROBE_S),
            "rules": self._remaining_rule_errors(fault, links),
            "addresses": self._new_addresses(fault, links),
        }
        outcomes, rule_errors, new_addresses = (await gather(self._world, checks, name="healed")).values()
        bypasses += new_addresses
        details: Details = {"probes": by_link(outcomes), "rules_left": rule_errors}
        if bypasses:
            details[BYPASS] = bypasses
        return replace(evidence(details | removal, rule_errors + unreachable_errors(outcomes)), lapsed=lapsed)

    async def _count_final_traffic(self, fault: str, links: frozenset[Link]) -> str | None:
        """Returns why that is not possible, if the rules are gone."""
        try:
            traffic = await self._count_blocked(fault, self._sources_by_target(links))
        except FaultError as error:
            return f"its rules were gone ({error})"
        self._final_traffic[fault] = affected_evidence(traffic)
        return None

    async def _remove_rules(self, fault: str, links: frozenset[Link]) -> Details:
        """Returns when the rules were first removed, and how much traffic they had blocked."""
        sources = self._sources_by_target(links)
        unblocks = {target: self._barrier.unblock(self._nodes[target], fault) for target in sources}
        start_ns = self._world.now()
        await gather(self._world, unblocks, name="heal")
        self._removal_times.setdefault(fault, took_effect(self._world, start_ns))
        return self._removal_times[fault] | self._final_traffic.get(fault, {})

    async def _remaining_rule_errors(self, fault: str, links: frozenset[Link]) -> list[str]:
        rules = await self._list_rules(self._sources_by_target(links).keys())
        nodes = [name for name in rules if self._barrier.rule_name(fault) in rules[name]]
        return [f"{name} still has the rules of {fault}" for name in nodes]

    async def verify_healed(self) -> Evidence:
        pairs = [Link(source, target) for source in self._nodes for target in self._nodes if source != target]
        try:
            leftovers = await self._list_rules(self._nodes)
            outcomes = await self._probe(pairs, HEALED_PROBE_S)
        except FaultError as error:
            return evidence({}, [str(error)])
        rule_errors = [
            f"{name} still has the rules {', '.join(leftovers[name])}" for name in leftovers if leftovers[name]
        ]
        return evidence({"probes": by_link(outcomes)}, rule_errors + unreachable_errors(outcomes))

    async def is_backing_off(self) -> bool:
        if not isinstance(self._barrier, PacketFilter):  # a relay acknowledges what it holds back
            return False
        listings = {name: call(node, backed_off_peers) for name, node in self._nodes.items()}
        peers = {peer for own in (await gather(self._world, listings, name="sockets")).values() for peer in own}
        return any(peer_host_and_port(node)[0] in peers for node in self._nodes.values())

    def _nodes_of(self, links: Iterable[Link]) -> list[Node]:
        return [self._nodes[name] for name in sorted({name for link in links for name in link})]

    def _sources_by_target(self, links: Iterable[Link]) -> dict[str, dict[str, Node]]:
        sources: dict[str, dict[str, Node]] = {}
        for source, target in sorted(links):
            sources.setdefault(target, {})[source] = self._nodes[source]
        return sources

    def _targets_by_source(self, links: Iterable[Link]) -> dict[str, dict[str, Node]]:
        return self._sources_by_target(Link(target, source) for source, target in links)

    def _links_cut_only_by(self, links: Iterable[Link], fault: str) -> list[Link]:
        """Returns the links that no other fault cuts in either direction."""
        return [
            link
            for link in links
            if not self._is_cut_by_other(link, fault)
            and not self._is_cut_by_other(Link(link.target, link.source), fault)
        ]

    def _is_cut_by_other(self, link: Link, fault: str) -> bool:
        return any(link in cut for other, cut in self._cuts.items() if other != fault)

    async def _probe(self, links: Iterable[Link], timeout_s: float) -> dict[Link, str]:
        """Probes the links, with one call to the agent of each source node."""
        targets = self._targets_by_source(links)
        probes = {name: self._barrier.probe(self._nodes[name], targets[name], timeout_s=timeout_s) for name in targets}
        outcomes = await gather(self._world, probes, name="probe")
        return {Link(source, target): outcomes[source][target] for source in outcomes for target in outcomes[source]}

    async def _list_rules(self, names: Iterable[str]) -> dict[str, list[str]]:
        return await gather(
            self._world, {name: self._barrier.leftovers(self._nodes[name]) for name in names}, name="rules"
        )


def unreachable_errors(outcomes: Mapping[Link, str]) -> list[str]:
    return [
        f"{link.source} does not reach {link.target} ({outcome})"
        for link, outcome in outcomes.items()
        if outcome not in REACHED
    ]


def affected_evidence(traffic: Mapping[str, Mapping[str, Traffic]]) -> Details:
    """Returns the evidence of the system's own traffic that a fault has met, given the counts by target and source."""
    counts = {Link(source, target): each.affected for target in traffic for source, each in traffic[target].items()}
    return {AFFECTED: by_link(dict(sorted(counts.items())))} if counts else {}


def by_link(outcomes: Mapping[Link, Any]) -> dict[str, Any]:
    return {link.label: outcome for link, outcome in outcomes.items()}


class DirectConnection(NamedTuple):
    """Both ends of a TCP connection between two nodes."""

    client: Socket
    server: Socket

    def __str__(self) -> str:
        return f"{self.client.node} is connected to {self.server.node} at {self.server.host}:{self.server.port}"


def direct_connections(sockets: Sequence[Socket], links: Collection[Link]) -> Iterator[DirectConnection]:
    """Yields the established connections between nodes that are cut off from each other in either direction."""
    tcp = [socket for socket in sockets if socket.protocol == "tcp"]
    listening = {(socket.node, socket.port) for socket in tcp if socket.state == LISTEN}
    ends = {(s.host, s.port, s.remote_host, s.remote_port): s for s in tcp if s.state == ESTABLISHED}
    for client in ends.values():
        server = ends.get((client.remote_host, client.remote_port, client.host, client.port))
        if server is None or {(client.node, server.node), (server.node, client.node)}.isdisjoint(links):
            continue
        # Each connection appears once from each end. The server is the end that listens, if only one does.
        if (server.node, server.port) in listening or (client.node, client.port) not in listening:
            yield DirectConnection(client, server)
