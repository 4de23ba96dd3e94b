"""The runs of one experiment, as `run`, `replay`, `raftstorm.run()` and a night execute them, and their one result.

An experiment may take several runs for three reasons: `--runs`, a list of scenarios that needs several clusters, and a
reproducer, which runs until there is an answer.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from functools import partial
from typing import Any, Final

import msgspec

from raftstorm.checkers.raft.scenario_log import NAME as REACH_CHECKER
from raftstorm.checkers.raft.scenario_log import Ending, Play, best_known, reached_in, violated_in
from raftstorm.checkers.verdict import Verdict, merge
from raftstorm.harness.batch.scenario_clusters import ScenarioClusters
from raftstorm.harness.batch.series import Series, why_one_cluster
from raftstorm.harness.errors import BadInput
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.progress import Display, Progress, display
from raftstorm.harness.run.record import RunRecord
from raftstorm.harness.shrink.replay.confirmation import (
    Baseline,
    Conclusion,
    verdict_with,
)
from raftstorm.harness.shrink.replay.recorded_build import Confirmation

_WORST_FIRST: Final = (Verdict.INVALID, Verdict.UNKNOWN, Verdict.VALID)


class ExperimentRuns:
    """`planner` makes the plan again with some options replaced, such as those that the user has `given`.

    With `baselines`, the runs answer whether those failures are gone. `echo` shows what a confirmation does."""

    def __init__(
        self,
        plan: Plan,
        planner: Callable[[Mapping[str, Any]], tuple[Plan, str]],
        given: Mapping[str, Any],
        baselines: Sequence[Baseline] = (),
        *,
        jobs: int | None = None,
        echo: Callable[[str], object] = bool,
        verbose: bool = False,
        create_display: Callable[[Progress], AbstractContextManager[Display]] = display,
    ) -> None:
        """Raises BadInput if there is no room for that many `jobs`."""
        self.plan = plan
        self.until_answered = bool(baselines) and not ("runs" in given or plan.experiment.keep)
        self.is_series = self.until_answered or plan.experiment.runs > 1
        self.requested = plan.experiment.runs
        """How many runs a complete result has. A list adds one for each further cluster."""
        self.records: list[RunRecord] = []
        self.was_aborted = False
        if jobs and jobs > 1 and (limit := why_one_cluster(plan)):
            raise BadInput(f"--jobs cannot be combined with {limit}.")
        if jobs and jobs > 1 and plan.experiment.scenario and plan.backend.simulated:
            raise BadInput("--jobs cannot be combined with scenarios in the simulator.")
        if jobs is None and not (plan.experiment.scenario or baselines):
            jobs = 1  # other runs have the load that the user has chosen, which is meant for the whole machine
        self._series = Series(
            plan,
            partial(planner, given),
            fresh_seeds=self.until_answered and "seed" not in given,
            notices=set() if self.is_series and not verbose else None,
            jobs=jobs,
            create_display=create_display,
        )
        self.confirmation = Confirmation(self._series, baselines, planner, given, echo) if baselines else None
        self._lists: list[list[RunRecord]] = []
        """The runs of each repetition of the scenarios."""

    @property
    def was_interrupted(self) -> bool:
        return self.was_aborted or self._series.is_interrupted

    def execute(self, on_record: Callable[[RunRecord], object] = bool) -> None:
        """Fills `records`. Raises RaftstormError, or KeyboardInterrupt if an interrupt has left no record."""
        try:
            for record in self._run():
                self.records.append(record)
                on_record(record)
        except KeyboardInterrupt:
            self.was_aborted = True
        finally:
            if self.until_answered:
                self.requested = len(self.records)
        if not self.records:
            raise KeyboardInterrupt

    def _run(self) -> Iterator[RunRecord]:
        if self.confirmation:
            yield from self.confirmation.run(until_answered=self.until_answered)
        elif self.plan.experiment.scenario:
            for _ in range(self.plan.experiment.runs):
                if not self._series.is_interrupted:
                    yield from self._play_list()
        else:
            yield from self._series.run(self.plan.experiment.runs)

    def _play_list(self) -> Iterator[RunRecord]:
        runs: list[RunRecord] = []
        self._lists.append(runs)
        for record in ScenarioClusters(self._series).play():
            self.requested += bool(runs)
            runs.append(record)
            yield record

    # The result

    def played(self) -> list[Play]:
        """Returns each scenario once for each repetition, in the order of the list."""
        if not self._lists:
            return _plays_of(self.records)
        unplayed = [Play(name, Ending.NOT_PLAYED) for name in self.plan.experiment.scenario]
        return [play for runs in self._lists if runs for play in best_known([*unplayed, *_plays_of(runs)])]

    def in_list_order(self) -> list[RunRecord]:
        """Clusters end in any order, but a failure belongs to the first scenario that shows it."""
        names = [*dict.fromkeys(violated_in(self.played()))]

        def position(record: RunRecord) -> int:
            violated = violated_in(record.details.scenarios)
            return min((names.index(name) for name in violated if name in names), default=len(names))

        return sorted(self.records, key=position)

    def _decisive(self) -> list[RunRecord]:
        """Leaves out a run that is unknown only because it reached no scenario, if another with its list did.

        A run of scenarios that was interrupted comes first, so that the result says so."""
        shared = (runs for runs in self._lists if reached_in(_plays_of(runs)))
        excused = [record for runs in shared for record in runs if _lacks_only_scenarios(record)]
        decisive = [record for record in self.records if record not in excused]
        return sorted(decisive, key=lambda record: not (self._lists and record.content.get("interrupted")))

    def worst(self) -> RunRecord:
        """Returns the first run with the worst verdict."""
        return min(self._decisive(), key=lambda record: _WORST_FIRST.index(record.verdict))

    def verdict(self) -> Verdict:
        """A valid verdict becomes unknown if the runs are incomplete, or have not shown that a failure is gone."""
        verdict = self.worst().verdict
        if len(self.records) < self.requested:
            verdict = merge([verdict, Verdict.UNKNOWN])
        if self.confirmation is None:
            return verdict
        answers = self.confirmation.answers()
        others = {record.verdict for record in self.records if not _lacks_only_scenarios(record)}
        is_gone = {answer.conclusion for answer in answers} == {Conclusion.GONE}
        if is_gone and others <= {Verdict.VALID}:  # that may not need a scenario to pass
            verdict = Verdict.VALID
        return verdict_with(answers, verdict)

    def combined(self) -> dict[str, Any]:
        """Returns the content of the worst run's verdict.json, with the verdict of the whole and a list of all runs."""
        content = self.worst().content | {"verdict": self.verdict().value}
        if self.requested == 1:
            return content
        fields = ("run", "seed", "verdict", "seconds", "interrupted")
        content["runs"] = [{name: record.content.get(name) for name in fields} for record in self.records]
        content["runs_asked"] = self.requested
        if plays := self.played():
            content["scenarios"] = msgspec.to_builtins(plays)
        return content


def _plays_of(records: Sequence[RunRecord]) -> list[Play]:
    return [play for record in records for play in record.details.scenarios]


def _lacks_only_scenarios(record: RunRecord) -> bool:
    checkers = record.content["checkers"]
    return [each["checker"] for each in checkers if each["verdict"] != Verdict.VALID] == [REACH_CHECKER]
