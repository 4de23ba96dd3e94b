"""The main loop of a search on real nodes. It alternates between two phases until its time or its seeds are used up:

1. Start runs, each planned by run_plan.py, until the survey is complete and a failure is due to be reduced. Let the
   runs in progress finish.
2. Reduce that failure to a short schedule (reduction.py).

A Raft system first gets runs of scenarios (scenario_runs.py). What they violate is measured as soon as the search
stops, or each has been played: a later scenario may show every time what an earlier one has shown by chance.

A bug that ends run after run would hide all others, so later runs leave out what causes it. `avoided_by` lists that
as *labels*, such as "power faults on the leader".
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import filterfalse
from math import inf, isfinite

from raftstorm.checkers.raft.scenario_log import Ending
from raftstorm.harness.batch.cluster_task import ClusterTask
from raftstorm.harness.episodes.space import SearchSpace
from raftstorm.harness.search.real.avoidance import form_label, what_to_avoid
from raftstorm.harness.search.real.reduction import Due, Reducer
from raftstorm.harness.search.real.run_plan import MIN_LENGTH_S, NextRun
from raftstorm.harness.search.real.scenario_runs import (
    Budget,
    checklist,
    is_in_first_pass,
    plan_scenario_run,
    plays_scenarios,
)
from raftstorm.harness.search.real.search_runner import SearchRunner
from raftstorm.harness.search.real.search_task import SearchTask
from raftstorm.harness.search.real.space import read_space
from raftstorm.results.analysis.expected_patterns import named_forms
from raftstorm.results.analysis.triggers import NO_FAULT
from raftstorm.results.bugs.bug_list import Bug, Reduction, ranked_bugs
from raftstorm.results.bugs.finished_run import FinishedRun
from raftstorm.results.bugs.occurrences import occurrences_in


class RealStrategy:
    """Plans each run from the outcomes of all earlier ones, and from the plans of those that are still running."""

    def __init__(
        self,
        space: SearchSpace,
        finished: Iterable[FinishedRun],
        time_left_s: Callable[[], float] = lambda: inf,
        reductions: Sequence[Reduction] = (),
        reducer: Reducer | None = None,
    ) -> None:
        """A `reducer` adds to `reductions`. Without one, no failure is reduced."""
        self._space = space
        self._time_left_s = time_left_s
        self._total_s = time_left_s()
        self._reductions = reductions
        self._reducer = reducer
        self._outcomes = list(finished)
        self._running: dict[int, SearchTask] = {}
        self._runner: SearchRunner | None = None
        self._has_started = False
        self._is_out_of_runs = False  # whether `_tasks` last ended for lack of time or of seeds

    def run(
        self,
        runner: SearchRunner,
        runs: Iterable[tuple[int, int]],
        should_stop: Callable[[], bool],
        tick: Callable[[], object],
    ) -> Iterator[tuple[ClusterTask, FinishedRun]]:
        """Executes a task for each pair of a run number and a seed, until `should_stop` or the end of its time."""
        runs, self._runner = iter(runs), runner
        while True:
            for task, outcome in runner.run(self._tasks(runs, should_stop), tick):
                self._outcomes.append(outcome)
                del self._running[task.number]
                yield task, outcome
            due = self._due_reduction()
            if self._reducer is None or (should_stop() and not (due and due.is_scenario)):
                return
            if due:
                unused_numbers = (number for number, _ in runs)
                for task, outcome in self._reducer.reduce(due, self._outcomes, self._overhead_s(), unused_numbers):
                    self._outcomes.append(outcome)
                    yield task, outcome
            elif self._is_out_of_runs:  # otherwise the runs paused for a reduction that is no longer due
                return

    def _tasks(self, runs: Iterator[tuple[int, int]], should_stop: Callable[[], bool]) -> Iterator[SearchTask]:
        """Yields new runs until a reduction is due, or no further run is possible."""
        self._is_out_of_runs = False
        while not should_stop():
            if self._due_reduction():
                return
            number_and_seed = next(runs, None) if self._has_time() else None
            if number_and_seed is None:
                break
            yield self.task(*number_and_seed)
        self._is_out_of_runs = True

    def _due_reduction(self) -> Due | None:
        due = self._reducer.due(self._outcomes, self._overhead_s()) if self._reducer else None
        if due and due.is_scenario and not self._is_out_of_runs and is_in_first_pass(self._space, *self._state()):
            return None
        if due and (due.is_scenario or due.occurrence.may_fail_any_run):  # even before the survey
            return due
        if due and not self._is_out_of_runs and self._next_run(len(self._outcomes)).is_surveying():
            return None
        return due

    def _has_time(self) -> bool:
        return not self._has_started or self._time_left_s() - self._overhead_s() >= MIN_LENGTH_S

    def _overhead_s(self) -> float:
        """Returns the upper quartile of the time that runs have spent outside their main phase."""
        overheads_s = sorted(
            run.seconds - run.main_phase.seconds for run in self._outcomes if run.main_phase and run.seconds
        )
        return overheads_s[len(overheads_s) * 3 // 4] if overheads_s else 0.0

    def task(self, number: int, seed: int) -> SearchTask:
        """Plans a run, and counts it as running."""
        next_run = self._next_run(number)
        task = plan_scenario_run(self._space, number, seed, *self._state())
        self._running[number] = task or replace(next_run.plan(seed, self._discovered_services()), number=number)
        self._has_started = True
        return self._running[number]

    def _state(self) -> tuple[Sequence[FinishedRun], Sequence[SearchTask], Budget]:
        """Returns the finished runs, those in progress, and the time."""
        jobs = self._runner.jobs if self._runner and self._space.scenarios else 1
        left_s = self._time_left_s()
        used_s = self._total_s - left_s if isfinite(left_s) else 0.0
        return self._outcomes, [*self._running.values()], Budget(left_s, used_s, jobs)

    def _next_run(self, number: int) -> NextRun:
        services = self._discovered_services()
        if services and list(services) != list(self._space.plan.experiment.services):  # they were guessed wrongly
            space, _ = read_space({**self._space.options, "services": services})
            self._space = replace(space, scenarios=space.scenarios and self._space.scenarios)
        is_first_running = any(task.is_first for task in self._running.values())
        early = self._runner.early_outcome if self._runner and is_first_running else None
        # The other runs are planned as if there were no scenarios, since their numbers choose their settings.
        finished = [*filterfalse(plays_scenarios, self._outcomes)]
        running = [*filterfalse(plays_scenarios, self._running.values())]
        scenario_runs = len(self._outcomes) + len(self._running) - len(finished) - len(running)
        plays = checklist((), self._outcomes)
        return NextRun(
            space=self._space,
            number=max(0, number - scenario_runs),
            finished=[early, *finished] if early else finished,
            running=running,
            avoided=frozenset(avoided_by(finished, self._reductions, self._space)),
            overhead_s=self._overhead_s(),
            time_left_s=self._time_left_s,
            passed_scenarios=frozenset(x.name for x in plays if x.outcome is Ending.PASSED and not x.is_users),
        )

    def _discovered_services(self) -> Sequence[str]:
        """Returns the services of a compose file that are nodes, if a run has found out which they are."""
        for outcome in reversed(self._outcomes):
            services: Sequence[str] = outcome.choices.get("services", ())
            if services:
                return services
        return ()


def avoided_by(outcomes: Sequence[FinishedRun], reductions: Sequence[Reduction], space: SearchSpace) -> list[str]:
    """Returns the labels (avoidance.py) of the episodes and workloads that later runs should leave out."""
    bugs = ranked_bugs(outcomes, reductions)
    expected = list(occurrences_in(outcomes, expected=True))
    for pattern in space.plan.experiment.expected:  # each `--expected` pattern counts as one more bug
        covered = [occurrence for occurrence in expected if occurrence.failure.pattern == pattern]
        bugs.append(Bug({occurrence.key for occurrence in covered}, covered))
    avoided = [label for bug in bugs for label in _labels_to_avoid(bug, space)]
    return list(dict.fromkeys(avoided))


def _labels_to_avoid(bug: Bug, space: SearchSpace) -> list[str]:
    """Returns what to avoid because of one bug. That is a form that it needs, or nothing unless it hides others."""
    forms = list(bug.failure.forms if bug.schedule else ())
    forms += [name for each in bug.occurrences for name in named_forms(each.failure.pattern, each.forms)]
    if forms:
        return [form_label(min(forms))]
    schedules = [reduction.schedule for reduction in bug.reductions if reduction.schedule]
    hiding_schedules = [schedule for schedule in schedules if schedule.labels]  # the others are stored without labels
    hiding_occurrences = [each for each in bug.occurrences if each.primary.hides_others]
    if not hiding_schedules and not hiding_occurrences:
        return []

    workloads = {schedule.failure.workload for schedule in schedules}
    workloads |= {occurrence.failure.workload for occurrence in bug.occurrences}
    if all(key.trigger == NO_FAULT for key in bug.keys):  # no episode is to blame
        return what_to_avoid([], list(workloads), space.workloads)

    suspects: list[Mapping[str, int]] = [schedule.labels for schedule in hiding_schedules]
    reduced_runs = {reduction.source for reduction in bug.reductions}
    unreduced = [occurrence for occurrence in hiding_occurrences if occurrence.outcome.number not in reduced_runs]
    # For a run that was reduced, the schedule is a more exact suspect than the episode that its failure followed.
    suspects += [occurrence.suspect for occurrence in unreduced]
    return what_to_avoid(suspects, list(workloads), space.workloads)
