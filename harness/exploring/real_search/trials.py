"""Spreads the runs of a search over this machine or a Dask cluster, and follows them until they have ended.

A run on this machine stops counting as a job once its cluster is gone, so the next cluster starts while it is checked.

A `RealTrial` without a `path` is a run of the search itself. One with a `path` is a trial of the shrinker.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from statistics import fmean
from tempfile import TemporaryDirectory
from typing import Any, Final

import msgspec

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.errors import RaftstormError
from raftstorm.harness.execution.batch.machine_load import (
    CpuMeter,
    CpuUse,
    RunThroughput,
    affordable_jobs,
    productive_jobs,
)
from raftstorm.harness.execution.batch.progress import BatchProgress
from raftstorm.harness.execution.batch.runner import BatchRunner, Executor
from raftstorm.harness.execution.replay.planning import SCHEDULE
from raftstorm.harness.exploring.real_search.summary import describe_run
from raftstorm.harness.exploring.real_search.timing import calibration_failure, observed
from raftstorm.harness.exploring.real_search.worker import (
    SIGNALS_FILE,
    RealTrial,
    TrialResult,
    TrialStatus,
    execute_trial,
    is_unremarkable,
)
from raftstorm.harness.exploring.search_store import SearchStore
from raftstorm.harness.exploring.trial import Outcome
from raftstorm.harness.schedules import Script, write_script
from raftstorm.results.analysis.triggers import narrowest
from raftstorm.results.storage.store import RunFolder, make_folder, write_atomically

MAX_FAILED_STARTS: Final = 3
"""A search stops when this many runs in a row could not start."""
RECENT_RUNS: Final = 30
"""The throughput of older runs is forgotten, so that a number of clusters that did badly gets another try."""
MEASUREMENT_S: Final = 6.0
MAX_ADDED_JOBS: Final = 2
"""So short a measurement may have seen only quiet episodes, and it leaves out the cost of starting clusters."""
MAIN: Final = "main"
CHECKING: Final = "checking"
OVERTIME_S: Final = (5.0, 20.0)
"""This long after the time limit, the runs that are still going are stopped, and then aborted."""


class RealTrials:
    """Runs `jobs` clusters at once, or without that, as many as the machines were measured to bear.

    `mailbox` is a directory through which runs on this machine are followed and stopped. Without a `store`, each
    trial needs a path of its own."""

    def __init__(
        self,
        store: SearchStore | None,
        progress: BatchProgress,
        executor: Executor,
        jobs: int | None,
        mailbox: Path | None,
    ) -> None:
        self.tested: Mapping[str, Any] | None = None
        """The version of the system that the latest run recorded."""
        self._store, self._progress, self._executor, self._mailbox = store, progress, executor, mailbox
        self._runner = BatchRunner(executor, execute_trial, self._handle_error)
        self._fixed_jobs = jobs
        self.jobs = jobs or executor.machines
        self._running: dict[int, RealTrial] = {}
        self._phases: dict[int, str] = {}
        self._concurrency_samples: dict[int, list[int]] = {}
        """For each run, samples of how many runs were going. Its CPU measurement covers them all."""
        self._recent_throughput: deque[RunThroughput] = deque(maxlen=RECENT_RUNS)
        self._cpu_meter: CpuMeter | None = None
        self._cache: dict[str, Any] = {}  # see `RealTrial.cache`
        self._finished: list[Outcome] = []
        self._notices: set[str] = set()
        self._kept_expected: set[tuple[str, str]] = set()
        """The patterns and circumstances for which a run has been kept."""
        self._failed_starts = 0
        self._signals = 0
        """What the runs have been asked to do: 1 to stop, or 2 to abort."""

    def status(self) -> list[str]:
        return [
            f"{'trial' if trial.path else 'run'} {number}: {self._phases.get(number, 'running')}"
            for number, trial in self._running.items()
        ]

    def run(self, trials: Iterable[RealTrial], tick: Callable[[], object]) -> Iterator[tuple[RealTrial, Outcome]]:
        def follow() -> None:
            self._read_mailbox()
            self._measure_this_machine()
            self._keep_to_the_time()
            for number in self._running:
                self._concurrency_samples.setdefault(number, []).append(len(self._running))
            tick()

        self._runner.concurrency = 1
        for trial, result in self._runner.run(map(self._prepare, trials), follow):
            del self._running[trial.number]
            mean_running = fmean(self._concurrency_samples.pop(trial.number, [1]))
            if result.outcome is None and trial.path is None and not self._progress.interrupted():
                self._progress.echo(f"run {trial.number}: stopped before its end, so it does not count")
            self._cache.update(result.cache or {})
            self._show(result.notices)
            self._forget_phase(trial.number)
            if result.cpu is not None:  # the run started, and was not abandoned
                self._failed_starts, self.tested = 0, result.tested
                self._note_throughput(result.outcome, mean_running)
                self._choose_jobs(result.cpu, mean_running)
            if result.outcome is not None:
                if trial.path is None:
                    self._finish(result.outcome)
                yield trial, result.outcome

    def _note_throughput(self, outcome: Outcome | None, running: float) -> None:
        if outcome is not None and outcome.reach is not None and outcome.wall_s:
            episodes = sum(episode.complete for episode in outcome.reach.episodes)
            self._recent_throughput.append(RunThroughput(round(running), episodes, outcome.wall_s))

    def _choose_jobs(self, cpu: CpuUse, running: float) -> None:
        """Sets the number of clusters from the CPU use of one machine, while `running` were going on all of them."""
        if self._fixed_jobs is None:
            machines = self._executor.machines
            cap = self._store.settings.max_jobs if self._store else None
            affordable = machines * affordable_jobs(cpu, max(1, running / machines), cap, searching=True)
            self.jobs = productive_jobs(min(affordable, self._executor.capacity), self._recent_throughput)

    def _measure_this_machine(self) -> None:
        """Adjusts `jobs` once all clusters have been in their main phase for a while, since runs end too seldom."""
        phases = [self._phases.get(number) for number in self._running]
        all_jobs_in_main_phase = phases == [MAIN] * self.jobs
        if not all_jobs_in_main_phase:
            self._cpu_meter = None
        elif self._cpu_meter is None:
            self._cpu_meter = CpuMeter()
        elif self._cpu_meter.elapsed_s >= MEASUREMENT_S:
            self._choose_jobs(self._cpu_meter.read(), len(phases))
            self.jobs = min(self.jobs, len(phases) + MAX_ADDED_JOBS)
            self._cpu_meter = None

    def stop(self, *, abort: bool = False) -> None:
        """Ends the runs on this machine: after healing and checking what they have done, or at once."""
        self._signals = max(self._signals, 2 if abort else 1)
        if self._mailbox is not None:
            (self._mailbox / SIGNALS_FILE).write_text("!" * self._signals)  # only the file's length is read

    def _keep_to_the_time(self) -> None:
        """Stops the runs that overrun the time limit, as by healing slowly. A session's first run may always finish."""
        late_s = -self._progress.time_left_s()
        stop_after_s, abort_after_s = OVERTIME_S
        if self._finished and late_s > stop_after_s:
            self.stop(abort=late_s > abort_after_s)

    def _forget_phase(self, number: int) -> None:
        """Removes the status of a finished run, because the trials of a reduction use the same numbers again."""
        self._phases.pop(number, None)
        if self._mailbox is not None:
            (self._mailbox / str(number)).unlink(missing_ok=True)

    def _path_of(self, outcome: Outcome) -> Path:
        assert self._store is not None
        return self._store.run_path(outcome)

    def _prepare(self, trial: RealTrial) -> RealTrial:
        """Writes a trial's schedule, counts the trial as running, and returns it with its directory filled in."""
        path = trial.path or self._path_of(trial.outcome(verdict=Verdict.UNKNOWN))  # only its number and seed matter
        schedule = None
        if trial.script != Script():
            make_folder(path)
            schedule = path / SCHEDULE
            write_atomically(schedule, write_script(trial.script).encode())
        placed = {"results": str(path.parent), "name": path.name, "schedule": schedule and str(schedule)}
        trial = replace(trial, experiment=msgspec.structs.replace(trial.experiment, **placed))
        if self._mailbox is not None:  # each Dask worker has files and an engine of its own
            trial = replace(trial, mailbox=self._mailbox, cache=dict(self._cache))
        self._running[trial.number] = trial
        self._set_concurrency()
        return trial

    def _set_concurrency(self) -> None:
        """Allows `jobs` runs, plus those being checked. A calibration runs alone, since later plans depend on it."""
        checking = sum(self._phases.get(number) == CHECKING for number in self._running)
        is_calibrating = any(trial.calibrates for trial in self._running.values())
        self._runner.concurrency = 1 if is_calibrating else min(self.jobs + checking, self._executor.capacity)

    def _read_mailbox(self) -> None:
        if self._mailbox is None:
            return
        for number in sorted(self._running):
            with suppress(OSError):
                status = msgspec.json.decode((self._mailbox / str(number)).read_bytes(), type=TrialStatus)
                self._phases[number] = status.phase
                self._show(status.notices)
        if self._progress.interrupted() and not self._signals:
            self.stop()
        self._set_concurrency()

    def _show(self, notices: Iterable[str]) -> None:
        for text in notices:
            if text not in self._notices and not text.startswith("stopping"):  # the search announces that itself
                self._notices.add(text)
                self._progress.echo(text)

    def _handle_error(self, trial: RealTrial, error: RaftstormError) -> TrialResult:
        failed = trial.outcome(verdict=Verdict.UNKNOWN, reasons=(f"it could not run: {error}",))
        if trial.path is not None:  # the shrinker counts its own errors, and raising would lose its best result
            return TrialResult(msgspec.structs.replace(failed, error=str(error)))
        self._failed_starts += 1
        # The first run has the user's own settings, so its error would only repeat.
        if trial.number == 0 or self._failed_starts == MAX_FAILED_STARTS:
            raise error
        return TrialResult(failed)

    def _finish(self, outcome: Outcome) -> None:
        self._progress.echo(describe_run(outcome))
        self._finished.append(outcome)
        if failure := calibration_failure(observed(self._finished)):
            self._show([f"warning: {failure}"])
        self._set_concurrency()
        # A run that needs no closer look is kept only as the first example of an expected failure.
        patterns = {(each.expected, narrowest(after)) for each in outcome.expected for after in each.after}
        path = self._path_of(outcome)
        if is_unremarkable(outcome) and patterns <= self._kept_expected and path.exists():
            RunFolder(path).discard()
        self._kept_expected |= patterns


@contextmanager
def open_trials(
    store: SearchStore | None, progress: BatchProgress, executor: Executor, jobs: int | None, *, is_remote: bool = False
) -> Iterator[RealTrials]:
    """Provides a `RealTrials`. On leaving, it ends the runs that are still going, and closes the executor."""
    with TemporaryDirectory(prefix="raftstorm-explore-") as mailbox:
        trials = RealTrials(store, progress, executor, jobs, None if is_remote else Path(mailbox))
        try:
            yield trials
        except KeyboardInterrupt:
            trials.stop(abort=True)
            raise
        finally:
            trials.stop()
            executor.close(abort=is_remote)  # runs on this machine remove their clusters first
