"""The main phase of a run: clients apply load, while a schedule or a user sends commands to the nemesis.

In an interactive run, a user can inject faults while it executes.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Iterable, Mapping
from random import Random
from typing import Any

from raftstorm.checkers.events import LOAD, NEMESIS, Event, EventType
from raftstorm.harness.driver.conditions import ConditionalSchedule
from raftstorm.harness.driver.parts import Parts
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.commands import Begin, Command, End, Load, Stop
from raftstorm.harness.nemesis.nemesis import leader_of
from raftstorm.harness.nemesis.schedule import ScheduledCommand, generate_schedule, play_schedule, splice_schedules
from raftstorm.harness.options.load_shapes import BURSTS, burst_schedule
from raftstorm.harness.plugins.fault import FaultKind
from raftstorm.harness.plugins.generator import Generator
from raftstorm.harness.scenarios.options import manual_scenario_faults
from raftstorm.harness.scenarios.player import ScenarioPlayer
from raftstorm.harness.steering.controller import Controller
from raftstorm.harness.world.sync import Queue
from raftstorm.results.storage.stored_verdict import Interruption

Step = Callable[["MainPhase"], Coroutine[Any, Any, None]]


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


class MainPhase:
    """`manual_faults` are the fault kinds that a user may request during the run; None disables steering."""

    def __init__(self, parts: Parts, manual_faults: Mapping[str, FaultKind] | None, recovery_s: float = 20.0) -> None:
        self._parts, self._plan, self._world = parts, parts.plan, parts.world
        self._began_ns: int | None = None
        self.is_over = False
        self.player: ConditionalSchedule | None = None
        """Plays a schedule that has conditions."""
        self.interrupted: Interruption | None = None
        self.manual_requests: dict[str, Mapping[str, Any] | None] = {}
        """The details of the user's faults by id. Unlike the history, they show whether a node or a role was named."""
        self.stopped_after_s: float | None = None
        """The length of the phase, if the user ended it with `stop`."""
        self.extended_to_s: float | None = None
        """Its length, if it went on for the kinds of fault that were missing."""
        self._commands: Queue[Any] = Queue(self._world)
        self._schedule_switch = _ScheduleSwitch(self._plan.experiment.rate, self._commands.put)
        parts.recorder.subscribe(self._forward_to_load)
        self.steering = None if manual_faults is None else self._create_steering(manual_faults)
        self._manual_faults, self._recovery_s = manual_faults or {}, recovery_s
        self.scenarios = (
            ScenarioPlayer(parts, self._plan.kinds, recovery_s, self.is_stopped)
            if self._plan.experiment.scenario
            else None
        )

    def manual_scenarios(self) -> ScenarioPlayer:
        """Returns the player of the scenarios that a user requests. Raises BadInput."""
        plan = self._plan
        if not plan.experiment.interactive:
            raise BadInput("Scenarios can be requested only in a run that `raftstorm live` has started.")
        if self.scenarios is None:
            kinds = manual_scenario_faults(plan, self._manual_faults)
            self.scenarios = ScenarioPlayer(self._parts, kinds, self._recovery_s, self.is_stopped)
        return self.scenarios

    def _create_steering(self, manual_faults: Mapping[str, FaultKind]) -> Controller:
        steering = Controller(
            self._world,
            manual_faults,
            [node.name for node in self._parts.nodes],
            self._parts.monitor,
            put=self._put_manual,
            give_up=self._parts.nemesis.give_up,
            finish=self._end_interactive_run,
            load=self._plan.experiment.rate or None,
            drawn=bool(self._plan.kinds),
            plan=self._plan,
            topology=self._plan.topology,
        )
        self._parts.recorder.subscribe(steering.observe)
        return steering

    def _forward_to_load(self, event: Event) -> None:
        if event.process == NEMESIS and event.f == LOAD:
            self._parts.interpreter.observe(event)
        elif event.fault is not None:
            self._parts.mix.observe_fault(event)

    def _end_interactive_run(self) -> None:
        if self.stopped_after_s is None:
            self.stopped_after_s = self.elapsed_s
            self._parts.interpreter.stop()

    def stop(self) -> None:
        """Ends the main phase gracefully. Healing and final reads still follow."""
        if self._plan.experiment.interactive:  # it has no planned length, so this is no interruption
            self._end_interactive_run()
            return
        is_early = self._elapsed_ns() < int(self._plan.experiment.time_limit * 1e9)
        is_early |= self.player is not None and self.player.is_holding and not self.is_over
        is_early |= bool(self._plan.experiment.scenario) and not self.is_over
        if is_early and self.interrupted is None:
            self.interrupted = Interruption(self.elapsed_s, self._plan.experiment.time_limit)
        self._parts.interpreter.stop()

    def end(self) -> None:
        """Ends the main phase without counting that as an interruption. If it has not begun, it will be empty."""
        if not self.is_over:
            self.is_over = True
            self._parts.interpreter.stop()

    def is_stopped(self) -> bool:
        return self.is_over or self.interrupted is not None or self.stopped_after_s is not None

    def _elapsed_ns(self) -> int:
        """Returns 0 before the main phase. The user can already stop the run while clock drift is being verified."""
        return 0 if self._began_ns is None else self._world.now() - self._began_ns

    @property
    def elapsed_s(self) -> float:
        return round(self._elapsed_ns() / 1e9, 3)

    async def run(self, apply_load: Step, play_with_conditions: Step) -> None:
        """The arguments are the steps in which real and simulated runs differ."""
        self._began_ns = self._world.now()
        if self.scenarios is not None and self._plan.experiment.scenario:
            self._record_load(0)
            if not await self.scenarios.play(self.scenarios.log.plays):
                self.end()
            self._record_load(self._plan.experiment.rate or None)
        nemesis_task = self._world.spawn(self._parts.nemesis.run(self._commands), name="nemesis")
        if self._plan.experiment.scenario:
            schedule = self._end_after_enough_operations()
        elif self._plan.script is not None and self._plan.script.has_conditions:
            schedule = self._play_to_end(play_with_conditions)
        else:
            schedule = play_schedule(self._world, self.schedule(), self.put_scheduled)
        schedules = [self._world.spawn(schedule, name="schedule")]
        if self._has_bursts():
            bursts = play_schedule(self._world, burst_schedule(self._plan.experiment.rate), self.put_scheduled)
            schedules.append(self._world.spawn(bursts, name="bursts"))
        try:
            await apply_load(self)
        finally:
            self.is_over = True
            for task in schedules:
                task.cancel()
            self._commands.put(Stop())
            await nemesis_task
            if self.steering is not None:
                self.steering.over()

    def _record_load(self, per_second: float | None) -> None:
        self._parts.recorder.record(process=NEMESIS, type=EventType.OK, f=LOAD, value={"per_second": per_second})

    async def _end_after_enough_operations(self) -> None:
        """A short load follows the scenarios, so that every workload can be checked."""
        shortfall = self._parts.mix.shortfall()
        self._parts.recorder.subscribe(shortfall.observe)
        await self._world.sleep(1)
        while shortfall.remains():
            await self._world.sleep(0.1)
        self._parts.interpreter.stop()

    async def _play_to_end(self, play: Step) -> None:
        await play(self)
        if not self._plan.experiment.interactive:
            self._parts.interpreter.stop()

    def operations(self) -> Generator:
        def leader() -> str | None:
            return name if (name := leader_of(self._parts.monitor.view())) in self._plan.topology.client_nodes else None

        forms = self._parts.forms
        return self._parts.mix.main(self._world.now(), leader, forms.update_s if forms else 0.0)

    def may_add_faults(self) -> bool:
        is_switched_on = self.steering is None or self.steering.drawn
        is_random = self._plan.script is None and not self._plan.experiment.scenario
        return is_random and is_switched_on and not (self._plan.experiment.interactive or self.is_stopped())

    def _has_bursts(self) -> bool:
        """Returns True if bursts of load must be generated.

        A script that changes the load gets none. If it was made from a history, it already contains the bursts."""
        scripted = () if self._plan.script is None else self._plan.script.timed_commands
        return BURSTS in self._plan.experiment.load_shape and not any(
            isinstance(each.command, Load) for each in scripted
        )

    def schedule(self) -> Iterable[ScheduledCommand]:
        if self._plan.script is not None:
            return self._plan.script.commands()
        commands = self._random_schedule(self._world.random("nemesis"))
        begins_s = self._world.now() / 1e9
        # A fork reseeds a simulation at some time. The faults from then on come from the fork's random stream.
        for number, fork in enumerate(self._plan.experiment.forks, start=1):
            if fork.at_s > begins_s and fork.touches("nemesis"):
                after_fork = self._random_schedule(fork.stream(self._plan.experiment.seed or 0, "nemesis"))
                commands = splice_schedules(commands, after_fork, fork.at_s - begins_s, f"-{number}")
        return commands

    def _random_schedule(self, rng: Random) -> list[ScheduledCommand]:
        return generate_schedule(
            rng,
            self._plan.kinds,
            time_limit_s=self._plan.experiment.time_limit,
            interval_s=self._plan.experiment.interval_s,
            rarity=self._plan.experiment.rarity,
            shape=self._plan.experiment.schedule_shape,
            load=self._plan.experiment.rate if self._plan.experiment.swarm else 0.0,
            aims_clocks=not self._plan.backend.simulated,  # a simulation has triggers for that
            nodes=len(self._parts.nodes),
        )

    def put_scheduled(self, command: Command) -> None:
        self._schedule_switch.send(command, is_on=self.steering is None or self.steering.drawn)

    def _put_manual(self, command: Command) -> None:
        if isinstance(command, Begin):
            self.manual_requests[command.fault] = command.exact
        self._commands.put(command)
