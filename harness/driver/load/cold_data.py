"""Has a client load its cold data before the faults, and count it on every node after each round of final reads."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing
from typing import Any, Final

from raftstorm.checkers.cold_data import ColdData, Count
from raftstorm.checkers.units import NS
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.options.stated_promises import unawaited_nodes
from raftstorm.harness.plugins.forms import Unsupported
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import Definite, Indefinite, NotLeader, traits
from raftstorm.harness.world import World
from raftstorm.harness.world.sync import gather
from raftstorm.results.storage.masking import mask

LOADING: Final = "loading cold data"
COUNTING: Final = "checking cold data"
CALL_TIMEOUT_S: Final = 300.0
CONNECT_TIMEOUT_S: Final = 10.0
RETRY_S: Final = 1.0


class ColdDataSteps:
    def __init__(self, plan: Plan, world: World, nodes: Sequence[Node]) -> None:
        self._system, self._world, self._nodes = plan.system, world, nodes
        self._replicas = [node for node in nodes if node.name not in unawaited_nodes(plan)]
        self._may_lag = len(plan.topology) > 1  # a single node for clients may be a proxy
        self._limit_ns = traits(plan.system).convergence_timeout_s * NS
        self._is_loaded = False
        self._first: list[Count] = []
        self.result = ColdData()

    async def load(self) -> None:
        """Also waits until every node has it: nothing that it never had is lost, and a failover may lose such data."""
        for node in self._nodes:
            try:
                await self._call(node, "load_cold_data")
                break
            except (Definite, Indefinite) as error:
                text = mask(f"loading the cold data through {node.name} failed with {error}", foreign=True)
                if not isinstance(error, NotLeader) or node is self._nodes[-1]:
                    self.result = ColdData(error=text, is_unsupported=isinstance(error, Unsupported))
                    return
        found = await self._count_until_intact()
        text = f"{found.losses[0].node} lacked cold data even before the faults" if found.losses else found.error
        self.result, self._is_loaded = ColdData(error=text), not text
        self._first = found.counts

    async def check(self, *, after_restart: bool) -> None:
        if self._is_loaded and not self.result.losses:
            self.result = await self._count_until_intact()
            self.result.after_restart, self.result.at_ns = after_restart, self._world.now()

    async def _count_until_intact(self) -> ColdData:
        """A replica may lag, or serve an old snapshot after a restart. A single node gets time only after an error."""
        began_ns = self._world.now()
        while True:
            waited_ns = self._world.now() - began_ns
            counting = {node.name: self._count(node) for node in self._replicas or self._nodes}
            by_node = [*(await gather(self._world, counting, name="cold data")).values()]
            found = self._combined(by_node)
            if not self._replicas:  # no node need catch up, so one that has the data is enough
                lacking = [each.node for each in found.losses]
                intact = self._combined(
                    [each for each in by_node if each.counts and each.counts[0].node not in lacking]
                )
                intact.silent = sorted(counting.keys() - {each.node for each in intact.counts})
                found = intact if intact.counts and not intact.doubt else found
            if waited_ns >= self._limit_ns or not (found.doubt or (found.losses and self._may_lag)):
                return found
            await self._world.sleep(RETRY_S)

    def _combined(self, by_node: Sequence[ColdData]) -> ColdData:
        return ColdData(
            counts=[count for each in by_node for count in each.counts],
            first=self._first,
            silent=[node for each in by_node for node in each.silent],
            error="; ".join(each.error for each in by_node if each.error),
        )

    async def _count(self, node: Node) -> ColdData:
        try:
            parts = await self._call(node, "count_cold_data")
        except NotLeader:  # it serves no reads
            return ColdData(silent=[node.name])
        except (Definite, Indefinite) as error:
            return ColdData(error=mask(f"the cold data of {node.name} could not be read: {error}", foreign=True))
        try:
            return ColdData(counts=[Count(node.name, str(part), *map(int, pair)) for part, pair in parts.items()])
        except (AttributeError, TypeError, ValueError):
            return ColdData(error="count_cold_data() must return a dictionary of pairs (intact, expected)")

    async def _call(self, node: Node, method: str) -> Any:
        session: Any = self._system.connect(self._world, node, timeout_s=CONNECT_TIMEOUT_S, session=method)
        with closing(session):
            return await session.call_hook(method, CALL_TIMEOUT_S)
