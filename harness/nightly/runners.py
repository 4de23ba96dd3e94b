"""Sends planned runs to the batch runner for their backend, on this machine or on a Dask cluster."""

from __future__ import annotations

import signal
import time
import traceback
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

import msgspec

from raftstorm.harness.errors import BadInput, RaftstormError
from raftstorm.harness.execution.batch.local_executors import ProcessExecutor, ThreadExecutor
from raftstorm.harness.execution.batch.runner import BatchRunner, Executor, WorkerDied
from raftstorm.harness.execution.in_memory_check import verdict_in_memory
from raftstorm.harness.exploring.trial import store_simulation
from raftstorm.harness.nightly.journal_entries import RunResult, build_failure_entry, error_entry, verdict_entry
from raftstorm.harness.nightly.plan import PlannedRun
from raftstorm.harness.nightly.real_run import execute_real_run
from raftstorm.harness.run.config.experiment import run_command
from raftstorm.harness.run.config.plan import create_plan
from raftstorm.results.nightly.journal_entry import JournalEntry
from raftstorm.results.storage.errors import StoreError

if TYPE_CHECKING:
    from raftstorm.harness.execution.batch.dask.executor import DaskCluster


LOW_LAG_MS: Final = 10.0
HIGH_LAG_MS: Final = 30.0

TIMEOUT_S: Final = 600
"""SIGALRM kills the worker after this long, and the executor reports its death."""


class Runners:
    """The batch runners of a nightly run.

    Simulations use every CPU. Real runs start at one per machine, because an overloaded machine makes nodes look
    slow."""

    def __init__(self, simulated: Executor, real: Executor, tick: Callable[[], object]) -> None:
        self._simulated = BatchRunner(simulated, simulate_run, _handle_error)
        self._real = BatchRunner(real, execute_real_run, _handle_error)
        self._real.concurrency = real.machines
        self._real_executor = real
        self._tick = tick

    def run(self, runs: Iterable[PlannedRun], *, simulated: bool) -> Iterator[tuple[PlannedRun, JournalEntry]]:
        for run, result in (self._simulated if simulated else self._real).run(runs, self._tick):
            if not simulated:
                self._adapt_concurrency(result.lag_ms)
            yield run, with_local_paths(run, result.entry)

    def _adapt_concurrency(self, lag_ms: float) -> None:
        """Adds one real run per machine while the scheduling lag is low, and halve their number when it is high."""
        executor = self._real_executor
        if lag_ms > HIGH_LAG_MS:
            self._real.concurrency = max(executor.machines, self._real.concurrency // 2)
        elif lag_ms < LOW_LAG_MS:
            self._real.concurrency = min(executor.capacity, self._real.concurrency + executor.machines)


@contextmanager
def open_runners(cluster: DaskCluster | None, tick: Callable[[], object]) -> Iterator[Runners]:
    with (
        cluster.simulation_executor() if cluster else ProcessExecutor() as simulated,
        cluster.real_executor() if cluster else ThreadExecutor() as real,
    ):
        yield Runners(simulated, real, tick)


def with_local_paths(run: PlannedRun, entry: JournalEntry) -> JournalEntry:
    """Replaces any paths of a Dask worker in an entry, and notes if its run directory did not arrive."""
    command = entry.command if run.search else run_command(run.experiment)
    entry = msgspec.structs.replace(entry, command=command, run=entry.run and run.relative_folder)
    if entry.run is None or (run.folder / "run.json").exists():
        return entry
    reason = "not stored: the run directory is too large to transfer, or could not be written"
    return msgspec.structs.replace(entry, run=None, reason="; ".join(filter(None, (entry.reason, reason))))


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
    is_new = entry.expected or {group.primary.group_key for group in entry.groups} - run.stored_failures
    if not (run.keep_failing and is_new):
        return entry
    try:
        store_simulation(create_plan(run.experiment, run.script), run.folder)
    except StoreError as error:
        return msgspec.structs.replace(entry, reason=f"not stored: {error}")
    return msgspec.structs.replace(entry, run=run.relative_folder)
