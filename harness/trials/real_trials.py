"""Spreads the runs of a search over this machine or a Dask cluster, and follows them until they have ended.

A run on this machine stops counting as a job once its cluster is gone, so the next cluster starts while it is checked.
The shrinker runs its trials in the same way, but reports and stores them itself.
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

from raftstorm.checkers.history import HistoryError
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.batch.machine_load import (
    CpuMeter,
    CpuUse,
    RunThroughput,
    affordable_jobs,
    productive_jobs,
)
from raftstorm.harness.batch.progress import BatchProgress
from raftstorm.harness.batch.runner import BatchRunner, Executor
from raftstorm.harness.errors import RaftstormError
from raftstorm.harness.schedules import Script, write_script
from raftstorm.harness.search.real.summary import describe_run
from raftstorm.harness.search.real.timing import calibration_failure, observed
from raftstorm.harness.search.search_store import SearchStore
from raftstorm.harness.trials.reach import measure_early
from raftstorm.harness.trials.real_trial import (
    CHECKING,
    OUT_OF_TIME_FILE,
    SIGNALS_FILE,
    RealTrial,
    TrialResult,
    TrialStatus,
    execute_trial,
    is_unremarkable,
)
from raftstorm.harness.trials.trial import Outcome
from raftstorm.results.analysis.triggers import narrowest
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.store import SCHEDULE, RunFolder, make_folder, write_atomically

MAX_FAILED_STARTS: Final = 3
"""A search stops when this many runs in a row could not start."""
RECENT_RUNS: Final = 30
"""The throughput of older runs is forgotten, so that a number of clusters that did badly gets another try."""
MEASUREMENT_S: Final = 6.0
MAX_ADDED_JOBS: Final = 2
"""A CPU measurement of MEASUREMENT_S adds at most this many jobs, because it may have seen only quiet episodes, and
leaves out the cost of starting clusters."""
LOOK_INTERVAL_S: Final = 2.0
MAIN: Final = "main"
OVERTIME_S: Final = (60.0, 180.0)
"""This long after the time limit, the runs that are still going are stopped and checked, and then aborted. Such a run
is mostly waiting for a recovery, and so is about to show a failure."""
SIGNALS_TO_STOP: Final = 1
SIGNALS_TO_ABORT: Final = 2


class _JobLimit:
    """Sets `jobs`, the number of clusters to run at once, from the CPU use and the throughput of the runs."""

    def __init__(self, executor: Executor, fixed_jobs: int | None, max_per_machine: int | None) -> None:
        self.jobs = fixed_jobs or executor.machines
        self._is_fixed = fixed_jobs is not None
        self._executor = executor
        self._max_per_machine = max_per_machine
        self._recent_throughput: deque[RunThroughput] = deque(maxlen=RECENT_RUNS)
        self._cpu_meter: CpuMeter | None = None

    def after_run(self, outcome: Outcome | None, cpu: CpuUse, mean_running: float) -> None:
        if outcome is not None and outcome.reach is not None and outcome.wall_s:
            episodes = sum(episode.complete for episode in outcome.reach.episodes)
            self._recent_throughput.append(RunThroughput(round(mean_running), episodes, outcome.wall_s))
        self._adjust(cpu, mean_running)

    def during_runs(self, phases: list[str | None]) -> None:
        """Adjusts `jobs` once all clusters have been in their main phase for a while, since runs end too seldom."""
        all_jobs_in_main_phase = phases == [MAIN] * self.jobs
        if not all_jobs_in_main_phase:
            self._cpu_meter = None
        elif self._cpu_meter is None:
            self._cpu_meter = CpuMeter()
        elif self._cpu_meter.elapsed_s >= MEASUREMENT_S:
            self._adjust(self._cpu_meter.read(), len(phases))
            self.jobs = min(self.jobs, len(phases) + MAX_ADDED_JOBS)
            self._cpu_meter = None

    def _adjust(self, cpu: CpuUse, running: float) -> None:
        """`cpu` was measured on one machine, while all machines together had `running` clusters."""
        if not self._is_fixed:
            machines = self._executor.machines
            per_machine = affordable_jobs(cpu, max(1, running / machines), self._max_per_machine, searching=True)
            self.jobs = productive_jobs(min(machines * per_machine, self._executor.capacity), self._recent_throughput)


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
        self.early_outcome: Outcome | None = None
        """The timing of the first run, as soon as that is known. Other runs need not wait for the rest."""
        self._next_look_s = 0.0
        self._store = store
        self._progress = progress
        self._executor = executor
        self._mailbox = mailbox
        self._runner = BatchRunner(executor, execute_trial, self._handle_error)
        self._job_limit = _JobLimit(executor, jobs, store.settings.max_jobs if store else None)

        # The runs in progress, by number.
        self._running: dict[int, RealTrial] = {}
        self._phases: dict[int, str] = {}
        self._last_in_main_s: dict[int, float] = {}
        self._polled_s = progress.now_s()
        self._building_s: dict[int, float] = {}
        self._signals = 0  # how many interrupts they have been sent
        self._concurrency_samples: dict[int, list[int]] = {}
        """For each run, samples of how many runs were going. Its CPU measurement covers them all."""

        # What earlier runs have left.
        self._cache: dict[str, Any] = {}  # see `RealTrial.cache`
        self._finished: list[Outcome] = []
        self._endings_s: deque[float] = deque(maxlen=RECENT_RUNS)
        """How long runs took from the end of their main phase."""
        self._notices: set[str] = set()
        self._kept_expected: set[tuple[str, str]] = set()
        """The patterns and circumstances for which a run has been kept."""
        self._failed_starts = 0

    @property
    def jobs(self) -> int:
        return self._job_limit.jobs

    def status(self) -> list[str]:
        lines = []
        for number, trial in self._running.items():
            noun = "trial" if trial.is_for_shrinker else "run"
            lines.append(f"{noun} {number}: {self._phases.get(number, 'running')}")
        return lines

    def run(self, trials: Iterable[RealTrial], tick: Callable[[], object]) -> Iterator[tuple[RealTrial, Outcome]]:
        """Runs the trials and yields each outcome as it arrives. Meanwhile, it calls `tick` regularly."""
        if self._signals == SIGNALS_TO_STOP and self._mailbox is not None:  # that was meant for earlier runs
            self._signals = 0
            (self._mailbox / SIGNALS_FILE).write_text("")
        self._runner.concurrency = 1  # `_register` raises it, unless the first trial must run alone
        for trial, result in self._runner.run(map(self._register, trials), lambda: self._poll(tick)):
            if result.outcome is not None and trial.number in self._building_s:  # later runs need no build
                wall_s = round(max(0.0, result.outcome.wall_s - self._building_s.pop(trial.number)), 3)
                result = result._replace(outcome=msgspec.structs.replace(result.outcome, wall_s=wall_s))
            self._handle_result(trial, result)
            if result.outcome is not None:
                yield trial, result.outcome

    def _register(self, trial: RealTrial) -> RealTrial:
        """Counts a trial as running, and returns it with all that its worker needs."""
        trial = self._with_directory(trial)
        if self._mailbox is not None:  # a Dask worker can use neither, since it has files and an engine of its own
            trial = replace(trial, mailbox=self._mailbox, cache=dict(self._cache))
        self._running[trial.number] = trial
        self._set_concurrency()
        return trial

    def _with_directory(self, trial: RealTrial) -> RealTrial:
        """Writes a trial's schedule into its directory, and returns the trial with both paths in its options."""
        path = trial.path or self._path_of(trial.outcome(verdict=Verdict.UNKNOWN))  # only its number and seed matter
        schedule = None
        if trial.script != Script():
            make_folder(path)
            write_atomically(path / SCHEDULE, write_script(trial.script).encode())
            schedule = str(path / SCHEDULE)
        paths = {"results": str(path.parent), "name": path.name, "schedule": schedule}
        return replace(trial, experiment=msgspec.structs.replace(trial.experiment, **paths))

    def _poll(self, tick: Callable[[], object]) -> None:
        if self._mailbox is not None:
            self._read_statuses(self._mailbox)
            self._look_at_calibration()
            if self._progress.interrupted() and not self._signals:
                self.stop()
            self._set_concurrency()
        self._job_limit.during_runs([self._phases.get(number) for number in self._running])
        self._enforce_time_limit()
        for number in self._running:
            self._concurrency_samples.setdefault(number, []).append(len(self._running))
        tick()

    def _look_at_calibration(self) -> None:
        now_s = self._progress.now_s()
        first = next((trial for trial in self._running.values() if trial.is_first and trial.calibrates), None)
        if first is None or self.early_outcome or self._phases.get(first.number) != MAIN or now_s < self._next_look_s:
            return
        self._next_look_s = now_s + LOOK_INTERVAL_S
        with suppress(StoreError, HistoryError):
            if reach := measure_early(RunFolder(Path(first.experiment.results, str(first.experiment.name)))):
                self.early_outcome = first.outcome(verdict=Verdict.UNKNOWN, reach=reach)

    def _handle_result(self, trial: RealTrial, result: TrialResult) -> None:
        del self._running[trial.number]
        self._forget_phase(trial.number)
        self._cache.update(result.cache or {})
        if trial.number in self._last_in_main_s:
            self._endings_s.append(self._progress.now_s() - self._last_in_main_s.pop(trial.number))
        stopped_by_search = result.outcome is None and not self._progress.interrupted()
        if stopped_by_search and not trial.is_for_shrinker:
            self._progress.echo(f"run {trial.number}: stopped before its end, so it does not count")
        self._show(result.notices)

        mean_running = fmean(self._concurrency_samples.pop(trial.number, [1]))
        if result.cpu is not None:  # the run started, and was not abandoned
            self._failed_starts = 0
            self.tested = result.tested
            self._job_limit.after_run(result.outcome, result.cpu, mean_running)

        if result.outcome is not None and not trial.is_for_shrinker:
            self._report(result.outcome)
            self._set_concurrency()
            self._discard_unless_needed(result.outcome)

    def stop(self, *, abort: bool = False) -> None:
        """Ends the runs on this machine: after healing and checking what they have done, or at once."""
        signals = SIGNALS_TO_ABORT if abort else SIGNALS_TO_STOP
        self._signals = max(self._signals, signals)
        if self._mailbox is not None:
            (self._mailbox / SIGNALS_FILE).write_text("!" * self._signals)  # only the file's length is read

    def _enforce_time_limit(self) -> None:
        """Ends the main phases in time, and stops the runs that overrun. A session's first run may always finish."""
        late_s = -self._progress.time_left_s()
        ending_s = sorted(self._endings_s)[len(self._endings_s) * 3 // 4] if self._endings_s else 0.0
        if self._mailbox is not None and late_s + ending_s >= 0:
            (self._mailbox / OUT_OF_TIME_FILE).touch()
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

    def _set_concurrency(self) -> None:
        """Allows `jobs` runs, plus those being checked.

        A calibration runs alone until it has the timing for later plans. Any first run starts alone to build images."""
        # The first run's successor waits for its result, which shows whether another run fits into the time.
        checking = sum(
            self._phases.get(each.number) == CHECKING for each in self._running.values() if not each.is_first
        )
        is_calibrating = any(
            trial.calibrates and not (trial.is_first and self.early_outcome) for trial in self._running.values()
        )
        is_starting = any(
            trial.is_first and trial.number not in self._last_in_main_s for trial in self._running.values()
        )
        jobs = 1 if is_calibrating or is_starting else self.jobs + checking
        self._runner.concurrency = min(jobs, self._executor.capacity)

    def _read_statuses(self, mailbox: Path) -> None:
        now_s = self._progress.now_s()
        for number, trial in sorted(self._running.items()):
            with suppress(OSError):
                status = msgspec.json.decode((mailbox / str(number)).read_bytes(), type=TrialStatus)
                self._phases[number] = status.phase
                self._show(status.notices)
                if status.phase == MAIN:
                    self._last_in_main_s[number] = now_s
                if status.is_building and not (self._finished or self._last_in_main_s or trial.is_for_shrinker):
                    self._building_s[number] = self._building_s.get(number, 0.0) + now_s - self._polled_s
                    self._progress.budget_s += now_s - self._polled_s
                    self._polled_s = now_s  # two runs may be waiting for the same image
        self._polled_s = now_s

    def _show(self, notices: Iterable[str]) -> None:
        for text in notices:
            if text not in self._notices and not text.startswith("stopping"):  # the search announces that itself
                self._notices.add(text)
                self._progress.echo(text)

    def _handle_error(self, trial: RealTrial, error: RaftstormError) -> TrialResult:
        failed = trial.outcome(verdict=Verdict.UNKNOWN, reasons=(f"it could not run: {error}",))
        if trial.is_for_shrinker:  # the shrinker counts its own errors, and raising would lose its best result
            return TrialResult(msgspec.structs.replace(failed, error=str(error)))
        self._failed_starts += 1
        # The first run has the user's own settings, so its error would only repeat.
        if trial.number == 0 or self._failed_starts == MAX_FAILED_STARTS:
            raise error
        return TrialResult(failed)

    def _report(self, outcome: Outcome) -> None:
        self._progress.echo(describe_run(outcome))
        self._finished.append(outcome)
        if failure := calibration_failure(observed(self._finished)):
            self._show([f"warning: {failure}"])

    def _discard_unless_needed(self, outcome: Outcome) -> None:
        """Removes a run's directory, unless it needs a closer look or is the first example of an expected failure."""
        examples = {(finding.expected, narrowest(after)) for finding in outcome.expected for after in finding.after}
        path = self._path_of(outcome)
        if examples - self._kept_expected:
            self._kept_expected |= examples
        elif is_unremarkable(outcome) and path.exists():
            RunFolder(path).discard()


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
