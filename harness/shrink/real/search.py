"""Searches for the smallest schedule that still fails on real nodes, and measures how often it does.

A *candidate* is a part of the recorded run, and an *attempt* is one run of a candidate. A candidate that fails is
*accepted* as the smallest so far. One pass proves little, so candidates get several attempts. If the client
records its requests, a script of a few of them is tried first (request_search.py). Otherwise the steps are:

1. Reproduce: run without faults, then with those of the failure's interval, and then the run's own schedule up to the
   failure. The interval is a guess, so the last is tried even if time is up, and its failure may have another class.
   Further guesses follow until one fails. Remove the client's forms that it does not need.
2. Remove faults or episodes by delta debugging, and then each kind of fault within the episodes.
3. Relax power failures, from losing all that POSIX allows to losing only what Linux's file systems can. Try a kill
   in place of a final power loss.
4. Cut the schedule to the repetitions that its attempts needed in order to fail, and shorten it further.
5. Measure its failure rate in fresh attempts, because the earlier steps favour candidates that were lucky. If the rate
   is low, vary the timing and the load, and measure ever longer candidates. Below a half, first repeat the
   faults, and restore those that were removed last.
6. Run without faults for long enough to show that the result needs its own, even if time is up.
7. Remove settings from a reliable candidate, and measure again.

A Raft scenario is its own reproducer, so it is only measured.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import KW_ONLY, dataclass, field, replace
from functools import partial
from itertools import takewhile, zip_longest
from math import ceil, floor, inf, log
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.shrinking import minimize
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.batch.cluster_runner import ClusterRunner
from raftstorm.harness.batch.cluster_task import ClusterTask
from raftstorm.harness.batch.progress import BatchProgress
from raftstorm.harness.driver.load.turns import forms_in
from raftstorm.harness.schedules.passes import relax_power
from raftstorm.harness.shrink.real.attempt import PATIENT_ATTEMPTS, Attempt, Target, keep_as_test
from raftstorm.harness.shrink.real.candidate import (
    MIN_LENGTH_S,
    Candidate,
    Schedule,
    last_scenario,
    schedule_of,
    some_faults,
    up_to_failure,
    whole_run,
    whole_timeline,
    with_faults,
    without_faults,
)
from raftstorm.harness.shrink.real.candidate_runner import (
    MAX_CONSECUTIVE_ERRORS,
    CandidateAttempt,
    CandidateRunner,
)
from raftstorm.harness.shrink.real.guesses import is_pinned, list_guesses
from raftstorm.harness.shrink.real.lengths import more_reliable, shorter, with_parts
from raftstorm.harness.shrink.real.recording import Part, Recording
from raftstorm.harness.shrink.real.request_replays import CALL_TIMEOUT_S, Reduced, reduce_requests
from raftstorm.harness.shrink.real.settings import Setting, options_without
from raftstorm.harness.shrink.replay.confirmation import MAX_CONTROL_RUNS
from raftstorm.results.analysis.cause.preceding_faults import ON_DISK
from raftstorm.results.analysis.failure_signature import Harm, harm_of
from raftstorm.results.analysis.rates import ENOUGH_FAILURES, Rate
from raftstorm.results.analysis.transcript import Standalone
from raftstorm.results.bugs.finished_run import FinishedRun
from raftstorm.results.storage.store import RunFolder

MAX_TURNS: Final = 4
"""The most attempts that a subset of the faults gets."""
CONFIRMATIONS: Final = 2
"""A shorter candidate must fail this many times in a row. A few seconds are not worth a less reliable test."""
RELIABLE_SHARE: Final = 0.75
"""A candidate is reliable if it fails in this share of its measured runs."""
WANTED_RATE: Final = 0.9
MAX_MEASUREMENTS: Final = 11
"""The most candidates that are measured after the smallest."""
MAX_RESTORED_PARTS: Final = 4
"""A candidate with more faults or episodes is a last resort."""

GUESSES_PER_FORMS: Final = 3
"""After this many guesses with the forms of the failure's own operations, one is tried with all forms of the run."""
MAX_LUCK: Final = 1 / 8
"""A form or a fault counts as needed if the passes without it are less likely than this to be chance."""

WATCHED_S: Final = 15.0
"""A longer attempt is checked while it runs, and ends once it has failed. In a shorter one, that saves nothing."""

