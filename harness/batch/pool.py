"""The pool: it submits tasks to an executor as there is room, and yields their results as they complete."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, wait
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final, Generic

from raftstorm.checkers.checker import CHECK_TIME_LIMIT_S
from raftstorm.harness.batch import executors
from raftstorm.harness.batch.executors import Executor, R, T, Task, WorkerDied
from raftstorm.harness.errors import RaftstormError
from raftstorm.results.storage.errors import StoreError

MARGIN_S: Final = 900.0
"""A task gets this long beyond its main phase, for starting, recovering and checking."""
REAL_FACTOR: Final = 2
SIMULATED_FACTOR: Final = 20
"""A virtual second under heavy load can take many real ones."""
SLOW_CHECKERS: Final = 4
"""This many checkers of a run may use up a limit that the user has raised."""


def time_limit_s(task: Task) -> float:
    """Returns the time after which a task is taken to hang."""
    experiment = task.experiment
    main_phase_s = experiment.time_limit * (SIMULATED_FACTOR if experiment.simulated else REAL_FACTOR)
    extra_s: float = getattr(task, "extra_s", 0.0)
    checking_s = SLOW_CHECKERS * max(0.0, experiment.check_timeout - CHECK_TIME_LIMIT_S)
    return MARGIN_S + main_phase_s + experiment.untimed_s + checking_s + extra_s


@dataclass(eq=False)
class Job(Generic[T]):
    """A task that has been submitted."""

    task: T
    future: Future[Any]
    started_s: float = field(default_factory=lambda: time.monotonic())
    has_timed_out: bool = False

    @property
    def limit_s(self) -> float:
        return time_limit_s(self.task)


class Pool(Generic[T, R]):
    """Applies `function` to tasks on an executor.

    `on_error` may turn an error in one task into a result. Without it, the error ends the batch.
    """

    def __init__(
        self, executor: Executor, function: Callable[..., R], on_error: Callable[[T, RaftstormError], R] | None = None
    ) -> None:
        self.executor = executor
        self._function = function
        self._on_error = on_error

    def run(self, tasks: Iterable[T], tick: Callable[[], object] = lambda: None) -> Iterator[tuple[T, R]]:
        """Yields each task with its result, in order of completion, calling `tick` while waiting.

        A task is taken only when there is room, so a generator can stop the batch depending on earlier results.
        Tasks that have already started are always awaited.
        """
        return self.run_from(partial(next, iter(tasks), None), tick)

    def run_from(self, next_task: Callable[[], T | None], tick: Callable[[], object]) -> Iterator[tuple[T, R]]:
        """Like `run`, but `next_task` is asked again after it has returned None, as long as any task is running."""
        running: list[Job[T]] = []
        while True:
            while self._has_room(len(running)) and (task := next_task()) is not None:
                running.append(self._start(task))
            if not running:
                return
            wait([job.future for job in running], executors.TICK_S, FIRST_COMPLETED)
            self._watch(running)
            tick()
            for job in [job for job in running if job.future.done()]:
                running.remove(job)
                yield from self._finish(job)

    def _has_room(self, running: int) -> bool:
        return running < self.executor.capacity

    def _start(self, task: T) -> Job[T]:
        return Job(task, self.executor.submit(self._function, task))

    def _watch(self, running: list[Job[T]]) -> None:
        for job in running:
            if not job.future.done() and time.monotonic() - job.started_s > job.limit_s:
                job.has_timed_out = True
                self._abandon(job)

    def _abandon(self, job: Job[T]) -> None:
        self.executor.abandon(job.future)

    def _finish(self, job: Job[T]) -> Iterator[tuple[T, R]]:
        try:
            result = self._result_of(job)
        except RaftstormError as error:
            result = self._handle_error(job.task, error)
        yield job.task, result

    def _result_of(self, job: Job[T]) -> Any:
        if job.has_timed_out and job.future.exception():
            raise WorkerDied(f"The run timed out after {job.limit_s:.0f} s.")
        return job.future.result()

    def _handle_error(self, task: T, error: RaftstormError) -> R:
        if self._on_error is None or isinstance(error, StoreError):  # later tasks could not be stored either
            raise error
        return self._on_error(task, error)
