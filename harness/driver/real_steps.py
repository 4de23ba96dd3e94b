"""The steps of a run on real nodes, with their waits, probes and extra reads. simulated_steps.py has the same ones."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterable
from contextlib import suppress
from functools import partial
from math import inf
from typing import Any, Final

from raftstorm.checkers.cluster.replica_values import ReplicaReads
from raftstorm.checkers.cluster.silences import RecoveryTerms
from raftstorm.checkers.coverage.run_outline import DataLocation
from raftstorm.checkers.promises import DURABILITY, RECOVERY_LIMIT
from raftstorm.checkers.servers.server_exits import UNRESPONSIVE
from raftstorm.harness.driver.conditions import ClusterConditions
from raftstorm.harness.driver.main_phase import MainPhase
from raftstorm.harness.driver.parts import Parts
from raftstorm.harness.driver.readiness import wait_leader
from raftstorm.harness.driver.recovery import final_restart
from raftstorm.harness.driver.recovery.convergence import Convergence, convergent_mode, weak_registers
from raftstorm.harness.driver.recovery.old_snapshots import OldSnapshots
from raftstorm.harness.driver.recovery.progress_wait import ProgressWait
from raftstorm.harness.driver.recovery.queue_drain import QueueDrain
from raftstorm.harness.driver.recovery.read_back import ReadBack
from raftstorm.harness.driver.recovery.recovery_wait import FINAL_CALL_TIMEOUT_S, RecoveryWait
from raftstorm.harness.driver.recovery.replica_reads import compare_replicas, replica_mode
from raftstorm.harness.driver.recovery.replication_wait import ReplicationWait
from raftstorm.harness.driver.recovery.tolerance_wait import is_loss_tolerated
from raftstorm.harness.errors import ControlError, StartFailed
from raftstorm.harness.nemesis.catch_up import Behind, wait_caught_up
from raftstorm.harness.nemesis.nemesis import Nemesis
from raftstorm.harness.nemesis.program import ProgramStep
from raftstorm.harness.plugins.node.capabilities import LocatesData, SeesRetransmissions
from raftstorm.harness.plugins.system import PreparesFinalReads, traits
from raftstorm.harness.world.one_cpu import use_one_cpu_while_busy
from raftstorm.results.storage.untrusted_values import mapping

BEFORE_HOOK_S: Final = 5.0
BATCH_S: Final = 0.05
"""How late the observers of the history may learn of the load's routine events."""
MISSING_KIND_S: Final = 30.0
"""The main phase is extended by at most this much for each kind of fault that has not taken effect."""

Hook = Callable[[], Coroutine[Any, Any, None]]


