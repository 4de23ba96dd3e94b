"""Takes a running cluster through the phases of a run, in real or virtual time. Each has a section of `Coordinator`:

1. The main phase, with load and faults (main_phase.py). On real nodes, probes first find out what works.
2. Healing. All faults end, and the run waits for a leader and for the nodes to catch up.
3. The final reads, probes of whatever worked before, and the comparison of the members' states.
4. The final restart, if it is planned. All nodes crash and restart, and phase 3 is repeated.

`steps` lists what follows the main phase. Each step is marked as done, or as skipped with a reason, and the verdict
reports those that were not done. The caller starts the nodes, calls `wait_leader` and `run`, and stores the results.

The steps in which real and simulated runs differ are in real_steps.py and simulated_steps.py.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AbstractContextManager
from functools import partial
from typing import Final

from raftstorm.checkers.cold_data import COLD_DATA
from raftstorm.checkers.coverage.run_outline import PlannedStep
from raftstorm.checkers.promises import CONVERGENCE, is_promised
from raftstorm.harness import plugins
from raftstorm.harness.driver.load.cold_data import COUNTING, LOADING, ColdDataSteps
from raftstorm.harness.driver.load.workload_mix import read_limit_s
from raftstorm.harness.driver.main_phase import FaultSource, MainPhase
from raftstorm.harness.driver.parts import Environment, Parts
from raftstorm.harness.driver.real_steps import RealSteps
from raftstorm.harness.driver.recorder import Recorder
from raftstorm.harness.driver.recovery import final_restart
from raftstorm.harness.driver.recovery.recovery_wait import recovery_terms
from raftstorm.harness.driver.recovery.replica_comparison import (
    CONVERGENCE_TIMEOUT_S,
    States,
    collect_final_states,
    compare_states,
)
from raftstorm.harness.driver.simulated_steps import SimulatedSteps
from raftstorm.harness.driver.status_monitor import Monitor
from raftstorm.harness.errors import HealFailed, PluginError
from raftstorm.harness.nemesis.by_role import by_role
from raftstorm.harness.nemesis.nemesis import HEAL_DEADLINE_S
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.options.stated_promises import unawaited_nodes
from raftstorm.harness.plugins.fault import FaultKind
from raftstorm.harness.plugins.system import PreparesFinalReads, ReportsState, System, traits
from raftstorm.harness.schedules import Script

log = logging.getLogger("raftstorm")
log.addHandler(logging.NullHandler())

LEADER_DEADLINE_S: Final = 20.0
LEADER_AFTER_HEAL_S: Final = 20.0
CATCH_UP_S: Final = 30.0
"""The final reads begin once lagging nodes have not advanced for this long."""
CATCH_UP_LIMITS: Final = 1.5
"""If a system states a short recovery limit, they get only this many times that."""
FINAL_READS_S: Final = 30.0
HANG_MARGIN_S: Final = 5.0
"""The polls of a server that hangs must cover the recovery limit, and each takes a while to fail."""

MAIN_PHASE: Final = "the rest of the main phase"
HEALING: Final = "healing"
CATCHING_UP: Final = "catching up"
FINAL_READS: Final = "final reads"
COMPARISON: Final = "comparing members"
RECOVERED_LATE: Final = (
    "some requests failed for the whole recovery limit, and worked only later; if the servers are overloaded, "
    "lower --rate or raise --call-timeout"
)

Phase = Callable[..., AbstractContextManager[None]]
"""`phase(name, seconds)` returns a context manager that spans one phase of the run."""


def planned_steps(plan: Plan, system: System) -> list[PlannedStep]:
    """Returns what a run is to do after its main phase, in order."""
    names = [HEALING, CATCHING_UP, FINAL_READS]
    if isinstance(system, ReportsState):
        names.append(COMPARISON)
    if final_restart.wants_final_restart(plan):
        names += [final_restart.PHASE, final_restart.READS_PHASE]
    return [PlannedStep(name) for name in names]


class Coordinator:
    """Runs the workloads and the nemesis together.

    `manual_faults` are the fault kinds that a user may request during the run.
    """

    def __init__(
        self,
        plan: Plan,
        environment: Environment,
        monitor: Monitor,
        recorder: Recorder,
        phase: Phase,
        create_source: Callable[[MainPhase], FaultSource],
        manual_faults: Mapping[str, FaultKind] | None = None,
    ) -> None:
        monitor.unawaited = unawaited_nodes(plan)
        if manual_faults is not None:
            manual_faults = by_role(manual_faults, plan.topology)
        self.parts = parts = Parts(plan, environment, monitor, recorder, manual_faults or {})
        self.recovery_terms = terms = recovery_terms(plan, LEADER_AFTER_HEAL_S)
        self.backend_steps = (
            SimulatedSteps(parts, LEADER_AFTER_HEAL_S) if plan.backend.simulated else RealSteps(parts, terms)
        )
        self.main = MainPhase(parts, self.backend_steps, terms.limit_s, create_source)
        has_cold_data = COLD_DATA in plan.experiment.load_shape
        self.cold_data = ColdDataSteps(plan, parts.world, parts.client_nodes) if has_cold_data else None
        self._phase = phase
        self._hook_error: PluginError | None = None

        # How the run went, for the caller to store.
        self.caught_up = True
        """False once a wait for lagging nodes has timed out. `steps` cannot tell that from a wait that was skipped."""
        self.restarted = False
        self.steps = {step.name: step for step in planned_steps(plan, environment.system)}
        self.states: States | None = None
        """The members' final states; None if the run ended early or the system does not report them."""

    async def run(self, before_restart: Callable[[], Awaitable[bool]] | None = None) -> None:
        """Runs all phases. Raises CannotRun or HealFailed.

        `before_restart` runs after the final reads, and returns False to skip the final restart.
        """
        try:
            with self.parts.world.background() as tasks:
                if self.main.steering is not None:
                    tasks.spawn(self.main.steering.watch(), name="steering")
                for name, watcher in self.backend_steps.watchers().items():
                    tasks.spawn(watcher, name=name)
                await self._run_phases(before_restart)
        finally:
            await self.parts.nemesis.abandon()

    async def _run_phases(self, before_restart: Callable[[], Awaitable[bool]] | None) -> None:
        await self._run_main_phase()
        with self._phase(HEALING):
            await self._heal()

        was_cut_short = self.backend_steps.exceeds_recovery_limit  # a schedule ends at a node that does not recover
        await self._run_final_reads(FINAL_READS)
        await self._compare_members()
        await self._update_keys(only_failing=final_restart.PHASE in self.steps)
        if was_cut_short and not self.backend_steps.exceeds_recovery_limit:
            self.steps[MAIN_PHASE] = PlannedStep(MAIN_PHASE, skipped=RECOVERED_LATE)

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
        await self.parts.interpreter.close()
        if wait_closed := traits(self.parts.system).wait_closed:
            await wait_closed()
        self.parts.monitor.raise_error()
        if self._hook_error is not None:
            raise self._hook_error
        if (error := self.parts.interpreter.close_error) is not None:
            raise PluginError(f"Closing a client raised {plugins.describe(error)}.") from error

    def _skip(self, reason: str, *names: str) -> None:
        """Records steps as not done, for a reason that does not weaken the verdict or that decides it already."""
        for name in names:
            self.steps[name] = PlannedStep(name, skipped=reason, harmless=True)

    # 1. The main phase

    async def _run_main_phase(self) -> None:
        if self.cold_data is not None and not self.main.is_stopped():
            with self._phase(LOADING):
                await self.cold_data.load()
        if not self.main.is_stopped():
            await self.backend_steps.before_faults(self.main)
        length_s = self.parts.plan.experiment.time_limit if self.main.source.has_fixed_length else None
        with self._phase("main", length_s):
            await self.main.run()

    # 2. Healing

    async def _heal(self) -> None:
        deadline_s = max(HEAL_DEADLINE_S, traits(self.parts.system).startup_timeout_s)
        await self._unless_hung(
            HEALING, self.backend_steps.heal(partial(self.parts.nemesis.heal_all, deadline_s=deadline_s))
        )
        await self.backend_steps.wait_ready()
        self.steps[HEALING].done = True
        if self.backend_steps.exceeds_recovery_limit:
            self._skip(final_restart.NOT_RECOVERED, CATCHING_UP)
        else:
            await self._wait_caught_up()

    async def _unless_hung(self, step: str, work: Awaitable[None]) -> None:
        """If a step fails, records the servers that run but have not responded for the recovery limit."""
        deadline_ns = self.parts.world.now() + (self.recovery_terms.limit_s + HANG_MARGIN_S) * 1e9
        try:
            await work
        except (HealFailed, final_restart.RestartFailed):
            while (hung := await self.backend_steps.unresponsive_servers()) and self.parts.world.now() < deadline_ns:
                await self.parts.world.sleep(1)
            if hung:
                reason = f"{', '.join(hung)} did not respond"
                self.steps[step] = PlannedStep(step, skipped=reason, harmless=True, unresponsive=hung)
            raise

    async def _wait_caught_up(self, committed: int = 0) -> None:
        """Waits until every node has applied all committed entries, and at least up to `committed`.

        A timeout does not end the run: the final reads show what a lagging node returns.
        """
        began_ns, limit_s = self.parts.world.now(), min(CATCH_UP_S, CATCH_UP_LIMITS * self.recovery_terms.limit_s)
        if behind := await self.backend_steps.wait_caught_up(committed, limit_s):
            seconds, self.caught_up = (self.parts.world.now() - began_ns) // 10**9, False
            log.warning("not every node caught up within %d s: %s", seconds, behind)
            self._skip(f"after {seconds} s, {behind}", CATCHING_UP)
        elif self.caught_up:  # a success after the final restart does not undo a timeout after healing
            self.steps[CATCHING_UP].done = True

    # 3. The final reads

    async def _run_final_reads(self, phase: str) -> None:
        with self._phase(phase, read_limit_s(FINAL_READS_S, self.parts.interpreter.keys)):
            waits = not self.main.interrupted
            await self.backend_steps.final_reads(self._run_hook, FINAL_READS_S, waits=waits, restarted=self.restarted)
        self.steps[phase].done = True
        if (
            self.cold_data is not None
            and self.main.interrupted is None
            and not self.backend_steps.exceeds_recovery_limit
        ):
            with self._phase(COUNTING):
                await self.cold_data.check(after_restart=self.restarted)

    async def _update_keys(self, *, only_failing: bool) -> None:
        if self.main.interrupted is None:
            await self.backend_steps.update_keys(FINAL_READS_S, only_failing=only_failing)

    async def _run_hook(self) -> None:
        """Runs the system's `before_final_reads`. An error is kept until after those reads, which may explain it."""
        if isinstance(self.parts.system, PreparesFinalReads):
            try:
                await self.parts.system.before_final_reads(self.parts.client_nodes)
            except PluginError as error:
                self._hook_error = self._hook_error or error

    async def _compare_members(self) -> None:
        if not isinstance(self.parts.system, ReportsState):
            return
        if self.states is not None and compare_states(self.states).anomalies:
            return  # the members differed before the final restart, which could hide that
        with self._phase(COMPARISON, CONVERGENCE_TIMEOUT_S):
            replicas = [node for node in self.parts.nodes if node.name not in self.parts.plan.topology.supporting_nodes]
            withdrawn = self.recovery_terms.withdrawn
            if replicas := [node for node in replicas if is_promised(withdrawn, CONVERGENCE, node.name)]:
                self.states = await collect_final_states(self.parts.world, self.parts.system, replicas)
        self.steps[COMPARISON].done = True

    # 4. The final restart

    def _reason_not_to_restart(self, checks_passed: bool) -> str | None:
        if self.main.interrupted is not None:
            return "the run was interrupted"
        if not checks_passed:
            return final_restart.NOT_RECOVERED if self.backend_steps.is_stuck else final_restart.VIOLATED
        return self.backend_steps.reason_not_to_restart(caught_up=self.caught_up)

    async def _restart_all_nodes(self) -> None:
        parts, plan, declared = self.parts, self.parts.plan, traits(self.parts.system)
        await self.backend_steps.before_restart()
        statuses = [status for status in parts.monitor.view().values() if status is not None]
        if declared.client is not None:  # without terms, its position may be an offset that a restart resets
            statuses = [status for status in statuses if status.term]
        committed = max((status.commit for status in statuses), default=0)
        with self._phase(final_restart.PHASE):
            names = [node.name for node in parts.nodes]
            if declared.expected_exit_codes and parts.capabilities.processes is not None:
                await parts.capabilities.processes.restart(names)  # a server may have exited by design
            script = plan.script or Script()
            any_byte = any(fault.any_byte for fault in script.faults)
            capabilities = parts.capabilities.with_power_semantics(strict=script.has_strict_power, any_byte=any_byte)
            restart = final_restart.restart_all(
                names,
                capabilities,
                parts.recorder,
                power_loss=plan.final_power_loss,
                loses_all=final_restart.loses_all_unsynced(plan),
                retries=final_restart.start_retries(plan),
            )
            await self._unless_hung(final_restart.PHASE, restart)
            self.restarted = self.steps[final_restart.PHASE].done = True
            parts.monitor.forget()
            await self.backend_steps.wait_ready()
            await self._wait_caught_up(committed)
