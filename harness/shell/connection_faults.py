"""Resets the TCP connections between containers, or lets them die silently.

A reset destroys the socket at the end that accepted the connection, so the other end receives a real RST. A silent
drop discards the packets of the existing connections at both ends, for the rest of the run.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from raftstorm.harness.errors import ControlError
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import Evidence, Link
from raftstorm.harness.shell.execution import FaultError, by_name, evidence, run
from raftstorm.harness.shell.firewall import INPUT_CHAIN, packet_counts
from raftstorm.harness.shell.reachability_probe import peer_host_and_port
from raftstorm.harness.shell.sockets import read_sockets
from raftstorm.harness.world import Task, World
from raftstorm.harness.world.sync import gather

CONNECTION_TIMEOUT_S: Final = 2.0
"""How long a fault waits for a connection to exist."""
POLL_INTERVAL_S: Final = 0.05
SILENT_CHAIN: Final = "raftstorm.silent-{fault}"
"""The iptables chain of a silent drop. Healing removes chains by a prefix that this name lacks, so the drop stays."""


class Connection(NamedTuple):
    link: Link
    source_port: int
    target_port: int


class ShellResets:
    def __init__(self, world: World, nodes: Sequence[Node]) -> None:
        self._world = world
        self._nodes = by_name(nodes)
        self._addresses = {node.name: peer_host_and_port(node)[0] for node in nodes}
        self._repetitions: dict[str, Task[None]] = {}
        self._resets: dict[str, Counter[str]] = {}
        self._silenced: dict[str, list[str]] = {}
        """The nodes that have the rules of each silent drop."""

    async def begin(self, fault: str, links: Collection[Link], every_s: float) -> Evidence:
        resets = self._resets[fault] = Counter({link.label: 0 for link in sorted(links)})
        try:
            resets.update(await self._reset(await self._wait_for_connections(links)))
        except FaultError as error:
            return evidence({}, [str(error)])
        if not resets.total():
            return evidence({}, ["no connection was reset: it had just ended, or the kernel lacks INET_DIAG_DESTROY"])
        self._repetitions[fault] = self._world.spawn(self._repeat(links, every_s, resets), name=f"reset-{fault}")
        return evidence({"resets": dict(resets)}, [])

    async def silence(self, fault: str, links: Collection[Link]) -> Evidence:
        rules: dict[str, list[str]] = {}
        chain = SILENT_CHAIN.format(fault=fault)
        try:
            connections = await self._wait_for_connections(links)
            for (source, target), source_port, target_port in connections:
                rules.setdefault(target, []).append(self._drop_rule(source, source_port, target_port))
                rules.setdefault(source, []).append(self._drop_rule(target, target_port, source_port))
            for name in rules:
                create_chain = INPUT_CHAIN.restore_command(chain, rules[name])
                await run(self._nodes[name], f"{create_chain} && {INPUT_CHAIN.jump(chain)}")
        except FaultError as error:
            return evidence({}, [str(error)])
        self._silenced[fault] = [*rules]
        return evidence({"silenced": dict(Counter(each.link.label for each in connections))}, [])

    async def end(self, fault: str) -> Evidence:
        """Stops the resets of `begin`. For a fault of `silence`, it only counts the dropped packets."""
        if (repetition := self._repetitions.pop(fault, None)) is not None:
            repetition.cancel()
        if fault not in self._silenced:
            return evidence({"resets": dict(self._resets.get(fault, {}))}, [])
        listing = f"{INPUT_CHAIN.iptables} -nvxL {SILENT_CHAIN.format(fault=fault)}"
        try:
            dropped = {
                name: sum(packet_counts(await run(self._nodes[name], listing))) for name in self._silenced[fault]
            }
        except FaultError as error:
            return evidence({}, [str(error)])
        return evidence({"dropped_packets": dropped}, [])

    async def verify_healed(self) -> Evidence:
        return evidence({}, [f"connections are still reset because of {fault}" for fault in self._repetitions])

    def _drop_rule(self, sender: str, from_port: int, to_port: int) -> str:
        return f"-s {self._addresses[sender]} -p tcp --sport {from_port} --dport {to_port} -j DROP"

    async def _repeat(self, links: Collection[Link], every_s: float, resets: Counter[str]) -> None:
        while True:
            await self._world.sleep(every_s)
            with suppress(FaultError, ControlError):  # the count at the end shows what was done
                resets.update(await self._reset(await self._connections(links)))

    async def _wait_for_connections(self, links: Collection[Link]) -> list[Connection]:
        deadline_ns = self._world.now() + CONNECTION_TIMEOUT_S * 1e9
        while not (connections := await self._connections(links)):
            if self._world.now() > deadline_ns:
                raise FaultError("there was no connection on these links")
            await self._world.sleep(POLL_INTERVAL_S)
        return connections

    async def _connections(self, links: Collection[Link]) -> list[Connection]:
        listings = {target: read_sockets(self._nodes[target]) for target in {link.target for link in links}}
        sockets = await gather(self._world, listings, name="sockets")
        return [
            Connection(link, peer_port, port)
            for link in sorted(links)
            for peer_host, peer_port, port in sorted(sockets[link.target].accepted)
            if peer_host == self._addresses[link.source]
        ]

    async def _reset(self, connections: Sequence[Connection]) -> Counter[str]:
        """Resets connections, and returns their number by link. `ss -K` prints one line per destroyed socket."""
        filters: dict[Link, list[str]] = {}
        for link, source_port, target_port in connections:
            filters.setdefault(link, []).append(f"( dport = {source_port} and sport = {target_port} )")
        commands = {
            link.label: run(self._nodes[link.target], self._destroy_command(link, filters[link])) for link in filters
        }
        destroyed = await gather(self._world, commands, name="reset")
        return Counter({label: len(listing.splitlines()) for label, listing in destroyed.items()})

    def _destroy_command(self, link: Link, filters: Sequence[str]) -> str:
        return f"ss -HKtn state established 'dst {self._addresses[link.source]} and ( {' or '.join(filters)} )'"
