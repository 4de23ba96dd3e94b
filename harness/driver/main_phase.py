"""The main phase of a run: clients apply load, while a `FaultSource` sends commands to the nemesis.

The sources are random episodes (random_episodes.py), a random timetable or a schedule (timed_faults.py), a list of
scenarios, and a user at the keyboard.
harness/steering/source_selection.py chooses among them. Whatever the source, a user can also steer a run on real nodes.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine, Iterable, Mapping
from typing import Any, Protocol

from raftstorm.checkers.cluster.leadership import leader_of
from raftstorm.checkers.events import LOAD, NEMESIS, Event
from raftstorm.checkers.raft.scenario_log import ScenarioLog
from raftstorm.checkers.verdict import Anomaly
from raftstorm.harness.driver.conditions import ClusterConditions
from raftstorm.harness.driver.parts import Parts
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.nemesis.commands import Command, Heal, Inject, Load, Stop
from raftstorm.harness.nemesis.program import ProgramStep, play
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.options.load_shapes import BURSTS, burst_schedule
from raftstorm.harness.plugins.generator import Generator
from raftstorm.harness.schedules import Script
from raftstorm.harness.world.sync import Queue
from raftstorm.results.storage.stored_verdict import Interruption

Work = Coroutine[Any, Any, None]


class ViolationFound(CannotRun):
    """A source of faults has seen a violation, which decides the run."""

    def __init__(self, message: str, anomaly: Anomaly) -> None:
        super().__init__(message)
        self.anomaly = anomaly


class FaultSource(ABC):
    """Decides which faults the main phase has, and when it is complete."""

    has_fixed_length = True
    """True if the phase is to last for the time limit."""
    is_random = False
    """True if it may leave out a kind of fault by chance, so that the run should try that kind afterwards."""
    checks_invariants = False
    """True if it checks Raft's invariants itself, and decides what follows a violation."""
    log: ScenarioLog | None = None
    """What it has recorded for the checkers, beyond the history."""

    def __init__(self, main: MainPhase) -> None:
        self.main = main

    async def before_load(self) -> None:  # noqa: B027 - most sources need the load
        """Acts while there is no load. Raises ViolationFound."""

    @abstractmethod
    def during_load(self) -> Work:
        """Returns the work that runs beside the load. It is cancelled when the load ends."""

    def adapt_load(self, operations: Generator) -> Generator:
        return operations

    def stop(self) -> None:
        """Ends the phase at a user's request, which is an interruption if it was incomplete."""
        if not self.is_complete():
            self.main.mark_interrupted()
        self.main.parts.interpreter.stop()

    @property
    def planned_s(self) -> float:
        return self.main.parts.plan.experiment.time_limit

    def is_complete(self) -> bool:
        return self.main.elapsed_ns >= int(self.planned_s * 1e9)

    def played(self) -> Script | None:
        """Returns the program that it has made up during the run, if a replay should follow that."""
        return None

    def as_played(self, experiment: Experiment) -> Experiment:
        """Returns the options with which a replay does what this run has done."""
        return experiment


class Steering(Protocol):
    """The part of a run that executes a user's commands."""

    drawn: bool
    """False while the user has switched the source's faults off."""

    async def watch(self) -> None: ...

    def over(self) -> None: ...


class LoadSteps(Protocol):
    """The steps of the main phase in which real and simulated runs differ."""

    async def apply_load(self, main: MainPhase) -> None: ...

    async def play_with_conditions(self, main: MainPhase, steps: Iterable[ProgramStep]) -> None: ...


class _ScheduleSwitch:
    """Holds back scheduled commands while a user has said `random-faults off`. What has already begun still ends."""

    def __init__(self, configured_rate: float, put: Callable[[Command], object]) -> None:
        self._configured_rate, self._put = configured_rate, put
        self._is_rate_changed = False
        self._skipped_faults: set[str] = set()

    def send(self, command: Command, *, is_on: bool) -> None:
        if isinstance(command, Inject) and not is_on:
            self._skipped_faults.add(command.id)
            return
        if isinstance(command, Heal) and command.id in self._skipped_faults:
            return
        if isinstance(command, Load):
            if not (is_on or self._is_rate_changed):
                return
            self._is_rate_changed = command.per_second != self._configured_rate
        self._put(command)


