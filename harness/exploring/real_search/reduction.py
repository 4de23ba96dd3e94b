"""Reduces the failures of a search while it runs: finds a short schedule for each, and measures how often that fails.

Between runs, the search asks `Reducer.due` whether there is a failure to reduce and time for it. `Reducer.reduce` then
gives the failing run to the shrinker (real_shrink/), and journals the result as a `Reduction`. Only the faults are
reduced; the settings and the workloads stay as they were.

The shrinker's runs are called *trials*. They use the workers of the search and get all its checks, but a trial counts
as a run of the search only if it shows a new failure. A *round* is the time that one trial takes. A *session* is one
invocation of `raftstorm explore`.
"""

from __future__ import annotations

import shutil
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from math import isfinite
from pathlib import Path
from statistics import mode
from typing import Final, NamedTuple

import msgspec

from raftstorm.checkers.events import FINAL_RESTART
from raftstorm.checkers.fault_effects import SILENT
from raftstorm.harness.errors import BadInput
from raftstorm.harness.execution.batch.progress import BatchProgress
from raftstorm.harness.execution.replay.planning import SCHEDULE
from raftstorm.harness.exploring.bugs import (
    Occurrence,
    Reduction,
    list_bugs,
    occurrences_in,
    waiting_for_reduction,
    was_tried,
)
from raftstorm.harness.exploring.real_search.space import SearchSpace
from raftstorm.harness.exploring.real_search.trials import RealTrials
from raftstorm.harness.exploring.real_search.worker import RealTrial, plan_trial
from raftstorm.harness.exploring.real_shrink.recording import Recording, read_recording
from raftstorm.harness.exploring.real_shrink.search import RealShrinker, Shrunk
from raftstorm.harness.exploring.real_shrink.trials import FinishedTrial, Target, keep_as_test
from raftstorm.harness.exploring.search_store import SearchStore
from raftstorm.harness.exploring.trial import Outcome
from raftstorm.harness.nemesis.power import TORN_ON_ONE
from raftstorm.harness.nemesis.targets import ALL
from raftstorm.harness.run.checking.stored_run import check_run
from raftstorm.harness.schedules import Script, write_script
from raftstorm.results.analysis import triggers
from raftstorm.results.analysis.failure_signature import Failure, Harm, harm_of, signatures
from raftstorm.results.nightly.artifacts import REPRODUCER
from raftstorm.results.nightly.journal_entry import ShortSchedule
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.replay_command import replay_command
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import decode_verdict

SHARE: Final = 1 / 3
"""Reductions get at most this share of a session's time."""
TRIAL_S: Final = 12.0
WRONG_DATA_TRIAL_S: Final = 18.0
"""Wrong data usually depends on a race. A longer trial has more chances to hit it, at the same cost of starting."""
SHORT_ENOUGH_S: Final = 60.0
MEASURED_RUNS: Final = 2
"""A reduction stops shortening at SHORT_ENOUGH_S, and measures its schedule in MEASURED_RUNS runs. `raftstorm shrink`
does more of both, but in a search the time is better spent on reducing another bug."""
MIN_ROUNDS: Final = 2
USUAL_ROUNDS: Final = 5
"""This many rounds are enough to confirm a good guess and to measure it."""
LONGEST_RUN_S: Final = 200.0
"""A reduction may have to wait this long for the runs in progress to end."""
MAX_REDUCTION_S: Final = 600.0
MAX_SHARES: Final = 3
"""The time that is left is divided among at most this many new symptoms, because they often belong to one bug."""
FOLDER: Final = "reduced"


class Due(NamedTuple):
    """The reduction that comes next."""

    occurrence: Occurrence
    seconds: float
    """Its time limit."""
    target: Target
    """What a trial must show: this failure, or another that followed the same episode of the same run."""


