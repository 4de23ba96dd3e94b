"""Finds out, within a search, which episodes a new failure needs and how often they reproduce it.

The shrinker does that. Its trials are run like those of the search, so they use the same workers and show all symptoms,
but they do not count as runs of the search. The settings and the workloads stay as they were.
"""

from __future__ import annotations

import shutil
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from math import isfinite
from pathlib import Path
from typing import Final

import msgspec

from raftstorm.checkers.events import FINAL_RESTART
from raftstorm.harness.errors import BadInput
from raftstorm.harness.execution.batch.progress import BatchProgress
from raftstorm.harness.execution.replay.planning import SCHEDULE
from raftstorm.harness.exploring.bugs import Occurrence, Reduction, list_bugs, next_to_reduce, occurrences_in
from raftstorm.harness.exploring.real_search.space import SearchSpace
from raftstorm.harness.exploring.real_search.trials import RealTrials
from raftstorm.harness.exploring.real_search.worker import RealTrial, plan_trial
from raftstorm.harness.exploring.real_shrink import trials as shrinking
from raftstorm.harness.exploring.real_shrink.candidate import Schedule
from raftstorm.harness.exploring.real_shrink.episode_search import EpisodeShrinker
from raftstorm.harness.exploring.real_shrink.episodes import split_episodes
from raftstorm.harness.exploring.real_shrink.recording import Recording, read_recording
from raftstorm.harness.exploring.real_shrink.search import RealShrinker, Shrunk
from raftstorm.harness.exploring.search_store import SearchStore
from raftstorm.harness.exploring.trial import Outcome
from raftstorm.harness.run.checking.stored_run import stored_experiment
from raftstorm.harness.run.config.experiment import run_command
from raftstorm.harness.schedules import Script, write_script
from raftstorm.results.analysis import triggers
from raftstorm.results.analysis.failure_signature import Failure, signatures
from raftstorm.results.nightly.artifacts import portable_path
from raftstorm.results.nightly.journal_entry import ShortSchedule
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import decode_verdict

SHARE: Final = 1 / 3
"""Reductions get at most this share of a session."""
TRIAL_S: Final = 12.0
MIN_ROUNDS: Final = 2
MEASURED_RUNS: Final = 4
"""Two clusters at a time measure a rate in two rounds. A third would take the time of another bug's reduction."""
USUAL_ROUNDS: Final = 5
"""In this many rounds of trials, a good guess is confirmed and measured."""
MAX_S: Final = 600.0
MAX_ATTEMPTS: Final = 2
"""A failure that did not recur gets another attempt if another run shows it."""
FOLDER: Final = "reduced"


