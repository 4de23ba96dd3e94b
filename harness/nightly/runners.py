"""Sends planned runs to the pool for their backend, on this machine or on a Dask cluster."""

from __future__ import annotations

import shutil
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Final

import msgspec

from raftstorm.harness.batch.cluster_pool import ClusterPool
from raftstorm.harness.batch.executors import ProcessExecutor, WorkerDied
from raftstorm.harness.batch.machine_load import ClusterLimit
from raftstorm.harness.batch.mailbox import Aborted, Order
from raftstorm.harness.batch.pool import Pool
from raftstorm.harness.batch.progress import BatchProgress
from raftstorm.harness.errors import BadInput, OutOfCapacity, RaftstormError
from raftstorm.harness.nightly.cell_run import execute_real_run, result_of_lost_run, simulate_run
from raftstorm.harness.nightly.journal_entries import TaskResult, build_failure_entry, error_entry
from raftstorm.harness.nightly.plan import PlannedRun
from raftstorm.harness.nightly.search_entries import FURTHER_RUNS
from raftstorm.harness.nightly.search_record import save_record
from raftstorm.harness.nightly.shrinking import options_of, replay_of, with_needs
from raftstorm.harness.node_coverage.node_coverage import NodeCoverage
from raftstorm.harness.options.experiment import run_command
from raftstorm.harness.run.interrupts import interrupt_count
from raftstorm.results.nightly.journal_entry import CellRun
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.replay_command import replay_command
from raftstorm.results.storage.store import RunFolder, write_atomically

if TYPE_CHECKING:
    from raftstorm.harness.batch.dask.executor import DaskCluster


KEPT_RUNS_FROM: Final = 10_000
"""The runs that a search keeps are numbered from a multiple of this, far beyond the cell's planned runs and replays."""


class Runners:
    """The pools of a nightly run.

    Simulations use every CPU. Real runs start at one per machine, and follow its measured load up to `jobs`."""

    def __init__(
        self,
        simulated: Pool[PlannedRun, TaskResult],
        real: ClusterPool[PlannedRun, TaskResult],
        progress: BatchProgress,
        jobs: int | None,
        coverage: NodeCoverage | None = None,
    ) -> None:
        self._simulated = simulated
        self._real = real
        self._jobs = jobs
        self._progress = progress
        self._coverage = coverage

    def run(self, runs: Iterable[PlannedRun], *, simulated: bool) -> Iterator[tuple[PlannedRun, CellRun]]:
        """Leaves out a run that was interrupted before it showed a failure, so that the next session repeats it."""
        batch = self._simulated.run(runs, self._tick) if simulated else self._run_real(runs)
        for run, result in batch:
            if self._coverage and result.trace:
                self._coverage.add(run.number, run.experiment, result.trace)
            if result.was_interrupted and not (result.entry.failures or result.further):
                is_out_of_time = self._progress.time_left_s() <= 0
                if not interrupt_count() and not is_out_of_time:  # this session goes on, so no other would repeat it
                    stopped = error_entry(run, "The run timed out, or was stopped by a signal to its worker.")
                    yield run, with_local_paths(run, stopped)
                continue
            further = []
            if result.further and not (run.search and run.search.is_for_bisection):
                further = [*_unpack_further_runs(run, result.further)]  # first, since the caller may remove `run`
            yield run, with_local_paths(run, result.entry)
            yield from further

    def _tick(self) -> None:
        """Ends the real runs when the budget is spent. A search has been given its time, and ends by itself."""
        self._progress.refresh()
        if self._progress.time_left_s() <= 0:
            self._real.give(Order.ABORT, [job for job in self._real.jobs if not job.task.search])

    def _run_real(self, runs: Iterable[PlannedRun]) -> Iterator[tuple[PlannedRun, TaskResult]]:
        for run, result in self._real.run(map(self._on_start, runs), self._tick):
            self._real.is_held = any(job.task.search for job in self._real.jobs)
            if run.search and not run.search.is_for_bisection:
                save_record(run, result.outcomes)
            if result.search_page:
                page = f"{run.folder.name}.html"
                write_atomically(run.result_folder / page, result.search_page)
                result = result._replace(entry=msgspec.structs.replace(result.entry, search_page=page))
            yield run, result

    def _on_start(self, run: PlannedRun) -> PlannedRun:
        if run.search:  # it fills its machine by itself, so nothing more starts beside it
            self._real.is_held = True
            free_jobs = max(1, self._jobs - len(self._real.jobs)) if self._jobs else None
            run = replace(run, search=run.search._replace(jobs=free_jobs))
        return run


