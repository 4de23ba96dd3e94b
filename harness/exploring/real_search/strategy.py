"""Plans each run of a search on real nodes, and pauses the runs when a failure is due to be reduced.

A run's plan has its episodes (planner.py) and its *choices*, which are the options that the search sets for it
(run_options.py). The first run is a *calibration*, which only measures how long a failover takes (timing.py). It has
full load and fast links, and avoids no known failure. An application has no failover, and plays ordinary episodes.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import cycle, islice
from math import inf
from random import Random
from typing import Any, Final

import msgspec

from raftstorm.harness.exploring.bugs import Bug, Reduction, list_bugs, occurrences_in
from raftstorm.harness.exploring.real_search import run_options
from raftstorm.harness.exploring.real_search.avoidance import UNRESTRICTED_EVERY, what_to_avoid
from raftstorm.harness.exploring.real_search.compositions import compositions
from raftstorm.harness.exploring.real_search.episodes import FAILOVER
from raftstorm.harness.exploring.real_search.planner import Planner
from raftstorm.harness.exploring.real_search.reduction import Due, Reducer
from raftstorm.harness.exploring.real_search.run_context import RunContext
from raftstorm.harness.exploring.real_search.schedule import Episode, compile_episodes
from raftstorm.harness.exploring.real_search.space import SearchSpace, read_space
from raftstorm.harness.exploring.real_search.timing import (
    CALIBRATION_S,
    Timing,
    calibration_s,
    estimate_timing,
    observed,
    setting_names,
)
from raftstorm.harness.exploring.real_search.trials import RealTrials
from raftstorm.harness.exploring.real_search.worker import RealTrial
from raftstorm.harness.exploring.trial import Outcome
from raftstorm.harness.plugins.topology import numbered_nodes
from raftstorm.harness.schedules import Script
from raftstorm.harness.world.random_streams import stream
from raftstorm.results.analysis.triggers import NO_FAULT

STRICT_POWER_EVERY: Final = 9
"""In one of this many runs, a power failure may lose whatever POSIX allows, and not only what Linux can."""
LENGTH_S: Final = (25.0, 80.0)
FAILOVERS_PER_RUN: Final = 15
"""A run is planned to last as long as this many failovers, within LENGTH_S. Its schedule ends it."""
EARLY_RUNS: Final = 4
"""These runs are short and simple, so that they report a shallow bug soon."""
LENGTH_IN_OVERHEADS: Final = 5
"""A later run lasts at least this many times as long as its start and its end take."""
LIMIT_IN_LENGTHS: Final = 1.5
"""A run whose episodes are slower than expected ends after this many times its planned length."""
MIN_LENGTH_S: Final = 5.0
CALIBRATION_EPISODES: Final = 4


class RealStrategy:
    """Plans each run from the outcomes of all earlier ones, and from the plans of those that are still running."""

    def __init__(
        self,
        space: SearchSpace,
        finished: Iterable[Outcome],
        time_left_s: Callable[[], float] = lambda: inf,
        reductions: Sequence[Reduction] = (),
        reducer: Reducer | None = None,
    ) -> None:
        """A `reducer` adds to `reductions`. Without one, no failure is reduced."""
        self._space = space
        self._time_left_s = time_left_s
        self._reductions = reductions
        self._reducer = reducer
        self._outcomes = list(finished)
        self._running: dict[int, RealTrial] = {}
        self._has_started = False
        self._is_out_of_runs = False  # whether `_trials` last ended for lack of time or of seeds

    def run(
        self,
        runner: RealTrials,
        runs: Iterable[tuple[int, int]],
        should_stop: Callable[[], bool],
        tick: Callable[[], object],
    ) -> Iterator[tuple[RealTrial, Outcome]]:
        """Runs a trial for each pair of a run number and a seed, until `should_stop` returns True or the time is up."""
        runs = iter(runs)
        while True:
            for trial, outcome in runner.run(self._trials(runs, should_stop), tick):
                self._outcomes.append(outcome)
                del self._running[trial.number]
                yield trial, outcome
            if should_stop() or self._reducer is None:
                return
            if due := self._due_reduction():
                unused_numbers = (number for number, _ in runs)
                for trial, outcome in self._reducer.reduce(due, self._outcomes, self._overhead_s(), unused_numbers):
                    self._outcomes.append(outcome)
                    yield trial, outcome
            elif self._is_out_of_runs:  # otherwise the runs paused for a reduction that is no longer due
                return

    def _trials(self, runs: Iterator[tuple[int, int]], should_stop: Callable[[], bool]) -> Iterator[RealTrial]:
        """Yields new trials until a reduction is due, or no further run is possible."""
        self._is_out_of_runs = False
        while not should_stop():
            if self._due_reduction():
                return
            number_and_seed = next(runs, None) if self._has_time() else None
            if number_and_seed is None:
                break
            yield self.trial(*number_and_seed)
        self._is_out_of_runs = True

    def _due_reduction(self) -> Due | None:
        return self._reducer.due(self._outcomes, self._overhead_s()) if self._reducer else None

    def _has_time(self) -> bool:
        return not self._has_started or self._available_s() >= MIN_LENGTH_S

    def _overhead_s(self) -> float:
        """Returns the upper quartile of the time that runs have spent outside their main phase."""
        overheads_s = sorted(run.wall_s - run.reach.seconds for run in self._outcomes if run.reach and run.wall_s)
        return overheads_s[len(overheads_s) * 3 // 4] if overheads_s else 0.0

    def _available_s(self) -> float:
        """Returns how long the next main phase may be."""
        return self._time_left_s() - self._overhead_s()

    def trial(self, number: int, seed: int) -> RealTrial:
        """Plans a run, and counts it as running."""
        services = self._discovered_services()
        if services and list(services) != list(self._space.plan.experiment.services):  # they were guessed wrongly
            self._space, _ = read_space({**self._space.options, "services": services})
        context, choices = self._choose_options(number, services, stream(seed, "search"))
        context, planner = self._create_planner(context, number, setting_names(choices["param"]))

        wait_s = calibration_s(observed(self._outcomes))  # None once the calibration is over
        episodes = _calibration(context, wait_s) if wait_s and not context.is_application else []
        if wait_s and episodes:
            limit_s = wait_s + 10.0
            choices |= {"time-limit": limit_s} | self._unless_given({"final-restart": False})
        else:
            episodes, limit_s = self._plan(planner, context.timing, is_short=number < EARLY_RUNS)
            choices |= self._unless_given({"time-limit": limit_s})

        script = _compile(episodes, context, limit_s, number)
        choices |= self._workloads_and_shapes(episodes, context)
        choices["nemesis"] = list(script.kinds or self._space.kinds)

        self._has_started = True
        self._running[number] = RealTrial(
            msgspec.structs.replace(self._space.plan.experiment, seed=seed),
            self._space.options,
            number,
            choices,
            script,
            episodes,
            planner.families,
            calibrates=not self._is_calibrated(),
            background=context.background.name,
            avoided=tuple(sorted(context.avoided)),
        )
        return self._running[number]

    def _is_calibrated(self) -> bool:
        return calibration_s(observed(self._outcomes)) is None

    def _choose_options(self, number: int, services: Sequence[str], rng: Random) -> tuple[RunContext, dict[str, Any]]:
        """Returns the context for a run's episodes, and the choices that do not depend on the episodes."""
        choices: dict[str, Any] = {"services": services} if services else {}
        choices["param"] = run_options.choose_server_settings(self._space, number, rng)
        timing = estimate_timing(observed(self._outcomes), setting_names(choices["param"]))
        choices |= self._unless_given(run_options.choose_load(self._space, number, timing, rng))
        choices |= self._unless_given(run_options.choose_limits(self._space, number, timing, rng))
        context = RunContext(self._space, timing, self._replicas(choices), rng)
        if self._is_calibrated() or context.is_application:  # a failover is measured under full load on fast links
            context = context.with_background(run_options.choose_background(context, number, choices.get("rate")))
            choices |= self._unless_given(run_options.background_options(context))
        return context, choices

    def _create_planner(self, context: RunContext, number: int, changed: frozenset[str]) -> tuple[RunContext, Planner]:
        """Returns a planner and its context. Most runs avoid known failures, unless that leaves no episode."""
        runs = observed(self._outcomes)
        is_early = number < EARLY_RUNS
        avoided = avoided_by(self._outcomes, self._reductions, self._space)
        may_avoid = self._is_calibrated() and (number + 1) % UNRESTRICTED_EVERY != 0
        if avoided and may_avoid:
            restricted = replace(context, avoided=frozenset(avoided))
            planner = Planner(restricted, runs, changed, is_early=is_early)
            if planner.has_episodes() or not self._space.kinds:
                return restricted, planner
        return context, Planner(context, runs, changed, is_early=is_early)

    def _plan(self, planner: Planner, timing: Timing, *, is_short: bool) -> tuple[list[Episode], float]:
        """Returns the episodes of a run, and its time limit."""
        for trial in self._running.values():
            for episode in trial.episodes:
                planner.count(episode)
        if limit_s := self._space.options.get("time-limit"):
            return planner.plan(limit_s, limit_s), limit_s
        available_s = max(MIN_LENGTH_S, self._available_s())
        wanted_s = FAILOVERS_PER_RUN * timing.failover_s
        if not is_short:
            wanted_s = max(wanted_s, LENGTH_IN_OVERHEADS * self._overhead_s())
        shortest_s, longest_s = LENGTH_S
        length_s = min(max(shortest_s, wanted_s), longest_s, available_s)
        limit_s = min(LIMIT_IN_LENGTHS * length_s, available_s)
        episodes = planner.plan(length_s, limit_s)
        if not episodes:  # no schedule will end this run, so its time limit must
            limit_s = length_s
        return episodes, round(limit_s, 1)

    def _discovered_services(self) -> Sequence[str]:
        """Returns the services of a compose file that are nodes, if a run has found out which they are."""
        for outcome in reversed(self._outcomes):
            services: Sequence[str] = outcome.choices.get("services", ())
            if services:
                return services
        return ()

    def _replicas(self, choices: Mapping[str, Any]) -> list[str]:
        if "nodes" in choices:
            return numbered_nodes(choices["nodes"])
        topology = self._space.plan.topology
        return [name for name in topology.names if name not in topology.supporting_nodes]

    def _unless_given(self, choices: Mapping[str, Any]) -> dict[str, Any]:
        return {name: value for name, value in choices.items() if name not in self._space.options}

    def _workloads_and_shapes(self, episodes: Sequence[Episode], context: RunContext) -> dict[str, Any]:
        usage = run_options.Usage({episode.family for episode in episodes})
        for outcome in self._outcomes:
            if outcome.reach:
                usage.add_run(outcome.choices, {episode.family for episode in outcome.reach.episodes})
        for trial in self._running.values():
            usage.add_run(trial.choices, {episode.family for episode in trial.episodes})
        shapes = self._unless_given({"load-shape": run_options.choose_load_shapes(context, usage)})
        return {"workload": run_options.choose_workloads(context, usage), **shapes}


