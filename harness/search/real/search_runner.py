"""The runs of a search on real nodes: where they are stored, when they may start, and what is said about them."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

import msgspec

from raftstorm.checkers.history import HistoryError
from raftstorm.harness.batch.cluster_pool import ClusterJob
from raftstorm.harness.batch.cluster_runner import ClusterRunner
from raftstorm.harness.batch.cluster_task import ClusterResult, ClusterTask, is_unremarkable
from raftstorm.harness.batch.executors import Executor
from raftstorm.harness.batch.machine_load import (
    RECENT_RUNS,
    ClusterLimit,
    RunThroughput,
)
from raftstorm.harness.batch.mailbox import Order
from raftstorm.harness.batch.progress import BatchProgress
from raftstorm.harness.errors import RaftstormError, warning
from raftstorm.harness.node_coverage.tracing import RealRunTracing
from raftstorm.harness.run.progress import MAIN
from raftstorm.harness.search.real.measurement import measure_early
from raftstorm.harness.search.real.search_task import SearchTask
from raftstorm.harness.search.real.summary import describe_run
from raftstorm.harness.search.real.timing import calibration_failure, observed
from raftstorm.harness.search.search_store import SearchStore
from raftstorm.results.bugs.finished_run import FinishedRun
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.store import RunFolder

MAX_FAILED_STARTS: Final = 3
"""A search stops when this many runs in a row could not start."""
LOOK_INTERVAL_S: Final = 2.0
OVERTIME_S: Final = (60.0, 180.0)
"""This long after the time limit, the runs that are still going are stopped and checked, and then aborted. Such a run
is mostly waiting for a recovery, and so is about to show a failure."""


class SearchRunner(ClusterRunner):
    """The runs of the search's reductions pass through it too, but the shrinker reports and stores those itself."""

    def __init__(
        self,
        store: SearchStore,
        progress: BatchProgress,
        executor: Executor,
        limit: ClusterLimit,
        tracing: RealRunTracing | None = None,
    ) -> None:
        super().__init__(progress, executor, limit)
        self._tracing = tracing
        self.early_outcome: FinishedRun | None = None
        """The timing of the first run, as soon as that is known. Other runs need not wait for the rest."""
        self._store = store
        self._next_look_s = 0.0
        self._polled_s = progress.now_s()
        self._failed_starts = 0
        self._finished: list[FinishedRun] = []
        self._kept_expected: set[tuple[str, str]] = set()
        """The patterns and circumstances for which a run has been kept."""

        # The runs in progress, by number.
        self._last_in_main_s: dict[int, float] = {}
        self._building_s: dict[int, float] = {}
        self._endings_s: deque[float] = deque(maxlen=RECENT_RUNS)
        """How long runs took from the end of their main phase."""
        self.pool.on_finished = self._count_throughput

    def _directory_of(self, task: ClusterTask) -> Path:
        return task.path or self._store.run_path(task.unchecked())  # by its number and seed

    def _register(self, task: ClusterTask) -> ClusterTask:
        self._hold_others([*self._running(), task])
        measures_timing = not isinstance(task, SearchTask) or task.calibrates
        if self._tracing and not measures_timing and self._tracing.should_trace_search_run(task.number):
            task = replace(task, is_traced=True)
        return super()._register(task)

    def _running(self) -> list[ClusterTask]:
        return [job.task for job in self.pool.jobs]

    def _hold_others(self, tasks: Iterable[ClusterTask]) -> None:
        """A calibration runs alone until it has the timing for later plans."""
        calibrations = (task for task in tasks if isinstance(task, SearchTask) and task.calibrates)
        self.pool.is_held = any(not (task.is_first and self.early_outcome) for task in calibrations)

    # While runs are going

    def _poll(self) -> None:
        for job in self.pool.jobs:
            self._follow(job)
        self._polled_s = self._progress.now_s()
        self._hold_others(self._running())
        self._enforce_time_limit()

    def _follow(self, job: ClusterJob[ClusterTask]) -> None:
        task, now_s = job.task, self._progress.now_s()
        if job.status.phase == MAIN:
            self._last_in_main_s[task.number] = now_s
            if isinstance(task, SearchTask) and task.is_first and task.calibrates:
                self._look_at_calibration(task)
        if job.status.is_building and not (self._finished or self._last_in_main_s or task.is_for_shrinker):
            self._building_s[task.number] = self._building_s.get(task.number, 0.0) + now_s - self._polled_s
            self._progress.budget_s += now_s - self._polled_s
            self._polled_s = now_s  # two runs may be waiting for the same image

    def _look_at_calibration(self, first: ClusterTask) -> None:
        now_s = self._progress.now_s()
        if self.early_outcome or now_s < self._next_look_s:
            return
        self._next_look_s = now_s + LOOK_INTERVAL_S
        with suppress(StoreError, HistoryError):
            if main_phase := measure_early(RunFolder(self._directory_of(first))):
                self.early_outcome = first.unchecked(main_phase=main_phase)

    def _enforce_time_limit(self) -> None:
        """Ends the main phases in time, and stops the runs that overrun. A session's first run may always finish."""
        late_s = -self._progress.time_left_s()
        ending_s = sorted(self._endings_s)[len(self._endings_s) * 3 // 4] if self._endings_s else 0.0
        if late_s + ending_s >= 0:
            self.pool.give(Order.END_LOAD, [job for job in self.pool.jobs if not job.task.is_for_shrinker])
        stop_after_s, abort_after_s = OVERTIME_S
        if self._finished and late_s > stop_after_s:
            self.stop(abort=late_s > abort_after_s)

    # When a run has ended

    def _count_throughput(self, job: ClusterJob[ClusterTask], result: ClusterResult) -> None:
        outcome = result.outcome
        if outcome is None:
            return
        self._failed_starts = 0
        if outcome.main_phase is not None and outcome.seconds:
            episodes = sum(episode.complete for episode in outcome.main_phase.episodes)
            self.pool.limit.throughput.append(RunThroughput(round(job.mean_running), episodes, outcome.seconds))

    def _accept(self, task: ClusterTask, result: ClusterResult) -> FinishedRun | None:
        outcome = super()._accept(task, result)
        if self._tracing and result.trace:
            self._tracing.add(task.number, task.experiment, result.trace)
        self._hold_others(self._running())
        building_s = self._building_s.pop(task.number, 0.0)
        if task.number in self._last_in_main_s:
            self._endings_s.append(self._progress.now_s() - self._last_in_main_s.pop(task.number))
        if task.is_for_shrinker:
            return outcome
        if outcome is None:
            if not self._progress.interrupted():
                self._progress.echo(f"run {task.number}: stopped before its end, so it does not count")
            return None
        if building_s:  # later runs need no build
            outcome = msgspec.structs.replace(outcome, seconds=round(max(0.0, outcome.seconds - building_s), 3))
        self._report(outcome)
        self._discard_unless_needed(outcome)
        return outcome

    def _handle_error(self, task: ClusterTask, error: RaftstormError) -> ClusterResult:
        if task.is_for_shrinker:
            return super()._handle_error(task, error)
        self._failed_starts += 1
        # The first run has the user's own settings, so its error would only repeat.
        if task.number == 0 or self._failed_starts == MAX_FAILED_STARTS:
            raise error
        return ClusterResult(task.unchecked(reasons=(f"it could not run: {error}",)))

    def _report(self, outcome: FinishedRun) -> None:
        self._progress.echo(describe_run(outcome))
        self._finished.append(outcome)
        if failure := calibration_failure(observed(self._finished)):
            self.pool.show(warning(failure))

    def _discard_unless_needed(self, outcome: FinishedRun) -> None:
        """Removes a run's directory, unless it needs a closer look or is the first example of an expected failure."""
        examples = outcome.covered_circumstances
        path = self._store.run_path(outcome)
        if examples - self._kept_expected:
            self._kept_expected |= examples
        elif is_unremarkable(outcome) and path.exists():
            RunFolder(path).discard()
