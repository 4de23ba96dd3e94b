"""Finds out, within a search, which episodes a new failure needs and how often they reproduce it.

The shrinker does that. Its trials are run like those of the search, so they use the same workers and show all symptoms,
but they do not count as runs of the search, unless one shows a new failure. The settings and the workloads stay as they
were.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from math import inf, isfinite
from typing import Final, NamedTuple

import msgspec

from raftstorm.checkers.events import FINAL_RESTART
from raftstorm.checkers.fault_effects import ABSENCES
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.errors import BadInput
from raftstorm.harness.execution.batch.progress import BatchProgress
from raftstorm.harness.execution.replay.planning import SCHEDULE
from raftstorm.harness.exploring.bugs import Occurrence, Reduction, list_bugs, next_to_reduce
from raftstorm.harness.exploring.real_search.episodes import LAG, Scene, applicable_rows
from raftstorm.harness.exploring.real_search.reduction_trials import ReductionTrials, short_schedule
from raftstorm.harness.exploring.real_search.schedule import compile_episodes
from raftstorm.harness.exploring.real_search.space import SearchSpace, effects_of_kind
from raftstorm.harness.exploring.real_search.trials import RealTrials
from raftstorm.harness.exploring.real_search.worker import RealTrial, plan_trial
from raftstorm.harness.exploring.real_shrink import trials as shrinking
from raftstorm.harness.exploring.real_shrink.episode_search import EpisodeShrinker
from raftstorm.harness.exploring.real_shrink.episodes import Episode, split_episodes
from raftstorm.harness.exploring.real_shrink.recording import Recording, read_recording
from raftstorm.harness.exploring.real_shrink.search import RealShrinker, Shrunk
from raftstorm.harness.exploring.search_store import SearchStore
from raftstorm.harness.exploring.trial import Outcome
from raftstorm.harness.nemesis.power import TORN_ON_ONE
from raftstorm.harness.nemesis.targets import ALL
from raftstorm.harness.run.checking.stored_run import check_run, stored_experiment
from raftstorm.harness.run.config.experiment import run_command
from raftstorm.harness.schedules import Script, write_script
from raftstorm.results.analysis import triggers
from raftstorm.results.analysis.failure_signature import signatures
from raftstorm.results.nightly.artifacts import portable_path
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import decode_verdict

SHARE: Final = 1 / 3
"""Reductions get at most this share of a session."""
TRIAL_S: Final = 12.0
WRONG_DATA_TRIAL_S: Final = 18.0
"""Wrong data usually depends on a race, and a trial that is too short to lose it still takes a start and an end."""
MIN_ROUNDS: Final = 2
MEASURED_RUNS: Final = 4
"""Two clusters at a time measure a rate in two rounds. A third would take the time of another bug's reduction."""
USUAL_ROUNDS: Final = 5
"""In this many rounds of trials, a good guess is confirmed and measured."""
FIRST_RUNS: Final = 3
LONGEST_RUN_S: Final = 200.0
"""A reduction may have to wait this long for the runs that are going."""
MAX_S: Final = 600.0
MAX_ATTEMPTS: Final = 2
"""A failure that did not recur gets another attempt if another run shows it."""
FOLDER: Final = "reduced"


class Due(NamedTuple):
    occurrence: Occurrence
    seconds: float


