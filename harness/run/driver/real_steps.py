"""The waits and extra reads of a run on real nodes. The simulator checks its nodes' state directly instead."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any, Final

from raftstorm.checkers.cluster.silences import RecoveryTerms
from raftstorm.harness.plugins.system import PreparesFinalReads, System, traits
from raftstorm.harness.run.config.plan import Plan
from raftstorm.harness.run.driver.convergence import Convergence, convergent_mode
from raftstorm.harness.run.driver.interpreter import Interpreter
from raftstorm.harness.run.driver.progress_wait import ProgressWait
from raftstorm.harness.run.driver.queue_drain import QueueDrain
from raftstorm.harness.run.driver.read_back import ReadBack
from raftstorm.harness.run.driver.recorder import Recorder
from raftstorm.harness.run.driver.recovery_wait import RecoveryWait
from raftstorm.harness.run.driver.status_monitor import Monitor
from raftstorm.harness.run.driver.workload_mix import WorkloadMix
from raftstorm.harness.world import World

FINAL_CALL_TIMEOUT_S: Final = 3.0
"""Final reads on real nodes get at least the default timeout. They may be large, and the verdict needs every one."""


class RealSteps:
    def __init__(
        self,
        plan: Plan,
        terms: RecoveryTerms,
        world: World,
        monitor: Monitor,
        recorder: Recorder,
        interpreter: Interpreter,
        mix: WorkloadMix,
    ) -> None:
        self._plan, self._terms, self._world, self._interpreter, self._mix = plan, terms, world, interpreter, mix
        self.recovery = RecoveryWait(plan, terms, world, monitor, recorder, interpreter, mix)
        self._read_back = ReadBack(world, recorder, interpreter, mix)
        self._queue_drain = QueueDrain(world, recorder, interpreter, mix)
        self.progress = ProgressWait(terms, world, monitor, recorder, interpreter, mix)
        self.convergence: Convergence | None = None
        """Repeats the final reads until the nodes agree. Linearizable reads need no repeating."""
        if convergent_mode(plan) is not None:
            self.convergence = Convergence(plan, world, recorder, interpreter, mix, self.progress)

    async def between_faults(self) -> bool:
        """Waits until the nodes serve and work advances. Returns False if either takes too long."""
        return await self.recovery.between_faults() and await self.progress.between_faults()

    async def final_reads(
        self, system: System, run_hook: Callable[[], Coroutine[Any, Any, None]], seconds: float
    ) -> None:
        """Sends a request that shows whether background work goes on, runs the system's hook, and reads everything."""
        recovery, progress = self.recovery, self.progress
        if progress.lacks_fresh_request or progress.backlog.waiting():
            await recovery.without_load(progress.send_fresh_request)

        if isinstance(system, PreparesFinalReads) and progress.backlog.waiting():  # the hook may wait for that work
            await recovery.without_load(partial(progress.unless_stalled, run_hook))
        else:
            await run_hook()
        if self._terms.assisted:  # the system needed a hook or a restart to recover, so count from now
            recovery.silences.restart(self._world.now())

        await self._interpreter.extend_timeout(FINAL_CALL_TIMEOUT_S)
        await self._queue_drain.run(self._plan.topology.client_nodes, traits(system))
        await self._read_back.run(self._mix.final(seconds, self._interpreter.keys), seconds, self.convergence)