@dataclass
class Reducer:
    """Decides when to reduce a failure and does so. It adds the results to `reductions` and to the journal."""

    space: SearchSpace
    store: SearchStore
    trials: RealTrials
    progress: BatchProgress
    reductions: list[Reduction]
    _spent_s: float = field(default=0.0, init=False)

    def due(self, outcomes: Sequence[Outcome], overhead_s: float) -> Due | None:
        """Returns what to reduce now, if anything. Starting and ending a run takes `overhead_s`."""
        waiting = waiting_for_reduction(outcomes, self.reductions)
        new_symptoms = {each.failure.symptom for each in waiting if not was_tried(each.failure, self.reductions)}
        seconds = self._time_limit_s(len(new_symptoms), round_s=TRIAL_S + overhead_s)
        if not waiting or seconds is None:
            return None
        most_urgent = waiting[0]
        failures = [each.failure for each in waiting if each.origin == most_urgent.origin]
        known_schedules = [each.schedule for each in self.reductions if each.schedule]
        return Due(most_urgent, seconds, Target(failures, most_urgent.key.trigger, known_schedules))

    def _time_limit_s(self, new_symptoms: int, round_s: float) -> float | None:
        """Returns how long the next reduction may take, or None if it should not start now."""
        left_s = self._left_for_reductions_s()
        shortest_s, usual_s = MIN_ROUNDS * round_s, USUAL_ROUNDS * round_s
        session_has_limit = isfinite(self.progress.budget_s)
        if left_s < (shortest_s if session_has_limit else usual_s):
            return None
        # New symptoms share the time, so that one that does not recur cannot use it all.
        shares = min(max(new_symptoms, 1), MAX_SHARES)
        seconds = max(left_s / shares, shortest_s)
        # Until the session nears its end, half of `left_s` is saved for the failures that are still to be found. Only
        # a new symptom may use that half, and only in order to get the usual length.
        if session_has_limit and self.progress.time_left_s() > left_s + LONGEST_RUN_S:
            if not new_symptoms and left_s < 2 * usual_s:
                return None
            seconds = min(seconds, max(left_s / 2, usual_s))
        return min(seconds, left_s, MAX_REDUCTION_S)

    def _left_for_reductions_s(self) -> float:
        progress = self.progress
        if isfinite(progress.budget_s):
            return min(SHARE * progress.budget_s - self._spent_s, progress.time_left_s())
        # Without a time limit, SHARE applies to the time so far, which the next reduction itself extends.
        return (SHARE * progress.now_s() - self._spent_s) / (1 - SHARE)

    def reduce(
        self, due: Due, outcomes: Sequence[Outcome], overhead_s: float, numbers: Iterator[int]
    ) -> list[tuple[RealTrial, Outcome]]:
        """Reduces a failure. Returns the trials that showed a new one, as runs with the next `numbers`."""
        source, progress = due.occurrence.outcome, self.progress
        progress.echo(f"reducing {due.occurrence.group.title} of run {source.number}, for up to {due.seconds:.0f} s")
        experiment = msgspec.structs.replace(self.space.plan.experiment, seed=source.seed)
        template = RealTrial(experiment, self.space.options, source.number, source.choices, Script())
        folder = self.store.folder / FOLDER / str(len(self.reductions) + 1)
        shutil.rmtree(folder, ignore_errors=True)  # a killed session may have left it

        began_s, earlier_phase = progress.now_s(), progress.phase
        progress.phase = "reducing"
        try:
            reduction, trials = self._shrink(due, template, folder, overhead_s)
        finally:
            progress.phase = earlier_phase
            self._spent_s += progress.now_s() - began_s
        if reduction.schedule or not progress.interrupted():  # otherwise a later session tries again
            self._record(reduction)

        with_new_failures = self._with_new_failures(trials, outcomes)
        adopted = [self._adopt(trial, number) for trial, number in zip(with_new_failures, numbers, strict=False)]
        for path in list(folder.glob("*")):  # of all trials, only the one that the reduction refers to is kept
            if path != self.store.folder / reduction.run:
                shutil.rmtree(path, ignore_errors=True)
        return [(template, outcome) for outcome in adopted]

    def _record(self, reduction: Reduction) -> None:
        schedule = reduction.schedule
        self.progress.echo(f"  {schedule.recipe}: {schedule}" if schedule else "  no schedule was found")
        self.reductions.append(reduction)
        with self.store.reductions as journal:
            journal.append(reduction)

    def _with_new_failures(
        self, trials: Sequence[FinishedTrial], outcomes: Sequence[Outcome]
    ) -> Iterator[FinishedTrial]:
        """Yields each trial that is the first to show a symptom, or to show it with some known class of trigger."""
        seen_symptoms = {each.key.symptom for each in occurrences_in(outcomes)}
        listed_keys = {key for bug in list_bugs(outcomes, self.reductions) for key in bug.keys}
        for trial in trials:
            keys = {each.key for each in occurrences_in([trial.outcome])}
            has_new_symptom = any(key.symptom not in seen_symptoms for key in keys)
            has_new_class = any(key.trigger != triggers.UNKNOWN for key in keys - listed_keys)
            if has_new_symptom or has_new_class:
                seen_symptoms |= {key.symptom for key in keys}
                listed_keys |= keys
                yield trial

    def _adopt(self, trial: FinishedTrial, number: int) -> Outcome:
        """Stores a trial as a run of the search. Its schedule is simple, so its new failure is easy to reduce."""
        outcome = msgspec.structs.replace(trial.outcome, number=number)
        self.progress.echo(f"trial {trial.number} has shown a new failure, and is kept as run {number}")
        with suppress(OSError, BadInput, StoreError):  # it is listed even if its directory cannot be kept
            path = self.store.run_path(outcome)
            shutil.copytree(trial.path, path, ignore=shutil.ignore_patterns(REPRODUCER), dirs_exist_ok=True)
            folder = RunFolder(path)
            folder.save_run(folder.run() | {"command": replay_command(path), "name": folder.name})
            check_run(folder)  # the verdict and the report contain the run's path
        return outcome

    def _shrink(
        self, due: Due, template: RealTrial, folder: Path, overhead_s: float
    ) -> tuple[Reduction, list[FinishedTrial]]:
        """Runs the shrinker. Returns its result and all its trials, which are stored in `folder`."""
        occurrence = due.occurrence
        try:
            recording = self._read(occurrence, template)
        except (BadInput, StoreError):  # the run's directory has been removed
            return Reduction(source=template.number, failure=occurrence.failure), []
        shrinker = RealShrinker(
            self.trials,
            template,
            folder,
            recording,
            due.target,
            replace(self.progress, budget_s=self.progress.now_s() + due.seconds),
            trial_s=WRONG_DATA_TRIAL_S if harm_of(occurrence.failure) is Harm.WRONG_DATA else TRIAL_S,
            short_enough_s=SHORT_ENOUGH_S,
            measured_runs=MEASURED_RUNS,
            overheads_s=[overhead_s],
        )
        shrunk = shrinker.shrink()
        reduction = Reduction(source=template.number, failure=occurrence.failure, trials=len(shrinker.trials))
        # A schedule that passed in all measured runs had failed only by luck.
        if shrunk is None or (shrunk.rate.runs == MEASURED_RUNS and shrunk.rate.failed == 0):
            return reduction, shrinker.trials
        with suppress(BadInput, StoreError):  # the journal has the schedule, even if a worker did not return its run
            keep_as_test(RunFolder(shrunk.example.path), shrunk.example, shrunk.rate)
        run = str(shrunk.example.path.relative_to(self.store.folder))
        reduction = msgspec.structs.replace(reduction, schedule=_short_schedule(occurrence, shrunk), run=run)
        return reduction, shrinker.trials

    def _read(self, occurrence: Occurrence, template: RealTrial) -> Recording:
        """Reads the run of a failure for the shrinker. Raises BadInput or StoreError."""
        folder, failure = RunFolder(self.store.run_path(occurrence.outcome)), occurrence.group.primary
        schedule = folder.path / SCHEDULE
        experiment = msgspec.structs.replace(template.experiment, schedule=str(schedule) if schedule.exists() else None)
        plan = plan_trial(replace(template, experiment=experiment))
        recording = read_recording(folder, plan, failure, _anomaly_positions(occurrence, folder))
        return replace(
            recording,
            settings=(),  # so that the shrinker removes none
            needs_faults=self._needs_faults(occurrence),
            final_restart=FINAL_RESTART in occurrence.after,
            harsher_crashes=self._harsher_crashes(occurrence, recording),
        )

    def _needs_faults(self, occurrence: Occurrence) -> bool:
        """Returns True if a trial without faults would be wasted. Only a workload's first reduction has such a trial,
        unless the failure itself came without a fault."""
        failure = occurrence.group.primary
        if failure.cannot_restart:
            return True
        was_reduced_before = any(each.failure.workload == failure.workload for each in self.reductions if each.trials)
        return was_reduced_before and triggers.NO_FAULT not in occurrence.after

    def _harsher_crashes(self, occurrence: Occurrence, recording: Recording) -> dict[str, str]:
        """Returns, for each kind of crash that preceded the failure, a variant that is likelier to reproduce it.

        A server that cannot restart may have had a write torn by chance, so its variant always tears one. Wrong data
        is likelier if all nodes crash. No other kind of fault is tried, since it could change the trigger's class."""
        has_crash_point = any(fault.pinned_steps for fault in recording.faults)
        if occurrence.failure.cannot_restart and not has_crash_point:
            variant = TORN_ON_ONE
        elif harm_of(occurrence.failure) is Harm.WRONG_DATA and triggers.RESTART in occurrence.after:
            variant = ALL
        else:
            return {}
        kinds = self.space.kinds
        return {name: variant for name in occurrence.after if name in kinds and variant in kinds[name].variants}


