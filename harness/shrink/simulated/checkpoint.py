"""Resumes the candidates of `shrink` from a checkpoint, instead of repeating what their scripts have in common.

    worker -> checkpoint: simulates the shared prefix, and pauses
                -> one child process per candidate: continues with the rest of its script, and responds

The checkpoint pauses before the simulation *reads* anything beyond the prefix, since even the time of the next
operation determines a timer. Up to there the runs of all candidates are identical, so a resumed candidate equals one
that ran from the start. A checkpoint can only advance: it is replaced when a candidate differs earlier.

A child restarts an external adapter and replays its requests, which is faster than simulating them.
"""

from __future__ import annotations

import gc
import os
import signal
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import partial
from math import inf
from multiprocessing import Pipe
from multiprocessing.connection import Connection
from typing import NoReturn

import msgspec

from raftstorm.checkers.events import Event
from raftstorm.harness.batch.executors import WorkerDied
from raftstorm.harness.driver.main_phase import FaultSource, MainPhase
from raftstorm.harness.driver.timed_faults import ScheduledFaults
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.program import ProgramStep
from raftstorm.harness.plugins.generator import Context, Generator
from raftstorm.harness.plugins.generator.base import Step
from raftstorm.harness.plugins.generator.scripted import Play, play
from raftstorm.harness.schedules import Script
from raftstorm.harness.shrink.simulated.candidate import Candidate, Prefix, common_prefix
from raftstorm.harness.shrink.simulated.candidate_simulation import CandidateSimulation, decide
from raftstorm.harness.simulation.forking import fork
from raftstorm.results.bugs.finished_run import FinishedRun


class _ScriptReader:
    """Hands a script to the simulation, and calls `pause` before it goes beyond the prefix `limit`."""

    def __init__(self, candidate: Candidate, pause: Callable[[], None]) -> None:
        self.pause = pause
        self.load(candidate)

    def load(self, candidate: Candidate) -> None:
        assert candidate.script is not None
        self.limit = candidate.shared or Prefix()
        self._script = candidate.script
        self._steps = candidate.script.program()
        self._by_thread: Play | None = None

    def steps(self) -> Iterator[ProgramStep]:
        position = 0
        while True:
            while position >= self.limit.steps:
                self.pause()
            if position == len(self._steps):
                return
            yield self._steps[position]
            position += 1

    def next_operation(self, progress: Play, context: Context) -> Step:
        """Continues the current script from the positions in `progress`."""
        while True:
            if self._by_thread is None:
                generator = play(self._script.operations, concurrency=len(progress.scripts), begins_ns=0, ends_ns=0)
                assert isinstance(generator, Play)
                self._by_thread = generator
            step = msgspec.structs.replace(progress, scripts=self._by_thread.scripts).next(context)
            due_ns = step[0].time - progress.begins_ns if isinstance(step, tuple) else inf
            if self.limit.until_ns == inf or due_ns < self.limit.until_ns:
                return step
            self.pause()


class _Operations(msgspec.Struct, frozen=True):
    reader: _ScriptReader
    progress: Play

    def next(self, context: Context) -> Step:
        step = self.reader.next_operation(self.progress, context)
        if not isinstance(step, tuple):
            return step
        assert isinstance(step[1], Play)
        return step[0], _Operations(self.reader, step[1])

    def update(self, context: Context, event: Event) -> Generator:
        return self


class _ResumableFaults(ScheduledFaults):
    def __init__(self, main: MainPhase, script: Script, reader: _ScriptReader) -> None:
        super().__init__(main, script)
        self._reader = reader

    def program(self) -> Iterable[ProgramStep]:
        return self._reader.steps()

    def adapt_load(self, operations: Generator) -> Generator:
        assert isinstance(operations, Play)
        return _Operations(self._reader, operations)


class _CheckpointSimulation(CandidateSimulation):
    """The simulation in a checkpoint process, and in its children."""

    def __init__(self, connection: Connection, candidate: Candidate) -> None:
        self._connection = connection
        self._reader = _ScriptReader(candidate, self._fork_candidate)
        super().__init__(candidate)

    def _create_fault_source(self, main: MainPhase) -> FaultSource:
        assert main.parts.plan.script is not None
        return _ResumableFaults(main, main.parts.plan.script, self._reader)

    def _fork_candidate(self) -> None:
        """Returns at once in the child. In the checkpoint, it returns with the next candidate loaded."""
        gc.freeze()  # keeps the collector from touching, and thus copying, shared pages
        if (child := fork()) == 0:
            self._reader.limit = Prefix()
            return
        if os.waitpid(child, 0)[1] != 0:
            self._exit()
        try:
            self._reader.load(self._connection.recv())
        except EOFError:
            self._exit()

    def _exit(self) -> NoReturn:
        self._implementation.close()
        os._exit(0)


def _serve(connection: Connection, candidate: Candidate) -> NoReturn:
    """Runs the checkpoint process. Whichever process finishes the simulation responds, and says if it was a child."""
    checkpoint, status = os.getpid(), 1
    try:
        signal.signal(signal.SIGINT, signal.SIG_IGN)  # the worker decides when it stops
        response: FinishedRun | BadInput
        try:
            response = decide(candidate, partial(_CheckpointSimulation, connection))
        except BadInput as error:
            response = error
        connection.send((response, os.getpid() != checkpoint))
        status = 0
    finally:
        os._exit(status)


class Checkpoint:
    """A worker's handle on a checkpoint process, which starts on the candidate that it is created with."""

    def __init__(self, candidate: Candidate) -> None:
        self._last = candidate
        self._read = Prefix(0, 0)
        """How much of the last candidate's script the process may have read."""
        self._started = self._is_paused = False
        self._connection, other_end = Pipe()
        self._pid = fork()
        if self._pid == 0:
            self._connection.close()
            _serve(other_end, candidate)
        other_end.close()

    def can_run(self, candidate: Candidate) -> bool:
        last = self._last
        assert last.script is not None
        assert candidate.script is not None
        return (
            self._is_paused
            and (last.experiment, last.goal) == (candidate.experiment, candidate.goal)
            and last.script.kinds == candidate.script.kinds
            and common_prefix(last.script, candidate.script).includes(self._read)
        )

    def run(self, candidate: Candidate) -> FinishedRun:
        """Raises BadInput or WorkerDied."""
        assert candidate.shared is not None
        self._last, self._read = candidate, Prefix(*map(max, self._read, candidate.shared))
        self._is_paused = False
        try:
            if self._started:
                self._connection.send(candidate)
            self._started = True
            response, self._is_paused = self._connection.recv()
        except (EOFError, OSError) as error:
            raise WorkerDied from error
        if isinstance(response, BadInput):
            raise response
        assert isinstance(response, FinishedRun)
        return response

    def close(self) -> None:
        self._connection.close()
        if not self._is_paused:
            with suppress(ProcessLookupError):
                os.kill(self._pid, signal.SIGKILL)
        os.waitpid(self._pid, 0)


_current: list[Checkpoint] = []
"""This process's checkpoint, if it has one."""


def resume(candidate: Candidate) -> FinishedRun:
    """Runs a candidate from this process's checkpoint, which then advances to the end of the candidate's prefix."""
    if not (_current and _current[0].can_run(candidate)):
        discard()
        _current.append(Checkpoint(candidate))
    return _current[0].run(candidate)


def discard() -> None:
    while _current:
        _current.pop().close()