@dataclass
class Reducer:
    """Spends a session's time for reductions, and journals their results in `reductions`."""

    space: SearchSpace
    store: SearchStore
    trials: RealTrials
    progress: BatchProgress
    reductions: list[Reduction]
    _spent_s: float = field(default=0.0, init=False)
    _passed_without_faults: set[str] = field(default_factory=set, init=False)
    """The workloads and settings with which a trial without any fault was valid."""

    def due(self, outcomes: Sequence[Outcome], overhead_s: float) -> Due | None:
        """Returns what to reduce now. Starting and ending a run takes `overhead_s`.

        The bugs that are waiting share the allowance, so that one that does not recur cannot use it up. Half of it is
        kept for the failures that are still to come, if it is enough for that. A failure that a schedule may already
        explain leaves them the time of one reduction, until the session is about to end."""
        left_s, round_s = self._left_s(), TRIAL_S + overhead_s
        usual_s, is_limited = USUAL_ROUNDS * round_s, isfinite(self.progress.budget_s)
        if left_s < (MIN_ROUNDS * round_s if is_limited else usual_s):
            return None
        is_last_chance = not is_limited or self.progress.time_left_s() <= left_s + LONGEST_RUN_S
        bugs = list_bugs(outcomes, self.reductions)
        distinct = [bug for bug in bugs if bug.is_unexplored]
        if occurrence := next_to_reduce(distinct, self.reductions, MAX_ATTEMPTS):
            waiting = sum(not (bug.reductions or bug.possibly_same_as) for bug in distinct)
            fair_s = max(left_s / max(waiting, 1), MIN_ROUNDS * round_s)
            return Due(occurrence, min(left_s, MAX_S, fair_s, left_s if is_last_chance else max(left_s / 2, usual_s)))
        if not is_last_chance:
            left_s -= usual_s
            if left_s < usual_s:
                return None
        occurrence = next_to_reduce(bugs, self.reductions, MAX_ATTEMPTS)
        return occurrence and Due(occurrence, min(left_s, MAX_S))

    def can_wait(self, outcomes: Sequence[Outcome]) -> bool:
        """The first runs show which bugs must share the time, and which of them is the worst."""
        return len(outcomes) < FIRST_RUNS and self.progress.time_left_s() > 2 * self._left_s()

    def _left_s(self) -> float:
        """A session without a time limit earns its allowance as it goes."""
        progress = self.progress
        if isfinite(progress.budget_s):
            return min(SHARE * progress.budget_s - self._spent_s, progress.time_left_s())
        return (SHARE * progress.now_s() - self._spent_s) / (1 - SHARE)

    def reduce(
        self, due: Due, scene: Scene, outcomes: Sequence[Outcome], overhead_s: float, numbers: Iterator[int]
    ) -> list[tuple[RealTrial, Outcome]]:
        """Returns the trials that have shown a new failure, as runs of the search with the next `numbers`.

        `scene` describes the run that failed."""
        (occurrence, seconds), progress, began_s = due, self.progress, self.progress.now_s()
        progress.echo(
            f"reducing {occurrence.group.title} of run {occurrence.outcome.number}, for up to {seconds:.0f} s"
        )
        source = occurrence.outcome
        experiment = msgspec.structs.replace(self.space.plan.experiment, seed=source.seed)
        template = RealTrial(experiment, self.space.options, source.number, source.choices, Script())
        folder = self.store.folder / FOLDER / str(len(self.reductions) + 1)
        shutil.rmtree(folder, ignore_errors=True)  # a killed session may have left it
        known = [each.schedule for each in self.reductions if each.schedule]
        runner = ReductionTrials(self.trials, template, folder, occurrence, known)
        phase, progress.phase = progress.phase, "reducing"
        try:
            limited = replace(progress, budget_s=began_s + seconds)
            reduction = self._attempt(occurrence, scene, runner, limited, overhead_s)
        finally:
            progress.phase = phase
            self._spent_s += progress.now_s() - began_s
        new = zip(runner.new_failures(outcomes), numbers, strict=False)
        adopted = [self._adopt(trial, outcome, number) for (trial, outcome), number in new]
        for path in {*folder.glob("*")} - {self.store.folder / reduction.run}:
            shutil.rmtree(path, ignore_errors=True)
        if reduction.schedule is not None or not progress.interrupted():  # or else a later session tries again
            result = (
                f"{reduction.schedule.recipe}: {reduction.schedule}" if reduction.schedule else "no schedule was found"
            )
            progress.echo(f"  {result}")
            self.reductions.append(reduction)
            with self.store.reductions as journal:
                journal.append(reduction)
        return adopted

    def _adopt(self, trial: RealTrial, outcome: Outcome, number: int) -> tuple[RealTrial, Outcome]:
        """Stores a trial as a run. Its schedule is simple, so it is a good start for that failure's own reduction."""
        outcome = msgspec.structs.replace(outcome, number=number)
        self.progress.echo(f"trial {trial.number} has shown a new failure, and is kept as run {number}")
        with suppress(OSError, BadInput, StoreError):  # it is listed even if its directory cannot be kept
            folder = RunFolder(shutil.copytree(str(trial.path), self.store.run_path(outcome), dirs_exist_ok=True))
            _save_command(folder, trial.script)
            check_run(folder)  # the verdict and the report contain the run's path
        return replace(trial, number=number), outcome

    def _attempt(
        self, occurrence: Occurrence, scene: Scene, runner: ReductionTrials, progress: BatchProgress, overhead_s: float
    ) -> Reduction:
        attempt = Reduction(source=occurrence.outcome.number, failure=occurrence.failure)
        try:
            recording = self._read(occurrence, runner.template)
        except (BadInput, StoreError):  # its directory has been removed
            return attempt
        if occurrence.specific:
            recording = replace(recording, usual_triggers=_lagging_replica(scene))
        experiment, choices = runner.template.experiment, runner.template.choices
        setup = repr((sorted(choices.get("workload", ())), choices.get("param"), recording.final_restart))
        if recording.episodes:
            # Fewer repetitions save the time of a failure that ends its run. Wrong data gains from each one.
            ends_run = triggers.harm_of(occurrence.failure) is not triggers.Harm.WRONG_DATA
            trial_s = TRIAL_S if ends_run else WRONG_DATA_TRIAL_S
            needs_faults = setup in self._passed_without_faults and triggers.NO_FAULT not in occurrence.after
            shrinker: RealShrinker = EpisodeShrinker(
                runner, recording, experiment, progress, trial_s=trial_s, shortens=ends_run, needs_faults=needs_faults
            )
        else:
            shrinker = RealShrinker(runner, recording, experiment, progress)
        shrinker.parallel, shrinker.jobs, shrinker.overheads_s = runner, self.trials.capacity, [overhead_s]
        shrinker.measured_runs, shrinker.is_frugal = MEASURED_RUNS, True
        shrunk = shrinker.shrink()
        if any(not each.script.faults and outcome.verdict is Verdict.VALID for each, _, outcome in runner.results):
            self._passed_without_faults.add(setup)
        attempt = msgspec.structs.replace(attempt, trials=shrinker.runs)
        if shrunk is None or (example := shrunk.example.path) is None:
            return attempt
        failed = [bool(runner.reproductions(each)) for each in runner.outcomes_like(shrunk.schedule)]
        if sum(failed) == 1 and len(failed) >= MEASURED_RUNS - 1:  # another run may lead to a better schedule
            return attempt
        schedule = short_schedule(occurrence, shrunk, runner)
        if (kind := self.space.kinds.get(schedule.circumstance)) and effects_of_kind(kind) & ABSENCES:
            schedule = msgspec.structs.replace(schedule, needs_only_absence=True)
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
        return replace(
            recording,
            settings=(),
            final_restart=FINAL_RESTART in occurrence.after,
            harsher_crashes=self._harsher_crashes(occurrence, recording),
        )

    def _harsher_crashes(self, occurrence: Occurrence, recording: Recording) -> dict[str, str]:
        """Silent damage has more chances on all nodes. An unreadable file may have been torn by chance.

        Wrong data that came before every restart owes nothing to the run's crashes."""
        has_crash_point = any(fault.pinned_steps for fault in recording.faults)
        is_wrong_data = triggers.harm_of(occurrence.failure) is triggers.Harm.WRONG_DATA
        if occurrence.failure.cannot_restart and (recording.zeroing_crash or not has_crash_point):
            variant = TORN_ON_ONE
        elif is_wrong_data and triggers.RESTART in occurrence.after and not occurrence.specific:
            variant = ALL  # but a deleted value returns on a node that was away from the others
        else:
            return {}
        return {name: variant for name, kind in self.space.kinds.items() if variant in kind.variants}


