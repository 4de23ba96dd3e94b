"""Begins a search with the reproducers of the last search of the same test.

Only their schedules and plain options are taken over. The code is always today's, so the last search needs no trust.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import count
from typing import Any, Final

import msgspec

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.batch.cluster_runner import ClusterRunner
from raftstorm.harness.batch.cluster_task import ClusterTask
from raftstorm.harness.batch.progress import BatchProgress
from raftstorm.harness.checking.missing_files import require_intact
from raftstorm.harness.checking.stored_run import parse_options
from raftstorm.harness.episodes.space import SearchSpace
from raftstorm.harness.errors import BadInput
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.plugins.forms import select_forms
from raftstorm.harness.schedules import Script
from raftstorm.harness.search.bug_entries import BugEntry, bug_entries
from raftstorm.harness.search.real.reduction import FOLDER, SESSION_SHARE
from raftstorm.harness.search.search_store import EarlierBug, SearchStore, list_searches, open_search
from raftstorm.harness.shrink.real.attempt import NOT_IN_REPRODUCER, Attempt, Target, copy_as_run, keep_as_test
from raftstorm.harness.shrink.real.candidate import Schedule
from raftstorm.harness.shrink.real.settings import settings_of
from raftstorm.harness.shrink.replay.attempts import journal_name, remember
from raftstorm.harness.shrink.replay.baselines import baseline_of, stored_baseline
from raftstorm.harness.shrink.replay.confirmation import answer
from raftstorm.harness.shrink.replay.planning import stored_schedule
from raftstorm.results.analysis.expected_patterns import matching_pattern
from raftstorm.results.analysis.sent_requests import describe_forms
from raftstorm.results.analysis.transcript import Standalone, standalone_of
from raftstorm.results.bugs.baseline import Baseline, missing_evidence
from raftstorm.results.bugs.bug_list import Reduction
from raftstorm.results.bugs.finished_run import FinishedRun
from raftstorm.results.bugs.fixes import Conclusion, Fix
from raftstorm.results.bugs.short_schedule import ShortSchedule
from raftstorm.results.storage.comments import remove_unless_commented
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.replay_command import explicit_options
from raftstorm.results.storage.store import RunFolder

MAX_RUNS: Final = 3
FIRST_NUMBER: Final = 1001
"""The number of the first such run. The low numbers decide what the search's own first runs do."""
_SAME_TEST: Final = ("system", "compose", "compose-override", "inventory", "cluster", "workload", "nemesis", "nodes")


def last_search(store: SearchStore) -> SearchStore | None:
    """Returns the latest other search in the same directory that had the same system, workloads and faults."""
    for folder in list_searches(store.folder.parent):
        with suppress(BadInput):
            other = open_search(folder)
            tests = {msgspec.json.encode([*map(each.settings.options.get, _SAME_TEST)]) for each in (store, other)}
            if folder != store.folder and other.settings.real and len(tests) == 1 and any(other.journal.read()):
                return other
    return None


def _bugs_to_try(last: SearchStore) -> Iterator[tuple[SearchStore, BugEntry]]:
    """Yields the bugs of a search, after those of earlier ones whose reproducers it had no time for."""
    outcomes = [*last.journal.read()]
    untried = [bug for bug in last.earlier_bugs.read() if bug.observations and not bug.passed]
    untried = [bug for bug in untried if not any(map(Target(bug.observations[0]).reproductions, outcomes))]
    for folder in list_searches(last.folder.parent):
        if wanted := [bug.observations for bug in untried if bug.search == folder.name]:
            with suppress(BadInput):
                search = open_search(folder)
                bugs = bug_entries(search, [*search.journal.read()])
                yield from ((search, bug) for bug in bugs if bug.schedule and bug.observations in wanted)
    yield from ((last, bug) for bug in bug_entries(last, outcomes))


