"""Gives runs on real nodes their directories, and hands them to the pool."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, Self

import msgspec

from raftstorm.harness.batch.cluster_pool import ClusterPool
from raftstorm.harness.batch.cluster_task import ClusterResult, ClusterTask, execute_task
from raftstorm.harness.batch.executors import Executor
from raftstorm.harness.batch.machine_load import (
    ClusterLimit,
)
from raftstorm.harness.batch.mailbox import Order
from raftstorm.harness.batch.progress import BatchProgress
from raftstorm.harness.errors import RaftstormError
from raftstorm.harness.schedules import Script, write_script
from raftstorm.results.bugs.finished_run import FinishedRun
from raftstorm.results.storage.store import SCHEDULE, make_folder, write_atomically


class ClusterRunner:
    """Each run needs a `path` of its own. Leaving the `with` block ends the runs, and closes the executor."""

    def __init__(self, progress: BatchProgress, executor: Executor, limit: ClusterLimit) -> None:
        self.pool = ClusterPool(executor, execute_task, limit, progress.echo, self._handle_error, cache={})
        self.tested: Mapping[str, Any] | None = None
        """The version of the system that the latest run recorded."""
        self._progress = progress

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        self.pool.__exit__(error_type)

    @property
    def jobs(self) -> int:
        return self.pool.limit.jobs

    def status(self) -> list[str]:
        return [
            f"{'attempt' if job.task.is_for_shrinker else 'run'} {job.task.number}: {job.status.phase}"
            for job in self.pool.jobs
        ]

    def run(
        self, tasks: Iterable[ClusterTask], tick: Callable[[], object]
    ) -> Iterator[tuple[ClusterTask, FinishedRun]]:
        """Executes the tasks, and yields each outcome as it arrives. Meanwhile, it calls `tick` regularly."""

        def poll() -> None:
            self._note_delays()
            self._poll()
            tick()

        for task, result in self.pool.run(map(self._register, tasks), poll):
            if (outcome := self._accept(task, result)) is not None:
                yield task, outcome

    def stop(self, *, abort: bool = False) -> None:
        """Ends the runs that are going: after healing and checking what they have done, or at once."""
        self.pool.give(Order.ABORT if abort else Order.STOP)

    def _directory_of(self, task: ClusterTask) -> Path:
        assert task.path is not None
        return task.path

    def _register(self, task: ClusterTask) -> ClusterTask:
        """Writes a run's schedule into its directory, and returns the run with both paths in its options."""
        path = self._directory_of(task)
        schedule = None
        if task.script != Script():
            make_folder(path)
            write_atomically(path / SCHEDULE, write_script(task.script).encode())
            schedule = str(path / SCHEDULE)
        paths = {"results": str(path.parent), "name": path.name, "schedule": schedule}
        return replace(task, experiment=msgspec.structs.replace(task.experiment, **paths))

    def _note_delays(self) -> None:
        """In a night, this batch is itself a task of a pool, which must not take it to hang while its runs wait."""
        statuses = [job.status for job in self.pool.jobs]
        self._progress.is_building = any(status.is_building for status in statuses)
        for status in statuses:
            self._progress.long_waits_s = max(self._progress.long_waits_s, status.long_waits_s)

    def _poll(self) -> None:
        """Is called regularly while runs are going."""

    def _accept(self, task: ClusterTask, result: ClusterResult) -> FinishedRun | None:
        self.tested = result.tested or self.tested
        return result.outcome

    def _handle_error(self, task: ClusterTask, error: RaftstormError) -> ClusterResult:
        """The shrinker counts its own errors, and raising would lose its best result."""
        reasons = (f"it could not run: {error}",)
        return ClusterResult(task.unchecked(reasons=reasons, error=str(error)))
