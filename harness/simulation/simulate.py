"""Runs one experiment in virtual time, in one process and from one seed.

    choose random settings -> start -> wait for a leader -> clients and faults -> heal -> final reads -> final checks

The coordinator is the same as in real runs. Each violated invariant is recorded as a finding. A safety violation also
ends the run at once, unless `--expected` covers it and it has done no harm yet.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, closing, contextmanager, nullcontext, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from hashlib import blake2b
from pathlib import Path
from random import Random
from typing import Any, Final

import msgspec

from raftstorm.checkers.coverage.run_outline import PlannedStep
from raftstorm.checkers.events import NEMESIS, NOTE, Event, EventType
from raftstorm.checkers.raft.catalog import APPLICATION, INVARIANTS, describe_violation
from raftstorm.checkers.raft.scenario_log import ScenarioLog
from raftstorm.checkers.units import NS
from raftstorm.harness.driver.coordinator import LEADER_DEADLINE_S, Coordinator
from raftstorm.harness.driver.main_phase import FaultSource, MainPhase, ViolationFound
from raftstorm.harness.driver.parts import Environment
from raftstorm.harness.driver.readiness import wait_leader
from raftstorm.harness.driver.recorder import MemoryRecorder
from raftstorm.harness.driver.recovery.final_restart import RestartFailed, wants_final_restart
from raftstorm.harness.driver.recovery.replica_comparison import States
from raftstorm.harness.driver.status_monitor import Monitor
from raftstorm.harness.errors import CannotRun, HealFailed, RaftstormError
from raftstorm.harness.nemesis.commands import kinds_for
from raftstorm.harness.nemesis.trigger import is_triggered
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.schedules import Script
from raftstorm.harness.simulation import swarm
from raftstorm.harness.simulation.bundled.implementation import describe_node_error
from raftstorm.harness.simulation.cluster import SimulatedCluster, SimulatedSystem
from raftstorm.harness.simulation.fault_injection import capabilities
from raftstorm.harness.simulation.final_checks import FINAL_INVARIANTS, FinalChecks
from raftstorm.harness.simulation.implementation_selection import open_implementation, restrict_faults, supported_kinds
from raftstorm.harness.simulation.in_flight import ClusterObserver
from raftstorm.harness.simulation.interface import Implementation, NodeSettings
from raftstorm.harness.simulation.liveness import LivenessMonitor
from raftstorm.harness.simulation.machine import Oscillator
from raftstorm.harness.simulation.node_logging import logging_to_machines
from raftstorm.harness.simulation.random_node_settings import apply_settings
from raftstorm.harness.simulation.safety import Violation, ViolationReport
from raftstorm.harness.simulation.step_tracer import state_of
from raftstorm.harness.simulation.triggers.windows import WindowTracker
from raftstorm.harness.steering.controller import Controller
from raftstorm.harness.steering.fault_source import steer
from raftstorm.harness.steering.source_selection import create_fault_source
from raftstorm.harness.world.virtual import Halted, VirtualWorld
from raftstorm.results.analysis.cause.consequences import may_delay
from raftstorm.results.analysis.cause.direct_violations import SIMULATION
from raftstorm.results.analysis.expected_patterns import matching_pattern
from raftstorm.results.analysis.failure_signature import Failure
from raftstorm.results.storage.failing_steps import FailingStep
from raftstorm.results.storage.run_info import Costs, SimulatorViolation
from raftstorm.results.storage.stored_verdict import Interruption

WALL_BASE_NS: Final = 1_700_000_000 * NS
PROBING: Final = "probing"
"""The phase in which the final checks send requests and inject faults of their own."""
QUIET_PERIOD_S: Final = 3.0
"""The length of the final quiet period, during which terms must not change."""
_LONG_WORD: Final = re.compile(r"([^\s,]{40})[^\s,]{120,}")
"""A key or a value that would fill the screen."""


@dataclass
class Simulated:
    """The result of a simulation: the content of a run directory, held in memory. Times are in virtual nanoseconds."""

    experiment: Experiment
    """The options, including those that swarm testing chose at random."""
    script: Script | None = None
    """The schedule that replaced random faults, if any."""
    history: list[bytes] = field(default_factory=list)
    statuses: list[bytes] = field(default_factory=list)
    traces: dict[str, list[bytes]] = field(default_factory=dict)
    logs: dict[str, list[str]] = field(default_factory=dict)
    phases: list[dict[str, Any]] = field(default_factory=list)
    findings: list[SimulatorViolation] = field(default_factory=list)
    failing_steps: list[FailingStep] = field(default_factory=list)
    """The nodes' states at the first violation of each invariant."""
    violated_in: Mapping[str, tuple[str, int] | None] = field(default_factory=dict)
    """For an invariant that a node violated while it handled an input: the node, and the number of that input."""
    drawn: dict[str, Any] = field(default_factory=dict)
    """The randomly chosen node and disk settings, for display."""
    implementation: str = ""
    invariants: dict[str, Any] = field(default_factory=dict)
    """Statements of the `checked` invariants and reasons for the `not_applicable` ones, by id."""
    interrupted: Interruption | None = None
    planned_steps: list[PlannedStep] = field(default_factory=list)
    states: States | None = None
    """Each node's final state, or None if the run ended early."""
    scenarios: ScenarioLog | None = None
    end: int = 0
    costs: Costs = field(default_factory=Costs)
    steps: int = 0
    """The number of node inputs that were checked."""
    windows: Mapping[str, int] = field(default_factory=dict)
    """How often each window was entered or interrupted before the final reads, if they were tracked.

    A window is a short, vulnerable stage of the protocol on one node (triggers/windows.py)."""
    digest: str = ""
    """A hash of the whole run, for verifying determinism."""


