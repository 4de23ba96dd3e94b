"""The runs of one experiment, as `run`, `replay`, `raftstorm.run()` and a night execute them, and their one result.

An experiment may take several runs for two reasons: `--runs`, and a reproducer, which runs until there is an answer. A
list of scenarios counts as one run, however many clusters it takes.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from functools import partial
from typing import Any, Final

import msgspec

from raftstorm.checkers.raft.scenario_log import Play
from raftstorm.checkers.verdict import Verdict, merge
from raftstorm.harness.batch.executors import local_executor
from raftstorm.harness.batch.progress import show_progress
from raftstorm.harness.batch.scenario_clusters import ScenarioClusters, play_as_one_result
from raftstorm.harness.batch.series import Series, why_one_cluster
from raftstorm.harness.errors import BadInput
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.run.progress import Display, Progress, display
from raftstorm.harness.run.record import RunRecord
from raftstorm.harness.shrink.replay import variant_search
from raftstorm.harness.shrink.replay.recorded_build import Confirmation
from raftstorm.harness.shrink.replay.variant_search import VariantSearch
from raftstorm.results.analysis.list_verdict import lacks_only_scenarios
from raftstorm.results.bugs.baseline import Baseline
from raftstorm.results.bugs.fixes import Conclusion, verdict_with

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
        combines_clusters: bool = True,
        create_display: Callable[[Progress], AbstractContextManager[Display]] = display,
    ) -> None:
        """Raises BadInput if there is no room for that many `jobs`.

        A night keeps an entry for each cluster of a list. Without `combines_clusters`, each has its own record."""
        self.plan = plan
        self.until_answered = bool(baselines) and not ("runs" in given or plan.experiment.keep)
        self.is_series = self.until_answered or plan.experiment.runs > 1
        self.requested = plan.experiment.runs
        """How many runs a complete result has."""
        self.records: list[RunRecord] = []
        self.was_aborted = False
        if jobs and jobs > 1 and (limit := why_one_cluster(plan)):
            raise BadInput(f"--jobs cannot be combined with {limit}.")
        if jobs and jobs > 1 and plan.experiment.scenario and plan.backend.simulated:
            raise BadInput("--jobs cannot be combined with scenarios in the simulator.")
        self._simulation_jobs = jobs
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
        self.search: VariantSearch | None = None
        self._is_one_list = combines_clusters and len(plan.experiment.scenario) > 1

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

    def search_variants(self, search: VariantSearch, on_record: Callable[[RunRecord], object] = bool) -> None:
        """Follows up a simulated replay that has passed. The variants that fail are repeated as runs of their own."""
        self.search = search
        if search.is_futile or self.was_interrupted:
            return
        with (
            show_progress("searching", 60 * variant_search.MAX_MINUTES) as progress,
            local_executor(self._simulation_jobs) as executor,
        ):
            search.run(executor, progress)
            self.was_aborted = progress.interrupted()
        for plan in search.failing_plans():
            self._series.plan = plan
            for record in self._series.run():
                self.records.append(record)
                on_record(record)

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
        return play_as_one_result(self._series) if self._is_one_list else ScenarioClusters(self._series).play()

    # The result

    def played(self) -> list[Play]:
        """Returns each scenario once for each run."""
        return [play for record in self.records for play in record.details.scenarios]

    def worst(self) -> RunRecord:
        """Returns the first run with the worst verdict."""
        return min(self.records, key=lambda record: _WORST_FIRST.index(record.verdict))

    def verdict(self) -> Verdict:
        """A valid verdict becomes unknown if the runs are incomplete, or have not shown that a failure is gone."""
        verdict = self.worst().verdict
        if len(self.records) < self.requested:
            verdict = merge([verdict, Verdict.UNKNOWN])
        if self.search is not None:
            return self.search.verdict(verdict)
        if self.confirmation is None:
            return verdict
        answers = self.confirmation.answers()
        others = {record.verdict for record in self.records if not lacks_only_scenarios(record.content)}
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