STRICT_ONLY: Final = "only with strict POSIX power failures: it passed with those of ext4 and XFS"
INTERRUPTED: Final = "the search was interrupted"
OUT_OF_TIME: Final = "the time limit (--minutes) left no room for some runs"


class Shrunk(NamedTuple):
    """The result of shrinking."""

    schedule: Schedule
    rate: Rate
    example: Attempt
    """An attempt of the schedule that showed the failure."""
    attempts: Sequence[Attempt]
    """All attempts of the schedule."""
    needs_strict_power: bool
    """True if the schedule has passed with power failures that lose only what ext4 or XFS can."""
    best_of: int = 1
    """One more than the number of other candidates that were measured and found unreliable."""
    needed_forms: tuple[str, ...] = ()
    """The client's forms without each of which attempts have passed."""
    standalone: Standalone | None = None
    """Set if the schedule is a script of requests."""
    unconfirmed: bool = False
    """True if it may need no fault, or only one of the classes of fault that it has."""

    def keep_as_test(self, folder: RunFolder, target: Target, journal: str, caveat: str | None = None) -> None:
        keep = partial(keep_as_test, folder, self.example, target, self.rate, caveat, unconfirmed=self.unconfirmed)
        keep(best_of=self.best_of, forms=self.needed_forms, standalone=self.standalone, journal=journal)


def _complexity(result: CandidateAttempt) -> tuple[int, bool]:
    """Fewer episodes are simpler, and then an attempt without other failures, which would blur the result."""
    return len(result.candidate.script.episodes), bool(result.attempt.other_failures)


def _extends(larger: Candidate, candidate: Candidate) -> bool:
    """Returns True if `larger` has the faults of a candidate, and some that it lacks."""
    own = {(fault.kind, fault.variant) for fault in candidate.script.faults}
    has_other_variants = not own.issuperset((fault.kind, fault.variant) for fault in larger.script.faults)
    return larger.fault_ids > candidate.fault_ids or (larger.fault_ids == candidate.fault_ids and has_other_variants)


def _passes_needed(rate: Rate) -> int:
    """Returns how many attempts must pass without a part of a candidate with this rate, to show that it is needed."""
    # The rule of succession, over the measured runs and the one that found the candidate.
    return floor(log(MAX_LUCK) / log(1 - (rate.failed + 2) / (rate.runs + 3)) + 1e-9) + 1


def _could_show_any_failure(outcome: FinishedRun) -> bool:
    """A run that was down because of another bug has not passed. One with merely few operations has."""
    was_down = any(harm_of(each.failure) is not Harm.WRONG_DATA for each in outcome.failures)
    return not was_down and (outcome.verdict is not Verdict.UNKNOWN or bool(outcome.shortfalls))


def _conclusive(attempts: Iterable[Attempt]) -> list[Attempt]:
    return [attempt for attempt in attempts if attempt.outcome.verdict is not Verdict.UNKNOWN]


