"""Takes a running cluster through the phases of a run, in real or virtual time. Each has a section of `Coordinator`:

1. The main phase. The interpreter runs the clients, while a schedule sends commands to the nemesis through a queue.
   On real nodes, probes first find out what works.
2. Healing. All faults end, and the run waits for a leader and for the nodes to catch up.
3. The final reads, probes of whatever worked before, and the comparison of the members' states.
4. The final restart, if it is planned. All nodes crash and restart, and phase 3 is repeated.

`steps` lists what follows the main phase. Each step is marked as done, or as skipped with a reason, and the verdict
reports those that were not done. The caller starts the nodes, calls `wait_leader` and `run`, and stores the results.

A run is *steered* if a user can inject faults while it executes (`--interactive`).
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass, replace
from functools import partial
from random import Random
from typing import Any, Final

import msgspec

from raftstorm.checkers.cluster.replica_values import ReplicaReads
from raftstorm.checkers.cold_data import COLD_DATA
from raftstorm.checkers.coverage.run_outline import PlannedStep
from raftstorm.checkers.events import LOAD, NEMESIS, Event
from raftstorm.checkers.fault_effects import Effect
from raftstorm.checkers.promises import CONVERGENCE, is_promised
from raftstorm.checkers.servers.server_exits import UNRESPONSIVE
from raftstorm.harness import plugins
from raftstorm.harness.errors import ControlError, HealFailed, PluginError, StartFailed
from raftstorm.harness.nemesis.by_role import by_role
from raftstorm.harness.nemesis.commands import Begin, Command, End, Load, Stop
from raftstorm.harness.nemesis.nemesis import HEAL_DEADLINE_S, Nemesis, leader_of
from raftstorm.harness.nemesis.schedule import ScheduledCommand, generate_schedule, play_schedule, splice_schedules
from raftstorm.harness.plugins.fault import FaultKind, any_declares
from raftstorm.harness.plugins.generator import Generator
from raftstorm.harness.plugins.node import Node
from raftstorm.harness.plugins.node.capabilities import Capabilities
from raftstorm.harness.plugins.system import PreparesFinalReads, ReportsState, System, traits
from raftstorm.harness.run.config.load_shapes import BURSTS, burst_schedule
from raftstorm.harness.run.config.plan import Plan
from raftstorm.harness.run.config.stated_promises import unawaited_nodes, volatile_roles
from raftstorm.harness.run.driver import final_restart
from raftstorm.harness.run.driver.cold_data import COUNTING, LOADING, ColdDataSteps
from raftstorm.harness.run.driver.conditions import ConditionalSchedule
from raftstorm.harness.run.driver.convergence import convergent_mode
from raftstorm.harness.run.driver.form_trials import FormTrials
from raftstorm.harness.run.driver.interpreter import Interpreter
from raftstorm.harness.run.driver.readiness import describe_nodes, wait_leader
from raftstorm.harness.run.driver.readiness import describe_status as describe_status  # releases had it here
from raftstorm.harness.run.driver.real_steps import RealSteps
from raftstorm.harness.run.driver.recorder import Recorder
from raftstorm.harness.run.driver.recovery_wait import FINAL_CALL_TIMEOUT_S, recovery_terms
from raftstorm.harness.run.driver.replica_comparison import (
    CONVERGENCE_TIMEOUT_S,
    States,
    collect_final_states,
    compare_states,
)
from raftstorm.harness.run.driver.status_monitor import FAST_INTERVAL_S, Monitor
from raftstorm.harness.run.driver.tolerance_wait import is_loss_tolerated
from raftstorm.harness.run.driver.workload_mix import WorkloadMix, read_limit_s
from raftstorm.harness.run.steering.controller import Controller
from raftstorm.harness.schedules import Script
from raftstorm.harness.world import World
from raftstorm.harness.world.sync import Queue
from raftstorm.results.storage.untrusted_values import mapping

log = logging.getLogger("raftstorm")
log.addHandler(logging.NullHandler())

LEADER_DEADLINE_S: Final = 20.0
LEADER_AFTER_HEAL_S: Final = 20.0
CATCH_UP_S: Final = 30.0
"""How long healed nodes get to catch up before the final reads."""
FINAL_READS_S: Final = 30.0
HANG_MARGIN_S: Final = 5.0
"""The polls of a server that hangs must cover the recovery limit, and each takes a while to fail."""
POLL_INTERVAL_S: Final = FAST_INTERVAL_S  # a released name

MAIN_PHASE: Final = "the rest of the main phase"
HEALING: Final = "healing"
CATCHING_UP: Final = "catching up"
FINAL_READS: Final = "final reads"
COMPARISON: Final = "comparing members"
NOT_RECOVERED: Final = "a node had not recovered"

Phase = Callable[..., AbstractContextManager[None]]
"""`phase(name, seconds)` returns a context manager that spans one phase of the run."""


@dataclass(frozen=True)
class Environment:
    """The world, system and nodes of a run, and the fault capabilities of its backend."""

    world: World
    system: System
    nodes: Sequence[Node]
    capabilities: Capabilities
    forms: FormTrials | None = None


class Interrupted(msgspec.Struct, frozen=True):
    """A record that the main phase was interrupted after `seconds` of its planned length `of`.

    It is stored in run.json and verdict.json."""

    seconds: float
    of: float


def planned_steps(plan: Plan, system: System) -> list[PlannedStep]:
    """Returns what a run is to do after its main phase, in order."""
    names = [HEALING, CATCHING_UP, FINAL_READS]
    if isinstance(system, ReportsState):
        names.append(COMPARISON)
    if final_restart.wants_final_restart(plan):
        names += [final_restart.PHASE, final_restart.READS_PHASE]
    return [PlannedStep(name) for name in names]


class _ScheduleSwitch:
    """Holds back scheduled commands while a user has said `random-faults off`. What has already begun still ends."""

    def __init__(self, configured_rate: float, put: Callable[[Command], object]) -> None:
        self._configured_rate, self._put = configured_rate, put
        self._is_rate_changed = False
        self._skipped_faults: set[str] = set()

    def send(self, command: Command, *, is_on: bool) -> None:
        if isinstance(command, Begin) and not is_on:
            self._skipped_faults.add(command.fault)
            return
        if isinstance(command, End) and command.fault in self._skipped_faults:
            return
        if isinstance(command, Load):
            if not (is_on or self._is_rate_changed):
                return
            self._is_rate_changed = command.per_second != self._configured_rate
        self._put(command)


class Coordinator:
    """Runs the workloads and the nemesis together.

    `manual_faults` are the fault kinds that a user may request during the run; None disables steering.
    """

    def __init__(
        self,
        plan: Plan,
        environment: Environment,
        monitor: Monitor,
        recorder: Recorder,
        phase: Phase,
        manual_faults: Mapping[str, FaultKind] | None = None,
    ) -> None:
        self._plan = plan
        self._experiment = plan.experiment
        self._world = environment.world
        self._system = environment.system
        self._nodes = environment.nodes
        self._client_nodes = [node for node in environment.nodes if node.name in plan.topology.client_nodes]
        self._capabilities = environment.capabilities
        self._forms = environment.forms
        self._monitor = monitor
        monitor.unawaited = unawaited_nodes(plan)
        self._recorder = recorder
        self._phase = phase
        self._main_began_ns: int | None = None
        self._is_main_over = False
        self._hook_error: PluginError | None = None
        self._player: ConditionalSchedule | None = None

        # How the run went, for the caller to store.
        self.interrupted: Interrupted | None = None
        self.caught_up = True
        """False once a wait for lagging nodes has timed out. `steps` cannot tell that from a wait that was skipped."""
        self.restarted = False
        self.steps = {step.name: step for step in planned_steps(plan, environment.system)}
        self.states: States | None = None
        """The members' final states; None if the run ended early or the system does not report them."""
        self.manual_requests: dict[str, Mapping[str, Any] | None] = {}
        """The details of the user's faults by id. Unlike the history, they show whether a node or a role was named."""
        self.stopped_after_s: float | None = None
        """The length of the main phase, if the user ended it with `stop`."""
        self.extended_to_s: float | None = None
        """Its length, if it went on for the kinds of fault that were missing."""
        self.recovery_terms = recovery_terms(plan, LEADER_AFTER_HEAL_S)
        has_cold_data = COLD_DATA in self._experiment.load_shape
        self.cold_data = ColdDataSteps(plan, self._world, self._client_nodes) if has_cold_data else None

        # The parts that do the work.
        self._commands: Queue[Any] = Queue(self._world)
        self._schedule_switch = _ScheduleSwitch(self._experiment.rate, self._commands.put)
        if manual_faults is not None:
            manual_faults = by_role(manual_faults, plan.topology)
        self._workload_mix = self._create_workload_mix()
        self._nemesis = self._create_nemesis({**(manual_faults or {}), **plan.kinds})
        self.interpreter = self._create_interpreter()
        self._real: RealSteps | None = None  # None if and only if the backend is simulated
        if not plan.backend.simulated:
            self._real = RealSteps(
                plan,
                self.recovery_terms,
                self._world,
                monitor,
                recorder,
                self.interpreter,
                self._workload_mix,
                self._client_nodes,
            )
            if (disks := self._capabilities.disks) is not None and hasattr(disks, "accepts_writes"):
                disks.accepts_writes = self._real.recovery.accepts_writes
        recorder.subscribe(self._forward_to_load)
        self.steering = None if manual_faults is None else self._create_steering(manual_faults)

    def _create_workload_mix(self) -> WorkloadMix:
        plan = self._plan
        options = replace(self._experiment.workload_options(traits(plan.system)), convergent_mode=convergent_mode(plan))
        if not plan.backend.simulated:
            options = replace(options, nodes=plan.topology.client_nodes)
        return WorkloadMix(plan.workloads, self._experiment, options, plan.script)

    def _create_nemesis(self, kinds: Mapping[str, FaultKind]) -> Nemesis:
        return Nemesis(
            self._world,
            kinds,
            self._capabilities,
            self._recorder,
            self._monitor.view,
            self._plan.topology,
            self._monitor.leadership,
            simulated=self._plan.backend.simulated,
            volatile_roles=volatile_roles(self._plan),
        )

    def _create_interpreter(self) -> Interpreter:
        return Interpreter(
            self._world,
            self._workload_mix.client_factory(self._system, self._client_nodes),
            self._recorder,
            concurrency=self._workload_mix.concurrency,
            call_timeout_s=self._experiment.call_timeout,
            log=_log,
            backs_off_first=self._plan.backend.simulated,
            successor_step=self._workload_mix.successor_step,
            forms=self._forms.chooser if self._forms else None,
        )

    def _create_steering(self, manual_faults: Mapping[str, FaultKind]) -> Controller:
        steering = Controller(
            self._world,
            manual_faults,
            [node.name for node in self._nodes],
            self._monitor,
            put=self._put_manual,
            give_up=self._nemesis.give_up,
            finish=self._end_steered_run,
            load=self._experiment.rate or None,
            drawn=bool(self._plan.kinds),
            plan=self._plan,
            topology=self._plan.topology,
        )
        self._recorder.subscribe(steering.observe)
        return steering

    def busy_nodes(self) -> frozenset[str]:
        return self._nemesis.busy_nodes()

    def _forward_to_load(self, event: Event) -> None:
        if event.process == NEMESIS and event.f == LOAD:
            self.interpreter.observe(event)
        elif event.fault is not None:
            self._workload_mix.observe_fault(event)

    def _end_steered_run(self) -> None:
        if self.stopped_after_s is None:
            self.stopped_after_s = round(self._main_elapsed_ns() / 1e9, 3)
            self.interpreter.stop()

    def stop(self) -> None:
        """Ends the main phase gracefully. Healing and final reads still follow."""
        if self._experiment.steered:  # a steered run has no planned length, so this is no interruption
            self._end_steered_run()
            return
        is_early = self._main_elapsed_ns() < int(self._experiment.time_limit * 1e9)
        is_early |= self._player is not None and self._player.is_holding and not self._is_main_over
        if is_early and self.interrupted is None:
            self.interrupted = Interrupted(round(self._main_elapsed_ns() / 1e9, 3), self._experiment.time_limit)
        self.interpreter.stop()

    def end_main_phase(self) -> None:
        """Ends the main phase without counting that as an interruption. If it has not begun, it will be empty."""
        if not self._is_main_over:
            self._is_main_over = True
            self.interpreter.stop()

    def _is_stopped(self) -> bool:
        return self._is_main_over or self.interrupted is not None or self.stopped_after_s is not None

    def _main_elapsed_ns(self) -> int:
        """Returns 0 before the main phase. The user can already stop the run while clock drift is being verified."""
        return 0 if self._main_began_ns is None else self._world.now() - self._main_began_ns

    async def run(self, before_restart: Callable[[], Awaitable[bool]] | None = None) -> None:
        """Runs all phases. Raises CannotRun or HealFailed.

        `before_restart` runs after the final reads, and returns False to skip the final restart.
        """
        watchers = [] if self.steering is None else [self._world.spawn(self.steering.watch(), name="steering")]
        if self._real is not None:
            watchers.append(self._world.spawn(self._real.progress.watch(), name="backlog"))
            watchers.append(self._world.spawn(self._real.recovery.watch_failover(), name="failover"))
        try:
            await self._run_phases(before_restart)
        finally:
            for task in watchers:
                task.cancel()
            await self._nemesis.abandon()

    async def _run_phases(self, before_restart: Callable[[], Awaitable[bool]] | None) -> None:
        if self.cold_data is not None and not self._is_stopped():
            with self._phase(LOADING):
                await self.cold_data.load()
        if self._real is not None and not self._is_stopped():
            await self._real.recovery.without_load(partial(self._real.recovery.before_faults, self._is_stopped))
            await self._try_forms(self._real)
        with self._phase("main", self._experiment.time_limit):
            self._main_began_ns = self._world.now()
            await self._run_main_phase()
        with self._phase(HEALING):
            await self._heal()

        was_cut_short = self._exceeds_recovery_limit()  # a schedule ends at a node that does not recover
        await self._run_final_reads(FINAL_READS)
        await self._compare_members()
        await self._update_keys(only_failing=final_restart.PHASE in self.steps)
        if was_cut_short and not self._exceeds_recovery_limit():
            self.steps[MAIN_PHASE] = PlannedStep(MAIN_PHASE, skipped="a node recovered only after the recovery limit")

        checks_passed = before_restart is None or await before_restart()
        if final_restart.PHASE in self.steps:
            if reason := self._reason_not_to_restart(checks_passed):
                self._skip(reason, final_restart.PHASE, final_restart.READS_PHASE)
            else:
                await self._restart_all_nodes()
                await self._run_final_reads(final_restart.READS_PHASE)
                await self._compare_members()
                await self._update_keys(only_failing=False)
        await self._close()

    async def _close(self) -> None:
        """Closes the clients, and raises the errors that were kept so that the run could finish."""
        await self.interpreter.close()
        if hasattr(self._system, "wait_closed"):  # its sessions close in the background
            await self._system.wait_closed()
        self._monitor.raise_error()
        if self._hook_error is not None:
            raise self._hook_error
        if (error := self.interpreter.close_error) is not None:
            raise PluginError(f"Closing a client raised {plugins.describe(error)}.") from error

    def _exceeds_recovery_limit(self) -> bool:
        """Returns True if something that worked before the faults has failed for longer than the recovery limit."""
        return self._real is not None and bool(self._real.recovery.unrecovered)

    @property
    def is_stuck(self) -> bool:
        """True if a service, accepted work or a replica has exceeded its limit."""
        if self._real is None:
            return False
        return self._exceeds_recovery_limit() or self._real.progress.has_stalled or bool(self._real.progress.lag.stalls)

    def _skip(self, reason: str, *names: str) -> None:
        """Records steps as not done, for a reason that does not weaken the verdict or that decides it already."""
        for name in names:
            self.steps[name] = PlannedStep(name, skipped=reason, harmless=True)

    # 1. The main phase

    async def _try_forms(self, real: RealSteps) -> None:
        if self._forms is not None and self._forms.working and self.recovery_terms.probed:
            trials = partial(self._forms.record, self.interpreter, self._recorder, self._workload_mix, self._is_stopped)
            await real.recovery.without_load(trials)

    async def _run_main_phase(self) -> None:
        nemesis_task = self._world.spawn(self._nemesis.run(self._commands), name="nemesis")
        schedules = [self._world.spawn(self._play_schedule(), name="schedule")]
        if self._has_bursts():
            bursts = play_schedule(self._world, burst_schedule(self._experiment.rate), self._put_scheduled)
            schedules.append(self._world.spawn(bursts, name="bursts"))
        watchers = [] if self._real is None else [self._world.spawn(self._end_at_outage(self._real), name="outage")]
        schedules += watchers
        try:
            await self.interpreter.run(None if self._real and self._is_stopped() else self._operations())
            for task in watchers:
                task.cancel()
            if self._real is not None and self._player is not None and self._player.is_holding:
                await self._real.recovery.without_load(partial(self._player.finish, self._is_stopped))
            if self._real is not None and self._may_add_faults() and await self._real.try_missing_faults(self._nemesis):
                self.extended_to_s = round(self._main_elapsed_ns() / 1e9, 3)
        finally:
            self._is_main_over = True
            for task in schedules:
                task.cancel()
            self._commands.put(Stop())
            await nemesis_task
            if self.steering is not None:
                self.steering.over()

    async def _end_at_outage(self, real: RealSteps) -> None:
        """An outage beyond the limit decides the run. A schedule with conditions looks for that by itself."""
        while not (self._experiment.steered or self._player or self._is_main_over):
            if real.recovery.is_outage_due and not await real.recovery.between_faults():
                self.end_main_phase()
            await self._world.sleep(1)

    def _operations(self) -> Generator:
        def leader() -> str | None:
            return name if (name := leader_of(self._monitor.view())) in self._plan.topology.client_nodes else None

        return self._workload_mix.main(self._world.now(), leader, self._forms.update_s if self._forms else 0.0)

    def _may_add_faults(self) -> bool:
        is_switched_on = self.steering is None or self.steering.drawn
        return self._plan.script is None and is_switched_on and not (self._experiment.steered or self._is_stopped())

    def _has_bursts(self) -> bool:
        """Returns True if bursts of load must be generated.

        A script that changes the load gets none. If it was made from a history, it already contains the bursts."""
        scripted = () if self._plan.script is None else self._plan.script.timed_commands
        return BURSTS in self._experiment.load_shape and not any(isinstance(each.command, Load) for each in scripted)

    def _play_schedule(self) -> Coroutine[Any, Any, None]:
        if self._plan.script is not None and self._plan.script.has_conditions:
            return self._play_with_conditions()
        return play_schedule(self._world, self._schedule(), self._put_scheduled)

    async def _play_with_conditions(self) -> None:
        # A user who steers the run may inject faults of which the schedule knows nothing.
        wait_for_recovery = None if self._real is None or self._experiment.steered else self._real.between_faults
        has_work = self.recovery_terms.work_limit_s is not None
        tolerates = None
        if self._real and wait_for_recovery and any(fault.episode for fault in (self._plan.script or Script()).faults):
            tolerates = partial(is_loss_tolerated, self._real.recovery)
        player = self._player = ConditionalSchedule(
            self._world,
            self._monitor,
            self._put_scheduled,
            wait_for_recovery,
            has_background_work=has_work,
            tolerates=tolerates,
            is_simulated=self._real is None,
        )
        self._recorder.subscribe(player.observe)
        if self._real is None:  # a stored simulation must replay to the same end
            await player.play(self._schedule())
        else:
            shortfall = self._workload_mix.shortfall()  # the successful operations that a verdict still needs
            self._recorder.subscribe(shortfall.observe)
            await player.play(self._schedule(), shortfall.remains)
        if not self._experiment.steered:
            self.interpreter.stop()

    def _schedule(self) -> Iterable[ScheduledCommand]:
        if self._plan.script is not None:
            return self._plan.script.commands()
        commands = self._random_schedule(self._world.random("nemesis"))
        begins_s = self._world.now() / 1e9
        # A fork reseeds a simulation at some time. The faults from then on come from the fork's random stream.
        for number, fork in enumerate(self._experiment.forks, start=1):
            if fork.at_s > begins_s and fork.touches("nemesis"):
                after_fork = self._random_schedule(fork.stream(self._experiment.seed or 0, "nemesis"))
                commands = splice_schedules(commands, after_fork, fork.at_s - begins_s, f"-{number}")
        return commands

    def _random_schedule(self, rng: Random) -> list[ScheduledCommand]:
        return generate_schedule(
            rng,
            self._plan.kinds,
            time_limit_s=self._experiment.time_limit,
            interval_s=self._experiment.interval_s,
            rarity=self._experiment.rarity,
            shape=self._experiment.schedule_shape,
            load=self._experiment.rate if self._experiment.swarm else 0.0,
            coincidences=self._plan.coincidences,
            nodes=len(self._nodes),
        )

    def _put_scheduled(self, command: Command) -> None:
        self._schedule_switch.send(command, is_on=self.steering is None or self.steering.drawn)

    def _put_manual(self, command: Command) -> None:
        if isinstance(command, Begin):
            self.manual_requests[command.fault] = command.exact
        self._commands.put(command)

    # 2. Healing

    async def _heal(self) -> None:
        heal_all = partial(
            self._nemesis.heal_all, deadline_s=max(HEAL_DEADLINE_S, traits(self._system).startup_timeout_s)
        )
        healing = heal_all() if self._real is None else self._real.recovery.without_load(heal_all)  # a repair may probe
        await self._unless_hung(HEALING, healing)
        await self._wait_ready()
        self.steps[HEALING].done = True
        if self._exceeds_recovery_limit():
            self._skip(NOT_RECOVERED, CATCHING_UP)
        else:
            await self._wait_caught_up(CATCH_UP_S)

    async def _unless_hung(self, step: str, work: Awaitable[None]) -> None:
        """If a step fails, records the servers that run but have not responded for the recovery limit."""
        deadline_ns = self._world.now() + (self.recovery_terms.limit_s + HANG_MARGIN_S) * 1e9
        try:
            await work
        except (HealFailed, final_restart.RestartFailed):
            while (hung := await self._unresponsive_servers()) and self._world.now() < deadline_ns:
                await self._world.sleep(1)
            if hung:
                reason = f"{', '.join(hung)} did not respond"
                self.steps[step] = PlannedStep(step, skipped=reason, harmless=True, unresponsive=hung)
            raise

    async def _unresponsive_servers(self) -> tuple[str, ...]:
        if self._real is not None and self._capabilities.processes is not None:
            with suppress(ControlError):
                details = (await self._capabilities.processes.verify_healed()).details
                return tuple(node for node, found in details.items() if mapping(found).get(UNRESPONSIVE))
        return ()

    async def _wait_ready(self) -> None:
        """Waits for a leader. Without one, a few reads show whether the cluster serves despite what it reports."""
        if self._real is None:
            await wait_leader(self._world, self._monitor, LEADER_AFTER_HEAL_S)
            return
        recovery = self._real.recovery
        began_ns, limit_s = self._world.now(), self.recovery_terms.limit_s
        try:
            await wait_leader(
                self._world, self._monitor, limit_s, recovery.outage_since_ns, lambda: recovery.is_outage_due
            )
            if not self._monitor.is_ready():  # the outage began before the healing, and its limit counts from then
                await recovery.without_load(recovery.between_faults)
                await wait_leader(self._world, self._monitor, limit_s, recovery.outage_since_ns or began_ns)
        except StartFailed:
            await self.interpreter.extend_timeout(FINAL_CALL_TIMEOUT_S)
            await recovery.ask_every_node()
            raise

    async def _wait_caught_up(self, seconds: float, committed: int = 0) -> None:
        """Waits until every node has applied all committed entries, and at least up to `committed`.

        A timeout does not end the run: the final reads show what a lagging node returns.
        """
        began = self._world.now()
        while not self._monitor.caught_up(began, committed):
            if self._world.now() > began + int(seconds * 1e9):
                if self._real is not None:
                    await self._real.progress.for_replicas()
                self.caught_up = False
                log.warning("not every node caught up within %g s: %s", seconds, describe_nodes(self._monitor))
                self._skip(f"after {seconds:g} s, {describe_nodes(self._monitor)}", CATCHING_UP)
                return
            await self._monitor.wait_for_polls(began)
        if self.caught_up:  # a success after the final restart does not undo a timeout after healing
            self.steps[CATCHING_UP].done = True

    # 3. The final reads

    @property
    def replica_reads(self) -> ReplicaReads | None:
        return None if self._real is None else self._real.replica_reads

    async def _run_final_reads(self, phase: str) -> None:
        with self._phase(phase, read_limit_s(FINAL_READS_S, self.interpreter.keys)):
            if self._real is None:
                await self._run_hook()
                await self.interpreter.run(self._workload_mix.final(FINAL_READS_S, self.interpreter.keys))
            else:
                await self._real.final_reads(self._system, self._run_hook, FINAL_READS_S, waits=not self.interrupted)
                if self._real.old_snapshots is not None and self.restarted:
                    await self._real.old_snapshots.wait()
        self.steps[phase].done = True
        if self.cold_data is not None and self.interrupted is None and not self._exceeds_recovery_limit():
            with self._phase(COUNTING):
                await self.cold_data.check(after_restart=self.restarted)

    async def _update_keys(self, *, only_failing: bool) -> None:
        if self._real is not None and self.interrupted is None:
            await self._real.update_keys(FINAL_READS_S, only_failing=only_failing)

    async def _run_hook(self) -> None:
        """Runs the system's `before_final_reads`. An error is kept until after those reads, which may explain it."""
        if isinstance(self._system, PreparesFinalReads):
            try:
                await self._system.before_final_reads(self._client_nodes)
            except PluginError as error:
                self._hook_error = self._hook_error or error

    async def _compare_members(self) -> None:
        if not isinstance(self._system, ReportsState):
            return
        if self.states is not None and compare_states(self.states).anomalies:
            return  # the members differed before the final restart, which could hide that
        with self._phase(COMPARISON, CONVERGENCE_TIMEOUT_S):
            replicas = [node for node in self._nodes if node.name not in self._plan.topology.supporting_nodes]
            withdrawn = self.recovery_terms.withdrawn
            if replicas := [node for node in replicas if is_promised(withdrawn, CONVERGENCE, node.name)]:
                self.states = await collect_final_states(self._world, self._system, replicas)
        self.steps[COMPARISON].done = True

    # 4. The final restart

    def _reason_not_to_restart(self, checks_passed: bool) -> str | None:
        if self.interrupted is not None:
            return "the run was interrupted"
        if not checks_passed or (self._real is None and not self.caught_up):
            return NOT_RECOVERED if self.is_stuck else "an invariant was already violated"
        if self.replica_reads is not None and self.replica_reads.differing:
            return "a restart could hide that the nodes have not converged"
        convergence = None if self._real is None else self._real.convergence
        if convergence is not None and (reason := convergence.reason_not_to_restart()):
            return reason
        return NOT_RECOVERED if self._exceeds_recovery_limit() else None

    async def _restart_all_nodes(self) -> None:
        if self._real is not None:
            await self._real.recovery.fill_queues()
        statuses = [status for status in self._monitor.view().values() if status is not None]
        if hasattr(self._system, "client"):  # without terms, its position may be an offset that a restart resets
            statuses = [status for status in statuses if status.term]
        committed = max((status.commit for status in statuses), default=0)
        with self._phase(final_restart.PHASE):
            names = [node.name for node in self._nodes]
            power_loss = any_declares(self._plan.kinds.values(), Effect.LOSES_UNSYNCED_DATA)
            if traits(self._system).expected_exit_codes and self._capabilities.processes is not None:
                await self._capabilities.processes.restart(names)  # a server may have exited by design
            script = self._plan.script or Script()
            any_byte = any(fault.any_byte for fault in script.faults)
            capabilities = self._capabilities.with_power_semantics(strict=script.has_strict_power, any_byte=any_byte)
            restart = final_restart.restart_all(
                names, capabilities, self._recorder, power_loss=power_loss, simulated=self._plan.backend.simulated
            )
            await self._unless_hung(final_restart.PHASE, restart)
            self.restarted = self.steps[final_restart.PHASE].done = True
            self._monitor.forget()
            await self._wait_ready()
            await self._wait_caught_up(CATCH_UP_S, committed)


def _log(message: str, error: BaseException | None) -> None:
    log.error("%s: %r", message, error, exc_info=error)
