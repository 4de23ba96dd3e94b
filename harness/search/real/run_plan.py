"""Plans one run of a search on real nodes: its schedule, and its *choices*, the options that the search sets for it.

1. Choose the servers' settings, the load, and the *background*, such as a light load or slow links (run_options.py).
2. Decide whether the run avoids the episodes that lead to known failures.
3. Choose the time limit and the episodes: what is left of the survey (survey.py), and then others (planner.py).
4. Choose the workloads that have run least with such episodes.

If the nodes with clients may have a leader, the first run or two are a *calibration*, which measures how long a
failover takes. It has full load and fast links, and avoids nothing.

A system that declares an isolation level also gets *contention* runs: one transactional workload at full load, without
faults. Its bugs need transactions that collide, which a run with faults has few of.

A system with cold data gets *maintenance* runs too: its own harmless faults, such as rebuilding an index, follow each
other without a pause, while a few keys among that data are updated at full load. On small tables, these faults are over
before any update can meet them.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import cycle, islice
from math import ceil, inf
from random import Random
from typing import Any, Final

import msgspec

from raftstorm.checkers.cluster.roles import Has
from raftstorm.harness.episodes.context import RunContext, single_fault
from raftstorm.harness.episodes.space import SearchSpace
from raftstorm.harness.episodes.table import FAILOVER
from raftstorm.harness.episodes.timing import CALIBRATION_S, Timing
from raftstorm.harness.nemesis.program import Episode, Until
from raftstorm.harness.options.plugin_selection import NONE
from raftstorm.harness.plugins.forms import narrowed, ops_per_key, select_forms
from raftstorm.harness.plugins.system import traits
from raftstorm.harness.plugins.topology import numbered_nodes
from raftstorm.harness.schedules import Script
from raftstorm.harness.schedules.episodes import fits, in_a_row
from raftstorm.harness.search.real import run_options
from raftstorm.harness.search.real.avoidance import UNRESTRICTED_EVERY, form_label
from raftstorm.harness.search.real.compositions import compositions
from raftstorm.harness.search.real.connections import connection_rows
from raftstorm.harness.search.real.planner import MIN_EPISODE_S, RECENT_RUNS, Planner
from raftstorm.harness.search.real.search_task import SearchTask
from raftstorm.harness.search.real.survey import survey_rows
from raftstorm.harness.search.real.survey_results import SurveyResults
from raftstorm.harness.search.real.timing import (
    calibration_s,
    estimate_timing,
    has_cold_data,
    is_contention,
    observed,
    setting_names,
)
from raftstorm.harness.world.random_streams import stream
from raftstorm.results.bugs.finished_run import FinishedRun
from raftstorm.results.bugs.main_phase import Cell

STRICT_POWER_EVERY: Final = 9
"""In one of this many runs, a power failure may lose whatever POSIX allows, and not only what Linux can."""
FORM_SHARES: Final = (1.0, 0.7, 0.4, 0.7, 0.2)
"""Successive runs use these shares of the client's forms. With fewer, each gets more keys and meets the others more."""
LENGTH_S: Final = (25.0, 80.0)
FAILOVERS_PER_RUN: Final = 15
"""A run is planned to last as long as this many failovers, within LENGTH_S. Its schedule ends it."""
MIN_FAILOVERS_PER_RUN: Final = 8
"""This many failovers take precedence over LENGTH_S, or a slow system would start a cluster for each episode."""
EARLY_RUNS: Final = 4
"""These runs are short and simple, so that they report a shallow bug soon."""
LENGTH_IN_OVERHEADS: Final = (2, 5)
"""An early and a later run last at least this many times as long as their start and their end take."""
LIMIT_IN_LENGTHS: Final = 1.5
"""A run whose episodes are slower than expected ends after this many times its planned length."""
MIN_LENGTH_S: Final = 5.0
MAINTENANCE: Final = "maintenance"
MAINTENANCE_SHARE: Final = 0.25
MAINTENANCE_S: Final = 30.0
MAINTENANCE_FORMS: Final = 3
"""With many forms, some would soon replace a hot row, and so repair what maintenance has done to it."""
CALIBRATION_EPISODES: Final = 4
CALIBRATION_LIMIT_IN_LENGTHS: Final = 3
"""Until a failover has been measured, the length of an episode is only a guess."""


