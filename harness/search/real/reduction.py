"""Reduces the failures of a search while it runs: finds a short schedule for each, and measures how often that fails.

Between runs, `Reducer.due` says whether there is a failure to reduce and time for it. `Reducer.reduce` then:

1. reads the failing run;
2. gives it to the shrinker (shrink/real/), which removes faults and workloads but keeps the settings;
3. journals the result as a `Reduction`;
4. goes through the shrinker's runs, called *attempts*, and makes each that showed a new failure a run of the search.

An `Occurrence` is a failure in one run. Its `after` lists what preceded it, such as "kill" and "restart". Its `key` has
its symptom, such as a lost write, and its class of trigger, such as a power failure. A *session* is one invocation of
`raftstorm explore`.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from math import isfinite
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from raftstorm.checkers.events import FINAL_RESTART
from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.raft.scenario_log import reached_in
from raftstorm.harness.batch.cluster_runner import ClusterRunner
from raftstorm.harness.batch.cluster_task import ClusterTask, plan_task
from raftstorm.harness.batch.progress import BatchProgress
from raftstorm.harness.episodes.space import SearchSpace
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.power import TORN_ON_ONE
from raftstorm.harness.nemesis.targets import ALL
from raftstorm.harness.schedules import Script
from raftstorm.harness.search.real.reduction_queue import reductions_in, waiting_for_measurement, waiting_for_reduction
from raftstorm.harness.search.real.short_schedule import short_schedule_of
from raftstorm.harness.search.search_store import SearchStore
from raftstorm.harness.shrink.real.attempt import Attempt, Target, copy_as_run, write_unreduced
from raftstorm.harness.shrink.real.recording import Recording, read_recording
from raftstorm.harness.shrink.real.search import RealShrinker
from raftstorm.harness.shrink.replay.attempts import journal_of
from raftstorm.results.analysis import triggers
from raftstorm.results.analysis.failure_signature import Harm, failure_title, harm_of
from raftstorm.results.analysis.likeness import (
    is_obscured_by,
)
from raftstorm.results.bugs.bug_list import Reduction, ranked_bugs
from raftstorm.results.bugs.finished_run import FinishedRun
from raftstorm.results.bugs.occurrences import Occurrence, occurrences_in
from raftstorm.results.storage.comments import remove_unless_commented
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.store import BUG_REPORT, SCHEDULE, RunFolder

SESSION_SHARE: Final = 1 / 3
"""Reductions get at most this share of a session's time."""
ATTEMPT_S: Final = 12.0
WRONG_DATA_ATTEMPT_S: Final = 18.0
"""Wrong data usually depends on a race. A longer attempt has more chances to hit it, at the same cost of starting."""
SHORT_ENOUGH_S: Final = 60.0
MEASURED_RUNS: Final = 2
"""A reduction stops shortening at SHORT_ENOUGH_S, and measures its schedule in MEASURED_RUNS runs. `raftstorm shrink`
does more of both, but in a search the time is better spent on reducing another bug."""
MIN_ATTEMPTS: Final = 2
USUAL_ATTEMPTS: Final = 5
"""This many attempts in a row are enough to confirm a good guess and to measure it."""
LONGEST_RUN_S: Final = 200.0
"""A reduction may have to wait this long for the runs in progress to end."""
MAX_REDUCTION_S: Final = 600.0
MAX_OVERTIME_S: Final = 45.0
MAX_PORTIONS: Final = 3
"""The time that is left is divided among at most this many areas (occurrences.py) that have had no reduction."""
FOLDER: Final = "reduced"


class Due(NamedTuple):
    """The reduction that comes next."""

    occurrence: Occurrence
    seconds: float
    """Its time limit."""
    is_patient: bool = True
    """False if a scenario gives way to the next one unless one of its first attempts fails."""

    @property
    def is_scenario(self) -> bool:
        return bool(reached_in(self.occurrence.outcome.scenarios))


