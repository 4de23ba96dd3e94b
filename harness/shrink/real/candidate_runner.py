"""Runs attempts of the shrinker's candidates in parallel batches, and keeps their results.

It skips an attempt for which there is no time, and starts no more attempts after an interrupt or repeated errors.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from math import ceil
from statistics import fmean
from typing import Final, NamedTuple

from raftstorm.harness.batch.cluster_runner import ClusterRunner
from raftstorm.harness.batch.cluster_task import ClusterTask
from raftstorm.harness.batch.progress import BatchProgress
from raftstorm.harness.shrink.real.attempt import Attempt, Target
from raftstorm.harness.shrink.real.candidate import (
    Candidate,
    Schedule,
    schedule_of,
)
from raftstorm.harness.shrink.real.recording import Recording

MAX_CONSECUTIVE_ERRORS: Final = 2


class CandidateAttempt(NamedTuple):
    candidate: Candidate
    attempt: Attempt


@dataclass
class CandidateRunner:
    workers: ClusterRunner
    plan_task: Callable[[int, Schedule], ClusterTask]
    """Returns the plan for the attempt with this number and schedule."""
    recording: Recording
    target: Target
    progress: BatchProgress
    runs_per_measurement: int
    overheads_s: list[float]
    """How much longer than its main phase each attempt took."""

    def __post_init__(self) -> None:
        self.attempts: list[Attempt] = []
        """All attempts, including any that could not run."""
        self.errors: list[str] = []
        """The errors of the latest attempts, if they could not run. One that does run clears them."""
        self.attempts_of: dict[Candidate, list[Attempt]] = defaultdict(list)
        """The attempts that did run, by candidate."""
        self.was_interrupted = False
        self.has_refused_time = False

    def attempt_s(self, candidate: Candidate) -> float:
        return schedule_of(candidate, self.recording).time_limit_s + fmean(self.overheads_s or [0.0])

    def measurement_s(self, candidate: Candidate) -> float:
        """Estimates how long it takes to measure a candidate's failure rate."""
        return ceil(self.runs_per_measurement / self.workers.jobs) * self.attempt_s(candidate)

    def request_time(self, seconds: float) -> bool:
        """Returns whether this much time is left, and records a refusal."""
        fits = seconds <= self.progress.time_left_s()
        if not fits:
            self.has_refused_time = True
        return fits

    def run_in_batches(
        self, candidates: Sequence[Candidate], leave_time_to_measure: Sequence[Candidate] = ()
    ) -> Iterator[list[CandidateAttempt]]:
        """Runs one attempt of each candidate, as many at once as there are jobs, for as long as the caller iterates."""
        while candidates:
            if self.progress.interrupted():
                self.was_interrupted = True
            if self.was_interrupted or len(self.errors) >= MAX_CONSECUTIVE_ERRORS:
                return
            reserved_s = sum(map(self.measurement_s, leave_time_to_measure))
            fitting = [
                candidate for candidate in candidates if self.request_time(self.attempt_s(candidate) + reserved_s)
            ]
            jobs = self.workers.jobs if self.overheads_s else 1  # the first attempt builds the images for all
            batch, candidates = fitting[:jobs], fitting[jobs:]
            yield self._run_batch(batch)

    def _run_batch(self, candidates: Sequence[Candidate]) -> list[CandidateAttempt]:
        """Returns the attempts that could run, in the order of their candidates."""
        began_s = self.progress.now_s()
        pending = dict(enumerate(candidates, start=len(self.attempts) + 1))  # by the number of the attempt
        plans = [self.plan_task(number, schedule_of(pending[number], self.recording)) for number in pending]
        results = []
        for plan, outcome in self.workers.run(plans, self.progress.refresh):
            assert plan.path is not None
            candidate = pending.pop(plan.number)
            schedule = schedule_of(candidate, self.recording)
            attempt = Attempt(plan.number, schedule, plan.path, outcome, self.target.reproductions(outcome))
            self.attempts.append(attempt)
            self.progress.echo(str(attempt))
            if outcome.error is not None:
                self.errors.append(outcome.error)
                continue
            self.errors.clear()
            self.attempts_of[candidate].append(attempt)
            self.overheads_s.append(max(0.0, self.progress.now_s() - began_s - schedule.time_limit_s))
            results.append(CandidateAttempt(candidate, attempt))
        if pending:  # a run that is stopped has no outcome
            self.was_interrupted = True
        return sorted(results, key=lambda result: result.attempt.number)