class RealSteps:
    def __init__(self, parts: Parts, terms: RecoveryTerms) -> None:
        plan, world, monitor, recorder = parts.plan, parts.world, parts.monitor, parts.recorder
        interpreter, mix = parts.interpreter, parts.mix
        self._parts, self._plan, self._terms, self._world, self._interpreter = parts, plan, terms, world, interpreter
        self.recovery = RecoveryWait(plan, terms, world, monitor, recorder, interpreter, mix)
        self._read_back = ReadBack(world, recorder, interpreter, mix)
        self._queue_drain = QueueDrain(world, recorder, interpreter, mix)
        self.progress = ProgressWait(terms, world, monitor, recorder, interpreter, mix)
        self._replication = ReplicationWait(world, monitor, self.progress, self.recovery)
        self.on_probed: Callable[[str | None], None] = lambda problem: None
        """Called before the first fault, with the problem if the cluster does not work even then. It may raise."""
        self.replica_reads: ReplicaReads | None = None
        self.data_location: DataLocation | None = None
        power = parts.capabilities.power
        self._locator = power if plan.final_power_loss and isinstance(power, LocatesData) else None
        self._healed_ns = 0
        self._convergence: Convergence | None = None
        """Repeats the final reads until the nodes agree. Beside linearizable reads, only old weak ones need that."""
        mode = convergent_mode(plan)
        self._weak_registers = [] if mode else weak_registers(plan)
        if mode or self._weak_registers:
            self._convergence = Convergence(plan, mode, world, recorder, interpreter, mix, self.progress)
        checks_durability = final_restart.wants_final_restart(plan) and DURABILITY not in terms.withdrawn
        self._old_snapshots = OldSnapshots(plan, world, recorder, interpreter, mix) if checks_durability else None
        if (disks := parts.capabilities.disks) is not None and hasattr(disks, "accepts_writes"):
            disks.accepts_writes = self.recovery.accepts_writes

    @property
    def exceeds_recovery_limit(self) -> bool:
        """True if something that worked before the faults has failed for longer than the recovery limit."""
        return bool(self.recovery.unrecovered)

    @property
    def is_stuck(self) -> bool:
        """True if a service, accepted work or a replica has exceeded its limit."""
        return self.exceeds_recovery_limit or self.progress.has_stalled or bool(self.progress.lag.stalls)

    def watchers(self) -> dict[str, Coroutine[Any, Any, None]]:
        """Returns the tasks that run throughout, by name."""
        return {"backlog": self.progress.watch(), "failover": self.recovery.watch_failover()}

    # 1. The main phase

    async def before_faults(self, main: MainPhase) -> None:
        """Finds out which services and forms work."""
        parts = self._parts
        await self.recovery.without_load(partial(self.recovery.before_faults, main.is_stopped))
        if not main.is_stopped():
            self.on_probed(self.recovery.why_nothing_works())
        if parts.forms is not None and parts.forms.working and self._terms.probed:
            record_forms = partial(parts.forms.record, parts.interpreter, parts.recorder, parts.mix, main.is_stopped)
            await self.recovery.without_load(record_forms)

    async def apply_load(self, main: MainPhase) -> None:
        self._parts.monitor.before_sample = self._parts.recorder.catch_up
        with self._world.background() as tasks, self._parts.recorder.batches():
            tasks.spawn(self._end_at_outage(main), name="outage")
            tasks.spawn(self._deliver_batches(), name="observers")
            tasks.spawn(use_one_cpu_while_busy(self._world), name="cpu")
            await self._interpreter.run(None if main.is_stopped() else main.operations())
        if main.player is not None and main.player.is_holding:
            await self.recovery.without_load(partial(main.player.finish, main.is_stopped))
        if main.may_add_faults() and await self._try_missing_faults(self._parts.nemesis):
            main.extended_to_s = main.elapsed_s

    async def _deliver_batches(self) -> None:
        while True:
            await self._world.sleep(BATCH_S)
            self._parts.recorder.catch_up()

    async def _end_at_outage(self, main: MainPhase) -> None:
        """An outage beyond the limit decides the run. A schedule with conditions looks for that by itself."""
        while not (self._plan.experiment.interactive or main.player or main.is_over):
            if self.recovery.is_outage_due and not await self.recovery.between_faults():
                main.end()
            await self._world.sleep(1)

    async def play_with_conditions(self, main: MainPhase, steps: Iterable[ProgramStep]) -> None:
        # A user who steers the run may inject faults of which the schedule knows nothing.
        waits = not self._plan.experiment.interactive
        has_episodes = self._plan.script is None or bool(self._plan.script.episodes)
        main.player = ClusterConditions(
            self._world,
            self._parts.monitor,
            main.put_scheduled,
            self._between_faults if waits else None,
            has_background_work=self._terms.work_limit_s is not None,
            tolerates=partial(is_loss_tolerated, self.recovery) if waits and has_episodes else None,
        )
        self._parts.recorder.subscribe(main.player.observe)
        shortfall = self._parts.mix.shortfall()  # the successful operations that a verdict still needs
        self._parts.recorder.subscribe(shortfall.observe)
        await main.player.play(steps, shortfall.remains, self._plan.experiment.rate or None)

    async def _between_faults(self) -> bool:
        """Waits until the nodes serve and work advances. Returns False if either takes too long."""
        return await self.recovery.between_faults() and await self.progress.between_faults()

    async def _try_missing_faults(self, nemesis: Nemesis) -> bool:
        """Continues the load, and tries each kind of fault alone that the others may have kept from taking effect.

        Returns False if there is none."""
        missing = [kind for kind in self._plan.kinds if not nemesis.has_tested(kind)]
        if len(missing) in (0, len(self._plan.kinds)):
            return False

        async def try_each() -> None:
            for kind in missing:
                await nemesis.end_all()
                if not await self._between_faults():  # another fault might cure that
                    break
                await nemesis.try_kind(kind)
            self._interpreter.stop()

        with self._world.background() as tasks:
            tasks.spawn(try_each(), name="missing faults")
            await self._interpreter.resume(MISSING_KIND_S * len(missing))
        return True

    # 2. Healing

    async def heal(self, heal_all: Hook) -> None:
        await self.recovery.without_load(heal_all)  # a repair may probe
        self._healed_ns = self._world.now()

    async def unresponsive_servers(self) -> tuple[str, ...]:
        if self._parts.capabilities.processes is not None:
            with suppress(ControlError):
                details = (await self._parts.capabilities.processes.verify_healed()).details
                return tuple(node for node, found in details.items() if mapping(found).get(UNRESPONSIVE))
        return ()

    async def wait_ready(self) -> None:
        """Waits for a leader. Without one, the requests show whether the cluster serves despite what it reports."""
        recovery, world, monitor = self.recovery, self._world, self._parts.monitor
        began_ns, limit_s = world.now(), self._terms.limit_s
        try:
            await recovery.with_requests(
                wait_leader(world, monitor, limit_s, recovery.outage_since_ns, lambda: recovery.is_outage_due)
            )
            if not monitor.is_ready():  # the outage began before the healing, and its limit counts from then
                await recovery.without_load(recovery.between_faults)
                await recovery.with_requests(wait_leader(world, monitor, limit_s, recovery.outage_since_ns or began_ns))
        except StartFailed:
            await self._interpreter.extend_timeout(FINAL_CALL_TIMEOUT_S)
            await recovery.ask_every_node()
            raise

    async def wait_caught_up(self, committed: int, limit_s: float) -> Behind | None:
        monitor, network, began_ns = self._parts.monitor, self._parts.capabilities.network, self._world.now()

        async def write() -> bool:
            leader = monitor.leader()
            return await self.recovery.without_load(partial(self.recovery.write_once, leader.id if leader else None))

        behind = await wait_caught_up(
            self._world,
            partial(monitor.lagging, began_ns, committed),
            partial(monitor.wait_for_polls, began_ns),
            limit_s,
            write=write,
            is_backing_off=network.is_backing_off if isinstance(network, SeesRetransmissions) else None,
            or_until=lambda: self.is_stuck,  # that decides the verdict
        )
        if behind:
            await self.progress.for_replicas()
        return behind

    # 3. The final reads

    async def final_reads(self, run_hook: Hook, seconds: float, *, waits: bool, restarted: bool) -> None:
        await self._read_and_probe(run_hook, seconds, waits=waits)
        if self._old_snapshots is not None and restarted:
            await self._old_snapshots.wait()
        if self._locator is not None and restarted:
            self.data_location = await self._locator.locate_data()

    async def _read_and_probe(self, run_hook: Hook, seconds: float, *, waits: bool) -> None:
        """Reads everything, and only then probes the updates, because a write may repair a replica that is behind.

        Unless it `waits`, as after an interruption, it only reads."""
        recovery = self.recovery
        await self._interpreter.extend_timeout(FINAL_CALL_TIMEOUT_S)
        if self._terms.assisted:  # the system needed a hook or a restart to recover, so count from now
            recovery.silences.restart(self._world.now())
        if not waits:
            await self._run_hook(run_hook)
            await self._read_keys(seconds, checked=())
            return
        await self._prepare(recovery.until_readable, run_hook)
        await self._read_and_wait(seconds, checked=())
        if replica_mode(self._plan) and not recovery.unrecovered:
            reads = self._read_back.reads_of_all_keys()
            self.replica_reads = await compare_replicas(self._plan, self._world, self._parts.client_nodes, reads)
        if self.progress.backlog.waiting() and not recovery.unrecovered:
            return  # that decides the verdict, and new work would restart the timing of what is missing
        checked = set(self._interpreter.keys)
        was_unrecovered = bool(recovery.unrecovered)
        await self._prepare(self._probe_updates, run_hook)
        await self._read_and_wait(seconds, () if was_unrecovered and not recovery.unrecovered else checked)

    async def _probe_updates(self, timeout_s: float) -> bool:
        """Replicas come first, since many probes could repair one. They come last too, since writes may have failed."""
        await self._replication.run()
        works = await self.recovery.before_final_reads(timeout_s)
        await self._replication.run()
        return works

    async def _prepare(self, wait: Callable[[float], Awaitable[bool]], run_hook: Hook) -> None:
        """Waits and runs the hook. That may be what makes updates visible, but also what makes the system work."""
        has_hook = self._terms.assisted and isinstance(self._parts.system, PreparesFinalReads)
        works = await wait(BEFORE_HOOK_S if has_hook else inf)
        await self._run_hook(run_hook)
        if has_hook and not self.recovery.unrecovered:
            self.recovery.silences.restart(self._world.now())
            if not works and await wait(inf):
                await self._run_hook(run_hook)

    async def _read_and_wait(self, seconds: float, checked: Collection[str]) -> None:
        began_ns = self._world.now()
        await self._read_keys(seconds, checked)
        if await self.recovery.after_final_reads(began_ns, checked):
            await self._read_keys(seconds, checked)
        if not self.recovery.unrecovered:
            await self.progress.for_replicas()

    async def update_keys(self, seconds: float, *, only_failing: bool) -> None:
        """Shows that old keys still accept updates, once nothing needs their values any more."""
        if not self._plan.experiment.keep and await self.recovery.update_keys(only_failing=only_failing):
            await self._read_back.read_remaining(seconds)

    async def _run_hook(self, run_hook: Hook) -> None:
        recovery, progress = self.recovery, self.progress
        if progress.backlog.waiting():
            await recovery.without_load(progress.before_final_reads)
        if (
            isinstance(self._parts.system, PreparesFinalReads) and progress.backlog.waiting()
        ):  # the hook may wait for that work
            await recovery.without_load(partial(progress.unless_stalled, run_hook))
        else:
            await run_hook()

    async def _read_keys(self, seconds: float, checked: Collection[str]) -> None:
        """Reads all keys but the `checked` ones."""
        if self.recovery.unrecovered:  # what has not recovered would use up any time that the reads are given
            seconds = FINAL_CALL_TIMEOUT_S
        elif self._terms.limit_source == RECOVERY_LIMIT:  # the remaining keys are read for as long as that succeeds
            seconds = min(seconds, max(self._terms.limit_s, 2 * FINAL_CALL_TIMEOUT_S))
        await self._queue_drain.run(self._plan.topology.client_nodes, traits(self._parts.system), checked)
        keys = [key for key in self._interpreter.keys if key not in checked]
        final_reads, convergence = self._parts.mix.final(seconds, keys), self._convergence
        await self._read_back.run(final_reads, seconds, None if self._weak_registers else convergence, checked)
        if convergence is not None and self._weak_registers:
            reads = self._read_back.reads_of_all_keys()
            await convergence.run({index: convergence.lagging(reads.get(index, ())) for index in self._weak_registers})

    # 4. The final restart

    def reason_not_to_restart(self, *, caught_up: bool) -> str | None:
        """A node that has not caught up is no reason, since the final reads have shown what it returns."""
        if self.replica_reads is not None and self.replica_reads.differing:
            return "a restart could hide that the nodes have not converged"
        if self._convergence is not None and (reason := self._convergence.reason_not_to_restart()):
            return reason
        return final_restart.NOT_RECOVERED if self.exceeds_recovery_limit else None

    async def before_restart(self) -> None:
        await self.recovery.fill_queues()
        if self._locator is not None:
            await self._locator.note_written_files(self._healed_ns)
