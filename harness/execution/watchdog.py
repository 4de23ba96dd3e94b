"""Restarts servers that have exited without crashing, in place of Docker or systemd.

The engine's own restart policies are off, because they would undo every kill. A node that a fault holds is left to
that fault, which starts it when it heals.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from raftstorm.checkers.server_exits import ServerExit
from raftstorm.harness.errors import ControlError
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import System
from raftstorm.harness.shell.server import node_pid, start_node
from raftstorm.harness.world import Task, World
from raftstorm.harness.world.sync import cancel_all

log = logging.getLogger("raftstorm")

FIRST_DELAY_S: Final = 0.1
MAX_DELAY_S: Final = 2.0
STABLE_NS: Final = 10_000_000_000
"""As in Docker, the delay doubles with each restart, until a server has stayed up for this long."""


class Watchdog:
    """Applies each node's restart policy. `is_held` tells whether a fault is responsible for a node."""

    def __init__(self, world: World, system: System, is_held: Callable[[str], bool]) -> None:
        self._world = world
        self._system = system
        self._is_held = is_held
        self._tasks: dict[str, Task[None]] = {}
        self._restarts: Counter[str] = Counter()
        self._delays_s: dict[str, float] = {}
        self.healing = False
        """While this is set, a server that exited by design is started whatever its policy, as an operator would."""

    def on_down(self, node: Node, exited: ServerExit) -> None:
        """Starts a server in the background if its policy says so. Call it for as long as the server is down."""
        pending = node.name in self._tasks and not self._tasks[node.name].done()
        if not pending and not self._is_held(node.name) and self._should_restart(node, exited):
            self._tasks[node.name] = self._world.spawn(self._restart(node, exited), name=f"watchdog-{node.name}")

    async def finish(self) -> None:
        """Waits for the restarts in progress, since a cancelled one could leave a server without its hook."""
        for task in self._tasks.values():
            await task

    async def stop(self) -> None:
        await cancel_all([task for task in self._tasks.values() if not task.done()])

    def _should_restart(self, node: Node, exited: ServerExit) -> bool:
        if exited.expected and (self.healing or node.server is None):
            return True
        return node.server is not None and node.server.restart_policy.allows(exited.code, self._restarts[node.name])

    async def _restart(self, node: Node, exited: ServerExit) -> None:
        if exited.time - exited.started > STABLE_NS:
            self._delays_s.pop(node.name, None)
        delay_s = self._delays_s.get(node.name, FIRST_DELAY_S)
        await self._world.sleep(delay_s)
        with suppress(ControlError):  # a server that exits at once leaves a new record, and is tried again
            if await node_pid(self._system, node) is None and not (self._is_held(node.name) or node.starting.locked()):
                log.info("the watchdog restarts %s", node.name)
                self._restarts[node.name] += 1
                self._delays_s[node.name] = min(2 * delay_s, MAX_DELAY_S)
                await start_node(self._system, node)
