"""Executes trials on real nodes, each on a new cluster, and keeps the directories of those that show the failure."""

from __future__ import annotations

import shutil
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from secrets import token_hex
from tempfile import TemporaryDirectory
from typing import Any, Final, NamedTuple

import msgspec

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.errors import RaftstormError
from raftstorm.harness.execution import dispatch
from raftstorm.harness.execution.batch.local_executors import InlineExecutor
from raftstorm.harness.execution.batch.progress import BatchProgress, TrialDisplay
from raftstorm.harness.execution.batch.runner import BatchRunner, Executor
from raftstorm.harness.execution.replay.planning import SCHEDULE
from raftstorm.harness.exploring.real_shrink.candidate import Schedule
from raftstorm.harness.exploring.real_shrink.recording import is_same_failure
from raftstorm.harness.exploring.real_shrink.settings import without
from raftstorm.harness.run.checking.stored_run import check_run
from raftstorm.harness.run.config.experiment import Experiment, run_command
from raftstorm.harness.run.config.plan import Plan
from raftstorm.harness.run.config.plugin_selection import NONE
from raftstorm.harness.run.interrupts import abort_on_signal
from raftstorm.harness.schedules import Script, write_script
from raftstorm.harness.schedules.observed_conditions import TIMEOUT_S, time_limit_for
from raftstorm.results.analysis.failure_signature import Failure, failure_groups
from raftstorm.results.nightly.artifacts import portable_path
from raftstorm.results.storage.store import RunFolder, create, write_atomically
from raftstorm.results.storage.stored_verdict import decode_verdict
from raftstorm.results.storage.untrusted_values import plain

TRIALS: Final = "trials"
"""The directory within the result that holds the trials until the search ends."""
KEEP_ADVICE: Final = "To keep it as a regression test, copy this file and give its path in:"


class Trial(NamedTuple):
    experiment: Experiment
    number: int
    schedule: Schedule

    def __str__(self) -> str:
        kinds = f": {', '.join(self.schedule.script.kinds)}" if self.schedule.script.faults else ""
        if self.schedule.has_episodes:
            kinds = f": {plain(self.schedule.recipe, 120)}"
        removed = ", ".join(sorted(setting.flags for setting in self.schedule.removed))
        return f"trial {self.number} ({self.schedule}{kinds}{removed and f'; without {removed}'})"


@dataclass(frozen=True)
class Outcome:
    verdict: Verdict = Verdict.UNKNOWN
    reproduced: bool = False
    """True if the trial showed the failure that is being shrunk."""
    title: str = ""
    """The name of that failure, or else of another one."""
    text: str = ""
    """Its clearest anomaly, or why the verdict is unknown."""
    path: Path | None = None
    error: str | None = None
    """Why the trial could not run."""
    interrupted: bool = False
    shows_more: bool = False
    """True if the trial showed another bug too."""
    symptoms: int = 0
    """The more symptoms a trial showed, the less likely it was only lucky."""
    episode: int | None = None
    """The position of the episode that caused the failure, if that is known."""

    def __str__(self) -> str:
        if self.error is not None:
            return f"could not run: {self.error}"
        if self.verdict is Verdict.INVALID:
            return f"{'the same' if self.reproduced else 'a different'} failure ({self.title})"
        return f"{self.verdict.value} ({self.text})" if self.text else self.verdict.value


