"""Reads again what is missing after the final restart, since a level or a read mode may allow an old snapshot.

Each round has new connections, and goes through every node. checkers/durability.py says what is missing.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import product
from math import inf

import msgspec

from raftstorm.checkers.events import FINAL_RESTART, NEMESIS, Event, EventType
from raftstorm.checkers.operations.operation import operation
from raftstorm.checkers.promises import CONVERGENCE, is_promised
from raftstorm.harness.driver.load.interpreter import Interpreter
from raftstorm.harness.driver.load.rereads import read_of
from raftstorm.harness.driver.load.workload_mix import WorkloadMix, read_limit_s
from raftstorm.harness.driver.recorder import Recorder
from raftstorm.harness.driver.recovery.convergence import ROUND_PAUSE_S, ROUND_TIMEOUT_S
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.options.stated_promises import withdrawals
from raftstorm.harness.plugins import generator as gen
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.plugins.system import traits
from raftstorm.harness.world import World


class OldSnapshots:
    def __init__(
        self, plan: Plan, world: World, recorder: Recorder, interpreter: Interpreter, mix: WorkloadMix
    ) -> None:
        from raftstorm.checkers.durability import STRONG_READS, Durability  # numpy is slow to import

        self._plan, self._world, self._interpreter, self._mix = plan, world, interpreter, mix
        options = plan.experiment.workload_options(traits(plan.system))
        self._limit_s = traits(plan.system).convergence_timeout_s
        self._checks: dict[int, Durability] = {}
        for index, workload in enumerate(plan.workloads):
            check = Durability(workload.checkers(options), self._limit_s)
            if check.has_level or (options.read_mode or getattr(workload, "reads", None)) not in STRONG_READS:
                self._checks[index] = check
        self._invocations: dict[int | str, Event] = {}
        self._restart = inf
        if self._checks:
            recorder.subscribe(self._observe, in_batches=True)

    async def wait(self) -> None:
        """Ends once each key is complete or has been read for the limit. Reads that fail get as long again."""
        nodes, withdrawn = self._plan.topology.client_nodes, withdrawals(self._plan)
        promised = [node for node in nodes if is_promised(withdrawn, CONVERGENCE, node)]
        await self._read({index: [*check.unread(promised)] for index, check in self._checks.items()})
        began_ns = self._world.now()
        while self._world.now() < began_ns + 2 * self._limit_s * 1e9:
            due = {index: [*product(check.unsettled(promised), nodes)] for index, check in self._checks.items()}
            if not any(due.values()):
                return
            await self._world.sleep(ROUND_PAUSE_S)
            await self._read(due)

    async def _read(self, due: Mapping[int, Sequence[tuple[str | None, str]]]) -> None:
        """Takes pairs of a key and a node, by the index of their workload."""

        def read(index: int, key: str | None, node: str) -> Invocation:
            return msgspec.structs.replace(read_of(key, self._checks[index].keys[key].later[-1].op.invoke), node=node)

        if any(due.values()):
            await self._interpreter.replace_processes()
            seconds = read_limit_s(ROUND_TIMEOUT_S, max(due.values(), key=len))
            reads = {index: gen.lift([read(index, *each) for each in due[index]]) for index in due}
            await self._interpreter.run(self._mix.combine(seconds, reads))

    def _observe(self, event: Event) -> None:
        if event.process == NEMESIS:
            self._restart = event.index if event.f == FINAL_RESTART else self._restart
        elif event.type is EventType.INVOKE:
            self._invocations[event.process] = event
        else:
            op = operation(self._invocations.pop(event.process), event)
            for index, check in self._checks.items():
                if self._plan.workloads[index].owns(op):
                    check.observe(op, is_after_crash=op.invoked > self._restart)
