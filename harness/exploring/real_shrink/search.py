"""Searches for the smallest schedule that still fails on real nodes, and measures how often it does.

    try guesses -> remove faults -> shorten -> measure on fresh runs -> remove settings

Each step proposes candidates (candidate.py), runs trials of them, and *accepts* one that fails as the smallest so far.
One failure proves that a candidate can fail, but one pass proves little, so candidates get several trials.

This favours candidates that were lucky, so the failure rate is *measured* in separate trials at the end. If the rate is
low, the last step probably went too far, and a longer candidate is measured instead. The earlier steps reserve time
for one or two such measurements.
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
from raftstorm.harness.exploring.real_shrink.trials import FinishedTrial, Target
from raftstorm.harness.exploring.trial import Outcome

MAX_ATTEMPTS: Final = 4
"""The most trials that a subset of the faults gets."""
CONFIRMATIONS: Final = 2
"""A shorter candidate must fail this many times in a row. A few seconds are not worth a less reliable test."""
RELIABLE_SHARE: Final = 0.75
"""A candidate is reliable if it fails in this share of its measured runs."""
MAX_MEASUREMENTS: Final = 6
"""The most candidates that are measured."""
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
    """The result of shrinking."""

    schedule: Schedule
    rate: Rate
    example: FinishedTrial
    """A trial of the schedule that showed the failure."""
    trials: Sequence[FinishedTrial]
    """All trials of the schedule."""
    needs_strict_power: bool
    """True if the schedule has passed with power failures that lose only what ext4 or XFS can."""


class _Result(NamedTuple):
    candidate: FaultSelection
    trial: FinishedTrial

    def complexity(self) -> tuple[int, bool]:
        """Fewer episodes are simpler, and then a trial without other failures, which would blur the result."""
        return len(self.candidate.episodes), bool(self.trial.other_failures)


def _conclusive(trials: Iterable[FinishedTrial]) -> list[FinishedTrial]:
    return [trial for trial in trials if trial.outcome.verdict is not Verdict.UNKNOWN]


@dataclass
class RealShrinker:
    """Shrinks one `recording`. Each trial is `template` with another schedule, and is kept in `folder` if it fails."""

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
        self.trials: list[FinishedTrial] = []
        """All trials, including any that could not run."""
        self.errors: list[str] = []
        """The errors of the latest trials, if they could not run. One that does run clears them."""
        self._candidates = (
            EpisodeCandidates(recording, self.trial_s) if recording.episodes else TimelineCandidates(recording)
        )
        self._trials_of: dict[FaultSelection, list[FinishedTrial]] = defaultdict(list)
        self._measurement_trials: dict[FaultSelection, list[FinishedTrial]] = defaultdict(list)
        """The subset of `_trials_of` that was run in order to measure a candidate's failure rate."""
        self._accepted: list[FaultSelection] = []
        """Candidates that have failed, each smaller than the one before."""
        self._passed_without_strict_power = False
        self._interrupted = False
        self._out_of_time = False
        """True once `_request_time` has refused a trial or a measurement, which gives the result a caveat."""

    @property
    def _smallest(self) -> FaultSelection:
        """The smallest candidate that has failed. If it proves unreliable, `_final_choice` may be a larger one."""
        return self._accepted[-1]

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
        whole_trials = self._trials_of[whole] + self._trials_of[replace(whole, by_name=True)]
        part_runs = sum(map(len, self._trials_of.values())) - len(whole_trials)
        if conclusive := _conclusive(whole_trials):
            parts = f", or in {plural(part_runs, 'run')} of parts of it" if part_runs else ""
            return f"its failure did not recur in {plural(len(conclusive), 'run')} of the whole schedule{parts}"
        if whole_trials:
            reason = next(iter(whole_trials[-1].outcome.reasons), "")
            return f"the whole schedule was inconclusive in {plural(len(whole_trials), 'run')} ({reason})"
        if part_runs:
            return f"the whole schedule was never run, and {plural(part_runs, 'run')} of parts of it did not fail alike"
        return "no trial was completed"

    def shrink(self) -> Shrunk | None:
        """Returns the best result that time allows, or None if no candidate showed the failure."""
        try:
            if self._reproduce():
                self._remove_faults()
                self._relax_power()
                self._shorten()
                self._measure_until_reliable()
                self._remove_settings()
        except KeyboardInterrupt:
            self._interrupted = True
            self.runner.stop(abort=True)
        if not self._accepted:
            return None
        candidate = self._final_choice()
        rate = self._rate(candidate)
        trials = self._trials_of[candidate]
        example = next(trial for trial in reversed(trials) if trial.reproductions)
        # A schedule that seldom fails may have passed with the milder power failures by chance.
        needs_strict_power = self._passed_without_strict_power and rate.failed > rate.runs / 2
        return Shrunk(example.schedule, rate, example, trials, needs_strict_power)

    def _reproduce(self) -> bool:
        """Tries the guesses until one fails, and returns whether one did."""
        self.progress.begin("reproducing")
        guesses = [*self._candidates.guesses()]
        if not self._accept_first_failure(guesses):
            return False
        self._out_of_time = False  # what was skipped so far no longer matters
        self.progress.begin("reducing faults")
        if self._smallest == whole_run(self.recording):  # a good guess saves most of the trials of delta debugging
            untried = [guess for guess in dict.fromkeys(guesses) if not self._trials_of[guess]]
            self._accept_first_failure([guess for guess in untried if guess.pinned or self._has_fewer_faults(guess)])
        return True

    def _has_fewer_faults(self, candidate: FaultSelection) -> bool:
        return len(self._schedule(candidate).script.faults) < len(self._schedule(self._smallest).script.faults)

    def _remove_faults(self) -> None:
        """Removes *parts*, which are faults or episodes, by delta debugging."""
        parts = self._candidates.parts(self._smallest)
        parts.reverse()  # `minimize` removes from the front first, so the likeliest causes go to the back
        minimize(parts, lambda _, subsets: self._accept_fewer_parts(list(subsets)))

    def _accept_fewer_parts(self, subsets: Sequence[Sequence[int]]) -> int | None:
        """Accepts the first of these subsets that fails, and returns its index. The subsets take turns."""
        current = self._smallest
        # The more trials the current candidate needed in order to fail, the more each subset gets.
        attempts = min(MAX_ATTEMPTS, len(self._trials_of[current]) + 1)
        for attempt in range(attempts):
            candidates = [self._candidates.with_only(current, subset, attempt) for subset in subsets]
            playable = [candidate for candidate in candidates if candidate is not None]
            due = [candidate for candidate in playable if len(self._trials_of[candidate]) <= attempt]
            if accepted := self._accept_first_failure(due, reserved_measurements=1):
                return candidates.index(accepted)
        return None

    def _relax_power(self) -> None:
        """Finds out whether a failure needs power failures that lose more than Linux's file systems can."""
        if not self._schedule(self._smallest).script.has_strict_power:
            return
        relaxed = replace(self._smallest, relaxed=True)
        if not self._accept_first_failure([relaxed] * MAX_ATTEMPTS, reserved_measurements=1):
            self._passed_without_strict_power = len(_conclusive(self._trials_of[relaxed])) >= CONFIRMATIONS

    def _shorten(self) -> None:
        self.progress.begin("reducing time")
        while self._schedule(self._smallest).time_limit_s > self.short_enough_s:
            for candidate in self._candidates.shorter(self._smallest):
                is_untried = not self._trials_of[candidate]
                # If the shortest candidate proves unreliable, a second candidate must be measured.
                if is_untried and self._accept_if_it_always_fails(candidate, reserved_measurements=2):
                    break
            else:  # no shorter candidate was accepted
                return

    def _measure_until_reliable(self) -> None:
        """Measures the smallest candidate, and then ever larger ones until one is reliable or the time is up."""
        larger = self._candidates.more_reliable(self._accepted)
        finalists = list(dict.fromkeys([self._smallest, *larger]))[:MAX_MEASUREMENTS]
        for candidate, fallback in zip_longest(finalists, finalists[1:]):
            has_measured_one = bool(self._measurement_trials)  # the first gets whatever time is left
            if has_measured_one and not self._request_time(self._measurement_s(candidate)):
                break
            self._measure(candidate, fallback)
            if self._is_reliable(candidate):
                return
        self._measure(self._final_choice())  # its measurement may have been cut short

    def _measure(self, candidate: FaultSelection, fallback: FaultSelection | None = None) -> None:
        """Completes a measurement, unless the candidate proves unreliable while there is time for the fallback."""
        self.progress.begin("measuring")
        missing_runs = self.measured_runs - self._rate(candidate).runs
        tolerated_passes = (1 - RELIABLE_SHARE) * self.measured_runs
        for batch in self._run_in_batches([candidate] * missing_runs):
            self._measurement_trials[candidate] += [result.trial for result in batch]
            rate = self._rate(candidate)
            is_unreliable = rate.runs - rate.failed > tolerated_passes
            if is_unreliable and fallback and self._request_time(self._measurement_s(fallback)):
                return

    def _remove_settings(self) -> None:
        """Removes settings from a reliable candidate in the time that is left, and measures the result."""
        chosen = self._final_choice()
        if not self._is_reliable(chosen):
            return
        self.progress.begin("reducing settings")
        self._accept(chosen)  # shrinking goes on from here, even if a smaller candidate has failed
        remaining = [setting for setting in self.recording.settings if setting not in chosen.removed]
        minimize(remaining, lambda _, subsets: self._accept_fewer_settings(subsets))
        self._measure(self._smallest)

    def _accept_fewer_settings(self, subsets: Iterable[Sequence[Setting]]) -> int | None:
        """Accepts the first of these subsets of the settings that still fails, and returns its index."""
        for index, kept in enumerate(subsets):
            candidate = replace(self._smallest, removed=frozenset(self.recording.settings) - frozenset(kept))
            if self._accept_if_it_always_fails(candidate, reserved_measurements=1):
                return index
        return None

    # Choosing the result

    def _final_choice(self) -> FaultSelection:
        """Returns the smallest candidate that is reliable, or else the one that failed most often."""
        candidates = [self._smallest, *self._measurement_trials]
        for candidate in candidates:
            if self._is_reliable(candidate):
                return candidate
        return self._with_repeats_restored(max(candidates, key=lambda candidate: self._rate(candidate).failed))

    def _with_repeats_restored(self, candidate: FaultSelection) -> FaultSelection:
        """Puts back any repetitions that shortening has removed from a candidate."""
        for earlier in self._accepted:
            differs_only_in_repeats = replace(earlier, repeats=candidate.repeats) == candidate
            if differs_only_in_repeats and earlier.repeats > candidate.repeats:
                candidate = earlier
        return candidate

    def _is_reliable(self, candidate: FaultSelection) -> bool:
        return self._rate(candidate).failed >= RELIABLE_SHARE * self.measured_runs

    def _rate(self, candidate: FaultSelection) -> Rate:
        trials = self._measurement_trials.get(candidate, [])
        not_reproduced = [trial for trial in trials if not trial.reproductions]
        inconclusive = len(not_reproduced) - len(_conclusive(not_reproduced))
        return Rate(failed=len(trials) - len(not_reproduced), runs=len(trials), inconclusive=inconclusive)

    def _schedule(self, candidate: FaultSelection) -> Schedule:
        return schedule_of(candidate, self.recording)

    # Running trials

    def _accept(self, candidate: FaultSelection) -> None:
        self._accepted.append(candidate)
        self.progress.status = lambda: [*self.runner.status(), f"smallest so far: {self._schedule(candidate)}"]

    def _accept_first_failure(
        self, candidates: Sequence[FaultSelection], *, reserved_measurements: int = 0
    ) -> FaultSelection | None:
        """Accepts and returns the simplest failing candidate of the first batch that has one."""
        for batch in self._run_in_batches(candidates, reserved_measurements):
            if failing := [result for result in batch if result.trial.reproductions]:
                self._accept(min(failing, key=_Result.complexity).candidate)
                return self._smallest
        return None

    def _accept_if_it_always_fails(self, candidate: FaultSelection, *, reserved_measurements: int) -> bool:
        failures = 0
        for batch in self._run_in_batches([candidate] * CONFIRMATIONS, reserved_measurements):
            if not all(result.trial.reproductions for result in batch):
                return False
            failures += len(batch)
        if failures < CONFIRMATIONS:  # some trials did not run
            return False
        self._accept(candidate)
        return True

    def _run_in_batches(
        self, candidates: Sequence[FaultSelection], reserved_measurements: int = 0
    ) -> Iterator[list[_Result]]:
        """Runs one trial of each candidate, as many at once as there are jobs, for as long as the caller iterates.

        A candidate is skipped if its trial would not leave time for `reserved_measurements` of the smallest one."""
        while candidates:
            if self.progress.interrupted():
                self._interrupted = True
            if self._interrupted or len(self.errors) >= MAX_CONSECUTIVE_ERRORS:
                return
            reserved_s = reserved_measurements * self._measurement_s(self._smallest) if reserved_measurements else 0.0
            fitting = [
                candidate
                for candidate in candidates
                if self._request_time(self._trial_duration_s(candidate) + reserved_s)
            ]
            batch, candidates = fitting[: self.runner.jobs], fitting[self.runner.jobs :]
            yield self._run_batch(batch)

    def _run_batch(self, candidates: Sequence[FaultSelection]) -> list[_Result]:
        """Returns the results of the trials that could run, in the order of their candidates."""
        began_s = self.progress.now_s()
        pending = dict(enumerate(candidates, start=len(self.trials) + 1))  # by the number of the trial
        runs = [self._plan_trial(number, self._schedule(candidate)) for number, candidate in pending.items()]
        results = []
        for run, outcome in self.runner.run(runs, self.progress.refresh):
            candidate = pending.pop(run.number)
            trial = self._record_trial(run.number, candidate, outcome)
            if outcome.error is None:
                self.overheads_s.append(max(0.0, self.progress.now_s() - began_s - trial.schedule.time_limit_s))
                results.append(_Result(candidate, trial))
        if pending:  # a run that is stopped has no outcome
            self._interrupted = True
        return sorted(results, key=lambda result: result.trial.number)

    def _record_trial(self, number: int, candidate: FaultSelection, outcome: Outcome) -> FinishedTrial:
        reproductions = self.target.reproductions(outcome)
        trial = FinishedTrial(number, self._schedule(candidate), self._path_of(number), outcome, reproductions)
        self.trials.append(trial)
        self.progress.echo(str(trial))
        if outcome.error is None:
            self.errors.clear()
            self._trials_of[candidate].append(trial)
        else:
            self.errors.append(outcome.error)
        return trial

    def _plan_trial(self, number: int, schedule: Schedule) -> RealTrial:
        template = self.template
        options = {**template.options, **options_without(template.experiment, schedule.removed)}
        run = replace(template, options=options, choices=template.choices | schedule.options, script=schedule.script)
        return replace(run, number=number, path=self._path_of(number))

    def _path_of(self, number: int) -> Path:
        return self.folder / f"trial-{number}"

    # The time limit

    def _measurement_s(self, candidate: FaultSelection) -> float:
        return ceil(self.measured_runs / self.runner.jobs) * self._trial_duration_s(candidate)

    def _trial_duration_s(self, candidate: FaultSelection) -> float:
        return self._schedule(candidate).time_limit_s + fmean(self.overheads_s or [0.0])

    def _request_time(self, seconds: float) -> bool:
        fits = seconds <= self.progress.time_left_s()
        if not fits:
            self._out_of_time = True
        return fits