def _anomaly_positions(occurrence: Occurrence, folder: RunFolder) -> list[int]:
    """Returns the positions of an occurrence's anomalies in the verdict of its run."""
    verdict = decode_verdict(folder.verdict())
    return [  # run.json would only supply the system's name, which the failures of a search leave empty
        position
        for position, symptom in signatures(run={}, verdict=verdict).items()
        if msgspec.structs.replace(symptom, system="") == occurrence.group.primary
        and triggers.circumstances_of(verdict.anomalies[position]) == occurrence.after
    ]


def _common_circumstances(shrunk: Shrunk) -> set[str]:
    """Returns the circumstances that a schedule's failures share. Only their most frequent class of trigger counts."""
    reproductions = [each for trial in shrunk.trials for each in trial.reproductions]
    known_classes = [each.key.trigger for each in reproductions if each.key.trigger != triggers.UNKNOWN]
    usual_class = mode(known_classes) if known_classes else triggers.UNKNOWN
    return set.intersection(*(set(each.after) for each in reproductions if each.key.trigger == usual_class))


def _symptom_shares(shrunk: Shrunk, trigger: str) -> dict[Failure, float]:
    """Returns the share of a schedule's trials that showed each symptom, with this or an unknown class."""
    if len(shrunk.trials) < 2:  # a single trial shows no rate
        return {}
    occurrences = occurrences_in(trial.outcome for trial in shrunk.trials)
    shown = [each for each in occurrences if each.key.trigger in (trigger, triggers.UNKNOWN)]
    trials_with: dict[tuple[str, ...], set[int]] = defaultdict(set)
    for each in shown:
        trials_with[each.key.symptom].add(each.outcome.number)
    return {each.failure: round(len(trials_with[each.key.symptom]) / len(shrunk.trials), 2) for each in shown}