def _compile(episodes: Sequence[Episode], context: RunContext, limit_s: float, number: int) -> Script:
    latency = context.latency if context.background.has_latency else None
    script = compile_episodes(episodes, context.timing.ready, limit_s, throughout=latency)
    return script.with_power_semantics(strict=(number + 1) % STRICT_POWER_EVERY == 0)


def avoided_by(outcomes: Sequence[Outcome], reductions: Sequence[Reduction], space: SearchSpace) -> list[str]:
    """Returns the labels (avoidance.py) of the episodes and workloads that later runs should leave out."""
    bugs = list_bugs(outcomes, reductions)
    expected = list(occurrences_in(outcomes, expected=True))
    for pattern in space.plan.experiment.expected:  # each `--expected` pattern counts as one more bug
        covered = [occurrence for occurrence in expected if occurrence.failure.pattern == pattern]
        bugs.append(Bug({occurrence.key for occurrence in covered}, covered))
    avoided = [label for bug in bugs for label in _labels_to_avoid(bug, space)]
    return list(dict.fromkeys(avoided))


def _labels_to_avoid(bug: Bug, space: SearchSpace) -> list[str]:
    """Returns what to avoid because of one bug. That is nothing unless the bug hides other failures."""
    schedules = [reduction.schedule for reduction in bug.reductions if reduction.schedule]
    hiding_schedules = [schedule for schedule in schedules if schedule.labels]  # the others are stored without labels
    hiding_occurrences = [occurrence for occurrence in bug.occurrences if occurrence.finding.hides_others]
    if not hiding_schedules and not hiding_occurrences:
        return []

    workloads = {schedule.failure.workload for schedule in schedules}
    workloads |= {occurrence.failure.workload for occurrence in bug.occurrences}
    if all(key.trigger == NO_FAULT for key in bug.keys):  # no episode is to blame
        return what_to_avoid([], list(workloads), space.workloads)

    suspects: list[Mapping[str, int]] = [schedule.labels for schedule in hiding_schedules]
    reduced_runs = {reduction.source for reduction in bug.reductions}
    # For a run that was reduced, the schedule is a more exact suspect than the episode that its failure followed.
    suspects += [failure.suspect for failure in hiding_occurrences if failure.outcome.number not in reduced_runs]
    return what_to_avoid(suspects, list(workloads), space.workloads)


def _calibration(context: RunContext, wait_s: float) -> list[Episode]:
    """Returns failovers that wait up to `wait_s` for a new leader, if the search may cause any."""
    timing = replace(context.timing, timeout_s=wait_s, followers=len(context.replicas) - 1)
    context = replace(context, timing=timing)
    failovers = [strike.episode(context) for strike in compositions(context, moments=[]) if strike.family == FAILOVER]
    allowed = [episode for episode in failovers if context.allows(episode)]
    # The first calibration run begins by isolating the leader. The second begins with the next failover in the list, a
    # kill, because some systems fail over only once the leader's process is gone.
    start = CALIBRATION_S.index(wait_s)
    return list(islice(cycle(allowed), start, start + CALIBRATION_EPISODES))