@dataclass(frozen=True, kw_only=True)
class NextRun:
    """What the search knows when it plans the run with this `number`."""

    space: SearchSpace
    number: int
    finished: Sequence[FinishedRun]
    running: Sequence[SearchTask]
    avoided: frozenset[str]
    """The labels of what leads to known failures, such as "power faults"."""
    overhead_s: float
    """The time that a run spends outside its main phase."""
    time_left_s: Callable[[], float]
    passed_scenarios: frozenset[str] = frozenset()

    @property
    def _is_calibrated(self) -> bool:
        return calibration_s(observed(self.finished)) is None

    def _unless_given(self, choices: Mapping[str, Any]) -> dict[str, Any]:
        """Leaves out the options that the user has set."""
        return {name: value for name, value in choices.items() if name not in self.space.options}

    def plan(self, seed: int, services: Sequence[str]) -> SearchTask:
        """`services` are the nodes of a compose file, if an earlier run has identified them."""
        unrestricted, choices = self._choose_options(services, stream(seed, "search"))
        if self._is_maintenance_due() and (task := self._maintenance_run(seed, choices, unrestricted)):
            return task
        if self._is_contention_due(unrestricted):
            return self._contention_run(seed, choices, unrestricted.rng)
        context, planner = self._create_planner(unrestricted, setting_names(choices["param"]))
        survey = self._pending_survey(unrestricted, self.running)  # it avoids nothing, since it plays each fault once

        leaderless_cells: tuple[Cell, ...] = ()
        if calibration := self._calibration_episodes(context, planner):
            leaderless_cells = _cells(unrestricted)
            unrestricted, episodes, limit_s = calibration
            choices |= {"time-limit": limit_s}
        else:
            episodes, limit_s = self._ordinary_episodes(planner, context.timing, survey)
            choices |= self._unless_given({"time-limit": limit_s})
        if calibration or survey:  # the survey restarts every role itself, and its failures need no further suspect
            choices |= self._unless_given({"final-restart": False})
        script = self._compile(episodes, context, limit_s)

        choices |= self._workloads_and_shapes(
            episodes, context, is_calibration=bool(calibration), is_survey=bool(survey)
        )
        choices |= self._forms(choices, context.avoided, stream(seed, "forms"), self.number)
        choices["nemesis"] = list(script.kinds or self.space.kinds)
        return SearchTask(
            msgspec.structs.replace(self.space.plan.experiment, seed=seed),
            self.space.options,
            self.number,
            choices,
            script,
            families=planner.families,
            calibrates=not self._is_calibrated and _may_have_polled_leader(context),
            is_first=not observed(self.finished) and not self.running,
            background=context.background.name,
            has_latency=context.background.has_latency,
            avoided=tuple(sorted(context.avoided)),
            cells=_cells(unrestricted),
            leaderless_cells=leaderless_cells,
        )

    def _forms(self, choices: Mapping[str, Any], avoided: frozenset[str], rng: Random, turn: int) -> dict[str, Any]:
        """Chooses a subset of the forms that the user allows, and a life for keys that lets the run use them all."""
        system, entries = self.space.plan.system, self.space.plan.experiment.forms
        names = [name for family in select_forms(system, entries).values() for name in family[1:]]
        allowed = [name for name in names if form_label(name) not in avoided]
        options: dict[str, Any] = {}
        if (size := ceil(len(allowed) * FORM_SHARES[turn % len(FORM_SHARES)])) < len(names):
            options["forms"] = narrowed(entries, sorted(rng.sample(allowed, size)))
        if "ops-per-key" in choices:
            options["ops-per-key"] = ops_per_key(system, choices["ops-per-key"])
        return options

    def _is_contention_due(self, context: RunContext) -> bool:
        """On one node, where no replicas can differ, they get the first run and half of the time. Otherwise a third."""
        if not self.space.transactional_workloads:
            return False
        spent_s, total_s = self._spent_s(is_contention), self._spent_s(lambda choices: not has_cold_data(choices))
        return 2 * spent_s <= total_s if len(context.replicas) == 1 else 3 * spent_s < total_s

    def _spent_s(self, is_counted: Callable[[Mapping[str, Any]], bool]) -> float:
        seconds = [(run.choices, run.seconds) for run in self.finished]
        seconds += [(task.choices, task.choices.get("time-limit", 0) + self.overhead_s) for task in self.running]
        return sum(each for choices, each in seconds if is_counted(choices))

    def _is_maintenance_due(self) -> bool:
        """They begin once a run with faults has ended."""
        if not (self.space.maintenance_kinds and self.space.hot_key_workloads and observed(self.finished)):
            return False
        return self._spent_s(has_cold_data) <= MAINTENANCE_SHARE * self._spent_s(lambda _: True)

    def _maintenance_run(self, seed: int, choices: Mapping[str, Any], context: RunContext) -> SearchTask | None:
        """Returns None if there is no time, or no kind of maintenance that the servers have and that is not avoided."""
        context, space, rng = replace(context, avoided=self.avoided), self.space, context.rng
        episodes = [
            Episode(f"inject {kind} beside cold data", tuple(single_fault(kind, context)[:1]), family=MAINTENANCE)
            for kind in space.maintenance_kinds
        ]
        episodes = [each for each in episodes if context.allows(each)]
        if not episodes or self.time_left_s() < MAINTENANCE_S + self.overhead_s:
            return None
        earlier = [*(run.choices for run in self.finished), *(task.choices for task in self.running)]
        turn = sum(map(has_cold_data, earlier))
        own = {**choices, **self._unless_given({**run_options.choose_maintenance(turn), "time-limit": MAINTENANCE_S})}
        own.pop("sync-delay", None)
        own |= self._forms_beside_cold_data(rng)
        limit_s = {**space.options, **own}["time-limit"]
        episodes = [*islice(cycle(episodes), ceil(limit_s / MIN_EPISODE_S))]
        script = in_a_row(episodes, Until(writes=1, timeout_s=context.timing.timeout_s), limit_s)
        own |= {"workload": [space.hot_key_workloads[turn % len(space.hot_key_workloads)]], "nemesis": [*script.kinds]}
        experiment, avoided = msgspec.structs.replace(space.plan.experiment, seed=seed), tuple(sorted(self.avoided))
        return SearchTask(experiment, space.options, self.number, own, script, avoided=avoided)

    def _forms_beside_cold_data(self, rng: Random) -> dict[str, Any]:
        system, entries = self.space.plan.system, self.space.plan.experiment.forms
        stated = traits(system).client.cold_data_forms  # only a system with a client has cold data
        names = [name for family in select_forms(system, entries).values() for name in family[1:]]
        allowed = [name for name in names if f"-{name}" not in stated and form_label(name) not in self.avoided]
        chosen = {*rng.sample(allowed, min(len(allowed), MAINTENANCE_FORMS)), *set(allowed).intersection(stated)}
        return {"forms": narrowed(entries, sorted(chosen))} if names else {}

    def _contention_run(self, seed: int, choices: Mapping[str, Any], rng: Random) -> SearchTask:
        earlier = [*(run.choices for run in self.finished), *(task.choices for task in self.running)]
        turn, workloads = sum(map(is_contention, earlier)), self.space.transactional_workloads
        length_s = max(min(LENGTH_S), min(LENGTH_IN_OVERHEADS) * self.overhead_s)
        length_s = max(MIN_LENGTH_S, min(length_s, max(LENGTH_S), self.time_left_s() - self.overhead_s))
        own = {**choices, **self._unless_given({**run_options.choose_contention(turn), "time-limit": round(length_s)})}
        own.pop("sync-delay", None)  # it serves crashes, and its disk would slow both the start and the load
        # Lists show the most, so the first workload gets two runs of three.
        own |= {"workload": [rng.choice(workloads) if turn % 3 == 2 else workloads[0]], "nemesis": [NONE]}
        experiment = msgspec.structs.replace(self.space.plan.experiment, seed=seed)
        own |= self._forms({}, self.avoided, rng, turn)
        avoided = tuple(sorted(self.avoided))
        return SearchTask(
            experiment, self.space.options, self.number, own, Script(), is_first=not earlier, avoided=avoided
        )

    def is_surveying(self) -> bool:
        """Returns True until the survey is complete, or the runs fail before they can play an episode."""
        runs = observed(self.finished)
        if runs and not runs[-1].main_phase.episodes:
            return False
        return bool(self._pending_survey(self._context(estimate_timing(runs, ()), {}, Random(0))))

    def _pending_survey(self, context: RunContext, running: Sequence[SearchTask] = ()) -> list[Episode]:
        results = SurveyResults(self.finished)
        planned = {episode.name for task in running for episode in task.episodes}
        planned |= {cell.episode for task in running for cell in task.leaderless_cells}
        episodes = [row.episode(context) for row in survey_rows(context) if row.cell and results.is_pending(row.cell)]
        limit_s = self.space.options.get("time-limit") or max(LENGTH_S)
        return [episode for episode in episodes if episode.name not in planned and fits(episode, limit_s)]

    def _choose_options(self, services: Sequence[str], rng: Random) -> tuple[RunContext, dict[str, Any]]:
        """Returns the context for a run's episodes, and the choices that do not depend on the episodes."""
        choices: dict[str, Any] = {"services": services} if services else {}
        choices["param"] = run_options.choose_server_settings(self.space, self.number, rng)
        timing = estimate_timing(observed(self.finished), setting_names(choices["param"]))
        choices |= self._unless_given(run_options.choose_load(self.space, self.number, timing, rng))
        choices |= self._unless_given(run_options.choose_limits(self.space, self.number, timing, rng))
        context = self._context(timing, choices, rng)
        if "rate" in choices:
            choices["rate"] = run_options.bearable_rate(context, choices["rate"], self.finished[-RECENT_RUNS:])
        if self._is_calibrated or not _may_have_polled_leader(context):  # a calibration needs full load on fast links
            background = run_options.choose_background(context, self.number, self.finished[-RECENT_RUNS:])
            if self._pending_survey(context, self.running):
                background = run_options.SURVEY_BACKGROUND
            full_rate = choices.get("rate", 0.0)  # a rate that the user has set is neither limited nor paused
            background = background._replace(full_rate=full_rate, is_idle=background.is_idle and full_rate > 0)
            context = context.with_background(background)
            choices |= self._unless_given(run_options.background_options(context))
        return context, choices

    def _context(self, timing: Timing, choices: Mapping[str, Any], rng: Random) -> RunContext:
        topology = self.space.plan.topology
        replicas = [name for name in topology.names if name not in topology.supporting_nodes]
        runs = [run.main_phase for run in observed(self.finished)]
        return RunContext(
            self.space,
            timing,
            numbered_nodes(choices["nodes"]) if "nodes" in choices else replicas,
            rng,
            connections=frozenset(pair for run in runs for pair in run.connections),
            impossible=frozenset(each for run in runs for each in run.impossible),
            waited_in_vain_s=SurveyResults(self.finished).waits_for_fixed_leaders(),
            passed_scenarios=self.passed_scenarios,
        )

    def _create_planner(self, context: RunContext, changed_parameters: frozenset[str]) -> tuple[RunContext, Planner]:
        """Returns a planner and its context. Most runs avoid known failures, unless that leaves no episode."""
        runs = observed(self.finished)
        is_early = self.number < EARLY_RUNS
        may_avoid = self._is_calibrated and (self.number + 1) % UNRESTRICTED_EVERY != 0
        if self.avoided and may_avoid:
            restricted = replace(context, avoided=self.avoided)
            planner = Planner(restricted, runs, changed_parameters, is_early=is_early)
            if planner.choose_episode(limit_s=inf) or not self.space.kinds:
                return restricted, planner
        return context, Planner(context, runs, changed_parameters, is_early=is_early)

    def _calibration_episodes(
        self, context: RunContext, planner: Planner
    ) -> tuple[RunContext, list[Episode], float] | None:
        """Returns a context that assumes a leader, episodes and a time limit, if a failover is to be measured."""
        wait_s = calibration_s(observed(self.finished))  # how long to wait for a new leader
        if wait_s is None or not _may_have_polled_leader(context):
            return None
        timing = replace(context.timing, timeout_s=wait_s, followers=len(context.replicas) - 1)
        context = replace(context, timing=timing)
        composed = [each for each in compositions(context, awaited_events=[]) if each.family == FAILOVER]
        failovers = [each.episode(context) for each in composed]
        allowed = [episode for episode in failovers if context.allows(episode)]
        if not allowed:
            return None
        # The first calibration run is the survey, which begins by isolating the leader. The second begins with the
        # next failover in the list, a kill, because some systems fail over only once the leader's process is gone.
        start = CALIBRATION_S.index(wait_s)
        episodes = [] if start else self._pending_survey(context)
        episodes += islice(cycle(allowed), start + len(episodes), start + CALIBRATION_EPISODES)
        length_s = min(CALIBRATION_LIMIT_IN_LENGTHS * sum(map(planner.expected_s, episodes)), max(LENGTH_S))
        return context, episodes, round(wait_s + length_s, 1)

    def _ordinary_episodes(
        self, planner: Planner, timing: Timing, survey: Sequence[Episode]
    ) -> tuple[list[Episode], float]:
        """Returns the episodes of a run, and its time limit."""
        for task in self.running:
            for episode in task.episodes:
                planner.count(episode)
        if limit_s := self.space.options.get("time-limit"):
            return planner.plan(limit_s, limit_s, survey), limit_s
        available_s = max(MIN_LENGTH_S, self.time_left_s() - self.overhead_s)
        early, later = LENGTH_IN_OVERHEADS
        overheads_s = self.overhead_s * (early if self.number < EARLY_RUNS else later)
        wanted_s = max(FAILOVERS_PER_RUN * timing.failover_s, overheads_s, sum(map(planner.expected_s, survey)))
        shortest_s, longest_s = LENGTH_S
        if self.running and not observed(self.finished):  # starting and ending a run may turn out to take long
            wanted_s = longest_s
        length_s = min(max(shortest_s, wanted_s), max(longest_s, MIN_FAILOVERS_PER_RUN * timing.failover_s))
        if available_s < length_s + 2 * self.overhead_s:  # a further run would do little but start and end
            length_s = available_s
        limit_s = min(LIMIT_IN_LENGTHS * length_s, available_s)
        episodes = planner.plan(length_s, limit_s, survey)
        if not episodes:  # no schedule will end this run, so its time limit must
            limit_s = length_s
        return episodes, round(limit_s, 1)

    def _compile(self, episodes: Sequence[Episode], context: RunContext, limit_s: float) -> Script:
        latency = context.latency if context.background.has_latency else None
        script = in_a_row(episodes, context.timing.ready, limit_s, throughout=latency)
        return script.with_power_semantics(strict=(self.number + 1) % STRICT_POWER_EVERY == 0)

    def _workloads_and_shapes(
        self, episodes: Sequence[Episode], context: RunContext, *, is_calibration: bool, is_survey: bool
    ) -> dict[str, Any]:
        usage = run_options.Usage({episode.family for episode in episodes})
        for outcome in self.finished:
            if outcome.main_phase:
                usage.add_run(outcome.choices, {episode.family for episode in outcome.main_phase.episodes})
        for task in self.running:
            usage.add_run(task.choices, {episode.family for episode in task.episodes})
        # No failover is measured across a pause of the load, and a slow one always meets one.
        measures_gaps, turns = is_calibration or is_survey, run_options.IN_GROUPS
        in_groups = turns[self.number % len(turns)] and not measures_gaps
        shapes = run_options.choose_load_shapes(context, usage, is_steady=is_calibration, in_groups=in_groups)
        return {"workload": run_options.choose_workloads(context, usage), **self._unless_given({"load-shape": shapes})}


def _may_have_polled_leader(context: RunContext) -> bool:
    return context.space.reports_status and len(context.replicas) > 1 and context.role.has(Has.DATA)


def _cells(context: RunContext) -> tuple[Cell, ...]:
    deeper = [row for row in connection_rows(context) if row.cell and context.allows(row.episode(context))]
    return tuple(row.cell for row in (*survey_rows(context), *deeper) if row.cell)
