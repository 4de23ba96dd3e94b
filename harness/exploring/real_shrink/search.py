"""Searches for the smallest schedule that still fails on real nodes, and measures how often it does.

    try guesses -> remove faults -> shorten -> measure on fresh runs -> remove settings

One failure proves that a candidate can fail, but one pass proves little, so candidates get several trials. The search
selects lucky candidates, so its own trials never count towards the rate. If the measured rate is low, the last step
probably went too far, and a longer candidate is measured instead.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import KW_ONLY, dataclass, field, replace
from itertools import zip_longest
from math import ceil
from pathlib import Path
from statistics import fmean
from typing import Final, NamedTuple

from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.shrinking import minimize
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.execution.batch.progress import BatchProgress
from raftstorm.harness.exploring.real_search.trials import RealTrials
from raftstorm.harness.exploring.real_search.worker import RealTrial
from raftstorm.harness.exploring.real_shrink.candidate import (
    FaultSelection,
    Schedule,
    TimelineCandidates,
    schedule_of,
    whole_run,
)
from raftstorm.harness.exploring.real_shrink.episode_search import EpisodeCandidates
from raftstorm.harness.exploring.real_shrink.recording import Recording
from raftstorm.harness.exploring.real_shrink.settings import Setting, options_without
from raftstorm.harness.exploring.real_shrink.trials import Target, Trial

MAX_ATTEMPTS: Final = 4
"""The most trials that a subset of the faults gets."""
CONFIRMATIONS: Final = 2
"""A shorter candidate must fail this many times in a row. A few seconds are not worth a less reliable test."""
RELIABLE_SHARE: Final = 0.75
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
    example: Trial
    """A trial of the schedule that showed the failure."""
    trials: Sequence[Trial]
    """All trials of the schedule."""
    needs_strict_power: bool
    """True if the schedule has passed with power failures that lose only what ext4 or XFS can."""


@dataclass
class RealShrinker:
    """Runs variants of `template`, and stores those that do not pass in `folder`."""

    runner: RealTrials
    template: RealTrial
    folder: Path
    recording: Recording
    target: Target
    progress: BatchProgress
    _: KW_ONLY
    trial_s: float = 25.0
    """The first guesses repeat their episodes for about this long."""
    short_enough_s: float = 0.0
    """No trials are spent on shortening a candidate of this length."""
    measured_runs: int = 5
    overheads_s: list[float] = field(default_factory=list)
    """How much longer than its main phase each trial took."""

    def __post_init__(self) -> None:
        recording = self.recording
        self.trials: list[Trial] = []
        self.errors: list[str] = []
        """Why the trials since the last one that could run could not."""
        self._candidates = (
            EpisodeCandidates(recording, self.trial_s) if recording.episodes else TimelineCandidates(recording)
        )
        self._trials_of: dict[FaultSelection, list[Trial]] = defaultdict(list)
        self._measured: dict[FaultSelection, list[Trial]] = defaultdict(list)
        self._accepted: list[FaultSelection] = []
        """Candidates that have failed, each smaller than the one before."""
        self._needs_strict_power = self._interrupted = self._out_of_time = False

    @property
    def caveat(self) -> str | None:
        """The reason why some candidates were not tried, if there is one."""
        if len(self.errors) >= MAX_CONSECUTIVE_ERRORS:
            return f"trials could not run: {self.errors[-1]}".rstrip(".")
        if self._interrupted:
            return INTERRUPTED
        return OUT_OF_TIME if self._out_of_time else None

    @property
    def attempts(self) -> str:
        """Says what was tried, if no trial showed the failure."""
        whole = whole_run(self.recording)
        outcomes = [trial.outcome for each in (whole, replace(whole, by_name=True)) for trial in self._trials_of[each]]
        conclusive = sum(outcome.verdict is not Verdict.UNKNOWN for outcome in outcomes)
        parts = sum(map(len, self._trials_of.values())) - len(outcomes)
        if outcomes and not conclusive:
            reason = next(iter(outcomes[-1].reasons), "")
            return f"the whole schedule was inconclusive in {plural(len(outcomes), 'run')} ({reason})"
        if conclusive:
            others = f", or in {plural(parts, 'run')} of parts of it" if parts else ""
            return f"its failure did not recur in {plural(conclusive, 'run')} of the whole schedule{others}"
        if parts:
            return f"the whole schedule was never run, and {plural(parts, 'run')} of parts of it did not fail alike"
        return "no trial was completed"

    def shrink(self) -> Shrunk | None:
        """Returns the best result that time allows, or None if no candidate showed the failure."""
        try:
            if self._reproduce():
                self._remove_faults()
                self._relax_power()
                self._shorten()
                self._measure()
                self._remove_settings()
        except KeyboardInterrupt:
            self._interrupted = True
            self.runner.stop(abort=True)
        if not self._accepted:
            return None
        best = self._chosen()
        rate, example = self._rate(best), next(each for each in reversed(self._trials_of[best]) if each.reproductions)
        # A schedule that seldom fails may have passed by chance.
        needs_strict_power = self._needs_strict_power and 2 * rate.failed > rate.runs
        return Shrunk(example.schedule, rate, example, self._trials_of[best], needs_strict_power)

    def _reproduce(self) -> bool:
        self.progress.begin("reproducing")
        guesses = [*self._candidates.guesses()]
        if not self._accept_first_failure(guesses):
            return False
        self._out_of_time = False  # what was skipped so far no longer matters
        self.progress.begin("reducing faults")
        if self._best == whole_run(self.recording):  # a good guess saves most of the long trials of delta debugging
            untried = [each for each in dict.fromkeys(guesses) if not self._trials_of[each]]
            self._accept_first_failure([each for each in untried if each.pinned or self._has_fewer_faults(each)])
        return True

    def _has_fewer_faults(self, candidate: FaultSelection) -> bool:
        return len(self._schedule(candidate).script.faults) < len(self._schedule(self._best).script.faults)

    def _remove_faults(self) -> None:
        def first_failing(subsets: Sequence[Sequence[int]]) -> int | None:
            """Gives each subset one trial before any gets a second. A failure that was hard to get earns more."""
            best = self._best
            for attempt in range(min(MAX_ATTEMPTS, len(self._trials_of[best]) + 1)):
                candidates = [self._candidates.with_only(best, subset, attempt) for subset in subsets]
                due = [each for each in candidates if each and len(self._trials_of[each]) <= attempt]
                if self._accept_first_failure(due, reserve=1):
                    return candidates.index(self._best)
            return None

        # The first half is removed first, so the likeliest parts go last.
        minimize(self._candidates.parts(self._best)[::-1], lambda _, subsets: first_failing([*subsets]))

    def _relax_power(self) -> None:
        """Finds out whether a failure needs power failures that lose more than Linux's file systems can."""
        relaxed = replace(self._best, relaxed=True)
        is_strict = self._schedule(self._best).script.has_strict_power
        if is_strict and not self._accept_first_failure([relaxed] * MAX_ATTEMPTS, reserve=1):
            passes = sum(each.outcome.verdict is not Verdict.UNKNOWN for each in self._trials_of[relaxed])
            self._needs_strict_power = passes >= CONFIRMATIONS

    def _shorten(self) -> None:
        """Reserves time for two measurements, since a shorter candidate may turn out to be unreliable."""
        self.progress.begin("reducing time")
        while self._schedule(self._best).time_limit_s > self.short_enough_s:
            untried = (each for each in self._candidates.shorter(self._best) if not self._trials_of[each])
            if not any(self._accept_if_it_always_fails(each, reserve=2) for each in untried):
                return

    def _measure(self) -> None:
        finalists = [*dict.fromkeys([self._best, *self._candidates.more_reliable(self._accepted)])][:MAX_MEASUREMENTS]
        for candidate, fallback in zip_longest(finalists, finalists[1:]):
            if self._measured and not self._has_time(self._measurement_s(candidate)):
                break
            self._measure_one(candidate, fallback)
            if self._is_reliable(candidate):
                return
        self._measure_one(self._chosen())

    def _measure_one(self, candidate: FaultSelection, fallback: FaultSelection | None = None) -> None:
        """Completes a measurement, unless the candidate proves unreliable while there is time for the fallback."""
        self.progress.begin("measuring")
        for batch in self._run([candidate] * (self.measured_runs - self._rate(candidate).runs)):
            self._measured[candidate] += [trial for _, trial in batch]
            rate = self._rate(candidate)
            is_hopeless = rate.runs - rate.failed > (1 - RELIABLE_SHARE) * self.measured_runs
            if is_hopeless and fallback and self._has_time(self._measurement_s(fallback)):
                return

    def _remove_settings(self) -> None:
        """Settings get only the time that is left, and stay unless the test is still reliable without them."""

        def first_failing(subsets: Iterable[Sequence[Setting]]) -> int | None:
            for index, kept in enumerate(subsets):
                candidate = replace(self._best, removed=frozenset(self.recording.settings) - frozenset(kept))
                if self._accept_if_it_always_fails(candidate, reserve=1):
                    return index
            return None

        if self._is_reliable(reliable := self._chosen()):
            self.progress.begin("reducing settings")
            self._accept(reliable)
            remaining = [each for each in self.recording.settings if each not in reliable.removed]
            minimize(remaining, lambda _, subsets: first_failing(subsets))
            self._measure_one(self._best)

    def _chosen(self) -> FaultSelection:
        """Returns the smallest candidate that is reliable, or else the one that failed most often."""
        candidates = [self._best, *self._measured]
        if reliable := [*filter(self._is_reliable, candidates)]:
            return reliable[0]
        chosen = max(candidates, key=lambda each: self._rate(each).failed)
        # Fewer repetitions were a step too far.
        longer = [each for each in self._accepted if replace(each, repeats=chosen.repeats) == chosen]
        return max([chosen, *longer], key=lambda each: each.repeats)

    def _is_reliable(self, candidate: FaultSelection) -> bool:
        return self._rate(candidate).failed >= RELIABLE_SHARE * self.measured_runs

    def _rate(self, candidate: FaultSelection) -> Rate:
        trials = self._measured.get(candidate, [])
        unknown = sum(each.outcome.verdict is Verdict.UNKNOWN and not each.reproductions for each in trials)
        return Rate(sum(bool(each.reproductions) for each in trials), len(trials), unknown)

    @property
    def _best(self) -> FaultSelection:
        return self._accepted[-1]

    def _schedule(self, candidate: FaultSelection) -> Schedule:
        return schedule_of(candidate, self.recording)

    def _accept(self, candidate: FaultSelection) -> None:
        self._accepted.append(candidate)
        self.progress.status = lambda: [*self.runner.status(), f"smallest so far: {self._schedule(candidate)}"]

    def _accept_first_failure(self, candidates: Sequence[FaultSelection], *, reserve: int = 0) -> bool:
        """Accepts a candidate from the first batch with a failure, and returns whether there was one.

        It prefers fewer episodes, and then a trial without other failures, which could not be told apart."""
        for batch in self._run(candidates, reserve):
            failing = [(candidate, trial) for candidate, trial in batch if trial.reproductions]
            if failing:
                costs = [(len(candidate.episodes), bool(trial.other_failures)) for candidate, trial in failing]
                best, _ = failing[costs.index(min(costs))]
                self._accept(best)
                return True
        return False

    def _accept_if_it_always_fails(self, candidate: FaultSelection, *, reserve: int) -> bool:
        failures = 0
        for batch in self._run([candidate] * CONFIRMATIONS, reserve):
            if not all(trial.reproductions for _, trial in batch):
                return False
            failures += len(batch)
        if failures == CONFIRMATIONS:
            self._accept(candidate)
        return failures == CONFIRMATIONS

    def _run(
        self, candidates: Sequence[FaultSelection], reserve: int = 0
    ) -> Iterator[list[tuple[FaultSelection, Trial]]]:
        """Runs the trials that leave time for `reserve` measurements, in batches, while the caller iterates."""
        while candidates:
            self._interrupted |= self.progress.interrupted()
            if self._interrupted or len(self.errors) >= MAX_CONSECUTIVE_ERRORS:
                return
            reserved_s = reserve * self._measurement_s(self._best) if reserve else 0.0
            fitting = [each for each in candidates if self._has_time(self._cost_s(each) + reserved_s)]
            batch, candidates = fitting[: self.runner.jobs], fitting[self.runner.jobs :]
            yield self._run_batch(dict(enumerate(batch, start=len(self.trials) + 1)))

    def _run_batch(self, candidates: dict[int, FaultSelection]) -> list[tuple[FaultSelection, Trial]]:
        """Returns the trials that could run, in their order."""
        began_s, earlier, completed = self.progress.now_s(), len(self.trials), {}
        runs = [self._run_of(number, self._schedule(candidate)) for number, candidate in candidates.items()]
        for run, outcome in self.runner.run(runs, self.progress.refresh):
            candidate, path = candidates[run.number], self._path_of(run.number)
            trial = Trial(run.number, self._schedule(candidate), path, outcome, self.target.reproductions(outcome))
            self.trials.append(trial)
            self.progress.echo(str(trial))
            self.errors = [] if outcome.error is None else [*self.errors, outcome.error]
            if outcome.error is None:
                completed[trial.number] = candidate, trial
                self._trials_of[candidate].append(trial)
                self.overheads_s.append(max(0.0, self.progress.now_s() - began_s - trial.schedule.time_limit_s))
        self._interrupted |= len(self.trials) < earlier + len(runs)
        return [completed[number] for number in sorted(completed)]

    def _run_of(self, number: int, schedule: Schedule) -> RealTrial:
        template = self.template
        options = {**template.options, **options_without(template.experiment, schedule.removed)}
        run = replace(template, options=options, choices=template.choices | schedule.options, script=schedule.script)
        return replace(run, number=number, path=self._path_of(number))

    def _path_of(self, number: int) -> Path:
        return self.folder / f"trial-{number}"

    def _measurement_s(self, candidate: FaultSelection) -> float:
        return ceil(self.measured_runs / self.runner.jobs) * self._cost_s(candidate)

    def _cost_s(self, candidate: FaultSelection) -> float:
        return self._schedule(candidate).time_limit_s + fmean(self.overheads_s or [0.0])

    def _has_time(self, seconds: float) -> bool:
        enough = seconds <= self.progress.time_left_s()
        self._out_of_time |= not enough
        return enough
