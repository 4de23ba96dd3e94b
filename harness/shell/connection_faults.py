"""Resets the TCP connections between nodes, or lets them die silently.

A reset destroys the socket at the end that accepted the connection, so the other end receives a real RST. If the
kernel cannot destroy sockets, each end's firewall sends a RST instead, which is slower and needs a working link. A
silent drop discards the packets of the existing connections at both ends, for the rest of the run.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from raftstorm.checkers.faults.outcomes import Obstacle
from raftstorm.harness.errors import ControlError
from raftstorm.harness.on_nodes import connections as on_node
from raftstorm.harness.on_nodes import iptables
from raftstorm.harness.on_nodes.iptables import Chain
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import Evidence, Link
from raftstorm.harness.shell.execution import FaultError, by_name, call, evidence
from raftstorm.harness.shell.firewall import INPUT_CHAIN, BuiltInChain
from raftstorm.harness.shell.peer_addresses import PeerAddresses
from raftstorm.harness.shell.reachability_probe import peer_host_and_port
from raftstorm.harness.shell.sockets import read_sockets
from raftstorm.harness.world import Task, World
from raftstorm.harness.world.sync import gather

CONNECTION_TIMEOUT_S: Final = 2.0
"""How long a fault waits for a connection to exist."""
POLL_INTERVAL_S: Final = 0.05


class Connection(NamedTuple):
    link: Link
    source_port: int
    target_port: int
    source_host: str


class _End(NamedTuple):
    """A connection as one of its two nodes sees it."""

    port: int
    peer_host: str
    peer_port: int

    @property
    def is_ipv6(self) -> bool:
        return ":" in self.peer_host

    @property
    def incoming(self) -> str:
        return f"-s {self.peer_host} -p tcp --sport {self.peer_port} --dport {self.port}"

    @property
    def outgoing(self) -> str:
        return f"-d {self.peer_host} -p tcp --sport {self.port} --dport {self.peer_port}"


def _by_family(ends: Sequence[_End]) -> dict[BuiltInChain, list[_End]]:
    families: dict[BuiltInChain, list[_End]] = {}
    for end in ends:
        families.setdefault(INPUT_CHAIN.ipv6 if end.is_ipv6 else INPUT_CHAIN, []).append(end)
    return families


def _both_ways(hook: BuiltInChain, name: str, rules: Sequence[str] = ()) -> Chain:
    return hook.chain(name, rules)._replace(hooks=["OUTPUT", hook.hook])


async def _silence(node: Node, hook: BuiltInChain, name: str, ends: Sequence[_End], mark: int) -> None:
    """A SYN marks a new connection that reuses the ports, and so exempts it, if the kernel has connection marks."""
    drops = [f"{end.incoming} -j DROP" for end in ends]
    marks = [f"{match} --syn -j CONNMARK --set-mark {mark}" for end in ends for match in (end.incoming, end.outgoing)]
    exemption = f"-m connmark --mark {mark} -j RETURN"
    try:
        await call(node, iptables.set_chains, [_both_ways(hook, name, [*marks, exemption, *drops])])
    except FaultError:
        await call(node, iptables.set_chains, [_both_ways(hook, name, drops)])


def _no_connection(links: Collection[Link]) -> Evidence:
    obstacles = {link.label: Obstacle.NO_CONNECTION for link in sorted(links)}
    return Evidence(effective=False, reason="there was no connection on these links", done={}, obstacles=obstacles)


class ShellResets:
    """`chain_name` must avoid the prefix by which healing removes chains, so that a silent drop stays.

    On machines that also run other programs, `ports` limits the faults to connections to the servers' ports."""

    def __init__(
        self,
        world: World,
        nodes: Sequence[Node],
        *,
        chain_name: Callable[[str], str] = "raftstorm.{}".format,
        ports: Collection[int] = range(65536),
    ) -> None:
        self._chain_name = chain_name
        self._ports = ports
        self._world = world
        self._nodes = by_name(nodes)
        self._addresses = {node.name: peer_host_and_port(node)[0] for node in nodes}
        self._repetitions: dict[str, Task[None]] = {}
        self._resets: dict[str, Counter[str]] = {}
        self._peer_addresses = PeerAddresses()
        self._silenced: dict[str, dict[str, list[BuiltInChain]]] = {}
        """The nodes that have the rules of each silent drop, and where."""
        self._incomplete: set[str] = set()
        """The silent drops that did not reach all of those nodes."""

    async def begin(self, fault: str, links: Collection[Link], every_s: float) -> Evidence:
        resets = self._resets[fault] = Counter({link.label: 0 for link in sorted(links)})
        try:
            if not (connections := await self._wait_for_connections(links)):
                return _no_connection(links)
            resets.update(await self._reset(fault, connections))
        except FaultError as error:
            return evidence({}, [str(error)])
        if not resets.total():
            return evidence({}, ["no connection was reset: it had just ended, or its link is down"])
        self._repetitions[fault] = self._world.spawn(self._repeat(fault, links, every_s), name=f"reset-{fault}")
        return evidence({"resets": dict(resets)}, [])

    async def silence(self, fault: str, links: Collection[Link]) -> Evidence:
        try:
            if not (connections := await self._wait_for_connections(links)):
                return _no_connection(links)
            ends = {name: _by_family(own) for name, own in (await self._ends(connections)).items()}
        except FaultError as error:
            return evidence({}, [str(error)])
        chain = self._chain_name(f"silent-{fault}")
        self._silenced[fault] = {name: [*families] for name, families in ends.items()}
        self._incomplete.add(fault)
        try:
            for name in ends:
                for hook, own in ends[name].items():
                    await _silence(self._nodes[name], hook, chain, own, mark=len(self._silenced))
        except FaultError as error:
            return evidence({}, [str(error)])
        self._incomplete.remove(fault)
        return evidence({"silenced": dict(Counter(each.link.label for each in connections))}, [])

    async def end(self, fault: str) -> Evidence:
        """Stops the resets of `begin`. A silent drop is removed if it is incomplete, and otherwise only counted."""
        if (repetition := self._repetitions.pop(fault, None)) is not None:
            repetition.cancel()
        if fault not in self._silenced:
            return evidence({"resets": dict(self._resets.get(fault, {}))}, [])
        chain = self._chain_name(f"silent-{fault}")
        counts: dict[str, list[int]] = {}
        try:
            if fault in self._incomplete:
                await self._remove_silence(fault, chain)
            for name, hooks in self._silenced[fault].items():
                by_family = await call(self._nodes[name], iptables.count_packets, [hook.chain(chain) for hook in hooks])
                counts[name] = [count for family in by_family for count in family]
        except FaultError as error:
            return evidence({}, [str(error)])
        dropped = {name: sum(counts[name]) for name in counts}
        lost = (f"{name} had lost its rules" for name in counts if not counts[name])
        return Evidence(effective=True, details={"dropped_packets": dropped}, lapsed=next(lost, None))

    async def _remove_silence(self, fault: str, chain: str) -> None:
        for name, hooks in self._silenced[fault].items():
            left = await call(self._nodes[name], iptables.remove_chains, [_both_ways(hook, chain) for hook in hooks])
            if chain in left:
                raise FaultError(f"{name} still has the rules of {fault}")
        self._incomplete.remove(fault)
        self._silenced[fault] = {}

    async def verify_healed(self) -> Evidence:
        resets = [f"connections are still reset because of {fault}" for fault in self._repetitions]
        return evidence({}, resets + [f"packets are still dropped because of {fault}" for fault in self._incomplete])

    async def _hosts(self, name: str, seen_by: str) -> list[str]:
        return [*await self._peer_addresses.of([self._nodes[name]], seen_by=self._nodes[seen_by])]

    async def _ends(self, connections: Sequence[Connection]) -> dict[str, list[_End]]:
        ends: dict[str, list[_End]] = {}
        for (source, target), source_port, target_port, source_host in connections:
            accepting_end = _End(target_port, source_host, source_port)
            ends.setdefault(target, []).append(accepting_end)
            dialling_ends = [_End(source_port, host, target_port) for host in await self._hosts(target, source)]
            ends.setdefault(source, []).extend(end for end in dialling_ends if end.is_ipv6 == accepting_end.is_ipv6)
        return ends

    async def _repeat(self, fault: str, links: Collection[Link], every_s: float) -> None:
        while True:
            await self._world.sleep(every_s)
            with suppress(FaultError, ControlError):  # the count at the end shows what was done
                self._resets[fault].update(await self._reset(fault, await self._connections(links)))

    async def _wait_for_connections(self, links: Collection[Link]) -> list[Connection]:
        deadline_ns = self._world.now() + CONNECTION_TIMEOUT_S * 1e9
        while not (connections := await self._connections(links)) and self._world.now() <= deadline_ns:
            await self._world.sleep(POLL_INTERVAL_S)
        return connections

    async def _connections(self, links: Collection[Link]) -> list[Connection]:
        listings = {target: read_sockets(self._nodes[target]) for target in {link.target for link in links}}
        sockets = await gather(self._world, listings, name="sockets")
        hosts = {link: await self._hosts(*link) for link in links}
        return [
            Connection(link, peer_port, port, peer_host)
            for link in sorted(links)
            for peer_host, peer_port, port in sorted(sockets[link.target].accepted)
            if peer_host in hosts[link] and port in self._ports
        ]

    async def _reset(self, fault: str, connections: Sequence[Connection]) -> Counter[str]:
        """Resets connections, and returns their number by link."""
        filters: dict[Link, list[_End]] = {}
        for link, source_port, target_port, host in connections:
            filters.setdefault(link, []).append(_End(target_port, host, source_port))
        calls = {link.label: call(self._nodes[link.target], on_node.destroy, filters[link]) for link in filters}
        destroyed = await gather(self._world, calls, name="reset")
        if any(destroyed.values()):
            return Counter(destroyed)
        survivors = [each for each in await self._connections(filters) if each in connections]
        over_ipv4 = [each for each in survivors if ":" not in each.source_host]  # `reject` knows no IPv6
        ends = await self._ends(over_ipv4)
        rejections = {name: self._reject(fault, name, own) for name, own in ends.items()}
        await gather(self._world, rejections, name="reject")
        remaining = await self._connections(filters)
        return Counter(each.link.label for each in survivors if each not in remaining)

    async def _reject(self, fault: str, name: str, ends: Sequence[_End]) -> None:
        """Resets the peers' ends. It takes a single call, so that no rule stays if this is cancelled."""
        node, chain = self._nodes[name], self._chain_name(f"reset-{fault}")
        rules = [f"{end.incoming} --tcp-flags SYN,RST NONE -j REJECT --reject-with tcp-reset" for end in ends]
        try:
            await call(node, on_node.reject, INPUT_CHAIN.chain(chain, rules), self._addresses[name], ends)
        except FaultError as error:
            raise FaultError(f"the kernel lacks CONFIG_INET_DIAG_DESTROY, and the firewall failed: {error}") from error
