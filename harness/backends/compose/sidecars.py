"""Kills, stops and pauses the services that share a node's network.

Such a *sidecar* has its own PID namespace, which the node's shell cannot see, so the Docker engine acts on it.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Final, Literal

from raftstorm.checkers.faults.outcomes import Done
from raftstorm.harness.backends.compose.container import POLL_INTERVAL_S, ServiceContainer
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import Evidence
from raftstorm.harness.plugins.system import System
from raftstorm.harness.shell.execution import Details, FaultError, on_each
from raftstorm.harness.shell.process_faults import ShellProcesses
from raftstorm.harness.world import World

POLLS: Final = 30
_CHANGES: Final[Mapping[str, tuple[Literal["kill", "stop", "start", "pause", "unpause"], str]]] = {
    "kill": ("kill", "exited"),
    "stop": ("stop", "exited"),
    "restart": ("start", "running"),
    "pause": ("pause", "paused"),
    "resume": ("unpause", "running"),
}
"""The engine's command for each action on processes, and the state that it must lead to."""


class ProcessesWithSidecars(ShellProcesses):
    def __init__(
        self, world: World, nodes: Iterable[Node], system: System, sidecars: Mapping[str, ServiceContainer]
    ) -> None:
        super().__init__(world, nodes, system)
        self._sidecars = sidecars
        self._disturbed: set[str] = set()
        """The sidecars that a fault has stopped or paused. Healing starts only these, and none that exited itself."""

    async def _each(
        self, names: Iterable[str], action: Callable[[Node], Awaitable[Details]], name: str, does: Done = Done.PLANNED
    ) -> Evidence:
        """Applies an action to nodes and sidecars. `names` are the targets, and `name` is a key of `_CHANGES`."""
        actions = {
            target: self._change(target, name) if target in self._sidecars else action(self._nodes[target])
            for target in names
        }
        return await on_each(self._world, actions, name=name, does=does)

    async def _change(self, sidecar: str, action: str) -> Details:
        container = self._sidecars[sidecar]
        command, wanted_state = _CHANGES[action]
        is_injecting = wanted_state != "running"
        try:
            state = await _state(container)
            if is_injecting:
                if state != "running":
                    raise FaultError(f"{sidecar}: its container is {state}", Done.NOTHING)
                self._disturbed.add(sidecar)
            elif state == "running" or sidecar not in self._disturbed:  # there is nothing to heal
                self._disturbed.discard(sidecar)
                return {"state": state}
            await container.change_state(command)
            return await self._wait_for_state(sidecar, wanted_state)
        except CannotRun as error:
            raise FaultError(str(error)) from error

    async def _wait_for_state(self, sidecar: str, wanted_state: str) -> Details:
        for _ in range(POLLS):
            state = await _state(self._sidecars[sidecar])
            if state == wanted_state:
                return {"state": state}
            await self._world.sleep(POLL_INTERVAL_S)
        raise FaultError(f"{sidecar}: its container is {state}, not {wanted_state}")


async def _state(container: ServiceContainer) -> str:
    return str((await container.inspect())["State"]["Status"])
