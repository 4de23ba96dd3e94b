"""Signals a server's processes and reads their state. All functions raise FaultError or ControlError."""

from __future__ import annotations

from typing import Literal

from raftstorm.harness.on_nodes import server_processes
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.shell.execution import call


def holder_mount(node: Node) -> str | None:
    """Returns what tells the processes of a server's own container from the others, if it has such a container."""
    return None if node.server is None else node.layout.logs


async def process_state(node: Node, pid: int) -> str:
    """Returns a process's state letter, or GONE if it has exited or is a zombie."""
    return await call(node, server_processes.state_of, pid)


async def server_pids(node: Node) -> list[int]:
    return await call(node, server_processes.list_server, node.layout.state, holder_mount(node))


async def server_cpu_s(node: Node) -> float:
    return await call(node, server_processes.cpu_s, node.layout.state, holder_mount(node))


async def signal(node: Node, pid: int, name: Literal["KILL", "STOP", "CONT"]) -> str:
    """Signals all processes of a server, waits up to 3 s for the effect, and returns their state."""
    if (mount := holder_mount(node)) is not None:
        return await call(node, server_processes.signal_container, name, mount, pid)
    return await call(node, server_processes.signal_server, name, node.layout.state, pid)
