"""The conductor: an experiment on nodes that run, the same in every world.

    wait for a leader -> main phase (clients; faults) -> heal, verified -> final reads -> members side by side

What brings nodes up and down, and what keeps what was recorded, stands around it: harness/execution/real_runner.py for
containers, harness/simulation/ for virtual time.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from random import Random
from typing import Any, Final

import msgspec

from raftstorm.checkers.events import LOAD, NEMESIS, Event
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.nemesis.commands import Begin, Command, End, Load, Stop
from raftstorm.harness.nemesis.fault import FaultKind
from raftstorm.harness.nemesis.feed import feed
from raftstorm.harness.nemesis.nemesis import Nemesis
from raftstorm.harness.nemesis.schedule import Timed, draw_schedule, turned
from raftstorm.harness.node import Node
from raftstorm.harness.node.capabilities import Capabilities
from raftstorm.harness.run.config.plan import Plan
from raftstorm.harness.run.driver.final_states import CONVERGENCE_TIMEOUT_S, States, collect_final_states
from raftstorm.harness.run.driver.interpreter import Interpreter
from raftstorm.harness.run.driver.monitor import Monitor
from raftstorm.harness.run.driver.recorder import Recorder
from raftstorm.harness.run.driver.workload_mix import WorkloadMix
from raftstorm.harness.run.steering.controller import Steering
from raftstorm.harness.system import System, TellsState
from raftstorm.harness.world import World
from raftstorm.harness.world.sync import Queue

log = logging.getLogger("raftstorm")
log.addHandler(logging.NullHandler())

LEADER_DEADLINE_S: Final = 20.0
LEADER_AFTER_HEAL_S: Final = 20.0
CATCH_UP_S: Final = 30.0
"""For nodes that were healed to apply what the others have, before final reads show whether they did."""
FINAL_READS_S: Final = 30.0
POLL_INTERVAL_S: Final = 0.05

Phase = Callable[..., AbstractContextManager[None]]
"""phase(name, seconds): from its beginning to its end."""


@dataclass(frozen=True)
class Environment:
    """What an experiment happens on. `able`: what can be done to the nodes."""

    world: World
    system: System
    nodes: Sequence[Node]
    capabilities: Capabilities


class Interrupted(msgspec.Struct, frozen=True):
    """Somebody ended the main phase early: after `seconds` of `of`. In run.json and verdict.json by these names."""

    seconds: float
    of: float


class Coordinator:
    """`by_hand`: the kinds of fault that somebody may ask for while the run goes on. None: nobody steers it."""

    def __init__(
        self,
        plan: Plan,
        stage: Environment,
        monitor: Monitor,
        recorder: Recorder,
        phase: Phase,
        by_hand: Mapping[str, FaultKind] | None = None,
    ) -> None:
        self._plan = plan
        self._experiment = experiment = plan.experiment
        self._world = stage.world
        self._system = stage.system
        self._nodes = stage.nodes
        self._monitor = monitor
        self._phase = phase
        self._main_ns: tuple[int, int] | None = None
        """When the main phase began, and when it is over by its time limit."""
        self.interrupted: Interrupted | None = None
        self.caught_up = True
        """Whether every node had what was committed, before the final reads."""
        self.states: States | None = None
        """What the members held at the end. None: the run did not get there, or the system does not tell."""
        self._kept_away: set[str] = set()
        """Drawn faults that came while nobody wanted any: they have no end either."""
        self._is_calm = False
        """Whether the load is another than usual because that was drawn."""
        self._workload_mix = WorkloadMix(plan.workloads, experiment, plan.script)
        self._commands: Queue[Any] = Queue(stage.world)
        self._nemesis = Nemesis(
            stage.world, {**(by_hand or {}), **plan.kinds}, stage.capabilities, recorder, monitor.view
        )
        self.interpreter = Interpreter(
            stage.world,
            self._workload_mix.client_factory(stage.system, stage.nodes),
            recorder,
            concurrency=self._workload_mix.concurrency,
            call_timeout_s=experiment.call_timeout,
            log=_log,
        )
        recorder.subscribe(self._observe)
        self.steering = None if by_hand is None else self._steered(by_hand, stage, recorder)
        self.stopped_after_s: float | None = None
        """How long the main phase was, where whoever steers the run has ended it."""

    def _steered(self, by_hand: Mapping[str, FaultKind], stage: Environment, recorder: Recorder) -> Steering:
        steering = Steering(
            stage.world,
            by_hand,
            [node.name for node in stage.nodes],
            self._monitor,
            put=self._commands.put,
            give_up=self._nemesis.give_up,
            finish=self._finish,
            load=self._experiment.rate or None,
            drawn=bool(self._plan.kinds),
        )
        recorder.subscribe(steering.observe)
        return steering

    def _observe(self, event: Event) -> None:
        if event.process == NEMESIS and event.f == LOAD:
            self.interpreter.observe(event)

    def _finish(self) -> None:
        if self.stopped_after_s is None:
            now = self._world.now()
            began, _ = self._main_ns or (now, now)  # clocks may still be read before it
            self.stopped_after_s = round((now - began) / 1e9, 3)
            self.interpreter.stop()

    def stop(self) -> None:
        """Ends the main phase in order: no new operations; then healing and final reads."""
        if self._experiment.steered:  # it is as long as somebody wants it to be
            self._finish()
            return
        now = self._world.now()
        begins, ends = self._main_ns or (now, now + 1)
        if now < ends and self.interrupted is None:
            self.interrupted = Interrupted(round((now - begins) / 1e9, 3), self._experiment.time_limit)
        self.interpreter.stop()

    async def run(self) -> None:
        """Raises CannotRun, HealFailed, and what is a mistake of the harness's own."""
        watching = None if self.steering is None else self._world.spawn(self.steering.watch(), name="steering")
        try:
            await self._conduct()
        finally:
            if watching is not None:
                watching.cancel()
            await self._nemesis.abandon()

    async def _conduct(self) -> None:
        with self._phase("main", self._experiment.time_limit):
            began = self._world.now()
            self._main_ns = began, began + int(self._experiment.time_limit * 1e9)
            await self._storm()
        with self._phase("healing"):
            await self._nemesis.heal_all()
            await wait_leader(self._world, self._monitor, LEADER_AFTER_HEAL_S)
            await self._wait_caught_up(CATCH_UP_S)
        with self._phase("final reads", FINAL_READS_S):
            await self.interpreter.run(self._workload_mix.final(FINAL_READS_S, self.interpreter.keys))
        await self.interpreter.close()
        if isinstance(self._system, TellsState):
            with self._phase("comparing members", CONVERGENCE_TIMEOUT_S):
                self.states = await collect_final_states(self._world, self._system, self._nodes)

    async def _storm(self) -> None:
        hunting = self._world.spawn(self._nemesis.run(self._commands), name="nemesis")
        feeding = self._world.spawn(feed(self._world, self._schedule(), self._put_drawn), name="schedule")
        try:
            await self.interpreter.run(self._workload_mix.main(self._world.now()))
        finally:
            feeding.cancel()
            self._commands.put(Stop())
            await hunting
            if self.steering is not None:
                self.steering.over()

    def _put_drawn(self, command: Command) -> None:
        unwanted = self.steering is not None and not self.steering.drawn
        if isinstance(command, Load):
            if self._is_calm or not unwanted:
                self._is_calm = command.per_second != self._experiment.rate
                self._commands.put(command)
        elif isinstance(command, Begin) and unwanted:
            self._kept_away.add(command.fault)
        elif not (isinstance(command, End) and command.fault in self._kept_away):
            self._commands.put(command)

    def _schedule(self) -> Iterable[Timed]:
        if self._plan.script is not None:
            return self._plan.script.commands()
        commands = self._drawn(self._world.random("nemesis"))
        begins_s = self._world.now() / 1e9
        for number, fork in enumerate(self._experiment.forks, start=1):
            if fork.at_s > begins_s and fork.touches("nemesis"):
                others = self._drawn(fork.stream(self._experiment.seed or 0, "nemesis"))
                commands = turned(commands, others, fork.at_s - begins_s, f"-{number}")
        return commands

    def _drawn(self, rng: Random) -> list[Timed]:
        return draw_schedule(
            rng,
            self._plan.kinds,
            time_limit_s=self._experiment.time_limit,
            interval_s=self._experiment.interval_s,
            rarity=self._experiment.rarity,
            shape=self._experiment.schedule_shape,
            load=self._experiment.rate if self._experiment.swarm else 0.0,
            occasions=self._plan.occasions,
        )

    async def _wait_caught_up(self, seconds: float) -> None:
        """Until every node, asked after now, has applied all that any of them has committed. A node that does not get
        there is not raised about: final reads show what it answers."""
        began = self._world.now()
        while not self._monitor.caught_up(began):
            if self._world.now() > began + int(seconds * 1e9):
                self.caught_up = False
                log.warning("not every node caught up within %g s: %s", seconds, describe_nodes(self._monitor))
                return
            await self._world.sleep(POLL_INTERVAL_S)


def _log(message: str, error: BaseException | None) -> None:
    log.error("%s: %r", message, error)


async def wait_leader(world: World, monitor: Monitor, seconds: float) -> None:
    """Raises CannotRun, naming what each node says."""
    deadline = world.now() + int(seconds * 1e9)
    while monitor.leader() is None:
        if world.now() > deadline:
            raise CannotRun(f"No leader was elected within {seconds:g} s: {describe_nodes(monitor)}.")
        await world.sleep(POLL_INTERVAL_S)


def describe_nodes(monitor: Monitor) -> str:
    said = (
        f"{name} does not answer" if status is None else f"{name} is {status.role} in term {status.term}"
        for name, status in monitor.view().items()
    )
    return ", ".join(said)
