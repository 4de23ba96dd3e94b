"""Replays a simulated run and forks it at given times, each fork continuing with different random choices.

    worker -> replayer: repeats the run, pausing before the first event at each fork time
                -> one child process per salt: continues, and reports whether the failure occurred

Coroutines cannot be copied but processes can, so the common prefix is simulated only once. Each fork behaves exactly
like a complete run with `--fork TIME:SALT`.
"""

from __future__ import annotations

import gc
import os
import signal
import traceback
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, NoReturn

import msgspec

from raftstorm.checkers.units import NS
from raftstorm.harness.batch.journal import Journal
from raftstorm.harness.batch.pool import SIMULATED_FACTOR
from raftstorm.harness.driver.main_phase import FaultSource, MainPhase, Work
from raftstorm.harness.driver.timed_faults import RandomFaults
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.nemesis.commands import Command
from raftstorm.harness.nemesis.program import Steps, from_times, play, with_times
from raftstorm.harness.nemesis.schedule import fork_schedule
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.options.plan import Plan, create_plan
from raftstorm.harness.schedules import Script
from raftstorm.harness.shrink.first_failure import reproduces
from raftstorm.harness.simulation.forking import fork
from raftstorm.harness.simulation.simulate import Simulated, Simulation
from raftstorm.harness.world.random_streams import Fork
from raftstorm.harness.world.virtual import VirtualWorld
from raftstorm.results.analysis.failure_signature import Failure
from raftstorm.results.storage.journal_lines import LineFormat

FORK_CPU_LIMIT_S: Final = 60.0
_DESCRIPTIVE: Final = ("error", "evidence", "effects")


class _ForkableWorld(VirtualWorld):
    """A virtual world that calls `before` with the time of each upcoming event."""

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
        """Registers every random stream, since a later fork may reseed any of them."""
        self._streams.setdefault(name, []).append(rng)
        return rng

    def apply_fork(self, fork: Fork) -> None:
        self._forks = (*self._forks, fork)
        self._fork(fork)


class _ForkableFaults(RandomFaults):
    """Random faults whose schedule can be replaced during the run."""

    _began_ns = 0
    _program: Steps | None = None
    _issued = 0
    """The number of scheduled commands issued so far."""
    _forked = False

    def during_load(self) -> Work:
        world = self.main.parts.world
        self._began_ns = world.now()
        self._program = self.program()
        return play(world, self._program, self._put)

    def _put(self, command: Command) -> None:
        if not self._forked:
            self._issued += 1
            self.main.put_scheduled(command)

    def apply_fork(self, fork: Fork) -> None:
        """Switches to the remaining schedule of a run configured with this fork. Can be called only once."""
        assert not self._forked
        if self._program is None:  # the main phase has not begun
            return
        experiment = self.main.parts.plan.experiment
        others = self.draw(fork.stream(experiment.seed or 0, "nemesis"))
        mark = f"-{len(experiment.forks) + 1}"
        program = fork_schedule(self._program, others, fork.at_s - self._began_ns / NS, mark)
        self._forked = True
        self.main.parts.world.spawn(self._play_rest(program), name="schedule")

    async def _play_rest(self, program: Steps) -> None:
        """Plays what has not been issued, at the times at which it would come if the program had run from the start."""
        world = self.main.parts.world
        elapsed_s = (world.now() - self._began_ns) / NS
        rest = list(with_times(program))[self._issued :]
        await play(world, from_times((at_s - elapsed_s, step) for at_s, step in rest), self.main.put_scheduled)


class ForkableSimulation(Simulation):
    """A simulation that calls `before` ahead of each event, so that it can be inspected or forked there."""

    def __init__(self, plan: Plan, before: Callable[[int], object]) -> None:
        assert plan.experiment.seed is not None
        self._own_world = _ForkableWorld(plan.experiment.seed, plan.experiment.forks, before)
        super().__init__(plan, world=self._own_world)

    def _create_fault_source(self, main: MainPhase) -> FaultSource:
        source = super()._create_fault_source(main)
        return _ForkableFaults(main) if source.is_random else source

    def apply_fork(self, fork: Fork) -> None:
        """Switches to the fork's random choices before the next event."""
        self._own_world.apply_fork(fork)
        if self.coordinator is not None and isinstance(self.coordinator.main.source, _ForkableFaults):
            self.coordinator.main.source.apply_fork(fork)

    def partial_result(self) -> Simulated:
        return self._collect()