Tick = Callable[[str, int], bool]
"""A progress callback that receives the phase and the time. Returning True ends the main phase early."""


def simulate(
    plan: Plan,
    *,
    observer: ClusterObserver | None = None,
    tick: Tick = lambda phase, time: False,
    track_windows: bool = False,
) -> Simulated:
    """Runs a plan to completion. The seed determines the result, unless `tick` ends the run early."""
    simulation = Simulation(plan, observer, tick)
    simulation.tracks_windows = track_windows
    return simulation.run()


class Simulation:
    """A simulated run that can be inspected while it executes. `run` closes the implementation.

    A custom `world` must have the experiment's seed and forks. With `interactive`, the user can inject further faults.
    """

    def __init__(
        self,
        plan: Plan,
        observer: ClusterObserver | None = None,
        tick: Tick = lambda phase, time: False,
        world: VirtualWorld | None = None,
        interactive: bool = False,
        implementation: Implementation | None = None,
    ) -> None:
        self._tick = tick
        self._interactive = interactive
        self.coordinator: Coordinator | None = None
        """Set from the main phase on."""
        self.steering: Controller | None = None
        """Likewise, in an interactive simulation."""
        self.tracks_windows = False
        """Set this before `run` to get `Simulated.windows` even without triggers."""
        self._windows: WindowTracker | None = None
        self._final_reads_began = False
        self._final_reads: Counter[EventType] = Counter()
        self._blocking_findings: list[SimulatorViolation] = []
        """The findings that are unexpected, or may stall the cluster. After one, the final checks prove nothing."""
        self._implementation = implementation or open_implementation(plan)
        try:
            self._prepare(restrict_faults(plan, self._implementation.features), observer, world)
        except BaseException:
            self._implementation.close()
            raise

    def _prepare(self, plan: Plan, observer: ClusterObserver | None, world: VirtualWorld | None) -> None:
        assert plan.experiment.seed is not None
        self._world = VirtualWorld(plan.experiment.seed, forks=plan.experiment.forks) if world is None else world
        rng = self._world.random("swarm-nodes")
        self._plan, configs, oscillators = self._choose_run(plan, rng)
        self.cluster = SimulatedCluster(
            self._world, configs, oscillators=oscillators, observer=observer, implementation=self._implementation
        )
        self.cluster.safety.notice = lambda found: self._record_violation(
            "promise", found.rule, found.text, **found.details
        )
        self.cluster.safety.tolerate = self._tolerate
        if observer is not None:
            observer.attach(self.cluster)
        speed = swarm.disk_speed(rng)
        for machine in self.cluster.machines.values():
            machine.speed = machine.normal_speed = speed
        self.outcome = Simulated(
            self._plan.experiment,
            self._plan.script,
            drawn=_displayed_settings(configs[plan.node_names[0]], speed),
            implementation=self._implementation.name,
            invariants=self._invariants(),
            violated_in=self.cluster.safety.violated_in,
        )
        self.recorder = MemoryRecorder(self._world.now)
        self.recorder.subscribe(self._observe)

    def _choose_run(self, plan: Plan, rng: Random) -> tuple[Plan, dict[str, NodeSettings], dict[str, Oscillator]]:
        """Returns the plan with its random choices made, and each node's settings and clock."""
        experiment, names, features = plan.experiment, plan.node_names, self._implementation.features
        plan = replace(plan, kinds=swarm.simulated(plan.kinds))
        configs = swarm.configurations(rng, names, experiment.bug, **experiment.node_config)
        oscillators = swarm.oscillators(rng, names, experiment.drift)
        if experiment.swarm:
            plan = swarm.choose_plan(self._world, plan, configs[names[0]], features)
        configs = {name: apply_settings(config, plan.experiment.node_settings) for name, config in configs.items()}
        return swarm.focus_triggers(plan), configs, oscillators

    def _invariants(self) -> dict[str, Any]:
        skipped = self.cluster.safety.not_applicable
        if not wants_final_restart(self._plan):
            skipped = dict.fromkeys(FINAL_INVARIANTS, "requires the final checks (--final-restart)") | skipped
        checked = {rule: invariant.text for rule, invariant in INVARIANTS.items() if rule not in skipped}
        return {"checked": checked, "not_applicable": skipped}

    def run(self) -> Simulated:
        try:
            with self._node_logging():
                self._world.run(self._run_phases())
        except (Halted, Violation):
            if self.cluster.error is not None:
                raise self.cluster.error from None
            assert self.cluster.safety.violation is not None
            rule, text, details = self.cluster.safety.violation
            self._record_violation("safety", rule, text, **details)
            for machine in self.cluster.machines.values():
                machine.write_final_trace()
        except ViolationFound:
            pass  # checking the run finds it again
        except RestartFailed as error:
            self._record_violation("liveness", "data-survives-a-restart", str(error))
        except CannotRun as error:
            self._record_violation("liveness", "somebody-is-elected", str(error))
        except HealFailed as error:
            self._record_violation("liveness", "everything-heals", str(error))
        except Exception as error:
            what = describe_node_error(error) if APPLICATION in self._implementation.features else None
            if what is None or isinstance(error, RaftstormError):
                raise
            self._record_violation("safety", "nodes-keep-running", describe_violation("nodes-keep-running", what))
        finally:
            self._implementation.close()
        return self._collect()

    def run_until(self, time_ns: int) -> None:
        """Runs the beginning of the simulation for its side effects, and closes the implementation."""
        self._world.call_at(time_ns + 1, self._world.halt)
        with closing(self._implementation), self._node_logging(), suppress(Exception):  # how it ends is known
            self._world.run(self._run_phases())

    def _node_logging(self) -> AbstractContextManager[None]:
        source = self._plan.experiment.node_source
        if source is None:  # the bundled node logs only in runtime/
            return nullcontext()
        return logging_to_machines([*self.cluster.machines.values()], Path(source))

    async def _run_phases(self) -> None:
        world, cluster = self._world, self.cluster
        system = SimulatedSystem(cluster)
        monitor = Monitor(
            world,
            system,
            cluster.nodes,
            self._on_status,
            wall_base_ns=WALL_BASE_NS,
            topology=self._plan.topology,
            is_simulated=True,
        )
        liveness = LivenessMonitor(cluster, partial(self._record_violation, "liveness"))
        cluster.start()
        monitor.start()
        liveness_task = world.spawn(liveness.run(), name="watch")
        with self._phase("waiting for a leader"):
            await wait_leader(world, monitor, LEADER_DEADLINE_S)
        has_triggers = any(map(is_triggered, self._plan.kinds.values()))
        if has_triggers or self.tracks_windows:
            self._windows = WindowTracker(cluster)
            self.outcome.windows = self._windows.counts
        environment = Environment(
            world, system, cluster.nodes, capabilities(cluster, self._busy_nodes if has_triggers else None)
        )
        manual_kinds = None
        if self._interactive:
            available = kinds_for(environment.capabilities)
            manual_kinds = swarm.simulated(supported_kinds(available, cluster.implementation.features))
        self.coordinator = coordinator = Coordinator(
            self._plan, environment, monitor, self.recorder, self._phase, self._create_fault_source, manual_kinds
        )
        if self._interactive:
            self.steering = steer(coordinator.main)
        if wants_final_restart(self._plan):
            await self._run_with_final_checks(coordinator)
        else:
            await coordinator.run()
            await self._check_recovery(coordinator)
        liveness_task.cancel()
        monitor.stop()

    def _create_fault_source(self, main: MainPhase) -> FaultSource:
        return create_fault_source(main)

    async def _run_with_final_checks(self, coordinator: Coordinator) -> None:
        report = partial(self._record_violation, "quiescence")
        checks = FinalChecks(self.cluster, report, self._blocking_findings, self._note)

        async def before_restart() -> bool:
            await self._check_recovery(coordinator)
            coordinator.parts.monitor.raft = None  # the history lacks the faults of the final checks
            with self._phase(PROBING):
                await checks.before_restart(with_faults=bool(self._plan.kinds or self._plan.script))
            return not self._blocking_findings

        await coordinator.run(before_restart)
        if coordinator.restarted:
            self._check_caught_up(coordinator)
        with self._phase("coming to rest"):
            await checks.after_restart(restarted=coordinator.restarted)

    async def _check_recovery(self, coordinator: Coordinator) -> None:
        self._check_caught_up(coordinator)
        with self._phase("peace"):
            await self._check_quiet_period()

    def _check_caught_up(self, coordinator: Coordinator) -> None:
        if not coordinator.caught_up:
            what = "not every node has caught up with what is committed, long after all faults ended"
            self._record_violation("liveness", "everybody-catches-up", what)

    def _busy_nodes(self) -> frozenset[str]:
        assert self.coordinator is not None
        return self.coordinator.parts.nemesis.busy_nodes()

    def _on_status(self, status: bytes) -> None:
        """Records a polled node status and reports progress."""
        self.outcome.statuses.append(status)
        stop = self._tick(self.outcome.phases[-1]["name"], self._world.now())
        if stop and self.coordinator is not None and self.coordinator.main.interrupted is None:
            self.coordinator.main.stop()

    async def _check_quiet_period(self) -> None:
        before = self._terms()
        await self._world.sleep(QUIET_PERIOD_S)
        if self._final_reads[EventType.INVOKE] and not self._final_reads[EventType.OK]:
            what = "no final read was answered, with all faults lifted and a leader elected"
            self._record_violation("liveness", "reads-are-answered", what)
        if self._terms() != before:
            what = f"terms keep changing without any fault: {before}, then {self._terms()}"
            self._record_violation("liveness", "leaders-stay", what)

    def _terms(self) -> dict[str, int]:
        return {machine.name: machine.node.raft.term for machine in self.cluster.running if machine.node is not None}

    def _observe(self, event: Event) -> None:
        """Counts the outcomes of the final reads."""
        if self._final_reads_began and event.process != NEMESIS:
            # A working cluster may report an expired session or lease. The final checks test that leases can be held.
            answered = event.error in ("session-expired", "lease-expired")
            self._final_reads[EventType.OK if answered else event.type] += 1

    @contextmanager
    def _phase(self, name: str, seconds: float | None = None) -> Iterator[None]:
        phase: dict[str, Any] = {"name": name, "begin": self._world.now()}
        self.outcome.phases.append(phase)
        self._final_reads_began = self._final_reads_began or name == "final reads"
        if self._final_reads_began and self._windows is not None:
            self._windows.stop()
        try:
            yield
        finally:
            phase["end"] = self._world.now()

    def _note(self, text: str) -> None:
        self.recorder.record(process=NEMESIS, type=EventType.OK, f=NOTE, value={"text": text})

    def _record_violation(self, kind: str, rule: str, text: str, **details: Any) -> None:
        """Records that the invariant `rule` was violated."""
        if self.outcome.phases and self.outcome.phases[-1]["name"] == PROBING:
            text = f"during the final checks, {text}"  # the history lacks the faults and requests of those checks
        text = _LONG_WORD.sub(r"\1…", text)
        finding = SimulatorViolation(kind, text, self._world.now(), rule, details)
        if all(step.rule != rule for step in self.outcome.failing_steps):
            self._record_states(rule)
        self.outcome.findings.append(finding)
        if may_delay(rule) or not self._is_expected(kind, rule, text):
            self._blocking_findings.append(finding)

    def _record_states(self, rule: str) -> None:
        with suppress(Exception):  # a node that is stopped in mid-step may fail, which must cost only the explanation
            machines = self.cluster.machines.items()
            states = {name: state_of(machine.node) for name, machine in machines if machine.node is not None}
            self.outcome.failing_steps.append(FailingStep(self._world.now(), rule, states))

    def _tolerate(self, hazard: ViolationReport) -> bool:
        """Returns True if the run may go on after a violation that did no harm yet. Each rule is recorded once."""
        if not self._is_expected("safety", hazard.rule, hazard.text):
            return False
        if all(finding.rule != hazard.rule for finding in self.outcome.findings):
            self._record_violation("safety", hazard.rule, hazard.text, **hazard.details)
        return True

    def _is_expected(self, kind: str, rule: str, text: str) -> bool:
        experiment = self._plan.experiment
        return bool(matching_pattern(Failure(experiment.system, "", SIMULATION, kind, rule), text, experiment.expected))

    def _collect(self) -> Simulated:
        outcome = self.outcome
        outcome.history = self.recorder.lines
        for name, machine in self.cluster.machines.items():
            outcome.traces[name] = machine.traces
            outcome.logs[name] = machine.log
        if self.coordinator is not None:
            outcome.interrupted = self.coordinator.main.interrupted
            outcome.scenarios = self.coordinator.main.source.log
            outcome.states = self.coordinator.states
            outcome.planned_steps = [*self.coordinator.steps.values()]
            if self.coordinator.main.stopped_after_s is not None:
                outcome.experiment = msgspec.structs.replace(
                    outcome.experiment, time_limit=self.coordinator.main.stopped_after_s
                )
        outcome.end = self._world.now()
        network = self.cluster.network
        syncs = sum(machine.disk.syncs for machine in self.cluster.machines.values())
        outcome.costs = Costs(network.sent, network.sent_bytes, syncs)
        outcome.steps = self.cluster.safety.steps
        outcome.digest = _digest(outcome)
        return outcome


def _displayed_settings(config: Any, speed: Any) -> dict[str, Any]:
    names = ("election_timeout_s", "heartbeat_interval_s", "snapshot_every_entries", "trailing_entries")
    return {name: round(getattr(config, name), 6) for name in names} | {"sync_s": speed.sync_s}


def _digest(outcome: Simulated) -> str:
    digest = blake2b(digest_size=16)
    for lines in (outcome.history, outcome.statuses, *outcome.traces.values()):
        digest.update(b"".join(lines) + b"\0")
    for log in outcome.logs.values():
        digest.update("\n".join(log).encode() + b"\0")
    # The text of a finding is left out: a quoted panic can contain addresses and thread ids.
    findings = [(finding.kind, finding.rule, finding.time) for finding in outcome.findings]
    digest.update(f"{outcome.costs.messages} {outcome.end} {findings}".encode())
    return digest.hexdigest()