def _labels_to_avoid(source: Occurrence, episode_names: Sequence[str]) -> Mapping[str, int]:
    """Returns the labels (avoidance.py) of the first of these episodes that the run of `source` has played.

    If it played none of them, these are the labels of its suspect episode. A schedule without episodes has none."""
    played = source.outcome.reach.episodes if source.outcome.reach else ()
    for episode in played:
        if episode.name in episode_names:
            return episode.labels
    return source.suspect if episode_names else {}


def _short_schedule(source: Occurrence, shrunk: Shrunk) -> ShortSchedule:
    """Returns the record of a reduced schedule. It has what the trials showed, which may be less than `source` did."""
    example = shrunk.example.reproductions[0]
    episode_names = list(dict.fromkeys(each.kind for each in shrunk.schedule.episodes))
    common = _common_circumstances(shrunk)
    script = shrunk.schedule.script
    return ShortSchedule(
        failure=example.group.primary,
        text=write_script(script) if script.faults else "",
        options={},
        size=str(shrunk.schedule),
        failed=shrunk.rate.failed,
        runs=shrunk.rate.runs,
        recipe=shrunk.schedule.recipe,
        episodes=tuple(episode_names),
        circumstances=tuple(sorted(common)),
        symptoms=tuple(_symptom_shares(shrunk, triggers.harshest_class(common)).items()),
        labels=dict(_labels_to_avoid(source, episode_names)) if example.finding.hides_others else {},
        needs_strict_power=shrunk.needs_strict_power,
        needs_silent_drop=any((fault.exact or {}).get(SILENT) for fault in script.faults),
        specific=None if example.failure == example.group.primary else example.failure,
    )
