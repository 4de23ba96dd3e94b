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
from statistics import fmean
from typing import Final, NamedTuple

from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.shrinking import minimize
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.execution.batch.progress import BatchProgress
from raftstorm.harness.execution.batch.runner import BatchRunner
from raftstorm.harness.exploring.real_shrink.candidate import (
    WIDE_GAP_S,
    Candidate,
    Schedule,
    guesses,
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
MAX_MEASUREMENTS: Final = 3
MAX_CONSECUTIVE_ERRORS: Final = 2

INTERRUPTED: Final = "the search was interrupted"
OUT_OF_TIME: Final = "the time limit (--minutes) left no room for some trials"


class Rate(NamedTuple):
    """How many fresh runs showed the failure. The inconclusive ones are among those that did not."""

    failed: int = 0
    runs: int = 0
    inconclusive: int = 0

    @property
    def is_reliable(self) -> bool:
        return 2 * self.failed > self.runs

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


@dataclass
class RealShrinker:
    runner: BatchRunner[Trial, Outcome]
    recording: Recording
    experiment: Experiment
    """The options that all trials share."""
    progress: BatchProgress = field(default_factory=BatchProgress)
    on_improvement: Callable[[Schedule], object] = lambda schedule: None
    runs: int = field(default=0, init=False)
    errors: list[Outcome] = field(default_factory=list, init=False)
    """The trials that could not run since the last one that could."""
    _outcomes: dict[Candidate, list[Outcome]] = field(default_factory=lambda: defaultdict(list), init=False)
    _accepted: list[Candidate] = field(default_factory=list, init=False)
    """Candidates that have failed, each smaller than the one before."""
    _measured: dict[Candidate, list[Outcome]] = field(default_factory=lambda: defaultdict(list), init=False)
    _overheads_s: list[float] = field(default_factory=list, init=False)
    """How much longer than its main phase each trial took."""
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
            if self._reproduce():
                self._guess()
                self._remove_faults()
                self._remove_settings()
                for _ in range(SHORTENING_PASSES):
                    self._shorten()
                self._measure()
        except KeyboardInterrupt:
            self._interrupted = True
        return self._result()

    def _reproduce(self) -> bool:
        self.progress.begin("reproducing")
        # A subset that passes means nothing until the failure is known to recur, so the whole run comes first.
        whole = self._whole_runs
        candidates = [*whole, *(each for each in guesses(self.recording) if each not in whole)] * GUESS_ROUNDS
        found = next((candidate for candidate in candidates if self._fails(candidate)), None)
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
        whole = sum(len(self._outcomes[each]) for each in self._whole_runs)
        parts = sum(map(len, self._outcomes.values())) - whole
        if whole:
            others = f", or in {plural(parts, 'run')} of parts of it" if parts else ""
            return f"its failure did not recur in {plural(whole, 'run')} of the whole schedule{others}"
        if parts:
            return f"the whole schedule was never run, and {plural(parts, 'run')} of parts of it did not fail alike"
        return "no trial was completed"

    def _guess(self) -> None:
        """Tries the likeliest few faults, which saves most of the long trials of delta debugging."""
        self.progress.begin("reducing faults")
        for candidate in guesses(self.recording):
            if candidate.faults < self._best.faults and not self._outcomes[candidate] and self._fails(candidate):
                self._accept(candidate)
                return

    def _remove_settings(self) -> None:
        self.progress.begin("reducing settings")

        def first_failing(subsets: Iterable[Sequence[Setting]]) -> int | None:
            for index, kept in enumerate(subsets):
                candidate = replace(self._best, removed=frozenset(self.recording.settings) - frozenset(kept))
                if all(self._fails(candidate, reserve=1) for _ in range(CONFIRMATIONS)):
                    self._accept(candidate)
                    return index
            return None

        minimize(self.recording.settings, lambda _, subsets: first_failing(subsets))

    def _remove_faults(self) -> None:
        self.progress.begin("reducing faults")
        # The first half is removed first, so the likeliest faults go last.
        faults = [position for position in self.recording.suspects() if position in self._best.faults]
        minimize(faults[::-1], lambda _, subsets: self._first_failing(list(subsets)))

    def _first_failing(self, subsets: Sequence[Sequence[int]]) -> int | None:
        """Gives each subset one trial before any gets a second. A failure that was hard to get earns more of them."""
        best = self._best
        for attempt in range(min(MAX_ATTEMPTS, len(self._outcomes[best]) + 1)):
            for index, subset in enumerate(subsets):
                gap_s = best.gap_s if attempt else min(best.gap_s, WIDE_GAP_S)
                candidate = replace(best, faults=frozenset(subset), gap_s=gap_s)
                if len(self._outcomes[candidate]) <= attempt and self._fails(candidate, reserve=1):
                    self._accept(candidate)
                    return index
        return None

    def _shorten(self) -> None:
        """Reserves time for two measurements, since a shorter candidate may turn out to be unreliable."""
        self.progress.begin("reducing time")
        rejected: list[Candidate] = []
        options = shorter(self._best, self.recording)
        while (candidate := next(options, None)) is not None:
            if any(map(candidate.is_within, rejected)):
                continue
            if all(self._fails(candidate, reserve=2) for _ in range(CONFIRMATIONS)):
                self._accept(candidate)
                options = shorter(candidate, self.recording)
            else:
                rejected.append(candidate)

    def _measure(self) -> None:
        self.progress.begin("measuring")
        for number, candidate in enumerate(list(dict.fromkeys(self._finalists()))[:MAX_MEASUREMENTS]):
            if number and not self._has_time(MEASURED_RUNS * self._cost_s(candidate)):
                return
            for _ in range(MEASURED_RUNS):
                if (outcome := self._run(candidate)) is not None:
                    self._measured[candidate].append(outcome)
            if self._rate(candidate).is_reliable:
                return

    def _finalists(self) -> Iterator[Candidate]:
        """Yields the best candidate, and then ever larger ones that may fail more often."""
        same_faults = [each for each in self._accepted if each.faults == self._best.faults]
        yield self._best
        yield same_faults[0]
        yield with_ample_time(same_faults[0], self.recording)
        yield from reversed(self._accepted)

    def _result(self) -> Shrunk | None:
        if not self._accepted:
            return None

        def score(candidate: Candidate) -> int:
            return self._rate(candidate).failed

        # Of equally good candidates, the first is the smallest.
        best = max([self._best, *self._measured], key=score)
        example = next(outcome for outcome in reversed(self._outcomes[best]) if outcome.reproduced)
        return Shrunk(schedule_of(best, self.recording), self._rate(best), example)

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

    def _fails(self, candidate: Candidate, *, reserve: int = 0) -> bool:
        """Runs a trial, if that leaves time for `reserve` measurements of the best candidate."""
        outcome = self._run(candidate, reserve * MEASURED_RUNS * self._cost_s(self._best) if reserve else 0.0)
        return outcome is not None and outcome.reproduced

    def _run(self, candidate: Candidate, reserved_s: float = 0.0) -> Outcome | None:
        """Returns None if the trial was skipped or interrupted, or could not start."""
        self._interrupted |= self.progress.interrupted()
        if self._interrupted or self.cannot_run or not self._has_time(self._cost_s(candidate) + reserved_s):
            return None
        schedule, began_s = schedule_of(candidate, self.recording), self.progress.now_s()
        ((trial, outcome),) = self.runner.run([Trial(self.experiment, self.runs + 1, schedule)], self.progress.refresh)
        if outcome.interrupted:
            self._interrupted = True
            return None
        self.runs += 1
        self.progress.echo(f"{trial}: {outcome}")
        if outcome.error is not None:
            self.errors.append(outcome)
            return None
        self.errors.clear()
        self._overheads_s.append(max(0.0, self.progress.now_s() - began_s - schedule.time_limit_s))
        self._outcomes[candidate].append(outcome)
        return outcome

    def _cost_s(self, candidate: Candidate) -> float:
        return schedule_of(candidate, self.recording).time_limit_s + fmean(self._overheads_s or [0.0])

    def _has_time(self, seconds: float) -> bool:
        enough = seconds <= self.progress.time_left_s()
        self._out_of_time |= not enough
        return enough
