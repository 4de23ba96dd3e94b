"""Finds out, within a search, which episodes a new failure needs and how often they reproduce it.

The shrinker does that. Its trials are run like those of the search, so they use the same workers and show all symptoms,
but they do not count as runs of the search, unless one shows a new failure. The settings and the workloads stay as they
were.
"""

from __future__ import annotations

import shutil
from collections import Counter
from collections.abc import Iterator, Sequence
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
from raftstorm.harness.exploring.real_shrink.trials import Target, Trial, keep_as_test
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
"""Reductions get at most this share of a session."""
TRIAL_S: Final = 12.0
WRONG_DATA_TRIAL_S: Final = 18.0
"""Wrong data usually depends on a race, and a trial that is too short to lose it still takes a start and an end."""
SHORT_ENOUGH_S: Final = 60.0
MEASURED_RUNS: Final = 2
"""Shortening a schedule, or measuring it in more runs, would take the time of another bug's reduction."""
MIN_ROUNDS: Final = 2
USUAL_ROUNDS: Final = 5
"""In this many rounds of trials, a good guess is confirmed and measured."""
LONGEST_RUN_S: Final = 200.0
"""A reduction may have to wait this long for the runs that are going."""
MAX_S: Final = 600.0
MAX_SHARERS: Final = 3
"""One bug can have many symptoms, so the allowance is not divided further than this."""
FOLDER: Final = "reduced"


class Due(NamedTuple):
    occurrence: Occurrence
    seconds: float
    target: Target
    """The failures of its run that would get the same trials."""


