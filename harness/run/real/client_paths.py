"""Gives each group of clients its own path to the nodes, in a run with client faults.

Clients on this machine all have one address, which the status polls share, so no firewall can tell them apart. They
connect through a proxy in the harness instead, with a port for each group and each address of a node.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import replace
from functools import partial
from random import Random
from typing import Final

from raftstorm.harness.options.plan import Plan
from raftstorm.harness.plugins.node import Address, Node
from raftstorm.harness.plugins.node.capabilities import Capabilities, Link
from raftstorm.harness.plugins.node.client_access import CLIENT_GROUPS
from raftstorm.harness.plugins.system import RunsClientProgram
from raftstorm.harness.shell.client_faults import ClientBarrier, ClientFaults, ClientFirewall, ClientRule
from raftstorm.harness.shell.execution import FaultError, by_name
from raftstorm.harness.world import World

LOOPBACK: Final = "127.0.0.1"
CHUNK_BYTES: Final = 1 << 16


@asynccontextmanager
async def client_paths(
    world: World, plan: Plan, nodes: Sequence[Node], capabilities: Capabilities
) -> AsyncIterator[tuple[Sequence[Node], Capabilities]]:
    """Yields the nodes with their `client_views`, and the capabilities with `clients`, if the plan needs them."""
    if not any(kind.needs == "clients" for kind in plan.kinds.values()):
        yield nodes, capabilities
        return
    views: dict[str, dict[str, Node]] = {}
    nodes = [replace(node, client_views=views) for node in nodes]
    service = nodes[0].client_service
    with closing(ClientProxy(world.random("client-proxy"))) as proxy:
        for group in CLIENT_GROUPS:
            seen = nodes if service else await proxy.listen(group, nodes)
            views[group] = by_name(replace(node, client_group=group) for node in seen)
        if isinstance(plan.system, RunsClientProgram):
            await asyncio.gather(*(plan.system.start_program(view[nodes[0].name]) for view in views.values()))
        barrier: ClientBarrier = ClientFirewall(world, by_name(nodes), service) if service else proxy
        yield nodes, replace(capabilities, clients=ClientFaults(world, barrier))


class ClientProxy:
    """A `ClientBarrier`. Like TCP, a cut only delays data, so a request may still arrive after its client gave up."""

    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self._rules: dict[str, ClientRule] = {}
        self._counts: dict[str, Counter[Link]] = {}
        self._removed = asyncio.Event()
        """Set, and replaced, whenever a rule is removed."""
        self._servers: list[asyncio.Server] = []
        self._connections: set[asyncio.Task[None]] = set()

    async def listen(self, group: str, nodes: Sequence[Node]) -> list[Node]:
        """Returns the nodes as a group sees them: every client address of theirs leads through the proxy."""
        owners = {(node.host, node.port): node.name for node in nodes}
        names, direct = {node.name.lower(): node.name for node in nodes}, nodes[0].routes
        owners |= {address: names[host] for (host, _), address in direct.items() if host in names}
        proxied: dict[Address, Address] = {}
        for address, name in owners.items():
            target = nodes[0].direct_address(*address)
            server = await asyncio.start_server(partial(self._accept, Link(group, name), target), LOOPBACK, 0)
            self._servers.append(server)
            proxied[address] = LOOPBACK, server.sockets[0].getsockname()[1]
        routes = proxied | {inside: proxied.get(address, address) for inside, address in direct.items()}
        return [replace(node, host=LOOPBACK, port=proxied[node.host, node.port][1], routes=routes) for node in nodes]

    def close(self) -> None:
        for server in self._servers:
            server.close()
        for connection in self._connections:
            connection.cancel()

    async def add(self, fault: str, rule: ClientRule) -> None:
        self._rules[fault], self._counts[fault] = rule, Counter()

    async def count(self, fault: str, rule: ClientRule) -> Mapping[Link, int]:
        if fault not in self._rules:
            raise FaultError(f"the proxy has no rule of {fault}")
        return {link: self._counts[fault][link] for link in rule.links}

    async def remove(self, fault: str, rule: ClientRule) -> None:
        self._rules.pop(fault, None)
        self._removed.set()
        self._removed = asyncio.Event()

    def _accept(self, link: Link, target: Address, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connection = asyncio.create_task(self._serve(link, target, reader, writer))
        self._connections.add(connection)
        connection.add_done_callback(self._connections.discard)
        connection.add_done_callback(lambda _: writer.close())

    async def _serve(
        self, link: Link, target: Address, requests: asyncio.StreamReader, to_client: asyncio.StreamWriter
    ) -> None:
        with suppress(OSError):
            await self._wait_uncut(link)
            responses, to_node = await asyncio.open_connection(*target)
            with closing(to_node):
                forwarding = asyncio.create_task(self._forward(link, requests, to_node, are_responses=False))
                try:
                    await self._forward(link, responses, to_client, are_responses=True)
                finally:
                    forwarding.cancel()

    async def _forward(
        self, link: Link, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, *, are_responses: bool
    ) -> None:
        """Copies data until it ends or a response is lost. The end of the responses closes the connection."""
        try:
            while data := await reader.read(CHUNK_BYTES):
                await self._wait_uncut(link)
                if are_responses and self._loses_response(link):
                    return
                writer.write(data)
                await writer.drain()
            await self._wait_uncut(link)
            writer.write_eof()
        except OSError:
            writer.close()

    async def _wait_uncut(self, link: Link) -> None:
        while cuts := [fault for fault, rule in self._applying(link) if rule.response_loss is None]:
            for fault in cuts:
                self._counts[fault][link] += 1
            await self._removed.wait()

    def _loses_response(self, link: Link) -> bool:
        for fault, rule in self._applying(link):
            if self._rng.random() < (rule.response_loss or 0):
                self._counts[fault][link] += 1
                return True
        return False

    def _applying(self, link: Link) -> list[tuple[str, ClientRule]]:
        return [(fault, rule) for fault, rule in self._rules.items() if link in rule.links]
