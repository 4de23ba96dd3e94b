"""The waits and extra reads of a run on real nodes. The simulator checks its nodes' state directly instead."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Coroutine, Sequence
from functools import partial
from math import inf
from typing import Any, Final

from raftstorm.checkers.cluster.replica_values import ReplicaReads
from raftstorm.checkers.cluster.silences import RecoveryTerms
from raftstorm.checkers.promises import DURABILITY
from raftstorm.harness.nemesis.nemesis import Nemesis
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.system import PreparesFinalReads, System, traits
from raftstorm.harness.run.config.plan import Plan
from raftstorm.harness.run.driver.convergence import Convergence, convergent_mode, weak_registers
from raftstorm.harness.run.driver.final_restart import wants_final_restart
from raftstorm.harness.run.driver.interpreter import Interpreter
from raftstorm.harness.run.driver.old_snapshots import OldSnapshots
from raftstorm.harness.run.driver.progress_wait import ProgressWait
from raftstorm.harness.run.driver.queue_drain import QueueDrain
from raftstorm.harness.run.driver.read_back import ReadBack
from raftstorm.harness.run.driver.recorder import Recorder
from raftstorm.harness.run.driver.recovery_wait import FINAL_CALL_TIMEOUT_S, RecoveryWait
from raftstorm.harness.run.driver.replica_reads import compare_replicas, replica_mode
from raftstorm.harness.run.driver.status_monitor import Monitor
from raftstorm.harness.run.driver.workload_mix import WorkloadMix
from raftstorm.harness.world import World

BEFORE_HOOK_S: Final = 5.0
MISSING_KIND_S: Final = 30.0
"""The main phase is extended by at most this much for each kind of fault that has not taken effect."""

Hook = Callable[[], Coroutine[Any, Any, None]]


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
        client_nodes: Sequence[Node] = (),
    ) -> None:
        self._plan, self._terms, self._world, self._interpreter, self._mix = plan, terms, world, interpreter, mix
        self.recovery = RecoveryWait(plan, terms, world, monitor, recorder, interpreter, mix)
        self._read_back = ReadBack(world, recorder, interpreter, mix)
        self._queue_drain = QueueDrain(world, recorder, interpreter, mix)
        self.progress = ProgressWait(terms, world, monitor, recorder, interpreter, mix)
        self._client_nodes = client_nodes
        self.replica_reads: ReplicaReads | None = None
        self.convergence: Convergence | None = None
        """Repeats the final reads until the nodes agree. Beside linearizable reads, only old weak ones need that."""
        mode = convergent_mode(plan)
        self._weak_registers = [] if mode else weak_registers(plan)
        if mode or self._weak_registers:
            self.convergence = Convergence(plan, mode, world, recorder, interpreter, mix, self.progress)
        checks_durability = wants_final_restart(plan) and DURABILITY not in terms.withdrawn
        self.old_snapshots = OldSnapshots(plan, world, recorder, interpreter, mix) if checks_durability else None

    async def between_faults(self) -> bool:
        """Waits until the nodes serve and work advances. Returns False if either takes too long."""
        return await self.recovery.between_faults() and await self.progress.between_faults()

    async def try_missing_faults(self, nemesis: Nemesis) -> bool:
        """Continues the load, and tries each kind of fault alone that the others may have kept from taking effect.

        Returns False if there is none."""
        missing = [kind for kind in self._plan.kinds if not nemesis.has_tested(kind)]
        if len(missing) in (0, len(self._plan.kinds)):
            return False

        async def try_each() -> None:
            for kind in missing:
                await nemesis.end_all()
                if not await self.between_faults():  # another fault might cure that
                    break
                await nemesis.try_kind(kind)
            self._interpreter.stop()

        task = self._world.spawn(try_each(), name="missing faults")
        try:
            await self._interpreter.resume(MISSING_KIND_S * len(missing))
        finally:
            task.cancel()
        return True

    async def final_reads(self, system: System, run_hook: Hook, seconds: float, *, waits: bool) -> None:
        """Reads everything, and only then probes the updates, because a write may repair a replica that is behind.

        Unless it `waits`, as after an interruption, it only reads."""
        recovery = self.recovery
        await self._interpreter.extend_timeout(FINAL_CALL_TIMEOUT_S)
        if self._terms.assisted:  # the system needed a hook or a restart to recover, so count from now
            recovery.silences.restart(self._world.now())
        if not waits:
            await self._run_hook(system, run_hook)
            await self._read_keys(system, seconds, checked=())
            return
        await self._prepare(recovery.until_readable, system, run_hook)
        await self._read_and_wait(system, seconds, checked=())
        if replica_mode(self._plan) and not recovery.unrecovered:
            reads = self._read_back.reads_of_all_keys()
            self.replica_reads = await compare_replicas(self._plan, self._world, self._client_nodes, reads)
        if self.progress.backlog.waiting() and not recovery.unrecovered:
            return  # that decides the verdict, and new work would restart the timing of what is missing
        checked = set(self._interpreter.keys)
        was_unrecovered = bool(recovery.unrecovered)
        await self._prepare(recovery.before_final_reads, system, run_hook)
        await self._read_and_wait(system, seconds, () if was_unrecovered and not recovery.unrecovered else checked)

    async def _prepare(self, wait: Callable[[float], Awaitable[bool]], system: System, run_hook: Hook) -> None:
        """Waits and runs the hook. That may be what makes updates visible, but also what makes the system work."""
        has_hook = self._terms.assisted and isinstance(system, PreparesFinalReads)
        works = await wait(BEFORE_HOOK_S if has_hook else inf)
        await self._run_hook(system, run_hook)
        if has_hook and not self.recovery.unrecovered:
            self.recovery.silences.restart(self._world.now())
            if not works and await wait(inf):
                await self._run_hook(system, run_hook)

    async def _read_and_wait(self, system: System, seconds: float, checked: Collection[str]) -> None:
        began_ns = self._world.now()
        await self._read_keys(system, seconds, checked)
        if await self.recovery.after_final_reads(began_ns, checked):
            await self._read_keys(system, seconds, checked)
        if not self.recovery.unrecovered:
            await self.progress.for_replicas()

    async def update_keys(self, seconds: float, *, only_failing: bool) -> None:
        """Shows that old keys still accept updates, once nothing needs their values any more."""
        if not self._plan.experiment.keep and await self.recovery.update_keys(only_failing=only_failing):
            await self._read_back.read_remaining(seconds)

    async def _run_hook(self, system: System, run_hook: Hook) -> None:
        recovery, progress = self.recovery, self.progress
        if progress.backlog.waiting():
            await recovery.without_load(progress.before_final_reads)
        if isinstance(system, PreparesFinalReads) and progress.backlog.waiting():  # the hook may wait for that work
            await recovery.without_load(partial(progress.unless_stalled, run_hook))
        else:
            await run_hook()

    async def _read_keys(self, system: System, seconds: float, checked: Collection[str]) -> None:
        """Reads all keys but the `checked` ones."""
        if self.recovery.unrecovered:  # what has not recovered would use up any time that the reads are given
            seconds = FINAL_CALL_TIMEOUT_S
        await self._queue_drain.run(self._plan.topology.client_nodes, traits(system), checked)
        keys = [key for key in self._interpreter.keys if key not in checked]
        final_reads, convergence = self._mix.final(seconds, keys), self.convergence
        await self._read_back.run(final_reads, seconds, None if self._weak_registers else convergence, checked)
        if convergence is not None and self._weak_registers:
            reads = self._read_back.reads_of_all_keys()
            await convergence.run({index: convergence.lagging(reads.get(index, ())) for index in self._weak_registers})