@dataclass
class Reducer:
    """Spends a session's time for reductions, and journals their results in `reductions`."""

    space: SearchSpace
    store: SearchStore
    trials: RealTrials
    progress: BatchProgress
    reductions: list[Reduction]
    _spent_s: float = field(default=0.0, init=False)

    def due(self, outcomes: Sequence[Outcome], overhead_s: float) -> Due | None:
        """Returns what to reduce now. Starting and ending a run takes `overhead_s`.

        New symptoms share the time that is left for reductions, so that one that does not recur cannot use it up.
        Until the session nears its end, two rules save time for later failures: a reduction takes at most half of what
        is left (but at least the usual time), and a symptom is tried again only if there is time for two reductions."""
        left_s, round_s = self._left_s(), TRIAL_S + overhead_s
        usual_s, is_limited = USUAL_ROUNDS * round_s, isfinite(self.progress.budget_s)
        if left_s < (MIN_ROUNDS * round_s if is_limited else usual_s):
            return None
        if not (waiting := waiting_for_reduction(outcomes, self.reductions)):
            return None
        new = {each.failure.symptom for each in waiting if not was_tried(each.failure, self.reductions)}
        seconds = max(left_s / min(len(new) or 1, MAX_SHARERS), MIN_ROUNDS * round_s)
        if is_limited and self.progress.time_left_s() > left_s + LONGEST_RUN_S:
            if not new and left_s < 2 * usual_s:
                return None
            seconds = min(seconds, max(left_s / 2, usual_s))
        first = waiting[0]
        known = [each.schedule for each in self.reductions if each.schedule]
        failures = [each.failure for each in waiting if each.place == first.place]
        return Due(first, min(seconds, left_s, MAX_S), Target(failures, first.key.trigger, known))

    def _left_s(self) -> float:
        """A session without a time limit earns its allowance as it goes."""
        progress = self.progress
        if isfinite(progress.budget_s):
            return min(SHARE * progress.budget_s - self._spent_s, progress.time_left_s())
        return (SHARE * progress.now_s() - self._spent_s) / (1 - SHARE)

    def reduce(
        self, due: Due, outcomes: Sequence[Outcome], overhead_s: float, numbers: Iterator[int]
    ) -> list[tuple[RealTrial, Outcome]]:
        """Returns the trials that have shown a new failure, as runs of the search with the next `numbers`."""
        source, progress, began_s = due.occurrence.outcome, self.progress, self.progress.now_s()
        progress.echo(f"reducing {due.occurrence.group.title} of run {source.number}, for up to {due.seconds:.0f} s")
        experiment = msgspec.structs.replace(self.space.plan.experiment, seed=source.seed)
        template = RealTrial(experiment, self.space.options, source.number, source.choices, Script())
        folder = self._folder
        shutil.rmtree(folder, ignore_errors=True)  # a killed session may have left it
        phase, progress.phase = progress.phase, "reducing"
        try:
            reduction, trials = self._attempt(due, template, overhead_s)
        finally:
            progress.phase = phase
            self._spent_s += progress.now_s() - began_s
        schedule = reduction.schedule
        if schedule is not None or not progress.interrupted():  # or else a later session tries again
            progress.echo(f"  {schedule.recipe}: {schedule}" if schedule else "  no schedule was found")
            self.reductions.append(reduction)
            with self.store.reductions as journal:
                journal.append(reduction)
        new = zip(self._with_new_failures(trials, outcomes), numbers, strict=False)
        adopted = [(template, self._adopt(trial, number)) for trial, number in new]
        for path in {*folder.glob("*")} - {self.store.folder / reduction.run}:
            shutil.rmtree(path, ignore_errors=True)
        return adopted

    @property
    def _folder(self) -> Path:
        return self.store.folder / FOLDER / str(len(self.reductions) + 1)

    def _with_new_failures(self, trials: Sequence[Trial], outcomes: Sequence[Outcome]) -> Iterator[Trial]:
        """Yields the first trial with each symptom that no run has shown, or with a class of it that is not listed."""
        symptoms = {each.key.symptom for each in occurrences_in(outcomes)}
        listed = {key for bug in list_bugs(outcomes, self.reductions) for key in bug.keys}
        for trial in trials:
            keys = {each.key for each in occurrences_in([trial.outcome])}
            has_new_class = any(key.trigger != triggers.UNKNOWN for key in keys - listed)
            if has_new_class or any(key.symptom not in symptoms for key in keys):
                symptoms |= {key.symptom for key in keys}
                listed |= keys
                yield trial

    def _adopt(self, trial: Trial, number: int) -> Outcome:
        """Stores a trial as a run. Its schedule is simple, so it is a good start for that failure's own reduction."""
        outcome = msgspec.structs.replace(trial.outcome, number=number)
        self.progress.echo(f"trial {trial.number} has shown a new failure, and is kept as run {number}")
        with suppress(OSError, BadInput, StoreError):  # it is listed even if its directory cannot be kept
            path, ignored = self.store.run_path(outcome), shutil.ignore_patterns(REPRODUCER)
            folder = RunFolder(shutil.copytree(trial.path, path, ignore=ignored, dirs_exist_ok=True))
            folder.save_run(folder.run() | {"command": replay_command(path), "name": folder.name})
            check_run(folder)  # the verdict and the report contain the run's path
        return outcome

    def _attempt(self, due: Due, template: RealTrial, overhead_s: float) -> tuple[Reduction, list[Trial]]:
        occurrence = due.occurrence
        attempt = Reduction(source=template.number, failure=occurrence.failure)
        try:
            recording = self._read(occurrence, template)
        except (BadInput, StoreError):  # its directory has been removed
            return attempt, []
        shrinker = RealShrinker(
            self.trials,
            template,
            self._folder,
            recording,
            due.target,
            replace(self.progress, budget_s=self.progress.now_s() + due.seconds),
            trial_s=WRONG_DATA_TRIAL_S if harm_of(occurrence.failure) is Harm.WRONG_DATA else TRIAL_S,
            short_enough_s=SHORT_ENOUGH_S,
            measured_runs=MEASURED_RUNS,
            overheads_s=[overhead_s],
        )
        shrunk, trials = shrinker.shrink(), shrinker.trials
        attempt = msgspec.structs.replace(attempt, trials=len(trials))
        if shrunk is None or (shrunk.rate.runs == MEASURED_RUNS and not shrunk.rate.failed):  # it was only lucky
            return attempt, trials
        with suppress(BadInput, StoreError):  # the journal has the schedule, even if its run did not come back
            keep_as_test(RunFolder(shrunk.example.path), shrunk.example, shrunk.rate)
        run = str(shrunk.example.path.relative_to(self.store.folder))
        return msgspec.structs.replace(attempt, schedule=_short_schedule(occurrence, shrunk), run=run), trials

    def _read(self, occurrence: Occurrence, template: RealTrial) -> Recording:
        folder = RunFolder(self.store.run_path(occurrence.outcome))
        path = folder.path / SCHEDULE
        schedule = str(path) if path.exists() else None
        plan = plan_trial(replace(template, experiment=msgspec.structs.replace(template.experiment, schedule=schedule)))
        verdict, failure = decode_verdict(folder.verdict()), occurrence.group.primary
        positions = [
            position
            for position, symptom in signatures({}, verdict).items()
            if msgspec.structs.replace(symptom, system="") == failure
            and triggers.circumstances_of(verdict.anomalies[position]) == occurrence.after
        ]
        # The first reduction for a workload includes a trial without faults.
        was_tried_without = any(each.failure.workload == failure.workload for each in self.reductions if each.trials)
        recording = read_recording(folder, plan, failure, positions)
        return replace(
            recording,
            settings=(),
            needs_faults=failure.cannot_restart or (was_tried_without and triggers.NO_FAULT not in occurrence.after),
            final_restart=FINAL_RESTART in occurrence.after,
            harsher_crashes=self._harsher_crashes(occurrence, recording),
        )

    def _harsher_crashes(self, occurrence: Occurrence, recording: Recording) -> dict[str, str]:
        """Returns a harsher variant for each kind of crash that may have caused the failure.

        An unreadable file may have been torn by chance, so the variant always tears a write. Wrong data is likelier
        if all nodes crash. Other kinds stay as they are, since they would change the class of the trigger."""
        has_crash_point = any(fault.pinned_steps for fault in recording.faults)
        if occurrence.failure.cannot_restart and not has_crash_point:
            variant = TORN_ON_ONE
        elif harm_of(occurrence.failure) is Harm.WRONG_DATA and triggers.RESTART in occurrence.after:
            variant = ALL
        else:
            return {}
        kinds = self.space.kinds
        return {name: variant for name in occurrence.after if name in kinds and variant in kinds[name].variants}


