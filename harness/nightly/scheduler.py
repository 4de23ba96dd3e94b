"""The shift itself: which run is next, and a line in the journal for each that has ended.

First the canary, until it is found. Then runs on real nodes, for at most half of the time if there are simulated ones
too; then these, until the time is over; and if it is not, the other real ones. A run that broke, or for which the
machine was too busy, comes once more when the others have had their turn.
"""

from __future__ import annotations

import shutil
from collections import deque
from collections.abc import Callable, Iterable
from concurrent.futures import FIRST_COMPLETED, Future, wait
from dataclasses import dataclass
from math import isfinite
from typing import Final

import msgspec

from raftstorm.harness.batch.local_executors import WorkerDied
from raftstorm.harness.nightly.matrix import min_duration_s
from raftstorm.harness.nightly.plan import PlannedRun
from raftstorm.harness.nightly.run_result import RunResult, error_entry
from raftstorm.harness.nightly.runners import Crew, Crews
from raftstorm.harness.nightly.store import NightlyStore
from raftstorm.results.failure import Failure
from raftstorm.results.nightly.journal_entry import JournalEntry, Outcome, run_id

TICK_S: Final = 0.25
AGAIN: Final = (Outcome.HARNESS, Outcome.STARVED)
AT_A_TIME: Final = 20


@dataclass
class Scheduler:
    """`left_s`: how much time there is still. `stopping`: whether somebody wants it to end. `tick` is called a few
    times a second, `told` with each run that has ended. `keeps_valid`: whether folders of valid runs stay."""

    book: NightlyStore
    left_s: Callable[[], float]
    stopping: Callable[[], bool]
    tick: Callable[[], object]
    told: Callable[[JournalEntry], object]
    crews: Crews
    keeps_valid: bool = False

    def __post_init__(self) -> None:
        self._kept: set[Failure] = set()
        """Failures of which there is a folder."""
        self._found = False
        """Whether the canary was."""
        self._first: dict[tuple[str, int], JournalEntry] = {}
        """What came of first tries, of runs that are to come once more."""
        for ended in self.book.ended:
            self._note(ended)

    def work(self, runs: Iterable[PlannedRun]) -> None:
        """All that have not ended yet, as far as there is time. Raises CannotRun where the journal cannot be
        written."""
        done = {run_id(ended) for ended in self.book.ended}
        left = [run for run in runs if (run.cell, run.number) not in done]
        with self.crews.simulating(self._kept) as simulating, self.crews.real(self.keeps_valid) as real:
            on_nodes = deque(run for run in left if not run.is_simulated and not run.canary)
            simulated = deque(sorted((run for run in left if run.is_simulated and not run.canary), key=_turn))
            for crew in (simulating, real):
                canary = deque(run for run in left if run.canary and run.is_simulated is (crew is simulating))
                self._make(canary, crew)
            half_s = self.left_s() / 2 if simulated else 0.0
            self._make(on_nodes, real, half_s if isfinite(half_s) else 0.0)
            self._make(simulated, simulating)
            self._make(on_nodes, real)
        if not self.stopping():  # else the next session tries them again
            for first in [*self._first.values()]:
                self._add(first)

    def _make(self, runs: deque[PlannedRun], crew: Crew, spare_s: float = 0.0) -> None:
        """Until all are done, or no more than `spare_s` are left."""
        under_way: dict[Future[RunResult], PlannedRun] = {}
        while True:
            while len(under_way) < crew.width and (run := self._next(runs, spare_s)) is not None:
                under_way[crew.begin(run)] = run
            if not under_way:
                return
            done = wait(under_way, TICK_S, FIRST_COMPLETED).done
            self.tick()
            for future in done:
                run = under_way.pop(future)
                self._end(run, result(run, future, crew), runs)

    def _next(self, runs: deque[PlannedRun], spare_s: float) -> PlannedRun | None:
        """The first for which there is time."""
        if self.stopping():
            return None
        left_s = self.left_s() - spare_s
        for run in runs:
            if min_duration_s(run.experiment) <= left_s and not (run.canary and self._found):
                runs.remove(run)
                return run
        return None

    def _end(self, run: PlannedRun, ended: JournalEntry, runs: deque[PlannedRun]) -> None:
        if ended.came in AGAIN and run.tries == 1:
            self._first[run_id(ended)] = ended
            runs.append(run.again(f"{ended.came}: {ended.reason}"))
            return
        if ended.run and ended.place == "sim" and {seen.failure for seen in ended.failures} <= self._kept:
            shutil.rmtree(run.folder, ignore_errors=True)  # two workers found the same at once
            ended = msgspec.structs.replace(ended, run=None)
        self._add(ended)

    def _add(self, ended: JournalEntry) -> None:
        self.book.add(ended)
        self._first.pop(run_id(ended), None)
        self._note(ended)
        self.told(ended)

    def _note(self, ended: JournalEntry) -> None:
        self._found |= ended.canary and ended.came is Outcome.INVALID
        if ended.run:
            self._kept |= {seen.failure for seen in ended.failures}


def _turn(run: PlannedRun) -> tuple[int, str]:
    """A worker takes seconds to bring in another node (simulated.py), so each of them has several runs at a time."""
    return run.number // AT_A_TIME, run.experiment.node_source or ""


def result(run: PlannedRun, future: Future[RunResult], crew: Crew) -> JournalEntry:
    """What became of a run, also if it cost its worker."""
    try:
        made = future.result()
    except WorkerDied:
        return error_entry(
            run, "the process that simulated it has died: perhaps there is too little memory", crew.tested(run)
        )
    crew.learn(made)
    return made.ended
