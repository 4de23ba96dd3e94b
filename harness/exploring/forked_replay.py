"""A simulated run is played again up to some moments, and from each of them on with other chances.

    worker -> player: plays the run as it was, and stops before the first event of each moment
                -> one process for each salt, forked there: goes on, and tells whether the failure came

Coroutines cannot be copied, and a process can. So what lies before a moment is played once, not once for each try. What
a try does is what `--fork MOMENT:SALT` does in a run from the beginning, to the last bit: streams of chance go on
differently, and other faults are drawn. Only, a run from the beginning knows its forks from the beginning, and this one
learns of them on the way.
"""

from __future__ import annotations

import gc
import os
import signal
import traceback
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any, Final, NoReturn

from raftstorm.harness.errors import CannotRun
from raftstorm.harness.exploring.first_failure import reproduces
from raftstorm.harness.exploring.replay_messages import Baseline, ForkResult, ReplayError, ReplayRequest
from raftstorm.harness.exploring.search_store import Lines
from raftstorm.harness.nemesis.commands import Command
from raftstorm.harness.nemesis.schedule import Timed, turned
from raftstorm.harness.run.config.plan import Plan, create_plan
from raftstorm.harness.run.driver.coordinator import Coordinator
from raftstorm.harness.simulation.copies import fork
from raftstorm.harness.simulation.simulate import Simulated, Simulation
from raftstorm.harness.world.streams import Fork
from raftstorm.harness.world.virtual import NS, VirtualWorld

TRY_LIMIT_S: Final = 60.0
"""Of processor time, for each try."""


class _World(VirtualWorld):
    """`before` is called before each event, with its time."""

    def __init__(self, seed: int, forks: Iterable[Fork], before: Callable[[int], object]) -> None:
        super().__init__(seed, forks=tuple(forks))
        self._before: Callable[[int], object] | None = before

    def _step(self) -> bool:
        if self._before is not None and (self._queue or self._heap):
            self._before(self._now if self._queue else self._heap[0][0])
        return super()._step()

    def _cancel_all(self) -> None:
        self._before = None
        super()._cancel_all()

    def adopt(self, name: str, rng: Any) -> Any:
        """Any stream may have to go on differently."""
        self._streams.setdefault(name, []).append(rng)
        return rng

    def turn(self, fork: Fork) -> None:
        self._forks = (*self._forks, fork)
        self._fork(fork)


class _Turning(Coordinator):
    """Its drawn faults can still be replaced while they come."""

    _began_ns: int
    _timetable: list[Timed]
    _fed: int = 0
    """How many commands of the timetable have been passed on."""
    _turned: bool = False

    def _schedule(self) -> Iterable[Timed]:
        self._began_ns = self._world.now()
        self._timetable = [*super()._schedule()]
        return self._timetable

    def _put_scheduled(self, command: Command) -> None:
        if not self._turned:
            self._fed += 1
            super()._put_scheduled(command)

    def turn(self, fork: Fork) -> None:
        """Once: the rest of the timetable becomes what it would have been if the fork had been known before."""
        assert not self._turned
        if self._plan.script is not None:
            return
        others = self._random_schedule(fork.stream(self._experiment.seed or 0, "nemesis"))
        mark = f"-{len(self._experiment.forks) + 1}"
        turned_ = turned(self._timetable, others, fork.at_s - self._began_ns / NS, mark)
        self._turned = True
        self._world.spawn(self._feed(turned_[self._fed :]), name="schedule")

    async def _feed(self, rest: Iterable[Timed]) -> None:
        """As `feed` does it, but counted from when the main phase began. To the last bit: many faults end at the same
        time, and whose end comes first changes a run."""
        for timed in rest:
            ahead_s = timed.at_s - (self._world.now() - self._began_ns) / NS
            if ahead_s > 0:
                await self._world.sleep(ahead_s)
            super()._put_scheduled(timed.command)


class ForkableSimulation(Simulation):
    """`before` is called before each event, with its time: there it can be left, or go on differently."""

    def __init__(self, plan: Plan, before: Callable[[int], object]) -> None:
        assert plan.experiment.seed is not None
        self._own_world = _World(plan.experiment.seed, plan.experiment.forks, before)
        super().__init__(plan, world=self._own_world)

    def _phase(self, name: str, seconds: float | None = None) -> Any:
        if name == "main" and self.conductor is not None:
            self.conductor.__class__ = _Turning
        return super()._phase(name, seconds)

    def turn(self, fork: Fork) -> None:
        """From now on, before the next event."""
        self._own_world.turn(fork)
        if isinstance(self.conductor, _Turning):
            self.conductor.turn(fork)

    def so_far(self) -> Simulated:
        return self._collect()


class Replayer:
    """Plays the run of a walk. It has a process of its own, which ends with it."""

    def __init__(self, walk: ReplayRequest) -> None:
        self._walk = walk
        self._lines = Lines(walk.answers)
        self._left = list(walk.moments_ns)
        self._fork: tuple[int, int] | None = None
        """In a try: its moment and salt."""
        self._simulation = ForkableSimulation(create_plan(walk.experiment, walk.script), self._before)

    def play(self) -> None:
        self._tell(self._simulation.run())

    def _before(self, due_ns: int) -> None:
        while self._left and due_ns >= self._left[0]:
            self._try_all(self._left.pop(0))
        if self._walk.until_ns is not None and due_ns > self._walk.until_ns:
            self._tell(self._simulation.so_far())

    def _try_all(self, at_ns: int) -> None:
        """Returns in the player, when all are over, and in each try."""
        reproduces(self._simulation.so_far(), self._walk.failure)  # what that imports, each try would import anew
        gc.collect()
        gc.freeze()  # what nobody looks at is not copied
        for salt in self._walk.salts:
            if not self._walk.answers.parent.exists():
                os._exit(0)
            if (child := fork()) == 0:
                signal.setitimer(signal.ITIMER_PROF, TRY_LIMIT_S)  # whose signal ends it
                self._fork, self._left = (at_ns, salt), []
                self._simulation.turn(Fork(at_ns / NS, salt))
                return
            _, status = os.waitpid(child, 0)
            if status != 0:
                self._lines.add(ForkResult(at_ns, salt, None))
        if not self._left:
            os._exit(0)

    def _tell(self, simulated: Simulated) -> NoReturn:
        came = reproduces(simulated, self._walk.failure)
        if self._fork is None:
            recorded = self._walk.history.read_bytes()
            self._lines.add(Baseline(recorded.startswith(b"".join(simulated.history)), came))
        else:
            self._lines.add(ForkResult(*self._fork, came))
        os._exit(0)


def play(walk: ReplayRequest) -> None:
    """Returns when everything has been tried."""
    player = fork()
    if player == 0:
        try:
            Replayer(walk).play()
        except BaseException:
            with suppress(CannotRun):  # nobody wants to know any more
                Lines(walk.answers).add(ReplayError(traceback.format_exc()))
        os._exit(1)
    os.waitpid(player, 0)