def _common_circumstances(shrunk: Shrunk) -> set[str]:
    """Returns the circumstances that all failures of the usual class have in common."""
    reproductions = [each for trial in shrunk.trials for each in trial.reproductions]
    known = [each for each in reproductions if each.key.trigger != triggers.UNKNOWN] or reproductions
    usual_class = mode(each.key.trigger for each in known)
    return set.intersection(*(set(each.after) for each in known if each.key.trigger == usual_class))


def _symptom_shares(shrunk: Shrunk, trigger: str) -> dict[Failure, float]:
    """Returns the share of the trials that show each symptom of this class. A single trial shows no rate."""
    outcomes = [trial.outcome for trial in shrunk.trials] if len(shrunk.trials) > 1 else []
    shown = [each for each in occurrences_in(outcomes) if each.key.trigger in (trigger, triggers.UNKNOWN)]
    sightings = {(each.key.symptom, each.outcome.number) for each in shown}
    runs = Counter(symptom for symptom, _ in sightings)
    return {each.failure: round(runs[each.key.symptom] / len(outcomes), 2) for each in shown}


def _short_schedule(source: Occurrence, shrunk: Shrunk) -> ShortSchedule:
    """Describes a schedule by what its trials have shown, which may be less than the original run showed."""
    example = shrunk.example.reproductions[0]
    names = list(dict.fromkeys(each.kind for each in shrunk.schedule.episodes))
    common = _common_circumstances(shrunk)
    played = source.outcome.reach.episodes if source.outcome.reach else ()
    labels = next((each.labels for each in played if each.name in names), source.suspect if names else {})
    return ShortSchedule(
        failure=example.group.primary,
        text=write_script(shrunk.schedule.script) if shrunk.schedule.script.faults else "",
        options={},
        size=str(shrunk.schedule),
        failed=shrunk.rate.failed,
        runs=shrunk.rate.runs,
        recipe=shrunk.schedule.recipe,
        episodes=tuple(names),
        circumstances=tuple(sorted(common)),
        symptoms=tuple(_symptom_shares(shrunk, triggers.harshest_class(common)).items()),
        labels=dict(labels) if example.finding.hides_others else {},
        needs_strict_power=shrunk.needs_strict_power,
        needs_silent_drop=any((fault.exact or {}).get(SILENT) for fault in shrunk.schedule.script.faults),
        specific=None if example.failure == example.group.primary else example.failure,
    )
