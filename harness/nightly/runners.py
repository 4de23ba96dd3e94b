"""Sends planned runs to the batch runner for their backend, on this machine or on a Dask cluster."""

from __future__ import annotations

import shutil
import signal
import time
import traceback
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from math import ceil
from typing import TYPE_CHECKING, Final

import msgspec

from raftstorm.harness.batch.local_executors import ProcessExecutor, ThreadExecutor
from raftstorm.harness.batch.machine_load import affordable_jobs
from raftstorm.harness.batch.runner import BatchRunner, Executor, WorkerDied
from raftstorm.harness.errors import BadInput, RaftstormError
from raftstorm.harness.nightly.journal_entries import RunResult, build_failure_entry, error_entry, verdict_entry
from raftstorm.harness.nightly.plan import PlannedRun
from raftstorm.harness.nightly.real_run import execute_real_run
from raftstorm.harness.nightly.search_entries import FURTHER_RUNS
from raftstorm.harness.nightly.search_record import save_record
from raftstorm.harness.nightly.shrinking import options_of, replay_of, with_needs
from raftstorm.harness.options.experiment import run_command
from raftstorm.harness.options.plan import create_plan
from raftstorm.harness.run.in_memory_check import verdict_in_memory
from raftstorm.harness.trials.trial import store_simulation
from raftstorm.results.nightly.journal_entry import JournalEntry
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.replay_command import replay_command
from raftstorm.results.storage.store import RunFolder, write_atomically

if TYPE_CHECKING:
    from raftstorm.harness.batch.dask.executor import DaskCluster


TIMEOUT_S: Final = 600
"""SIGALRM kills the worker after this long, and the executor reports its death."""
KEPT_RUNS_FROM: Final = 10_000
"""The runs that a search keeps are numbered from a multiple of this, far beyond the cell's planned runs and replays."""


class Runners:
    """The batch runners of a nightly run.

    Simulations use every CPU. Real runs start at one per machine, and follow its measured load up to `jobs`."""

    def __init__(self, simulated: Executor, real: Executor, tick: Callable[[], object], jobs: int | None) -> None:
        self._simulated = BatchRunner(simulated, simulate_run, _handle_error)
        self._real = BatchRunner(real, execute_real_run, _handle_error)
        self._real.concurrency = self._machines = real.machines
        self._max_per_machine = real.capacity // real.machines
        self._jobs = jobs
        self._tick = tick
        self._running: list[PlannedRun] = []

    def run(self, runs: Iterable[PlannedRun], *, simulated: bool) -> Iterator[tuple[PlannedRun, JournalEntry]]:
        batch = self._simulated.run(runs, self._tick) if simulated else self._run_real(runs)
        for run, result in batch:
            yield run, with_local_paths(run, result.entry)
            if result.further and not (run.search and run.search.is_for_bisection):
                yield from _unpack_further_runs(run, result.further)

    def _run_real(self, runs: Iterable[PlannedRun]) -> Iterator[tuple[PlannedRun, RunResult]]:
        for run, result in self._real.run(map(self._on_start, runs), self._tick):
            if result.cpu is not None and not any(each.search for each in self._running):
                running = ceil(len(self._running) / self._machines)
                self._real.concurrency = self._machines * affordable_jobs(result.cpu, running, self._max_per_machine)
            self._running.remove(run)
            if run.search and not run.search.is_for_bisection:
                save_record(run, result.outcomes)
            if result.search_page:
                page = f"{run.folder.name}.html"
                write_atomically(run.result_folder / page, result.search_page)
                result = result._replace(entry=msgspec.structs.replace(result.entry, search_page=page))
            yield run, result

    def _on_start(self, run: PlannedRun) -> PlannedRun:
        if run.search:  # it fills its machine by itself, so nothing more starts beside it
            self._real.concurrency = self._machines
            free_jobs = max(1, self._jobs - len(self._running)) if self._jobs else None
            run = replace(run, search=run.search._replace(jobs=free_jobs))
        self._running.append(run)
        return run


@contextmanager
def open_runners(cluster: DaskCluster | None, tick: Callable[[], object], jobs: int | None) -> Iterator[Runners]:
    with (
        cluster.simulation_executor() if cluster else ProcessExecutor(jobs) as simulated,
        cluster.real_executor() if cluster else ThreadExecutor(jobs) as real,
    ):
        yield Runners(simulated, real, tick, jobs)


def with_local_paths(run: PlannedRun, entry: JournalEntry) -> JournalEntry:
    """Replaces any paths of a Dask worker in an entry, and notes if its run directory did not arrive."""
    if not run.search:
        entry = msgspec.structs.replace(entry, command=run_command(run.experiment))
    if entry.run is None:
        return entry
    if (run.folder / "run.json").exists():
        return msgspec.structs.replace(entry, run=run.relative_folder)
    reason = "not stored: the run directory is too large to transfer, or could not be written"
    return msgspec.structs.replace(entry, run=None, reason="; ".join(filter(None, (entry.reason, reason))))


def _unpack_further_runs(
    search: PlannedRun, entries: Sequence[JournalEntry]
) -> Iterator[tuple[PlannedRun, JournalEntry]]:
    """Moves each run in a search's FURTHER_RUNS directory to a directory of its own, as a new run of the cell."""
    for position, entry in enumerate(entries, start=1):
        number = KEPT_RUNS_FROM * (search.number + 1) + position
        run = replace(search.variant(str(number)), number=number)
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


def _handle_error(run: PlannedRun, error: RaftstormError) -> RunResult:
    if isinstance(error, WorkerDied):
        return RunResult(error_entry(run, str(error)))
    if isinstance(error, BadInput):  # the worker could not load the node source
        return RunResult(build_failure_entry(run, str(error)))
    raise error


def simulate_run(run: PlannedRun) -> RunResult:
    """Executes one simulated run in a worker process.

    It is stored only if it shows a failure that has no stored run yet."""
    started_s = time.monotonic()
    signal.alarm(TIMEOUT_S)
    try:
        entry = _simulate(run)
    except RaftstormError as error:
        entry = error_entry(run, str(error))
    except Exception:
        entry = error_entry(run, f"internal error: {traceback.format_exc(limit=-3).strip()}")
    finally:
        signal.alarm(0)
    return RunResult(msgspec.structs.replace(entry, seconds=round(time.monotonic() - started_s, 3)))


def _simulate(run: PlannedRun) -> JournalEntry:
    from raftstorm.harness.simulation.simulate import simulate  # must be imported after the node source is loaded

    entry = verdict_entry(run, verdict_in_memory(simulate(create_plan(run.experiment, run.script))))
    has_new_failure = any(group.primary.group_key not in run.stored_failures for group in entry.groups)
    is_worth_storing = has_new_failure or bool(entry.expected)
    if not (run.keep_failing and is_worth_storing):
        return entry
    try:
        store_simulation(create_plan(run.experiment, run.script), run.folder)
    except StoreError as error:
        return msgspec.structs.replace(entry, reason=f"not stored: {error}")
    return msgspec.structs.replace(entry, run=run.relative_folder)