@dataclass
class EarlierBugs:
    space: SearchSpace
    store: SearchStore
    runner: ClusterRunner
    progress: BatchProgress

    def __post_init__(self) -> None:
        self._numbers = count(FIRST_NUMBER)

    def run(self, last: SearchStore) -> None:
        """Records the bugs of the last search, and tries their reproducers. Failing runs become runs of this search."""
        for search, bug in _bugs_to_try(last):
            after = bug.schedule.circumstances if bug.schedule else (bug.group.primary.trigger,)
            if matching_pattern(bug.group.primary, bug.group.text, self.space.plan.experiment.expected, after):
                continue
            passed, fix = 0, None
            if bug.schedule and (path := search.kept_run(bug.reduced_run)):
                try:
                    passed, fix = self._retry(bug.schedule, RunFolder(path))
                except (BadInput, StoreError, OSError) as error:
                    self.progress.echo(f"the reproducer in {path} cannot be tried: {error}")
            with self.store.earlier_bugs as journal:
                journal.append(EarlierBug(search.folder.name, bug.observations, passed, fix))

    def _template(self, folder: RunFolder) -> ClusterTask:
        run = folder.info()
        recorded = parse_options(run)
        script = stored_schedule(folder, recorded, require_intact(run)) if recorded.schedule else Script()
        experiment = msgspec.structs.replace(self.space.plan.experiment, seed=recorded.seed)
        return ClusterTask(experiment, self.space.options, 0, self._choices(recorded), script)

    def _choices(self, recorded: Experiment) -> dict[str, Any]:
        """Returns what the last search chose. What the user gives today wins, since it may be the fix."""
        options, defaults = recorded.stored_options(), Experiment().stored_options()
        left_out = {*NOT_IN_REPRODUCER, *explicit_options(options), *self.space.options, "bug", "seed"}
        choices = {key: value for key, value in options.items() if key not in left_out and value != defaults[key]}
        given = {each.partition("=")[0] for each in self.space.options.get("param", ())}
        tuning = {each.item for each in settings_of(recorded, self.space.plan.system, "")}
        choices["param"] = [each for each in recorded.param if each in tuning and each.partition("=")[0] not in given]
        choices["workload"] = [each for each in recorded.workload if each in self.space.plan.experiment.workload]
        if recorded.scenario:
            choices |= {"nemesis": list(recorded.nemesis), "workload": list(recorded.workload)}
        return choices | {"time-limit": recorded.time_limit, "nodes": recorded.nodes}

    def _retry(self, short: ShortSchedule, folder: RunFolder) -> tuple[int, Fix | None]:
        """Runs a reproducer until it has an answer. Returns the number of runs that count towards a fix, and that."""
        allowed = select_forms(self.space.plan.system, self.space.plan.experiment.forms).values()
        # Its recorded --forms would override `excluded_forms`, and a pass without the form would mean nothing.
        if left_out := {*(short.failure.forms or short.observation.forms)}.difference(*allowed):
            raise BadInput(f"this search leaves out {describe_forms(sorted(left_out))}")
        target, template, passed = Target(short.observation), self._template(folder), 0
        baseline = stored_baseline(folder.run(), "run.json") or baseline_of(short.observation, folder)
        schedule = Schedule(
            template.script,
            template.choices["time-limit"],
            bool(template.choices.get("final-restart")),
            scenarios=short.scenarios,
            final_power_loss=template.choices.get("final-power-loss"),
        )
        fix = None
        for _ in range(MAX_RUNS):
            if self.progress.interrupted() or self.progress.now_s() > SESSION_SHARE * self.progress.budget_s:
                break
            number = next(self._numbers)
            path = self.store.folder / FOLDER / "earlier" / f"attempt-{number}"
            for _, outcome in list(
                self.runner.run([replace(template, number=number, path=path)], self.progress.refresh)
            ):
                attempt = Attempt(number, schedule, path, outcome, target.reproductions(outcome))
                self.progress.echo(f"the last search's reproducer for {short.observation.title}: {attempt.result}")
                fix = self._record(baseline, outcome)
                if outcome.verdict is Verdict.INVALID:
                    copy_as_run(attempt, self.store.run_path(outcome))
                    with self.store.journal as journal:
                        journal.append(outcome)
                if attempt.reproductions:
                    short = msgspec.structs.replace(short, failed=short.failed + 1, runs=short.runs + passed + 1)
                    self._keep(attempt, short, baseline, standalone_of(folder.info()))
                    return passed, None
                if outcome.error:  # today's server may lack a form that it needs
                    return passed, None
                if obstacle := missing_evidence(baseline, outcome):
                    self.progress.echo(f"  that run does not count, since {obstacle}")
                passed += not obstacle
            remove_unless_commented(path)
            if fix:
                break
        return passed, fix

    def _record(self, baseline: Baseline, outcome: FinishedRun) -> Fix | None:
        """Adds an attempt to the reproducer's journal. Returns the evidence if its failure is now known to be gone."""
        if outcome.error:
            return None
        result = answer(baseline, [outcome], remember([outcome], [baseline], self.store.folder.parent))
        return Fix(baseline.observation, result.before, result.after) if result.conclusion is Conclusion.GONE else None

    def _keep(self, attempt: Attempt, short: ShortSchedule, baseline: Baseline, standalone: Standalone | None) -> None:
        """Records a reproducer that still fails as a reduction, so that the search spends no time on it again."""
        keep_as_test(
            RunFolder(attempt.path),
            attempt,
            Target(short.observation),
            short.rate,
            best_of=baseline.best_of,
            journal=journal_name([baseline]),
            forms=short.failure.forms,
            standalone=standalone,
        )
        run = str(attempt.path.relative_to(self.store.folder))
        with self.store.reductions as journal:
            journal.append(Reduction(source=attempt.number, failure=short.failure, schedule=short, run=run))