@dataclass
class RealShrinker:
    """Shrinks one `recording`. An attempt is `template` with another schedule, and stays in `folder` if it fails."""

    runner: ClusterRunner
    template: ClusterTask
    folder: Path
    recording: Recording
    target: Target
    progress: BatchProgress
    _: KW_ONLY
    attempt_s: float = 25.0
    """The first guesses repeat their episodes for about this long."""
    short_enough_s: float = 0.0
    """No attempts are spent on shortening a candidate of this length."""
    measured_runs: int = 5
    removes_settings: bool = True
    is_patient: bool = True
    """False if a scenario is given up unless its first attempts show the failure."""
    overtime_s: float = inf
    """How far the two attempts on which a conclusion depends may exceed the time budget."""
    overheads_s: list[float] = field(default_factory=list)
    """How much longer than its main phase each attempt took."""

    def __post_init__(self) -> None:
        recording = self.recording
        self._guesses = [] if recording.scenarios else list_guesses(recording, self.attempt_s)
        self._candidate_runner = CandidateRunner(
            self.runner, self._plan_task, recording, self.target, self.progress, self.measured_runs, self.overheads_s
        )
        # The candidate runner fills in all attempts, the latest consecutive errors, and each candidate's attempts.
        self.attempts = self._candidate_runner.attempts
        self.errors = self._candidate_runner.errors
        self._attempts_of = self._candidate_runner.attempts_of

        self._measurement_attempts: dict[Candidate, list[Attempt]] = defaultdict(list)
        """The subset of `_attempts_of` that was run in order to measure a candidate's failure rate."""
        self._accepted: list[Candidate] = []
        """Candidates that have failed. Shrinking goes on from the last, which is `_smallest`."""
        self._passes_without: dict[str, int] = {}
        """For each remaining form, how many attempts have passed with just the others."""
        self._reduced: Reduced | None = None
        self._has_removed_faults = False
        self.why_no_script = ""

    def _plan_task(self, number: int, schedule: Schedule) -> ClusterTask:
        template = self.template
        removed = options_without(template.experiment, schedule.removed)
        if template.experiment.scenario or "scenario" in template.choices:  # only the schedule says what is played
            removed |= {"scenario": []}
        choices = {key: value for key, value in template.choices.items() if key not in removed} | schedule.options
        run = replace(template, options={**template.options, **removed}, choices=choices, script=schedule.script)
        ends_at = self.target.observation if schedule.time_limit_s > WATCHED_S and not schedule.scenarios else None
        if schedule.scenarios:  # the seed varies their steps, and the runs that confirm a fix have other seeds too
            seed = (run.experiment.seed or 0) + number - 1
            run = replace(run, experiment=msgspec.structs.replace(run.experiment, seed=seed))
        return replace(run, number=number, path=self.folder / f"attempt-{number}", ends_at=ends_at)

    def _schedule(self, candidate: Candidate) -> Schedule:
        return schedule_of(candidate, self.recording)

    def shrink(self) -> Shrunk | None:
        """Returns the best result that time allows, or None if no candidate showed the failure."""
        passed_with_relaxed_power = False
        try:
            if self.recording.scenarios:
                self._measure_scenarios()
            elif not self._reduce_requests() and self._reproduce():
                self._remove_forms()
                self._remove_faults()
                self._remove_kinds()
                self._has_removed_faults = not self._candidate_runner.has_refused_time
                self._concentrate_load()
                passed_with_relaxed_power = self._relax_power()
                self._shorten()
                self._measure_until_reliable()
                if self.removes_settings and self._is_reliable(best := self._best_candidate()):
                    self.progress.echo(
                        f"this {self._rate(best).of_schedule}. To skip the tests of what it needs, press Ctrl-C"
                    )
                self._confirm_forms()
                self._confirm_faults()
                self._remove_settings()
        except KeyboardInterrupt:
            self._candidate_runner.was_interrupted = True
            self.runner.stop(abort=True)
        if not self._accepted:
            return None
        candidate = self._best_candidate()
        rate = self._rate(candidate)
        attempts = self._attempts_of[candidate]
        if not any(attempt.reproductions for attempt in attempts):  # it was cut, and there was no time to run it
            attempts = [result.attempt for result in self._attempts_with_any_repeats(candidate)]
        failing = [attempt for attempt in reversed(attempts) if attempt.reproductions]
        example = min(failing, key=lambda attempt: attempt.reproductions[0].observation.is_vague)
        example = example._replace(schedule=self._schedule(candidate))
        # A schedule that seldom fails may have passed with the milder power failures by chance.
        needs_strict_power = passed_with_relaxed_power and rate.failed > rate.runs / 2
        rejected = [each for each in self._measurement_attempts if each != candidate and not self._is_reliable(each)]
        if reduced := self._reduced:
            return Shrunk(example.schedule, rate, example, attempts, False, 1, reduced.needed_forms, reduced.standalone)
        if candidate.scenarios:
            return Shrunk(example.schedule, rate, example, attempts, False)
        forms = self._needed_forms(rate)
        shrunk = Shrunk(example.schedule, rate, example, attempts, needs_strict_power, len(rejected) + 1, forms)
        on_disk = {ON_DISK.isdisjoint(self.recording.effects.get(kind, ())) for kind in example.schedule.script.kinds}
        is_mixed = len(on_disk) > 1 and not self._has_removed_faults
        return shrunk._replace(unconfirmed=is_mixed or self._missing_control_s(candidate) > 0)

    # Accepting a candidate. Attempts are skipped unless they leave time for a number of `reserved_measurements`.

    @property
    def _smallest(self) -> Candidate:
        return self._accepted[-1]

    def _accept(self, candidate: Candidate) -> None:
        self._accepted.append(candidate)
        self.progress.status = lambda: [*self.runner.status(), f"smallest so far: {self._schedule(candidate)}"]

    def _accept_first_failure(
        self, candidates: Sequence[Candidate], *, reserved_measurements: int = 0
    ) -> Candidate | None:
        """Accepts and returns the simplest failing candidate of the first batch that has one."""
        reserved = [self._smallest for _ in range(reserved_measurements)]
        for batch in self._candidate_runner.run_in_batches(candidates, reserved):
            if failing := [result for result in batch if result.attempt.reproductions]:
                self._accept(min(failing, key=_complexity).candidate)
                return self._smallest
        return None

    def _accept_if_it_always_fails(self, candidate: Candidate, *, reserved_measurements: int) -> bool:
        failures = 0
        reserved = [self._smallest for _ in range(reserved_measurements)]
        for batch in self._candidate_runner.run_in_batches([candidate] * CONFIRMATIONS, reserved):
            if not all(result.attempt.reproductions for result in batch):
                return False
            failures += len(batch)
        if failures < CONFIRMATIONS:  # some attempts did not run
            return False
        self._accept(candidate)
        return True

    def _measure_scenarios(self) -> None:
        """Plays a scenario until its rate is known. The faults of earlier ones may have blurred the failure's class."""
        self.progress.begin("measuring")
        runner = self._candidate_runner
        any_class = msgspec.structs.replace(self.target.observation, classes=())
        self.target = runner.target = Target(any_class, is_scenario=True)
        candidate = last_scenario(self.recording)
        for batch in runner.run_in_batches([candidate] * MAX_CONTROL_RUNS):
            self._measurement_attempts[candidate] += [result.attempt for result in batch]
            if (rate := self._rate(candidate)).failed:
                self._accept(candidate)
            elif not self.is_patient:
                return
            if rate.failed >= ENOUGH_FAILURES or rate.runs >= PATIENT_ATTEMPTS + 2 * rate.failed:
                return

    def _reduce_requests(self) -> bool:
        """Accepts a script of requests, if there is one that fails reliably in ordinary runs."""
        recording, runner, target = self.recording, self._candidate_runner, self.target
        if recording.plan is None or not recording.anomalies:
            return False
        self.progress.begin("reducing requests")
        reduced = reduce_requests(recording.plan, recording.anomalies, self.progress, self.progress.time_left_s() * 0.6)
        if isinstance(reduced, str):
            self.why_no_script = reduced
        else:
            script = reduced.script
            candidate = Candidate(
                script,
                script.timetable.end_s + MIN_LENGTH_S,
                forms=tuple(forms_in(script)),
                removed=recording.other_workloads,
                varied=(("call-timeout", CALL_TIMEOUT_S),),
            )
            # These are the failure's own operations, so they show better than its run which faults it needs.
            self.target = runner.target = Target(msgspec.structs.replace(target.observation, classes=()))
            self.progress.budget_s += max(0, runner.measurement_s(candidate) * 1.5 - self.progress.time_left_s())
            self._measure(candidate)
            if self._fails_often(candidate):
                self._accept(candidate)
                self._reduced, runner.has_refused_time = reduced, not reduced.is_minimal
                return True
            self.why_no_script = f"the script that was found {self._rate(candidate).of_schedule}"
            self.target = runner.target = target
            self._measurement_attempts.clear()
        self.progress.echo(f"no script of requests: {self.why_no_script}")
        return False

    def _concentrate_load(self) -> None:
        """Halves the keys and the clients of a race, for as long as it fails every time."""
        if self.recording.plan and self.why_no_script and not self._schedule(self._smallest).script.faults:
            experiment = self.recording.plan.experiment
            for key, value, least in (("keys", experiment.keys, 1), ("concurrency", experiment.processes, 2)):
                while value > least:
                    value = max(least, value // 2)
                    fewer = replace(self._smallest, varied=tuple((dict(self._smallest.varied) | {key: value}).items()))
                    if not self._accept_if_it_always_fails(fewer, reserved_measurements=1):
                        break

    # Steps 1 to 4: finding the smallest candidate that fails

    def _reproduce(self) -> bool:
        """Tries the guesses until one fails, and returns whether one did."""
        self.progress.begin("reproducing")
        guesses = self._guesses
        own = up_to_failure(self.recording)
        first = [*takewhile(lambda guess: guess != own, guesses)]
        control = replace(without_faults(self.recording), final_restart=False, removed=self.recording.other_workloads)
        if not (
            self._accept_if_it_fails_in_any_class(control, is_required=False)
            or self._accept_first_failure([*self._with_more_forms(first)])
            or self._accept_if_it_fails_in_any_class(own, is_required=True)
            or self._accept_first_failure([*self._with_more_forms(guesses[len(first) + 1 :])])
        ):
            return False
        self._candidate_runner.has_refused_time = False  # what was skipped so far no longer matters
        self.progress.begin("reducing faults")
        if self._smallest in (
            own,
            whole_run(self.recording),
        ):  # a good guess saves most of the attempts of delta debugging
            untried = [guess for guess in dict.fromkeys(guesses) if not self._attempts_of[guess]]
            # A pinned guess aims a trigger at the crash point that caused the failure, and so fails more often.
            promising = [each for each in untried if is_pinned(each, self.recording) or self._has_fewer_faults(each)]
            self._accept_first_failure(promising)
        return True

    def _accept_if_it_fails_in_any_class(self, candidate: Candidate, *, is_required: bool) -> bool:
        """The failure's class of trigger is only a guess. If this attempt refutes it, the target goes without it."""
        runner, guessed = self._candidate_runner, self.target
        if is_required:
            overtime_s = min(self.overtime_s, max(0, 1.1 * runner.attempt_s(candidate) - self.progress.time_left_s()))
            self.progress.budget_s += overtime_s
            self.overtime_s -= overtime_s
        classes = self.recording.classes if guessed.observation.classes else ()
        runner.target = Target(
            msgspec.structs.replace(guessed.observation, classes=classes or guessed.observation.classes)
        )
        has_failed = self._accept_first_failure([candidate]) is not None
        if has_failed and not guessed.reproductions(self._attempts_of[candidate][-1].outcome):
            self.target = runner.target
        runner.target = self.target
        return has_failed

    def _with_more_forms(self, guesses: Sequence[Candidate]) -> Iterator[Candidate]:
        """The operation that is to blame need not be among those that show the failure."""
        has_others = not {*self.recording.forms} <= {*self.recording.suspect_forms}
        for number, guess in enumerate(guesses, start=1):
            yield guess
            if has_others and number % GUESSES_PER_FORMS == 0:
                yield replace(guesses[number // GUESSES_PER_FORMS - 1], forms=self.recording.forms)

    def _remove_forms(self) -> None:
        """Removes forms by delta debugging. Every step tries the plain ones again, which may have passed by chance."""
        start = self._smallest
        plain = replace(start, forms=())
        turns = min(MAX_TURNS, len(self.attempts) + 1)  # a failure that took many attempts may be a rare one

        def accept_any(candidates: Sequence[Candidate], turns: int) -> Candidate | None:
            due = [each for turn in range(turns) for each in candidates if len(self._attempts_of[each]) <= turn]
            return self._accept_first_failure(due)

        def accept_fewer(_: object, subsets: Iterable[Sequence[str]]) -> int | None:
            if self._smallest == plain or self._accept_first_failure([plain]):
                return None
            candidates = [replace(start, forms=tuple(subset)) for subset in subsets]
            return candidates.index(accepted) if (accepted := accept_any(candidates, turns)) else None

        forms = start.used_forms(self.recording)
        if not forms or accept_any([plain], max(turns, self.measured_runs - 1)):
            return
        minimize(forms, accept_fewer, empty=False)
        self._count_passes_without_forms(self._smallest, new_attempts=0)

    def _confirm_forms(self) -> None:
        """A candidate that was made to fail more often has a rate that says nothing about the earlier passes."""
        best = self._best_candidate()
        if self._passes_without and (best != self._smallest or best.varied):
            self._count_passes_without_forms(best, new_attempts=MAX_TURNS)

    def _count_passes_without_forms(self, candidate: Candidate, *, new_attempts: int) -> None:
        self._passes_without.clear()
        for name in (kept := candidate.used_forms(self.recording)):
            without = replace(candidate, forms=tuple(each for each in kept if each != name))
            list(self._candidate_runner.run_in_batches([without] * new_attempts))
            attempts = self._attempts_of[without]
            if not any(attempt.reproductions for attempt in attempts):
                self._passes_without[name] = len(_conclusive(attempts))

    def _needed_forms(self, rate: Rate) -> tuple[str, ...]:
        return tuple(name for name, passes in self._passes_without.items() if passes >= _passes_needed(rate))

    def _has_fewer_faults(self, candidate: Candidate) -> bool:
        return len(self._schedule(candidate).script.faults) < len(self._schedule(self._smallest).script.faults)

    def _remove_faults(self) -> None:
        """Removes *parts*, which are faults or episodes, by delta debugging."""
        parts = self.recording.suspect_parts(self._smallest.script)
        parts.reverse()  # `minimize` removes from the front first, so the likeliest causes go to the back
        minimize(parts, lambda _, subsets: self._accept_fewer_parts(list(subsets)))

    def _accept_fewer_parts(self, subsets: Sequence[Sequence[Part]]) -> int | None:
        """Accepts the first of these subsets that fails, and returns its index. The subsets take turns."""
        current = self._smallest
        # The more attempts the current candidate needed in order to fail, the more each subset gets.
        turns = min(MAX_TURNS, len(self._attempts_of[current]) + 1)
        for turn in range(turns):
            candidates = [with_parts(current, subset, turn, self.recording) for subset in subsets]
            playable = [candidate for candidate in candidates if candidate is not None]
            # `minimize` may propose a subset again, and its earlier attempts count.
            due = [candidate for candidate in playable if len(self._attempts_of[candidate]) <= turn]
            if accepted := self._accept_first_failure(due, reserved_measurements=1):
                return candidates.index(accepted)
        return None

    def _remove_kinds(self) -> None:
        """Removes each kind of fault that the remaining episodes do not need."""
        for kind in self._schedule(self._smallest).script.kinds:
            faults = [fault for episode in self._smallest.script.episodes for fault in episode.faults]
            ids = {fault.id for fault in faults if fault.kind == kind}
            if 0 < len(ids) < len(faults):
                fewer = with_faults(self._smallest, self._smallest.fault_ids - ids, self.recording)
                self._accept_first_failure([fewer] * CONFIRMATIONS, reserved_measurements=1)

    def _relax_power(self) -> bool:
        """Accepts milder power failures if the failure remains. Returns True if their attempts passed instead."""
        if self._schedule(self._smallest).final_power_loss:
            self._accept_first_failure([replace(self._smallest, only_kills_at_end=True)], reserved_measurements=1)
        if not self._schedule(self._smallest).script.has_strict_power:
            return False
        relaxed = replace(self._smallest, script=relax_power(self._smallest.script))
        if self._accept_first_failure([relaxed] * MAX_TURNS, reserved_measurements=1):
            return False
        return len(_conclusive(self._attempts_of[relaxed])) >= CONFIRMATIONS

    def _shorten(self) -> None:
        self.progress.begin("reducing time")
        if (needed := self._needed_repeats(self._smallest)) and needed < self._smallest.repeats:
            self._accept(
                replace(self._smallest, repeats=needed)
            )  # it needs no attempt: a longer one has failed by then
        while self._schedule(self._smallest).time_limit_s > self.short_enough_s:
            for candidate in shorter(self._smallest, self.recording):
                is_untried = not self._attempts_of[candidate]
                # If the shortest candidate proves unreliable, a second candidate must be measured.
                if is_untried and self._accept_if_it_always_fails(candidate, reserved_measurements=2):
                    break
            else:  # no shorter candidate was accepted
                return

    def _attempts_with_any_repeats(self, candidate: Candidate) -> list[CandidateAttempt]:
        alike = [other for other in self._attempts_of if replace(other, repeats=candidate.repeats) == candidate]
        return [
            CandidateAttempt(other, attempt) for other in alike for attempt in _conclusive(self._attempts_of[other])
        ]

    def _needed_repeats(self, candidate: Candidate) -> int:
        """Returns how many repetitions fail at WANTED_RATE, or 0 if no attempt shows in which of them it failed."""
        played = failed = 0
        for other, attempt in self._attempts_with_any_repeats(candidate):
            episodes = len(attempt.schedule.script.episodes)
            positions = [at for each in attempt.reproductions if (at := each.primary.episode) is not None]
            if not attempt.reproductions:
                played += other.repeats
            elif positions and episodes:
                played += min(positions) * other.repeats // episodes + 1
                failed += 1
        if not failed:
            return 0
        return 1 if failed == played else ceil(log(1 - WANTED_RATE) / log(1 - failed / played))

    # Step 5: measuring failure rates

    def _rate(self, candidate: Candidate) -> Rate:
        attempts = self._measurement_attempts.get(candidate, [])
        not_reproduced = [attempt for attempt in attempts if not attempt.reproductions]
        inconclusive = len(not_reproduced) - len(_conclusive(not_reproduced))
        return Rate(failed=len(attempts) - len(not_reproduced), runs=len(attempts), inconclusive=inconclusive)

    def _is_reliable(self, candidate: Candidate) -> bool:
        return self._rate(candidate).failed >= RELIABLE_SHARE * self.measured_runs

    def _fails_often(self, candidate: Candidate) -> bool:
        rate = self._rate(candidate)
        return 2 * rate.failed >= max(rate.runs, 1)

    def _best_candidate(self) -> Candidate:
        """Returns the smallest reliable candidate, or else the one that failed most often in its measurement."""
        finalists = [self._smallest, *self._measurement_attempts]
        for candidate in finalists:
            if self._is_reliable(candidate):
                return candidate
        # More faults than the recorded run had are only worth it if the test would otherwise seldom fail.
        limit = len(self.recording.spans)
        small = [each for each in finalists if len(self._schedule(each).script.faults) <= limit]
        if any(map(self._fails_often, finalists)):
            small = [*filter(self._fails_often, small)] or finalists
        best = max(
            [each for each in small if self._rate(each).failed] or finalists,
            key=lambda candidate: self._rate(candidate).failed,
        )
        # That a single round has passed, as the first guess often does, says little about several.
        attempts = [
            attempt for each, attempt in self._attempts_with_any_repeats(best) if each.repeats > 1 or each == best
        ]
        if self._rate(best).failed or all(attempt.reproductions for attempt in attempts):
            return best
        # It has not failed again, so it gets back any repetitions that step 4 has removed.
        same_but_for_repeats = [earlier for earlier in self._accepted if replace(earlier, repeats=best.repeats) == best]
        return max([best, *same_but_for_repeats], key=lambda candidate: candidate.repeats)

    def _measure_until_reliable(self) -> None:
        """Measures the smallest candidate, and then ever larger ones until one is reliable or the time is up."""
        smallest = self._smallest
        larger = [each for each in more_reliable(self._accepted, self.recording) if each != smallest]
        self._measure(smallest, next(iter(larger), None))
        if self._is_reliable(smallest):
            return
        restored = [each for each in (*self._accepted[::-1], *self._guesses) if _extends(each, smallest)]
        if not self._fails_often(smallest):
            larger = self._remedies_first(larger, restored)
        finalists = list(dict.fromkeys(replace(each, forms=smallest.forms) for each in larger))[:MAX_MEASUREMENTS]
        for candidate, fallback in zip_longest(finalists, finalists[1:]):
            is_too_short = fallback and candidate.repeats < self._needed_repeats(candidate)
            is_needless = candidate in restored and any(map(self._fails_often, self._measurement_attempts))
            if not (is_too_short or is_needless) and self._request_measurement(candidate):
                self._measure(candidate, fallback)
                if self._is_reliable(candidate):
                    return
        self._measure(self._best_candidate())  # its measurement may have been cut short

    def _remedies_first(self, larger: list[Candidate], restored: list[Candidate]) -> list[Candidate]:
        """A candidate that seldom fails gets back its length, is repeated, and gets back faults before it is varied."""
        repeats = max(self._smallest.repeats + 1, self._needed_repeats(self._smallest))
        longer = [each for each in larger[:1] if each in self._accepted]
        repeated = [each for each in larger if each.repeats >= repeats]
        few_more = [each for each in restored if len(self.recording.suspect_parts(each.script)) <= MAX_RESTORED_PARTS]
        return [*longer, *repeated[:1], *few_more[:1], *larger, *restored[:1]]

    def _measure(self, candidate: Candidate, fallback: Candidate | None = None) -> None:
        """Completes a measurement, unless the candidate proves unreliable while there is time for the fallback."""
        self.progress.begin("measuring")
        missing_runs = self.measured_runs - self._rate(candidate).runs
        tolerated_passes = (1 - RELIABLE_SHARE) * self.measured_runs
        for batch in self._candidate_runner.run_in_batches([candidate] * missing_runs):
            self._measurement_attempts[candidate] += [result.attempt for result in batch]
            rate = self._rate(candidate)
            is_unreliable = rate.runs - rate.failed > tolerated_passes
            if is_unreliable and fallback and self._request_measurement(fallback):
                return

    def _request_measurement(self, candidate: Candidate) -> bool:
        return self._candidate_runner.request_time(self._candidate_runner.measurement_s(candidate))

    # Step 6: showing that the faults are needed

    def _missing_control_s(self, candidate: Candidate) -> float:
        """Returns how much longer runs without faults must pass. A race depends on time, however it is divided."""
        schedule = self._schedule(candidate)
        if not (schedule.script.faults or schedule.final_restart):
            return 0.0
        any_class = Target(msgspec.structs.replace(self.target.observation, classes=()))
        controls = [each for each in self.attempts if not (each.schedule.script.faults or each.schedule.final_restart)]
        if any(any_class.reproductions(each.outcome) for each in controls):
            return inf
        alike = [each for each in controls if {*each.schedule.forms} >= {*schedule.forms}]
        passed_s = sum(each.schedule.time_limit_s for each in alike if _could_show_any_failure(each.outcome))
        return _passes_needed(self._rate(candidate)) * schedule.time_limit_s - passed_s

    def _confirm_faults(self) -> None:
        best = self._best_candidate()
        if not 0 < (missing_s := self._missing_control_s(best)) < inf:
            return
        self.progress.begin("running without faults")
        control = replace(some_faults(self.recording, ()), removed=best.removed, forms=best.forms, varied=best.varied)
        control = replace(control, repeats=ceil(missing_s / self._schedule(control).time_limit_s))
        if self._accept_if_it_fails_in_any_class(control, is_required=True):
            self._measure(control)

    # Step 7: removing settings

    def _remove_settings(self) -> None:
        """Removes settings from a reliable candidate in the time that is left, and measures the result."""
        chosen = self._best_candidate()
        if not self.removes_settings or not self._is_reliable(chosen):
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

    # Explaining an incomplete result

    @property
    def caveat(self) -> str | None:
        """The reason why some candidates were not tried, if there is one."""
        if len(self.errors) >= MAX_CONSECUTIVE_ERRORS:
            return f"its runs could not start: {self.errors[-1]}".rstrip(".")
        if self._candidate_runner.was_interrupted:
            return INTERRUPTED
        return OUT_OF_TIME if self._candidate_runner.has_refused_time else None

    @property
    def what_was_tried(self) -> str:
        """Says what was tried, if no attempt showed the failure."""
        if self.recording.scenarios and self.attempts:
            return f"its failure did not recur in {plural(len(self.attempts), 'run')} of its last scenario alone"
        by_name = whole_timeline(self.recording, by_name=True)
        own = dict.fromkeys([up_to_failure(self.recording), whole_run(self.recording), by_name])
        whole_attempts = [attempt for each in own for attempt in self._attempts_of[each]]
        part_runs = sum(map(len, self._attempts_of.values())) - len(whole_attempts)
        if conclusive := _conclusive(whole_attempts):
            parts = f", or in {plural(part_runs, 'run')} of parts of it" if part_runs else ""
            return f"its failure did not recur in {plural(len(conclusive), 'run')} of its own schedule{parts}"
        if whole_attempts:
            reason = next(iter(whole_attempts[-1].outcome.reasons), "")
            return f"its own schedule was inconclusive in {plural(len(whole_attempts), 'run')} ({reason})"
        if part_runs:
            return f"its own schedule was never run, and {plural(part_runs, 'run')} of parts of it did not fail alike"
        return "no run was completed"
