"""Finds out whether a node is up. How depends on its `layout.supporting_ports`:

None        the node serves clients: ask the system's client
some ports  a supporting node, such as a lock service: check that it listens on one of them
empty       a supporting node without ports, a *worker*: check that it has connected to something
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from raftstorm.checkers.cluster.node_timelines import COLD_STANDBY
from raftstorm.harness.errors import ControlError
from raftstorm.harness.on_nodes import probes, sockets
from raftstorm.harness.on_nodes.server_processes import GONE, STOPPED
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import SUPPORTING, Status, System, traits
from raftstorm.harness.shell.execution import FaultError, call
from raftstorm.harness.shell.process_state import process_state
from raftstorm.harness.shell.server import node_pid
from raftstorm.harness.shell.sockets import is_starting
from raftstorm.harness.world import World

MIN_CONNECT_WAIT_S: Final = 8.0
CONNECT_WAIT_SHARE: Final = 0.8
"""A worker that never connects counts as up after this share of its start-up timeout, so that it does not time out."""


def protocol_servers(system: System, nodes: Sequence[Node]) -> list[Node]:
    """Returns the nodes that speak the client's protocol. Those behind a proxy get the address of their own port."""
    servers = []
    for node in nodes:
        if node.layout.supporting_ports is None:
            servers.append(node)
        elif ports := [port for port in traits(system).client_ports[:1] if port in node.layout.supporting_ports]:
            with suppress(LookupError):
                host, port = node.resolve(node.name, ports[0])
                servers.append(replace(node, host=host, port=port))
    return servers


async def node_status(world: World, system: System, node: Node, *, timeout_s: float) -> Status | None:
    """Returns a node's status, or None if it does not respond.

    A supporting node is inspected from the inside. A connection would prove less, since the kernel accepts it for a
    paused server too, and many servers log every connection that does not speak their protocol."""
    status = None
    if node.layout.supporting_ports is None:
        status = await system.status(world, node, timeout_s=timeout_s)
        if status is None or status.role != COLD_STANDBY:  # to its client, that looks the same as a dead server
            return status
    with suppress(ControlError, FaultError):
        pid = await node_pid(system, node)
        if pid is not None and await process_state(node, pid) not in (GONE, STOPPED):
            return status or (Status(id=node.name, role=SUPPORTING) if await _is_up(system, node) else None)
    return None


async def _is_up(system: System, node: Node) -> bool:
    """Returns whether a supporting node has finished starting. Before that, a fault would test nothing."""
    is_worker = not node.layout.supporting_ports
    if is_worker:
        return not await is_starting(node, _connect_wait_s(system))
    return await is_listening(node)


def _connect_wait_s(system: System) -> float:
    return max(MIN_CONNECT_WAIT_S, CONNECT_WAIT_SHARE * traits(system).startup_timeout_s)


async def idle_worker_advice(system: System, node: Node) -> str | None:
    """After the start-up, says how to shorten it if it has waited in vain for a worker to connect."""
    wait_s = _connect_wait_s(system)
    is_worker = node.layout.supporting_ports is not None and not node.layout.supporting_ports
    with suppress(ControlError, FaultError):
        if is_worker and wait_s > MIN_CONNECT_WAIT_S and await is_starting(node, 10 * wait_s):
            return (
                f"{node.name} has no port, and connected to nothing in {wait_s:g} s. If it connects only when it has "
                "work, lower startup_timeout_s to shorten this wait."
            )
    return None


async def is_listening(node: Node) -> bool:
    """Returns whether the server listens on its client port, or on one of its `supporting_ports`."""
    ports = [node.layout.client_port] if node.layout.supporting_ports is None else node.layout.supporting_ports
    if not ports:  # a worker
        return True
    return await call(node, sockets.is_listening, [*ports])


async def wake(world: World, system: System, node: Node, *, timeout_s: float) -> None:
    """Gives an idle server something to do."""
    if node.layout.supporting_ports is None:
        await system.status(world, node, timeout_s=timeout_s)
        return
    host = node.peer_address.rpartition(":")[0]
    await call(node, probes.touch_ports, host, [*node.layout.supporting_ports], timeout_s)