def _lagging_replica(scene: Scene) -> list[Episode]:
    """Returns the first usable episode in which a replica misses writes, catches up, and then serves.

    That is how deleted values return. In the failing run, any outage may have had this effect, and only by chance."""
    rows = [row for row in applicable_rows(scene) if row.family == LAG]
    script = compile_episodes([row.episode(scene) for row in rows[:1]], scene.timing.ready, inf)
    took_s = len(script.faults) * scene.timing.outage_s
    return [each._replace(took_s=max(each.length_s, took_s)) for each in split_episodes(script)]


def _save_as_test(example: RunFolder, shrunk: Shrunk, occurrence: Occurrence) -> None:
    """Gives the kept run its own command, and a schedule that explains itself, as `shrink` does."""
    script = shrunk.schedule.script
    command = _save_command(example, script)
    if script != Script():
        title = f"{occurrence.group.title}, after: {shrunk.schedule.recipe}. It {shrunk.rate}."
        example.save_schedule(write_script(script, head=[title, shrinking.KEEP_ADVICE, command]))


def _save_command(folder: RunFolder, script: Script) -> str:
    run = folder.run()
    schedule = str(portable_path(folder.path / SCHEDULE)) if script != Script() else None
    experiment = msgspec.structs.replace(stored_experiment(run), schedule=schedule, expected=())
    command = run_command(experiment, ("nemesis",) if schedule else ())
    folder.save_run(run | {"command": command, "name": folder.name})
    return command