class MainPhase:
    def __init__(
        self, parts: Parts, steps: LoadSteps, recovery_s: float, create_source: Callable[[MainPhase], FaultSource]
    ) -> None:
        self.parts, self._plan, self._world = parts, parts.plan, parts.world
        self.steps = steps
        self.recovery_s = recovery_s
        """How long the system may take to recover from a fault."""
        self._began_ns: int | None = None
        self.is_over = False
        self.player: ClusterConditions | None = None
        """Plays a schedule that has conditions."""
        self.steering: Steering | None = None
        self.interrupted: Interruption | None = None
        self.manual_requests: dict[str, Mapping[str, Any] | None] = {}
        """The details of the user's faults by id. Unlike the history, they show whether a node or a role was named."""
        self.stopped_after_s: float | None = None
        """The length of the phase, if the user ended it with `stop`."""
        self.extended_to_s: float | None = None
        """Its length, if it went on for the kinds of fault that were missing."""
        self._commands: Queue[Any] = Queue(self._world)
        self._schedule_switch = _ScheduleSwitch(self._plan.experiment.rate, self._commands.put)
        parts.recorder.subscribe_to_nemesis(self._forward_to_load)
        self.source = create_source(self)

    async def run(self) -> None:
        self._began_ns = self._world.now()
        await self.source.before_load()
        nemesis_task = self._world.spawn(self.parts.nemesis.run(self._commands), name="nemesis")
        schedules = [self._world.spawn(self.source.during_load(), name="schedule")]
        if self._has_bursts():
            bursts = play(self._world, burst_schedule(self._plan.experiment.rate), self.put_scheduled)
            schedules.append(self._world.spawn(bursts, name="bursts"))
        try:
            await self.steps.apply_load(self)
        finally:
            self.is_over = True
            for task in schedules:
                task.cancel()
            self._commands.put(Stop())
            await nemesis_task
            if self.steering is not None:
                self.steering.over()

    # The load

    def operations(self) -> Generator:
        def leader() -> str | None:
            return name if (name := leader_of(self.parts.monitor.view())) in self._plan.topology.client_nodes else None

        forms = self.parts.forms
        operations = self.parts.mix.main(self._world.now(), leader, forms.update_s if forms else 0.0)
        return self.source.adapt_load(operations)

    def _has_bursts(self) -> bool:
        """Returns True if bursts of load must be generated.

        A script that changes the load gets none. If it was made from a history, it already contains the bursts."""
        script = self._plan.script
        return BURSTS in self._plan.experiment.load_shape and not (script and script.changes_load)

    def _forward_to_load(self, event: Event) -> None:
        if event.process == NEMESIS and event.f == LOAD:
            self.parts.interpreter.observe(event)
        elif event.fault is not None:
            self.parts.mix.observe_fault(event)

    # The faults

    def put_scheduled(self, command: Command) -> None:
        self._schedule_switch.send(command, is_on=self._is_switched_on())

    def put_manual(self, command: Command) -> None:
        if isinstance(command, Inject):
            self.manual_requests[command.id] = command.exact
        self._commands.put(command)

    def may_add_faults(self) -> bool:
        return self.source.is_random and self._is_switched_on() and not self.is_stopped()

    def _is_switched_on(self) -> bool:
        return self.steering is None or self.steering.drawn

    # The end

    def stop(self) -> None:
        """Ends the main phase as a signal does. Healing and final reads still follow."""
        self.source.stop()

    def finish(self) -> None:
        """Ends the main phase as the command `stop` does, so that its length so far becomes its time limit."""
        if self.stopped_after_s is None:
            self.stopped_after_s = self.elapsed_s
            self.parts.interpreter.stop()

    def end(self) -> None:
        """Ends the main phase because its outcome is decided. If it has not begun, it will be empty."""
        if not self.is_over:
            self.is_over = True
            self.parts.interpreter.stop()

    def mark_interrupted(self) -> None:
        if self.interrupted is None:
            planned_s = 0.0 if self._plan.experiment.scenario else self.source.planned_s
            self.interrupted = Interruption(self.elapsed_s, planned_s)

    def is_stopped(self) -> bool:
        return self.is_over or self.interrupted is not None or self.stopped_after_s is not None

    @property
    def elapsed_ns(self) -> int:
        """It is 0 before the main phase. The user can already stop the run while clock drift is being verified."""
        return 0 if self._began_ns is None else self._world.now() - self._began_ns

    @property
    def elapsed_s(self) -> float:
        return round(self.elapsed_ns / 1e9, 3)