@dataclass
class Reducer:
    """Decides when to reduce a failure and does so. It adds the results to `reductions` and to the journal."""

    space: SearchSpace
    store: SearchStore
    runner: ClusterRunner
    progress: BatchProgress
    reductions: list[Reduction]
    only_scenarios: bool = False
    _spent_s: float = field(default=0.0, init=False)

    def due(self, outcomes: Sequence[FinishedRun], overhead_s: float) -> Due | None:
        """Returns what to reduce now, if anything. Starting and ending a run takes `overhead_s`."""
        queue = waiting_for_reduction(outcomes, self.reductions)
        # A scenario needs no search, only a few runs for its rate. So it takes nothing from the other reductions.
        left_s = min(MAX_REDUCTION_S, self.progress.time_left_s() + MAX_OVERTIME_S)
        violations = [] if self.progress.interrupted() else waiting_for_measurement(outcomes, self.reductions)
        for each, was_tried in violations:
            play = reached_in(each.outcome.scenarios)[-1]
            attempt_s = (play.end - play.begin) / 1e9 + ATTEMPT_S + overhead_s
            if left_s > attempt_s:  # a reduction without time for an attempt would be the only one
                # A search that goes on must not spend all its time on a failure that seldom recurs.
                share_s = max(SESSION_SHARE * self.progress.budget_s, (MIN_ATTEMPTS + 1) * attempt_s)
                is_patient = was_tried or len(violations) == 1
                return Due(each, left_s if self.only_scenarios else min(left_s, share_s), is_patient)
        queue = [each for each in queue if not (reached_in(each.outcome.scenarios) or self.only_scenarios)]
        new_areas = {entry.area for entry in queue if not reductions_in(entry.area, self.reductions)}
        seconds = self._time_limit_s(len(new_areas), attempt_cost_s=ATTEMPT_S + overhead_s)
        if not queue or seconds is None:
            return None
        return Due(queue[0], seconds)

    def _time_limit_s(self, new_areas: int, attempt_cost_s: float) -> float | None:
        """Returns how long the next reduction may take, or None if it should not start now.

        For example, a session of 1,800 s has 600 s for reductions. With three new areas, the first gets a portion
        of 200 s. With one, it gets 300 s, because half is reserved for the failures that are still to be found."""
        minimum_s = MIN_ATTEMPTS * attempt_cost_s
        usual_s = USUAL_ATTEMPTS * attempt_cost_s
        has_deadline = isfinite(self.progress.budget_s)
        if has_deadline:
            available_s = min(SESSION_SHARE * self.progress.budget_s - self._spent_s, self.progress.time_left_s())
        else:  # solves: spent + available = SESSION_SHARE * (now + available)
            available_s = (SESSION_SHARE * self.progress.now_s() - self._spent_s) / (1 - SESSION_SHARE)
        # Each new area gets a portion, so that a failure that does not recur cannot use all the time.
        portions = min(max(new_areas, 1), MAX_PORTIONS)
        portion_s = min(max(available_s / portions, minimum_s), MAX_REDUCTION_S)
        unreserved_s = available_s / 2

        if not has_deadline:  # the available time grows, so waiting pays
            return portion_s if available_s >= usual_s else None
        if available_s < minimum_s:
            return None
        if self.progress.time_left_s() <= available_s + LONGEST_RUN_S:  # the session is ending, and needs no reserve
            return portion_s
        if unreserved_s >= usual_s:
            return min(portion_s, unreserved_s)
        if new_areas:  # only they may take from the reserve
            return min(portion_s, usual_s)
        return None

    def reduce(
        self, due: Due, outcomes: Sequence[FinishedRun], overhead_s: float, numbers: Iterator[int]
    ) -> list[tuple[ClusterTask, FinishedRun]]:
        """Reduces a failure. Returns the attempts that showed a new failure, as runs with the next `numbers`."""
        run = due.occurrence.outcome
        verb = "measuring" if due.is_scenario else "reducing"
        self.progress.echo(
            f"{verb} {failure_title(due.occurrence.failure)} of run {run.number}, for up to {due.seconds:.0f} s"
        )
        template = self._template(run)
        folder = self.store.folder / FOLDER / str(len(self.reductions) + 1)
        remove_unless_commented(folder)  # a killed session may have left it

        attempts: Sequence[Attempt] = ()
        with self._timed_phase(is_charged=not due.is_scenario):
            try:
                recording = self._read(due.occurrence, template)
            except (BadInput, StoreError):  # the run's directory has been removed
                reduction = Reduction(source=run.number, failure=due.occurrence.failure)
            else:
                shrinker = self._create_shrinker(due, recording, template, folder, overhead_s)
                reduction = self._shrink(due.occurrence, shrinker)
                attempts = shrinker.attempts
        if reduction.schedule or not self.progress.interrupted():  # otherwise a later session tries again
            source = due.occurrence
            self._record(msgspec.structs.replace(reduction, trigger=source.key.trigger, used_forms=source.forms), due)

        numbered_attempts = zip(self._with_new_failures(attempts, outcomes), numbers, strict=False)
        new_runs = [(template, self._store_as_run(attempt, number)) for attempt, number in numbered_attempts]
        _remove_attempts(folder, keep=self.store.folder / reduction.run)
        return new_runs

    def write_remaining_reproducers(self, outcomes: Sequence[FinishedRun]) -> None:
        """Gives each bug that has no short schedule that of its first run which can still be read."""
        for bug in ranked_bugs(outcomes, self.reductions):
            for each in () if bug.schedule else bug.occurrences:
                with suppress(BadInput, StoreError):
                    recording = self._read(each, self._template(each.outcome))
                    write_unreduced(RunFolder(self.store.run_path(each.outcome)), recording, each.observation)
                    break

    def _template(self, run: FinishedRun) -> ClusterTask:
        workloads = run.choices.get("workload") or self.space.plan.experiment.workload
        experiment = msgspec.structs.replace(self.space.plan.experiment, seed=run.seed, workload=tuple(workloads))
        return ClusterTask(experiment, self.space.options, run.number, run.choices, Script())

    @contextmanager
    def _timed_phase(self, *, is_charged: bool) -> Iterator[None]:
        """Shows the phase "reducing", and charges its time to the budget for reductions."""
        began_s = self.progress.now_s()
        earlier_phase = self.progress.phase
        self.progress.phase = "reducing"
        try:
            yield
        finally:
            self.progress.phase = earlier_phase
            self._spent_s += self.progress.now_s() - began_s if is_charged else 0

    # Step 1: reading the run

    def _read(self, occurrence: Occurrence, template: ClusterTask) -> Recording:
        """Reads the run of a failure for the shrinker. Raises BadInput or StoreError."""
        folder = RunFolder(self.store.run_path(occurrence.outcome))
        schedule = folder.path / SCHEDULE
        experiment = msgspec.structs.replace(template.experiment, schedule=str(schedule) if schedule.exists() else None)
        plan = plan_task(replace(template, experiment=experiment))
        recording = read_recording(folder, plan, occurrence.observation)
        return replace(
            recording,
            settings=sorted(recording.other_workloads),
            variable={key: value for key, value in recording.variable.items() if key not in self.space.options},
            final_restart=FINAL_RESTART in occurrence.after or recording.has_failed_since_restart,
            harsher_crashes=self._harsher_crashes(occurrence, recording),
        )

    def _harsher_crashes(self, occurrence: Occurrence, recording: Recording) -> dict[str, str]:
        """Returns, for each kind of crash that preceded the failure, a variant that is likelier to reproduce it.

        A server that cannot restart may have had a write torn by chance, so its variant always tears one. Wrong data
        is likelier if all nodes crash. No other kind of fault is tried, since it could change the trigger's class."""
        has_crash_point = bool(recording.pinned)
        if occurrence.failure.cannot_restart and not has_crash_point:
            variant = TORN_ON_ONE
        elif harm_of(occurrence.failure) is Harm.WRONG_DATA and triggers.RESTART in occurrence.after:
            variant = ALL
        else:
            return {}
        preceding_kinds = [name for name in occurrence.after if name in self.space.kinds]
        return {name: variant for name in preceding_kinds if variant in self.space.kinds[name].variants}

    # Steps 2 and 3: shrinking it, and recording the result

    def _create_shrinker(
        self, due: Due, recording: Recording, template: ClusterTask, folder: Path, overhead_s: float
    ) -> RealShrinker:
        return RealShrinker(
            self.runner,
            template,
            folder,
            recording,
            Target(due.occurrence.observation),
            replace(self.progress, budget_s=self.progress.now_s() + due.seconds),
            attempt_s=WRONG_DATA_ATTEMPT_S if harm_of(due.occurrence.failure) is Harm.WRONG_DATA else ATTEMPT_S,
            short_enough_s=SHORT_ENOUGH_S,
            measured_runs=MEASURED_RUNS,
            overtime_s=max(0, min(MAX_OVERTIME_S + overhead_s, self.progress.time_left_s() - due.seconds)),
            removes_settings=False,
            is_patient=due.is_patient,
            overheads_s=[overhead_s],
        )

    def _shrink(self, occurrence: Occurrence, shrinker: RealShrinker) -> Reduction:
        """Runs the shrinker. The result has a schedule only if the failure recurred."""
        shrunk = shrinker.shrink()
        reduction = Reduction(
            source=occurrence.outcome.number, failure=occurrence.failure, attempts=len(shrinker.attempts)
        )
        others = (other.observation for attempt in shrinker.attempts for other in attempt.other_failures)
        if shrunk is None or any(is_obscured_by(occurrence.observation, seen) for seen in others):
            return reduction
        if shrunk.rate.runs == MEASURED_RUNS and shrunk.rate.failed == 0:  # it had failed only by luck
            return reduction
        with suppress(BadInput, StoreError):  # the journal has the schedule, even if a worker did not return its run
            source = self.store.run_path(occurrence.outcome)
            journal = journal_of(RunFolder(source)) if source.exists() else ""
            shrunk.keep_as_test(RunFolder(shrunk.example.path), shrinker.target, journal)
        run = str(shrunk.example.path.relative_to(self.store.folder))
        return msgspec.structs.replace(reduction, schedule=short_schedule_of(occurrence, shrunk), run=run)

    def _record(self, reduction: Reduction, due: Due) -> None:
        schedule = reduction.schedule
        nothing = "no shorter schedule was found"
        if due.is_scenario:
            nothing = f"it was not reproduced in {plural(reduction.attempts, 'run')} of that scenario alone"
        self.progress.echo(f"  {schedule.recipe}: {schedule}" if schedule else f"  {nothing}")
        if schedule and (report := self.store.folder / reduction.run / BUG_REPORT).exists():
            self.progress.echo(f"  bug report: {report}")
        self.reductions.append(reduction)
        with self.store.reductions as journal:
            journal.append(reduction)

    # Step 4: keeping the attempts with a new failure

    def _with_new_failures(self, attempts: Sequence[Attempt], outcomes: Sequence[FinishedRun]) -> Iterator[Attempt]:
        """Yields each attempt that is the first to show a symptom, or to show it with some known class of trigger.

        A scenario's attempt also counts if it has shown a known failure that still lacks a reliable schedule."""
        unreliable = {bug.failure.symptom for bug in ranked_bugs(outcomes, self.reductions) if not bug.is_reliable}
        seen_symptoms = {occurrence.key.symptom for occurrence in occurrences_in(outcomes)}
        listed_keys = {key._replace(forms=()) for bug in ranked_bugs(outcomes, self.reductions) for key in bug.keys}
        for attempt in attempts:
            shown = attempt.other_failures if attempt.outcome.scenarios else occurrences_in([attempt.outcome])
            keys = {occurrence.key for occurrence in shown}
            has_new_symptom = any(key.symptom not in seen_symptoms for key in keys)
            has_new_class = any(key.trigger != triggers.UNKNOWN for key in keys - listed_keys)
            others = {key.symptom for key in keys} if attempt.outcome.scenarios else set()
            if has_new_symptom or has_new_class or others & unreliable:
                unreliable -= others
                seen_symptoms |= {key.symptom for key in keys}
                listed_keys |= keys
                yield attempt

    def _store_as_run(self, attempt: Attempt, number: int) -> FinishedRun:
        """Stores an attempt as a run of the search. Its schedule is simple, so its new failure is easy to reduce."""
        outcome = msgspec.structs.replace(attempt.outcome, number=number)
        self.progress.echo(f"attempt {attempt.number} has shown another failure, and is kept as run {number}")
        with suppress(OSError, BadInput, StoreError):  # it is listed even if its directory cannot be kept
            copy_as_run(attempt, self.store.run_path(outcome))
        return outcome


def _remove_attempts(folder: Path, keep: Path) -> None:
    for path in list(folder.glob("*")):
        if path != keep:
            remove_unless_commented(path)
