"""Runs a system's hooks while its cluster starts for the first time."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence

from raftstorm.harness.plugins.hooks import HasStartHooks, UsesAllNodes
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import System
from raftstorm.harness.shell.server import node_pid, run_after_start


class FirstStart:
    """Runs `setup_cluster` once, and then `after_start` for each server process."""

    def __init__(self, system: System, client_nodes: Collection[str]) -> None:
        self._system = system
        self._client_nodes = client_nodes
        self._seen: set[str] = set()
        self._set_up = asyncio.Event()

    async def on_start(self, node: Node, nodes: Sequence[Node]) -> None:
        """Runs the hooks for a node whose server has just been started. Raises PluginError."""
        repeated = node.name in self._seen
        self._seen.add(node.name)
        if isinstance(self._system, UsesAllNodes):
            self._system.use_nodes(nodes)
        if not isinstance(self._system, HasStartHooks) or node.name not in self._client_nodes:
            return
        clients = [each for each in nodes if each.name in self._client_nodes]
        pid = await node_pid(self._system, node)
        if node.name == clients[0].name and not repeated:
            await self._system.setup_cluster(clients)
            self._set_up.set()
        await self._set_up.wait()
        if pid is not None and pid == await node_pid(self._system, node):
            await run_after_start(self._system, node, pid)

    async def finish(self, nodes: Sequence[Node]) -> None:
        """Runs the hooks for the nodes that the backend has not reported. Raises PluginError."""
        try:
            async with asyncio.TaskGroup() as tasks:
                for node in nodes:
                    if node.name not in self._seen:
                        tasks.create_task(self.on_start(node, nodes))
        except ExceptionGroup as errors:
            raise errors.exceptions[0] from None