class Replayer:
    """Executes one replay request. It must run in a dedicated process, which exits when the request is done."""

    def __init__(self, request: ReplayRequest) -> None:
        self._request = request
        self._responses = request.responses
        self._fork_times = list(request.fork_times_ns)
        self._fork: tuple[int, int] | None = None
        """The time and salt of this process, if it is a fork."""
        self._simulation = ForkableSimulation(create_plan(request.experiment, request.script), self._before)

    def play(self) -> None:
        self._respond(self._simulation.run())

    def _before(self, due_ns: int) -> None:
        while self._fork_times and due_ns >= self._fork_times[0]:
            self._fork_all(self._fork_times.pop(0))
        if self._request.until_ns is not None and due_ns > self._request.until_ns:
            self._respond(self._simulation.partial_result())

    def _fork_all(self, at_ns: int) -> None:
        """Forks once per salt. Returns immediately in each child, and in the parent after all children have exited."""
        reproduces(
            self._simulation.partial_result(), self._request.failure
        )  # import the checkers once, not in every fork
        gc.collect()
        gc.freeze()  # keeps the collector from touching, and thus copying, shared pages
        for salt in self._request.salts:
            if not self._request.response_path.parent.exists():
                os._exit(0)
            if (child := fork()) == 0:
                signal.setitimer(signal.ITIMER_PROF, FORK_CPU_LIMIT_S)  # SIGPROF kills a runaway fork
                self._fork, self._fork_times = (at_ns, salt), []
                self._simulation.apply_fork(Fork(at_ns / NS, salt))
                return
            _, status = os.waitpid(child, 0)
            if status != 0:
                self._responses.append(ForkResult(at_ns, salt, None))
        if not self._fork_times:
            os._exit(0)

    def _respond(self, simulated: Simulated) -> NoReturn:
        reproduced = reproduces(simulated, self._request.failure)
        if self._fork is None:
            recorded = self._request.history_path.read_bytes().splitlines(keepends=True)
            replayed = simulated.history
            same = len(replayed) <= len(recorded) and all(map(_is_same_event, recorded, replayed))
            self._responses.append(Baseline(same, reproduced))
        else:
            self._responses.append(ForkResult(*self._fork, reproduced))
        os._exit(0)


def _is_same_event(recorded: bytes, replayed: bytes) -> bool:
    """Compares two lines of a history, except for the descriptive fields, which vary between releases."""
    if recorded == replayed:
        return True
    try:
        first, second = (msgspec.json.decode(line, type=dict[str, Any]) for line in (recorded, replayed))
    except msgspec.MsgspecError:
        return False
    return all(first.get(name) == second.get(name) for name in first.keys() | second.keys() if name not in _DESCRIPTIVE)


def run_request(request: ReplayRequest) -> None:
    """Executes a request in a child process and waits for it."""
    pid = fork()
    if pid == 0:
        try:
            Replayer(request).play()
        except BaseException:
            with suppress(CannotRun):  # the request was cancelled
                request.responses.append(ReplayError(traceback.format_exc()))
        os._exit(1)
    os.waitpid(pid, 0)


# The requests that `pinpoint` sends to its replay processes, and their responses.
#
# Each response is appended to a file immediately, so the command can show progress and keep partial results on Ctrl-C.


class Baseline(msgspec.Struct, frozen=True, tag="baseline"):
    """The result of replaying the run without forks."""

    same_history: bool
    reproduced: bool


class ForkResult(msgspec.Struct, frozen=True, tag="fork"):
    at_ns: int
    salt: int
    reproduced: bool | None
    """None if the fork timed out or its process died."""


class ReplayError(msgspec.Struct, frozen=True, tag="error"):
    traceback: str


Response = Baseline | ForkResult | ReplayError


@dataclass(frozen=True)
class ReplayRequest:
    """Replay a run, forking once per salt at each fork time. Without fork times, verify it against its history."""

    experiment: Experiment
    script: Script | None
    failure: Failure
    until_ns: int | None
    """The deadline for the failure to occur; None means the end of the run."""
    fork_times_ns: tuple[int, ...]
    salts: tuple[int, ...]
    response_path: Path

    @property
    def extra_s(self) -> float:
        """Each fork may run to the end."""
        return len(self.fork_times_ns) * len(self.salts) * SIMULATED_FACTOR * self.experiment.time_limit

    """Removing the directory of this file cancels the request."""
    history_path: Path

    @property
    def responses(self) -> Journal[Response]:
        return Journal(self.response_path, LineFormat(Response), sync=False)
