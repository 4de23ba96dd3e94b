"""Executes the runs of a search on real nodes, each on a new cluster, and keeps those that need a closer look."""

from __future__ import annotations

import shutil
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final, NamedTuple

import msgspec

from raftstorm.checkers.verdict import Result, Verdict
from raftstorm.harness.errors import RaftstormError
from raftstorm.harness.execution import dispatch
from raftstorm.harness.execution.batch.local_executors import InlineExecutor
from raftstorm.harness.execution.batch.progress import BatchProgress, TrialDisplay
from raftstorm.harness.execution.batch.runner import BatchRunner
from raftstorm.harness.execution.replay.planning import SCHEDULE
from raftstorm.harness.exploring.real_search.reach import measure
from raftstorm.harness.exploring.real_search.summary import describe_run
from raftstorm.harness.exploring.search_store import SearchStore
from raftstorm.harness.exploring.trial import Outcome, coverage_counts, findings_in, shortfalls, unknown_reasons
from raftstorm.harness.run.config.experiment import Experiment
from raftstorm.harness.run.config.loading import override
from raftstorm.harness.run.config.plan import Plan
from raftstorm.harness.run.config.plugin_selection import NONE
from raftstorm.harness.run.interrupts import abort_on_signal
from raftstorm.harness.schedules import Script, write_script
from raftstorm.results.storage.store import RunFolder, create, write_atomically

MAX_FAILED_STARTS: Final = 3
"""A search stops when this many runs in a row could not start."""


class RealTrial(NamedTuple):
    experiment: Experiment
    """The options that all runs of the search share."""
    number: int
    seed: int
    choices: Mapping[str, Any]
    script: Script


class Interrupted(Exception):
    """The user stopped a run before it found anything."""


@dataclass
class RealTrials:
    store: SearchStore
    options: Mapping[str, Any]
    progress: BatchProgress
    tested: Mapping[str, Any] | None = field(default=None, init=False)
    _notices: set[str] = field(default_factory=set, init=False)
    _expected: set[str] = field(default_factory=set, init=False)
    """The patterns for which a run has been kept."""
    _failed_starts: int = field(default=0, init=False)

    def runner(self) -> BatchRunner[RealTrial, Outcome]:
        """Trials run one at a time, since clusters that compete for a machine change each other's timing."""

        def handle_error(trial: RealTrial, error: RaftstormError) -> Outcome:
            self._failed_starts += 1
            # The first run has the user's own settings, so its error would only repeat.
            if trial.number == 0 or self._failed_starts == MAX_FAILED_STARTS:
                raise error
            outcome = self._outcome(trial, verdict=Verdict.UNKNOWN, reasons=(f"it could not run: {error}",))
            self.progress.echo(describe_run(outcome))
            return outcome

        return BatchRunner(InlineExecutor(), self._execute, handle_error)

    def _outcome(self, trial: RealTrial, **fields: Any) -> Outcome:
        return Outcome(number=trial.number, seed=trial.seed, choices=dict(trial.choices), **fields)

    def _execute(self, trial: RealTrial) -> Outcome:
        path = self.store.run_path(self._outcome(trial, verdict=Verdict.UNKNOWN))
        plan = self._plan(trial, path)
        shutil.rmtree(path, ignore_errors=True)  # an attempt that was killed before it reached the journal
        folder = create(path.parent, path.name)
        display = TrialDisplay(f"run {trial.number}", self.progress, self._notices)
        # A run installs its own signal handlers, and this puts those of the search back afterwards.
        try:
            with abort_on_signal(), display:
                verdict, interrupted = dispatch.execute(plan, folder, display.progress, display)
            outcome = self._classify(trial, verdict, folder)
        except KeyboardInterrupt:
            outcome, interrupted = self._outcome(trial, verdict=Verdict.UNKNOWN), True
        if interrupted:
            self.progress.interrupted = lambda: True
            if outcome.verdict is not Verdict.INVALID:
                folder.discard()
                raise Interrupted
        self._failed_starts, self.tested = 0, folder.run().get("tested")
        self.progress.echo(describe_run(outcome))
        patterns = {finding.expected for finding in outcome.expected}
        if (outcome.verdict is Verdict.VALID or outcome.shortfalls) and patterns <= self._expected:
            folder.discard()
        self._expected |= patterns
        return outcome

    def _plan(self, trial: RealTrial, path: Path) -> Plan:
        """Builds the plan from options and a file, so that a trial is what `raftstorm run` would make of them."""
        options = override(self.options, {key: value for key, value in trial.choices.items() if value != []})
        options |= {"nemesis": NONE, "seed": trial.seed}
        if trial.script == Script():
            return dispatch.prepare_plan(options)[0]
        with TemporaryDirectory(prefix="raftstorm-explore-") as scratch:
            write_atomically(Path(scratch, SCHEDULE), write_script(trial.script).encode())
            plan, _ = dispatch.prepare_plan(options | {"schedule": str(Path(scratch, SCHEDULE))})
        return replace(plan, experiment=msgspec.structs.replace(plan.experiment, schedule=str(path / SCHEDULE)))

    def _classify(self, trial: RealTrial, verdict: Mapping[str, Any], folder: RunFolder) -> Outcome:
        results = msgspec.convert(verdict["checkers"], list[Result])
        findings = findings_in(verdict) if verdict["verdict"] == Verdict.INVALID else ()
        unexpected = tuple(finding for finding in findings if not finding.expected)
        reasons = unknown_reasons(results)
        outcome = Verdict.INVALID if unexpected else Verdict.UNKNOWN if reasons else Verdict.VALID
        if services := folder.run()["options"]["services"]:  # the run may have corrected a guess about them
            trial = trial._replace(choices={**trial.choices, "services": services})
        return self._outcome(
            trial,
            verdict=outcome,
            findings=unexpected,
            expected=tuple(finding for finding in findings if finding.expected),
            reasons=reasons,
            counts=coverage_counts(results),
            shortfalls=shortfalls(results) if outcome is Verdict.UNKNOWN else {},
            faults={row["kind"]: row["effective"] for row in verdict["faults"] if row["effective"]},
            reach=measure(folder),
        )
