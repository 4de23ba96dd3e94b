"""Sends requests during a wait for a leader that no history records, as at start-up.

Some systems stop their timers while they are idle, and elect a leader only once a request arrives. Reads come first,
because they cannot disturb a cluster that is still forming. Updates follow, on keys that no workload uses.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from itertools import count
from typing import Final

import msgspec

from raftstorm.checkers.cluster.silences import kind_of
from raftstorm.checkers.units import NS
from raftstorm.harness.driver.load.workload_mix import WorkloadMix
from raftstorm.harness.driver.recovery.probes import DRAWS
from raftstorm.harness.driver.recovery.recovery_wait import WAKE_UP_S
from raftstorm.harness.driver.status_monitor import Monitor
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.plugins.client import Client, Invocation
from raftstorm.harness.plugins.generator import Context, Generator, Rng, lift
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import UNAVAILABLE, traits
from raftstorm.harness.world import World
from raftstorm.harness.world.sync import cancel_all

FIRST_KEY: Final = 800_000_000
KEYS_PER_REQUEST: Final = 100
UPDATES_AFTER_S: Final = 5.0
PAUSE_S: Final = 0.25


class WakeUp:
    def __init__(self, plan: Plan, world: World, nodes: Sequence[Node], monitor: Monitor) -> None:
        self._world, self._monitor = world, monitor
        self._nodes = [node for node in nodes if node.name in plan.topology.client_nodes]
        self._system, self._workloads = plan.system, plan.workloads
        self._options = plan.experiment.workload_options(traits(plan.system))
        self._mix = WorkloadMix(plan.workloads, plan.experiment, self._options)
        self._first_keys, self._draws = count(FIRST_KEY, KEYS_PER_REQUEST), count()

    @asynccontextmanager
    async def unless(self, has_leader: Callable[[], bool]) -> AsyncIterator[None]:
        """Meanwhile, each node gets one request at a time whenever there has been no leader for a moment."""
        tasks = [self._world.spawn(self._wake(node, has_leader), name=f"wake-up-{node.name}") for node in self._nodes]
        try:
            yield
        finally:
            await cancel_all(tasks)

    async def _wake(self, node: Node, has_leader: Callable[[], bool]) -> None:
        waiting_since_ns = self._world.now()
        for turn in count():
            await self._world.sleep(PAUSE_S)
            status = self._monitor.view()[node.name]
            if status is None or has_leader():
                waiting_since_ns = self._world.now()
                continue
            waited_s = (self._world.now() - waiting_since_ns) / NS
            if waited_s >= WAKE_UP_S:
                may_update = waited_s >= UPDATES_AFTER_S and status.role != UNAVAILABLE
                with suppress(Exception):  # a bug in the client recurs in the history, where it is reported
                    await self._send(node, turn, may_update=may_update)

    async def _send(self, node: Node, turn: int, *, may_update: bool) -> None:
        workload = self._workloads[turn % len(self._workloads)]
        generator = self._mix.probes(workload.name, next(self._first_keys))
        if generator is None:  # it has only the keys of the load, which must keep their initial values
            generator, may_update = lift(workload.generator(self._options, 1)), False
        update = self._draw(generator, read_only=False) if may_update else None
        if request := update or self._draw(generator, read_only=True):
            client: Client = workload.client(self._system, [node], self._options)(self._world, 0)
            try:
                await client.invoke(msgspec.structs.replace(request, node=node.name))
            finally:
                await client.close()

    def _draw(self, generator: Generator, *, read_only: bool) -> Invocation | None:
        for _ in range(DRAWS):
            rng = Rng(0, next(self._draws))
            step = generator.next(Context(self._world.now(), free=1, all=1, processes=(0,), concurrency=1, rng=rng))
            if not isinstance(step, tuple):
                return None
            request = step[0]
            if kind_of("", request.f, request.value, request.read).read_only == read_only:
                return request
        return None