@contextmanager
def open_runners(
    cluster: DaskCluster | None, progress: BatchProgress, jobs: int | None, coverage: NodeCoverage | None = None
) -> Iterator[Runners]:
    executor = cluster.real_executor() if cluster else ProcessExecutor(jobs)
    limit = ClusterLimit(executor.capacity, executor.machines)
    with (
        cluster.simulation_executor() if cluster else ProcessExecutor(jobs) as simulator,
        ClusterPool(executor, execute_real_run, limit, progress.echo, _handle_error, is_brief=True) as real,
    ):
        yield Runners(Pool(simulator, simulate_run, _handle_error), real, progress, jobs, coverage)


def with_local_paths(run: PlannedRun, entry: CellRun) -> CellRun:
    """Replaces any paths of a Dask worker in an entry, and notes if its run directory did not arrive."""
    if not run.search:
        entry = msgspec.structs.replace(entry, command=run_command(run.experiment))
    if entry.run is None:
        return entry
    if (run.folder / "run.json").exists():
        return msgspec.structs.replace(entry, run=run.relative_folder)
    reason = "not stored: the run directory is too large to transfer, or could not be written"
    return msgspec.structs.replace(entry, run=None, reason="; ".join(filter(None, (entry.reason, reason))))


def _unpack_further_runs(search: PlannedRun, entries: Sequence[CellRun]) -> Iterator[tuple[PlannedRun, CellRun]]:
    """Moves each run in a search's FURTHER_RUNS directory to a directory of its own, as a new run of the cell."""
    for position, entry in enumerate(entries, start=1):
        number = KEPT_RUNS_FROM * (search.number + 1) + position
        run = replace(search.variant(str(number)), number=number)
        if not search.search:  # it has played the scenarios that a violation had cut off
            own = {"seed": entry.seed, "scenario": tuple(play.name for play in entry.scenarios)}
            run = replace(run, experiment=msgspec.structs.replace(run.experiment, **own))
        with suppress(OSError, StoreError):
            (search.folder / FURTHER_RUNS / str(position)).rename(run.folder)
            if schedule := entry.schedule:
                shrunk = RunFolder(run.folder)
                schedule = msgspec.structs.replace(with_needs(schedule, shrunk), options=options_of(shrunk, search))
                run = replay_of(run, schedule)
                entry = msgspec.structs.replace(entry, schedule=schedule)
        stored = {"number": run.number, "run": run.relative_folder, "command": replay_command(run.folder)}
        yield run, with_local_paths(run, msgspec.structs.replace(entry, **stored))
    shutil.rmtree(search.folder / FURTHER_RUNS, ignore_errors=True)


def _handle_error(run: PlannedRun, error: RaftstormError) -> TaskResult:
    if isinstance(error, BadInput):  # the worker could not load the node source
        return TaskResult(build_failure_entry(run, str(error)))
    if isinstance(error, WorkerDied | Aborted | OutOfCapacity):
        return result_of_lost_run(run, str(error))
    if run.search and not run.search.is_for_bisection:  # the night ends, as when it has lost all its Dask workers
        save_record(run, result_of_lost_run(run, str(error)).outcomes)
    raise error
