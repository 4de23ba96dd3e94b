"""The pool for tasks that start clusters. Whatever command they belong to, these rules hold:

- One `ClusterLimit` decides how many run at once. A run that is being checked does not count.
- The first task runs alone until its cluster is up, so that images are built once.
- If the backend has no room for another cluster, the task waits, and fewer clusters are used from then on.
- An interrupt stops every task as it would stop a single run, and a second one aborts them. A task that ends without
  a result for that reason is left out.
- The cluster of a worker that has died is removed.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import CancelledError
from contextlib import AbstractContextManager, ExitStack
from dataclasses import dataclass, field
from functools import cached_property
from itertools import count
from pathlib import Path
from statistics import fmean
from typing import Any, Self

import msgspec

from raftstorm.checkers.formatting.plural import plural
from raftstorm.harness.backends.scratch import scratch_directory
from raftstorm.harness.backends.search_cache import shared_between_runs
from raftstorm.harness.backends.selection import load_backend
from raftstorm.harness.batch.executors import Executor, R, T, WorkerDied
from raftstorm.harness.batch.machine_load import ClusterLimit, CpuMeter
from raftstorm.harness.batch.mailbox import Aborted, ClusterCall, Finished, Mailbox, Order, TaskStatus
from raftstorm.harness.batch.pool import Job, Pool
from raftstorm.harness.errors import OutOfCapacity, RaftstormError, warning
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.run.interrupts import Echo, cleaning_up, interrupt_count
from raftstorm.harness.run.progress import CHECKING, MAIN, Display

OpenDisplay = Callable[[], AbstractContextManager[Display]]


@dataclass(eq=False)
class ClusterJob(Job[T]):
    mailbox: Mailbox | None = None
    status: TaskStatus = field(default_factory=TaskStatus)
    """It stays as it is for a task on another machine."""
    order: Order = Order.GO_ON
    concurrency_samples: list[int] = field(default_factory=list)
    """How many tasks were running at each look. Its CPU measurement covers them all."""

    @property
    def limit_s(self) -> float:
        return super().limit_s + self.status.long_waits_s

    @property
    def mean_running(self) -> float:
        return fmean(self.concurrency_samples or [1])


class ClusterPool(Pool[T, R]):
    """`function` takes a task and its display. `echo` shows what the tasks print, each text once.

    With `open_display`, the executor must be inline, and each task gets a display from there. With a `cache`, the tasks
    on this machine share slow results. Leaving the `with` block ends the tasks, and closes the executor."""

    def __init__(
        self,
        executor: Executor,
        function: Callable[[T, Display], R],
        limit: ClusterLimit,
        echo: Echo,
        on_error: Callable[[T, RaftstormError], R] | None = None,
        *,
        cache: dict[str, Any] | None = None,
        is_brief: bool = False,
        open_display: OpenDisplay | None = None,
    ) -> None:
        super().__init__(executor, function, on_error)
        self.limit = limit
        self.jobs: list[ClusterJob[T]] = []
        """The tasks in progress, oldest first."""
        self.is_held = False
        """While this is set, each machine gets only one task."""
        self.on_finished: Callable[[ClusterJob[T], R], object] = lambda job, result: None
        """It is called before the limit is adjusted to a task's measurement."""
        self._echo = echo
        self._cache = cache
        self._is_brief = is_brief
        self._open_display = open_display
        self._cleanup = ExitStack()
        self._numbers = count()
        self._postponed: deque[T] = deque()
        self._has_had_cluster = executor.is_remote  # each of those machines builds its own images
        self._notices: set[str] = set()
        self._watched_s = time.monotonic()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        with self._cleanup:
            try:
                if error_type is not KeyboardInterrupt:
                    self._end_tasks(Order.ABORT if self.executor.is_remote else Order.STOP)
            finally:
                with cleaning_up(self._echo):
                    self._end_tasks(Order.ABORT)
                    for job in self.jobs:
                        self._remove_cluster_if_dead(job)

    def run_from(self, next_task: Callable[[], T | None], tick: Callable[[], object]) -> Iterator[tuple[T, R]]:
        self.jobs = [job for job in self.jobs if not job.future.done()]  # a caller may have left an earlier batch

        def postponed_or_next() -> T | None:
            if interrupt_count():
                return None
            return self._postponed.popleft() if self._postponed else next_task()

        return super().run_from(postponed_or_next, tick)

    def give(self, order: Order, jobs: list[ClusterJob[T]] | None = None) -> None:
        """Gives an order to these tasks, or to all. On another machine, only an abort has an effect."""
        for job in self.jobs if jobs is None else jobs:
            if order <= job.order:
                continue
            job.order = order
            if job.mailbox is not None:
                job.mailbox.give(order)
            if order is Order.ABORT:
                self.executor.abandon(job.future)

    def show(self, notice: str) -> None:
        if notice not in self._notices:
            self._notices.add(notice)
            self._echo(notice)

    # Starting

    def _has_room(self, running: int) -> bool:
        if self.is_held or not self._has_had_cluster:
            return running < self.executor.machines
        being_checked = sum(job.status.phase == CHECKING for job in self.jobs)
        return running < min(self.limit.jobs + being_checked, self.executor.capacity)

    def _start(self, task: T) -> Job[T]:
        mailbox = None
        function: Callable[[T], Finished[R]]
        if self._open_display is not None:
            function = self._execute_here
        elif self.executor.is_remote:  # it has files and an engine of its own
            function = ClusterCall(self._function, is_brief=self._is_brief)
        else:
            mailbox = Mailbox(self._mailbox_directory, str(next(self._numbers)))
            cache = None if self._cache is None else dict(self._cache)
            function = ClusterCall(self._function, mailbox, cache, self._is_brief)
        job = ClusterJob(task, self.executor.submit(function, task), mailbox=mailbox)
        self.jobs.append(job)
        self._has_had_cluster |= task.experiment.simulated
        return job

    @cached_property
    def _mailbox_directory(self) -> Path:
        """Only worker processes need it, so a single run that is killed leaves none behind."""
        return self._cleanup.enter_context(scratch_directory())

    def _execute_here(self, task: T) -> Finished[R]:
        assert self._open_display is not None
        meter = CpuMeter()
        with self._open_display() as display, shared_between_runs(self._cache):
            result = self._function(task, display)
        return Finished(result, meter.read())

    # Following

    def _watch(self, running: list[Job[T]]) -> None:
        now_s = time.monotonic()
        for job in self.jobs:
            self._read_status(job)
            job.concurrency_samples.append(len(self.jobs))
            if job.status.is_building:  # that may take any time
                job.started_s += now_s - self._watched_s
        self._watched_s = now_s
        if interrupt_count():
            self.give(Order.ABORT if self.executor.is_remote else Order.STOP)
        self.limit.during_runs([job.status.phase == MAIN for job in self.jobs])
        super()._watch(running)

    def _read_status(self, job: ClusterJob[T]) -> None:
        if job.mailbox is not None and (status := job.mailbox.status()):
            job.status = status
            self._has_had_cluster |= status.phase == MAIN
            for notice in status.notices:
                self.show(notice)

    def _abandon(self, job: Job[T]) -> None:
        assert isinstance(job, ClusterJob)
        self.give(Order.ABORT, [job])

    # Ending

    def _finish(self, job: Job[T]) -> Iterator[tuple[T, R]]:
        assert isinstance(job, ClusterJob)
        self._read_status(job)
        self.jobs.remove(job)
        self._has_had_cluster = True
        self._remove_cluster_if_dead(job)
        if job.mailbox is not None:
            job.mailbox.remove()
        error = job.future.exception()
        was_stopped = job.order >= Order.STOP and not job.has_timed_out
        if was_stopped and isinstance(error, Aborted | CancelledError | WorkerDied):
            return
        if isinstance(error, OutOfCapacity) and job.mean_running > 1:
            self._postpone(job.task, error)
            return
        try:
            result = self._accept(job, self._result_of(job))
        except RaftstormError as error:
            result = self._handle_error(job.task, error)
        yield job.task, result

    def _accept(self, job: ClusterJob[T], finished: Finished[R]) -> R:
        for notice in finished.notices:
            self.show(notice)
        if self._cache is not None:
            self._cache.update(finished.cache or {})
        self.on_finished(job, finished.result)
        if finished.cpu is not None and job.order < Order.STOP:
            self.limit.adjust(finished.cpu, job.mean_running)
        return finished.result

    def _postpone(self, task: T, error: OutOfCapacity) -> None:
        self.limit.lower_to(len(self.jobs))
        self._postponed.append(task)
        self.show(warning(f"using at most {plural(self.limit.most, 'cluster')} at once. {error}"))

    def _end_tasks(self, order: Order) -> None:
        self.give(order)
        self.executor.close(abort=order is Order.ABORT)

    def _remove_cluster_if_dead(self, job: ClusterJob[T]) -> None:
        has_died = job.future.done() and not job.future.cancelled() and isinstance(job.future.exception(), WorkerDied)
        if has_died and not self.executor.is_remote:
            for note in remove_crashed_clusters(job.task.experiment):
                self.show(note)


def remove_crashed_clusters(experiment: Experiment) -> list[str]:
    """Returns what the user must know, such as where a service's data has been moved."""
    try:
        backend = load_backend(experiment.cluster, experiment.compose)
        cleanup = backend.remove_crashed(msgspec.to_builtins(experiment))
    except RaftstormError:  # the next run tries again, and `raftstorm clean` says what is wrong
        return []
    return [*cleanup.warnings, *cleanup.errors]