@dataclass
class RealTrials:
    """Runs trials below `result`, the directory that finally holds the shrunk run."""

    source: Mapping[str, Any]
    """The run.json of the run that is being shrunk."""
    target: Failure
    result: RunFolder
    progress: BatchProgress
    _notices: set[str] = field(default_factory=set, init=False)

    def runner(self) -> BatchRunner[Trial, Outcome]:
        """Returns the runner for single trials, which show their progress and can be interrupted."""
        return BatchRunner(InlineExecutor(), self._execute, _handle_error)

    def parallel_runner(self, executor: Executor) -> BatchRunner[Trial, Outcome]:
        return BatchRunner(executor, partial(_execute_in_worker, self.source, self.target, self.result), _handle_error)

    def _execute(self, trial: Trial) -> Outcome:
        name = f"{self.result.name}-{trial.number}"
        plan = replace(self._plan(trial), cluster_name=f"{name}-{token_hex(2)}")  # another search has the same names
        folder = create(self.result.path / TRIALS / str(trial.number), name)
        display = TrialDisplay(str(trial), self.progress, self._notices)
        # A run installs its own signal handlers, and this puts those of the search back afterwards.
        with abort_on_signal(), display:
            verdict, interrupted = dispatch.execute(plan, folder, display.progress, display)
        outcome = replace(self._classify(verdict, trial.schedule), interrupted=interrupted)
        if outcome.reproduced and not interrupted:
            return replace(outcome, path=folder.path)
        shutil.rmtree(folder.path.parent, ignore_errors=True)
        return outcome

    def _plan(self, trial: Trial) -> Plan:
        """Builds the plan from options and a file, so that a trial runs exactly what the printed command does."""
        experiment = self._experiment(trial.experiment, trial.schedule)
        options = msgspec.to_builtins(experiment) | {"nemesis": NONE}
        with TemporaryDirectory(prefix="raftstorm-shrink-") as scratch:
            if experiment.schedule is not None:
                options["schedule"] = str(path := Path(scratch, SCHEDULE))
                write_atomically(path, write_script(trial.schedule.script).encode())
            plan, _ = dispatch.prepare_plan(options)
        return replace(plan, experiment=msgspec.structs.replace(plan.experiment, schedule=experiment.schedule))

    def _experiment(self, shared: Experiment, schedule: Schedule) -> Experiment:
        return msgspec.structs.replace(
            without(shared, schedule.removed),
            schedule=None if schedule.script == Script() else str(portable_path(self.result.path / SCHEDULE)),
            nemesis=schedule.script.kinds,
            nemesis_interval=None,
            schedule_shape=Experiment().schedule_shape,
            time_limit=time_limit_s(schedule),
            final_restart=schedule.final_restart or None,
        )

    def _classify(self, verdict: Mapping[str, Any], schedule: Schedule) -> Outcome:
        # The file that is torn at one crash point can crash a server in many places.
        target = msgspec.structs.replace(self.target, site="") if schedule.pinned else self.target
        # Signatures include the system's name. Using the recorded one lets a renamed copy of the system match.
        groups = failure_groups(self.source, verdict)
        same = [group for group in groups if any(is_same_failure(each, target) for each in group.symptoms)]
        unknown = (each for each in decode_verdict(verdict).checkers if each.verdict == Verdict.UNKNOWN)
        reason = next((plain(each.reason, 160) for each in unknown), "")
        title, text = next(((group.title, group.text) for group in (*same, *groups)), ("", reason))
        return Outcome(Verdict(verdict["verdict"]), bool(same), title, text)

    def command(self, shared: Experiment, schedule: Schedule) -> str:
        """Returns the command that runs a schedule once it has been saved."""
        experiment = self._experiment(shared, schedule)
        return run_command(experiment, ("nemesis",) if experiment.schedule else ())

    def save_schedule(self, shared: Experiment, schedule: Schedule, title: str) -> None:
        """Writes the schedule into the result, where it survives even if this process is killed."""
        if schedule.script == Script():
            (self.result.path / SCHEDULE).unlink(missing_ok=True)
            return
        head = [title, KEEP_ADVICE]
        self.result.save_schedule(write_script(schedule.script, head=[*head, self.command(shared, schedule)]))

    def keep(self, example: Outcome, command: str, conclusion: str = "") -> dict[str, Any]:
        """Makes a failing trial the shrunk run, and deletes the others. Returns its verdict."""
        assert example.path is not None
        for path in example.path.iterdir():
            if path.name != SCHEDULE:
                path.replace(self.result.path / path.name)
        shutil.rmtree(self.result.path / TRIALS, ignore_errors=True)
        self.result.save_run(self.result.run() | {"command": command, "name": self.result.name, "shrunk": conclusion})
        return check_run(self.result)  # the verdict and the report contain the run's path


def time_limit_s(schedule: Schedule) -> float:
    """A cluster that has failed may wait until the limit, so many episodes do not each get the longest wait."""
    if schedule.has_episodes:
        return 2 * schedule.time_limit_s + TIMEOUT_S
    return time_limit_for(schedule.script, schedule.time_limit_s)


def _handle_error(trial: Trial, error: RaftstormError) -> Outcome:
    return Outcome(error=str(error))


def _execute_in_worker(source: Mapping[str, Any], target: Failure, result: RunFolder, trial: Trial) -> Outcome:
    try:
        return RealTrials(source, target, result, BatchProgress())._execute(trial)
    except KeyboardInterrupt:
        return Outcome(interrupted=True)