@dataclass
class Reducer:
    """Spends a session's time for reductions, and journals their results in `reductions`."""

    space: SearchSpace
    store: SearchStore
    trials: RealTrials
    progress: BatchProgress
    reductions: list[Reduction]
    _spent_s: float = field(default=0.0, init=False)

    def due(self, outcomes: Sequence[Outcome], overhead_s: float) -> Occurrence | None:
        """Returns the failure to reduce now. Starting and ending a run takes `overhead_s`."""
        rounds = MIN_ROUNDS if isfinite(self.progress.budget_s) else USUAL_ROUNDS
        if self._left_s() < rounds * (TRIAL_S + overhead_s):
            return None
        return next_to_reduce(list_bugs(outcomes, self.reductions), self.reductions, MAX_ATTEMPTS)

    def _left_s(self) -> float:
        """A session without a time limit earns its allowance as it goes."""
        progress = self.progress
        if isfinite(progress.budget_s):
            return min(SHARE * progress.budget_s - self._spent_s, progress.time_left_s())
        return (SHARE * progress.now_s() - self._spent_s) / (1 - SHARE)

    def reduce(self, occurrence: Occurrence, outcomes: Sequence[Outcome], overhead_s: float) -> None:
        """The bugs that are waiting share the allowance, so that one that does not recur cannot use it up.

        Half of it is kept for the failures that are still to come, if it is enough for that."""
        progress, began_s, left_s = self.progress, self.progress.now_s(), self._left_s()
        round_s = TRIAL_S + overhead_s
        waiting = sum(not bug.reductions for bug in list_bugs(outcomes, self.reductions))
        fair_s = max(left_s / max(waiting, 1), MIN_ROUNDS * round_s)
        seconds = min(left_s, MAX_S, fair_s, max(left_s / 2, USUAL_ROUNDS * round_s))
        progress.echo(
            f"reducing {occurrence.group.title} of run {occurrence.outcome.number}, for up to {seconds:.0f} s"
        )
        phase, progress.phase = progress.phase, "reducing"
        try:
            reduction = self._attempt(occurrence, replace(progress, budget_s=began_s + seconds), overhead_s)
        finally:
            progress.phase = phase
            self._spent_s += progress.now_s() - began_s
        if reduction.schedule is None and progress.interrupted():  # a later session tries again
            return
        result = f"{reduction.schedule.recipe}: {reduction.schedule}" if reduction.schedule else "it did not recur"
        progress.echo(f"  {result}")
        self.reductions.append(reduction)
        with self.store.reductions as journal:
            journal.append(reduction)

    def _attempt(self, occurrence: Occurrence, progress: BatchProgress, overhead_s: float) -> Reduction:
        source = occurrence.outcome
        experiment = msgspec.structs.replace(self.space.plan.experiment, seed=source.seed)
        template = RealTrial(experiment, self.space.options, source.number, source.choices, Script())
        attempt = Reduction(source=source.number, failure=occurrence.failure)
        try:
            recording = self._read(occurrence, template)
        except (BadInput, StoreError):  # its directory has been removed
            return attempt
        folder = self.store.folder / FOLDER / str(len(self.reductions) + 1)
        shutil.rmtree(folder, ignore_errors=True)  # a killed session may have left it
        known = [each.schedule for each in self.reductions if each.schedule]
        runner = _Runner(self.trials, template, folder, occurrence.failure, known)
        if recording.episodes:
            # Fewer repetitions save the time of a failure that ends its run. The others gain from each one.
            shrinker: RealShrinker = EpisodeShrinker(
                runner, recording, experiment, progress, trial_s=TRIAL_S, shortens=occurrence.finding.spoils
            )
        else:
            shrinker = RealShrinker(runner, recording, experiment, progress)
        shrinker.parallel, shrinker.jobs, shrinker.overheads_s = runner, self.trials.capacity, [overhead_s]
        shrinker.measured_runs = MEASURED_RUNS
        shrunk = shrinker.shrink()
        attempt = msgspec.structs.replace(attempt, trials=shrinker.runs)
        example = shrunk.example.path if shrunk else None
        for path in {*folder.glob("*")} - {example}:
            shutil.rmtree(path, ignore_errors=True)
        if shrunk is None or example is None:
            return attempt
        schedule = _short_schedule(occurrence, shrunk, runner)
        with suppress(StoreError):  # the journal has the schedule, even if its run did not come back from a worker
            _save_as_test(RunFolder(example), shrunk, occurrence)
        return msgspec.structs.replace(attempt, schedule=schedule, run=str(example.relative_to(self.store.folder)))

    def _read(self, occurrence: Occurrence, template: RealTrial) -> Recording:
        folder = RunFolder(self.store.run_path(occurrence.outcome))
        schedule = str(path) if (path := folder.path / SCHEDULE).exists() else None
        plan = plan_trial(replace(template, experiment=msgspec.structs.replace(template.experiment, schedule=schedule)))
        verdict = decode_verdict(folder.verdict())
        positions = [
            position
            for position, symptom in signatures({}, verdict).items()
            if msgspec.structs.replace(symptom, system="") == occurrence.failure
            and triggers.circumstances_of(verdict.anomalies[position]) == occurrence.after
        ]
        recording = read_recording(folder, plan, occurrence.failure, positions)
        return replace(recording, settings=(), final_restart=FINAL_RESTART in occurrence.after)


