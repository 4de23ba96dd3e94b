"""Searches for the smallest schedule that still fails on real nodes, and measures how often it does.

    reproduce the whole run -> try guesses -> remove faults -> remove settings -> shorten -> measure on fresh runs

One failure proves that a candidate can fail, but one pass proves little, so candidates get several trials. The search
selects lucky candidates, so its own trials never count towards the rate. If the measured rate is low, the last step
probably went too far, and an earlier candidate is measured instead.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from itertools import zip_longest
from math import ceil
from statistics import fmean
from typing import Final, NamedTuple, Protocol

from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.shrinking import minimize
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.execution.batch.machine_load import CpuMeter, affordable_jobs
from raftstorm.harness.execution.batch.progress import BatchProgress
from raftstorm.harness.exploring.real_shrink.candidate import (
    REPEATS,
    WIDE_GAP_S,
    Candidate,
    Schedule,
    guesses,
    repeated,
    schedule_of,
    shorter,
    whole_run,
    with_ample_time,
)
from raftstorm.harness.exploring.real_shrink.recording import Recording
from raftstorm.harness.exploring.real_shrink.settings import Setting
from raftstorm.harness.exploring.real_shrink.trials import Outcome, Trial
from raftstorm.harness.run.config.experiment import Experiment

GUESS_ROUNDS: Final = 3
MAX_ATTEMPTS: Final = 4
"""The most trials that a subset of the faults gets."""
CONFIRMATIONS: Final = 2
"""A shorter candidate must fail this many times in a row. A few seconds are not worth a less reliable test."""
SHORTENING_PASSES: Final = 2
"""The second pass retries the shorter candidates that may only have been unlucky."""
MEASURED_RUNS: Final = 5
MAX_MISSES: Final = 1
"""A reliable test passes at most this many of the measured runs."""
MAX_MEASUREMENTS: Final = 6
MAX_CONSECUTIVE_ERRORS: Final = 2

STRICT_ONLY: Final = "only with strict POSIX power failures: it passed with those of ext4 and XFS"
INTERRUPTED: Final = "the search was interrupted"
OUT_OF_TIME: Final = "the time limit (--minutes) left no room for some trials"


class Rate(NamedTuple):
    """How many fresh runs showed the failure. The inconclusive ones are among those that did not."""

    failed: int = 0
    runs: int = 0
    inconclusive: int = 0

    def __str__(self) -> str:
        if not self.runs:
            return "failed during the search, but its rate was not measured"
        others = f" ({self.inconclusive} inconclusive)" if self.inconclusive else ""
        rate = f"{self.failed} of {plural(self.runs, 'run')}{others}"
        return f"fails in {rate}" if self.failed else f"failed during the search, but then in {rate}"


class Shrunk(NamedTuple):
    schedule: Schedule
    rate: Rate
    example: Outcome
    """A trial of the schedule that showed the failure."""
    needs_strict_power: bool = False
    """True if the schedule has passed with power failures that lose only what ext4 or XFS can."""


class Runner(Protocol):
    @property
    def concurrency(self) -> int:
        """The most trials that it can run at once."""

    def run(self, tasks: Iterable[Trial], tick: Callable[[], object], /) -> Iterator[tuple[Trial, Outcome]]: ...


@dataclass
class RealShrinker:
    runner: Runner
    recording: Recording
    experiment: Experiment
    """The options that all trials share."""
    progress: BatchProgress = field(default_factory=BatchProgress)
    on_improvement: Callable[[Schedule], object] = lambda schedule: None
    parallel: Runner | None = None
    """Runs several trials at once."""
    jobs: int | None = None
    """How many trials run at once. By default, that follows the CPU that earlier trials have needed."""
    measured_runs: int = field(default=MEASURED_RUNS, kw_only=True)
    is_frugal: bool = field(default=False, kw_only=True)
    """True if others need the time. No trial then begins whose result could not be measured, and a measurement ends
    as soon as it has shown that a candidate is reliable."""
    runs: int = field(default=0, init=False)
    _affordable_jobs: int = field(default=1, init=False)
    _started: int = field(default=0, init=False)
    errors: list[Outcome] = field(default_factory=list, init=False)
    """The trials that could not run since the last one that could."""
    _outcomes: dict[Candidate, list[Outcome]] = field(default_factory=lambda: defaultdict(list), init=False)
    _accepted: list[Candidate] = field(default_factory=list, init=False)
    """Candidates that have failed, each smaller than the one before."""
    _measured: dict[Candidate, list[Outcome]] = field(default_factory=lambda: defaultdict(list), init=False)
    overheads_s: list[float] = field(default_factory=list, init=False)
    """How much longer than its main phase each trial took."""
    _needs_strict_power: bool = field(default=False, init=False)
    _interrupted: bool = field(default=False, init=False)
    _out_of_time: bool = field(default=False, init=False)

    @property
    def caveat(self) -> str | None:
        """The reason why some candidates were not tried, if there is one."""
        if self.cannot_run:
            return f"trials could not run: {self.errors[-1].error}".rstrip(".")
        return INTERRUPTED if self._interrupted else OUT_OF_TIME if self._out_of_time else None

    @property
    def cannot_run(self) -> bool:
        return len(self.errors) >= MAX_CONSECUTIVE_ERRORS

    def shrink(self) -> Shrunk | None:
        """Returns the best result that time allows, or None if no candidate showed the failure."""
        try:
            self._search()
        except KeyboardInterrupt:
            self._interrupted = True
        return self._result()

    def _search(self) -> None:
        if self._reproduce():
            self._guess()
            self._remove_faults()
            self._relax_power()
            self._remove_settings()
            for _ in range(SHORTENING_PASSES):
                self._shorten()
            self._measure()

    def _reproduce(self) -> bool:
        self.progress.begin("reproducing")
        # A subset that passes means nothing until the failure is known to recur, so the whole run comes first.
        whole = whole_run(self.recording)
        candidates = [whole, *(each for each in guesses(self.recording) if each != whole)] * GUESS_ROUNDS
        found = self._first_failure(candidates)
        if found is not None:
            self._accept(found)
            self._out_of_time = False  # what was skipped so far no longer matters
        return found is not None

    @property
    def _whole_runs(self) -> list[Candidate]:
        whole = whole_run(self.recording)
        return [whole, replace(whole, by_name=True)]

    @property
    def attempts(self) -> str:
        """Says what was tried, if no trial showed the failure."""
        outcomes = [outcome for each in self._whole_runs for outcome in self._outcomes[each]]
        whole = sum(outcome.verdict is not Verdict.UNKNOWN for outcome in outcomes)
        parts = sum(map(len, self._outcomes.values())) - len(outcomes)
        if outcomes and not whole:
            return f"the whole schedule was inconclusive in {plural(len(outcomes), 'run')} ({outcomes[-1].text})"
        if whole:
            others = f", or in {plural(parts, 'run')} of parts of it" if parts else ""
            return f"its failure did not recur in {plural(whole, 'run')} of the whole schedule{others}"
        if parts:
            return f"the whole schedule was never run, and {plural(parts, 'run')} of parts of it did not fail alike"
        return "no trial was completed"

    def _guess(self) -> None:
        """Tries the likeliest few faults, which saves most of the long trials of delta debugging."""
        self.progress.begin("reducing faults")
        untried = [each for each in guesses(self.recording) if not self._outcomes[each]]
        smaller = [each for each in untried if each.pinned or len(each.faults) * each.repeats < len(self._best.faults)]
        if found := self._first_failure(smaller):
            self._accept(found)

    def _relax_power(self) -> None:
        """Finds out whether a failure needs power failures that lose more than Linux's file systems can."""
        if not schedule_of(self._best, self.recording).script.has_strict_power:
            return
        relaxed = replace(self._best, relaxed=True)
        if self._first_failure([relaxed] * MAX_ATTEMPTS, reserve=1):
            self._accept(relaxed)
        else:
            passes = sum(each.verdict is not Verdict.UNKNOWN for each in self._outcomes[relaxed])
            self._needs_strict_power = passes >= CONFIRMATIONS

    def _remove_settings(self) -> None:
        self.progress.begin("reducing settings")

        def first_failing(subsets: Iterable[Sequence[Setting]]) -> int | None:
            for index, kept in enumerate(subsets):
                candidate = replace(self._best, removed=frozenset(self.recording.settings) - frozenset(kept))
                if self._always_fails(candidate, reserve=1):
                    self._accept(candidate)
                    return index
            return None

        remaining = [each for each in self.recording.settings if each not in self._best.removed]
        minimize(remaining, lambda _, subsets: first_failing(subsets))

    def _remove_faults(self) -> None:
        self.progress.begin("reducing faults")
        # The first half is removed first, so the likeliest faults go last.
        faults = [position for position in self.recording.suspects() if position in self._best.faults]
        minimize(faults[::-1], lambda _, subsets: self._first_failing(list(subsets)))

    def _first_failing(self, subsets: Sequence[Sequence[int]]) -> int | None:
        """Gives each subset one trial before any gets a second. A failure that was hard to get earns more of them."""
        best = self._best
        for attempt in range(min(MAX_ATTEMPTS, len(self._outcomes[best]) + 1)):
            gap_s = best.gap_s if attempt else min(best.gap_s, WIDE_GAP_S)
            candidates = [replace(best, faults=frozenset(subset), gap_s=gap_s) for subset in subsets]
            complete = [each for each in candidates if each.faults == self.recording.with_outages(each.faults)]
            due = [candidate for candidate in complete if len(self._outcomes[candidate]) <= attempt]
            if found := self._first_failure(due, reserve=1):
                self._accept(found)
                return candidates.index(found)
        return None

    def _shorten(self) -> None:
        """Reserves time for two measurements, since a shorter candidate may turn out to be unreliable."""
        self.progress.begin("reducing time")
        rejected: list[Candidate] = []
        options = shorter(self._best, self.recording)
        while (candidate := next(options, None)) is not None:
            if any(map(candidate.is_within, rejected)):
                continue
            if self._always_fails(candidate, reserve=2):
                self._accept(candidate)
                options = shorter(candidate, self.recording)
            else:
                rejected.append(candidate)

    def _measure(self) -> None:
        finalists = list(dict.fromkeys(self._finalists()))[:MAX_MEASUREMENTS]
        for candidate, fallback in zip_longest(finalists, finalists[1:]):
            if self._measured and not self._has_time(self._measurement_s(candidate)):
                break
            self._measure_one(candidate, fallback)
            if self._is_reliable(candidate):
                return
        self._measure_one(self._chosen())

    def _measure_one(self, candidate: Candidate, fallback: Candidate | None = None) -> None:
        """Completes a measurement, unless the candidate proves unreliable while there is time for the fallback."""
        self.progress.begin("measuring")
        remaining = self.measured_runs - self._rate(candidate).runs
        while remaining > 0 and not (self.is_frugal and self._is_reliable(candidate)):
            batch = [candidate] * min(remaining, self._jobs)
            remaining -= len(batch)
            for _, outcome in self._run(batch):
                if outcome is not None:
                    self._measured[candidate].append(outcome)
            rate = self._rate(candidate)
            if fallback and rate.runs - rate.failed > MAX_MISSES and self._has_time(self._measurement_s(fallback)):
                return

    def _finalists(self) -> Iterator[Candidate]:
        """Yields the best candidate, and then ever larger ones that may fail more often."""
        same_faults = [each for each in self._accepted if each.faults == self._best.faults]
        yield self._best
        yield repeated(self._best, self.recording)
        yield same_faults[0]
        yield with_ample_time(same_faults[0], self.recording)
        yield from (repeated(self._best, self.recording, REPEATS**power) for power in (2, 3))
        yield from reversed(self._accepted)

    def _result(self) -> Shrunk | None:
        if not self._accepted:
            return None
        best = self._chosen()
        example = next(outcome for outcome in reversed(self._outcomes[best]) if outcome.reproduced)
        rate = self._rate(best)
        # A schedule that seldom fails may have passed by chance.
        needs_strict_power = self._needs_strict_power and 2 * rate.failed > rate.runs
        return Shrunk(schedule_of(best, self.recording), rate, example, needs_strict_power)

    def _chosen(self) -> Candidate:
        """Returns the smallest candidate that is reliable, or else the one that failed most often."""
        enough = self.measured_runs - MAX_MISSES
        candidates = [self._best, *self._measured]
        return max(candidates, key=lambda each: enough if self._is_reliable(each) else self._rate(each).failed)

    def _is_reliable(self, candidate: Candidate) -> bool:
        rate = self._rate(candidate)
        always_fails = self.is_frugal and rate.failed == rate.runs >= CONFIRMATIONS
        return always_fails or rate.failed >= self.measured_runs - MAX_MISSES

    def _rate(self, candidate: Candidate) -> Rate:
        outcomes = self._measured.get(candidate, [])
        unknown = sum(outcome.verdict is Verdict.UNKNOWN for outcome in outcomes)
        return Rate(sum(outcome.reproduced for outcome in outcomes), len(outcomes), unknown)

    @property
    def _best(self) -> Candidate:
        return self._accepted[-1]

    def _accept(self, candidate: Candidate) -> None:
        self._accepted.append(candidate)
        schedule = schedule_of(candidate, self.recording)
        self.progress.status = lambda: [f"smallest so far: {schedule}"]
        self.on_improvement(schedule)

    def _first_failure(self, candidates: Sequence[Candidate], *, reserve: int = 0) -> Candidate | None:
        outcomes = self._run(candidates, reserve)
        return next((candidate for candidate, outcome in outcomes if outcome and outcome.reproduced), None)

    def _always_fails(self, candidate: Candidate, *, reserve: int) -> bool:
        return all(outcome and outcome.reproduced for _, outcome in self._run([candidate] * CONFIRMATIONS, reserve))

    def _run(self, candidates: Sequence[Candidate], reserve: int = 0) -> Iterator[tuple[Candidate, Outcome | None]]:
        """Runs the trials that leave time for `reserve` measurements, in batches, for as long as the caller iterates.

        The outcome is None if the trial was skipped, cancelled or interrupted, or could not start."""
        while candidates:
            batch, candidates = candidates[: self._jobs], candidates[self._jobs :]
            self._interrupted |= self.progress.interrupted()
            can_run = not self._interrupted and not self.cannot_run
            fitting = [each for each in batch if can_run and self._has_time(self._needed_s(each, reserve))]
            yield from zip(fitting, self._run_batch(fitting), strict=True)
            yield from ((each, None) for each in batch if each not in fitting)

    def _run_batch(self, candidates: Sequence[Candidate]) -> list[Outcome | None]:
        trials = [
            Trial(self.experiment, number, schedule_of(candidate, self.recording))
            for number, candidate in enumerate(candidates, start=self._started + 1)
        ]
        self._started += len(trials)
        runner = self.parallel if self.parallel is not None and len(trials) > 1 else self.runner
        meter, began_s = CpuMeter(), self.progress.now_s()
        outcomes: dict[int, Outcome | None] = {}
        for trial, outcome in runner.run(trials, self.progress.refresh):
            outcomes[trial.number] = outcome if self._record(trial, outcome, began_s) else None
        if trials:
            self._affordable_jobs = affordable_jobs(meter.read(), len(trials), searching=True)
        ordered = [outcomes.get(trial.number) for trial in trials]
        for candidate, completed in zip(candidates, ordered, strict=True):
            if completed is not None:
                self._outcomes[candidate].append(completed)
        return ordered

    def _record(self, trial: Trial, outcome: Outcome, began_s: float) -> bool:
        """Reports a trial, and returns whether it was completed."""
        if outcome.interrupted:
            self._interrupted = True
            return False
        self.runs += 1
        self.progress.echo(f"{trial}: {outcome}")
        if outcome.error is not None:
            self.errors.append(outcome)
            return False
        self.errors.clear()
        self.overheads_s.append(max(0.0, self.progress.now_s() - began_s - trial.schedule.time_limit_s))
        return True

    @property
    def _jobs(self) -> int:
        return 1 if self.parallel is None else min(self.jobs or self._affordable_jobs, self.parallel.concurrency)

    def _needed_s(self, candidate: Candidate, reserve: int) -> float:
        if self._accepted:
            return self._cost_s(candidate) + reserve * self._measurement_s(self._best)
        return self._cost_s(candidate) * (2 if self.is_frugal and self._started else 1)

    def _measurement_s(self, candidate: Candidate) -> float:
        runs = CONFIRMATIONS if self.is_frugal else self.measured_runs
        return ceil(runs / self._jobs) * self._cost_s(candidate)

    def _cost_s(self, candidate: Candidate) -> float:
        return self._length_s(candidate) + fmean(self.overheads_s or [0.0])

    def _length_s(self, candidate: Candidate) -> float:
        return schedule_of(candidate, self.recording).time_limit_s

    def _has_time(self, seconds: float) -> bool:
        enough = seconds <= self.progress.time_left_s()
        self._out_of_time |= not enough
        return enough
