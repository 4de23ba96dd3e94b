"""What a user can ask of real nodes during a run: a request (`ask`), and the end of a node's log (`look`)."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING, Any, Final

from raftstorm.harness.options.plan import Plan
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import Definite, Indefinite, ReportsLog
from raftstorm.harness.world import World

if TYPE_CHECKING:
    from raftstorm.harness.run.real.real_client import RealClient

TIMEOUT_S: Final = 1.0


class ManualRequests:
    def __init__(self, world: World, plan: Plan, nodes: Sequence[Node]) -> None:
        self._world = world
        self._plan = plan
        self._nodes = nodes

    @cached_property
    def _client(self) -> RealClient:
        from raftstorm.harness.run.real.real_client import RealClient  # it imports the simulator, which is slow

        return RealClient(self._world, self._plan, self._nodes)

    async def ask(self, node: str, words: Sequence[str]) -> str:
        return await self._client.ask(node, words)

    async def read_entries(self, name: str, first: int, last: int) -> Sequence[tuple[int, int, Any]]:
        """Returns no entries if the system cannot list them, or the node does not respond."""
        system = self._plan.system
        node = next(node for node in self._nodes if node.name == name)
        if isinstance(system, ReportsLog):
            with suppress(Definite, Indefinite):
                return await system.log_entries(self._world, node, first, last, group="", timeout_s=TIMEOUT_S) or ()
        return ()
