"""Many runs in parallel: each process takes the next one as soon as it is free."""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, ProcessPoolExecutor, wait
from concurrent.futures.process import BrokenProcessPool
from multiprocessing import get_context, parent_process
from multiprocessing.connection import wait as wait_for
from multiprocessing.context import ForkServerContext
from types import TracebackType
from typing import Final, Generic, Protocol, Self, TypeVar

from raftstorm.harness import node_loader
from raftstorm.harness.errors import CannotRun
from raftstorm.harness.exploring.trial import Outcome, Trial, run_trial
from raftstorm.harness.run.interrupts import interruptible
from raftstorm.harness.run.tuning import tune_process

__all__ = ["Pool", "Work", "interruptible"]

TICK_S: Final = 0.25

Work = Callable[[Trial], Outcome]


class Numbered(Protocol):
    @property
    def number(self) -> int:
        """Of those that end together, the lowest comes first."""


Asked = TypeVar("Asked", bound=Numbered)
Answered = TypeVar("Answered")


class Processes(Generic[Asked, Answered]):
    """`jobs` at a time, each in its own process. `here`: a single job may be done in this process, where `work` may be
    any function. A context manager."""

    def __init__(self, jobs: int | None, work: Callable[[Asked], Answered], *, here: bool = True) -> None:
        self.jobs = jobs or os.cpu_count() or 1
        self._work = work
        self._here = here and self.jobs == 1
        self._executor: ProcessPoolExecutor | None = None

    def __enter__(self) -> Self:
        if not self._here:
            self._executor = ProcessPoolExecutor(
                self.jobs,
                mp_context=server_of_workers(),
                initializer=begin_worker,
                initargs=(node_loader.active_node_source(),),
            )
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._executor is not None:
            self._executor.shutdown(wait=kind is None, cancel_futures=True)

    def run(
        self, next_trial: Callable[[], Asked | None], tick: Callable[[], object] = lambda: None
    ) -> Iterator[tuple[Asked, Answered]]:
        """Each trial with its outcome, in the order in which they end. `next_trial` is called when there is room for
        one; None: there are no more, and those under way are awaited. With processes, `tick` is called at least a few
        times a second. Raises CannotRun if a process dies."""
        if self._executor is None:
            while (trial := next_trial()) is not None:
                tick()
                yield trial, self._work(trial)
            return
        yield from self._beside_each_other(self._executor, next_trial, tick)

    def _beside_each_other(
        self, executor: ProcessPoolExecutor, next_trial: Callable[[], Asked | None], tick: Callable[[], object]
    ) -> Iterator[tuple[Asked, Answered]]:
        under_way: dict[Future[Answered], Asked] = {}
        more = True
        try:
            while more or under_way:
                while more and len(under_way) < self.jobs:
                    trial = next_trial()
                    more = trial is not None
                    if trial is not None:
                        under_way[executor.submit(self._work, trial)] = trial
                done = wait(under_way, TICK_S, FIRST_COMPLETED).done if under_way else set()
                tick()
                for future in sorted(done, key=lambda future: under_way[future].number):
                    yield under_way.pop(future), future.result()
        except BrokenProcessPool as error:
            raise CannotRun("A process that simulates has died: perhaps there is too little memory.") from error


class Pool(Processes[Trial, Outcome]):
    """For trials."""

    def __init__(self, jobs: int | None = None, work: Work = run_trial) -> None:
        super().__init__(jobs, work)


def server_of_workers() -> ForkServerContext:
    """It loads once what every worker needs."""
    context = get_context("forkserver")
    context.set_forkserver_preload(
        [run_trial.__module__, "raftstorm.harness.simulation.record", "raftstorm.workloads.client"]
    )
    return context


def begin_worker(node_source: str | None = None) -> None:
    """Simulates the same node as the parent process, which also decides when this one ends: Ctrl-C goes to every
    process of the terminal."""
    tune_process()
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    threading.Thread(target=_end_with_parent, daemon=True).start()
    if node_source is not None:
        node_loader.load_node_source(node_source)


def _end_with_parent() -> None:
    """A worker that waits for work does not notice that nobody is left to give it any."""
    parent = parent_process()
    assert parent is not None
    wait_for([parent.sentinel])
    os._exit(1)