@dataclass
class _Runner:
    """Runs the shrinker's trials as variants of the run that failed, and keeps their outcomes."""

    trials: RealTrials
    template: RealTrial
    folder: Path
    target: Failure
    known: Sequence[ShortSchedule]
    results: list[tuple[Schedule, Outcome]] = field(default_factory=list)

    @property
    def concurrency(self) -> int:
        return self.trials.jobs

    def run(
        self, tasks: Iterable[shrinking.Trial], tick: Callable[[], object], /
    ) -> Iterator[tuple[shrinking.Trial, shrinking.Outcome]]:
        waiting = {task.number: task for task in tasks}
        for trial, outcome in self.trials.run([*map(self._trial, waiting.values())], tick):
            task = waiting.pop(trial.number)
            self.results.append((task.schedule, outcome))
            shown = [each.group for each in self.reproductions(outcome)]
            title = next((group.title for group in (*shown, *outcome.groups)), "")
            yield task, shrinking.Outcome(outcome.verdict, bool(shown), title, "".join(outcome.reasons[:1]), trial.path)
        yield from ((task, shrinking.Outcome(interrupted=True)) for task in waiting.values())

    def _trial(self, task: shrinking.Trial) -> RealTrial:
        schedule = task.schedule
        choices = self.template.choices | {
            "nemesis": list(schedule.script.kinds),
            "time-limit": shrinking.time_limit_s(schedule),
            "final-restart": schedule.final_restart,
        }
        path = self.folder / f"run-{self.template.number}-trial-{task.number}"
        return replace(self.template, number=task.number, choices=choices, script=schedule.script, path=path)

    def reproductions(self, outcome: Outcome) -> list[Occurrence]:
        """One bug shows as related anomalies, such as a counter too high or too low. A known bug's do not count."""

        def is_target(symptom: Failure) -> bool:
            is_known = any(schedule.share_of(symptom) for schedule in self.known)
            return symptom.has_name_of(self.target) or (symptom.is_related(self.target) and not is_known)

        found = [*occurrences_in([outcome])]
        named = [each for each in found if any(map(self.target.has_name_of, each.group.symptoms))]
        return named or [each for each in found if is_target(each.failure)]


def _short_schedule(occurrence: Occurrence, shrunk: Shrunk, runner: _Runner) -> ShortSchedule:
    outcomes = [outcome for schedule, outcome in runner.results if schedule == shrunk.schedule]
    counts: Counter[Failure] = Counter()
    for outcome in outcomes:
        counts.update({finding.failure for finding in outcome.findings})
    reproductions = [each for outcome in outcomes for each in runner.reproductions(outcome)]
    common = set.intersection(*({*each.after} for each in reproductions)) or {triggers.FAULT}
    names = [*dict.fromkeys(episode.kind for episode in split_episodes(shrunk.schedule.script))]
    played = occurrence.outcome.reach.episodes if occurrence.outcome.reach else ()
    return ShortSchedule(
        failure=occurrence.failure,
        text=write_script(shrunk.schedule.script) if names else "",
        options={},
        size=str(shrunk.schedule),
        failed=shrunk.rate.failed,
        runs=shrunk.rate.runs,
        recipe=shrunk.schedule.recipe,
        episodes=tuple(names),
        circumstances=tuple(sorted(common if names or shrunk.schedule.final_restart else [triggers.NO_FAULT])),
        symptoms=tuple((symptom, round(count / len(outcomes), 2)) for symptom, count in counts.most_common()),
        labels=next((each.labels for each in played if each.name in names), {}) if occurrence.finding.spoils else {},
        needs_strict_power=shrunk.needs_strict_power,
    )


def _save_as_test(example: RunFolder, shrunk: Shrunk, occurrence: Occurrence) -> None:
    """Gives the kept run its own command, and a schedule that explains itself, as `shrink` does."""
    run, script = example.run(), shrunk.schedule.script
    schedule = str(portable_path(example.path / SCHEDULE)) if script != Script() else None
    experiment = msgspec.structs.replace(stored_experiment(run), schedule=schedule, expected=())
    command = run_command(experiment, ("nemesis",) if schedule else ())
    example.save_run(run | {"command": command})
    if schedule:
        title = f"{occurrence.group.title}, after: {shrunk.schedule.recipe}. It {shrunk.rate}."
        example.save_schedule(write_script(script, head=[title, shrinking.KEEP_ADVICE, command]))
