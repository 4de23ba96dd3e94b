"""Plans one run of a search on real nodes: its schedule, and its *choices*, the options that the search sets for it.

1. Choose the servers' settings, the load, and the *background*, such as a light load or slow links (run_options.py).
2. Decide whether the run avoids the episodes that lead to known failures.
3. Choose the episodes (planner.py) and the time limit.
4. Choose the workloads that have run least with such episodes.

The first run or two are a *calibration*, which only measures how long a failover takes. It has full load and fast
links, and avoids nothing. An application has no failover, and so has ordinary episodes and backgrounds from the start.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import cycle, islice
from math import inf
from random import Random
from typing import Any, Final

import msgspec

from raftstorm.harness.exploring.real_search import run_options
from raftstorm.harness.exploring.real_search.avoidance import UNRESTRICTED_EVERY
from raftstorm.harness.exploring.real_search.compositions import compositions
from raftstorm.harness.exploring.real_search.episodes import FAILOVER
from raftstorm.harness.exploring.real_search.planner import Planner
from raftstorm.harness.exploring.real_search.run_context import RunContext
from raftstorm.harness.exploring.real_search.schedule import Episode, compile_episodes
from raftstorm.harness.exploring.real_search.space import SearchSpace
from raftstorm.harness.exploring.real_search.timing import (
    CALIBRATION_S,
    Timing,
    calibration_s,
    estimate_timing,
    observed,
    setting_names,
)
from raftstorm.harness.exploring.real_search.worker import RealTrial
from raftstorm.harness.exploring.trial import Outcome
from raftstorm.harness.plugins.topology import numbered_nodes
from raftstorm.harness.schedules import Script
from raftstorm.harness.world.random_streams import stream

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


@dataclass(frozen=True, kw_only=True)
class NextRun:
    """What the search knows when it plans the run with this `number`."""

    space: SearchSpace
    number: int
    finished: Sequence[Outcome]
    running: Sequence[RealTrial]
    avoided: frozenset[str]
    """The labels of what leads to known failures, such as "power faults"."""
    overhead_s: float
    """The time that a run spends outside its main phase."""
    time_left_s: Callable[[], float]

    @property
    def _is_calibrated(self) -> bool:
        return calibration_s(observed(self.finished)) is None

    def _unless_given(self, choices: Mapping[str, Any]) -> dict[str, Any]:
        """Leaves out the options that the user has set."""
        return {name: value for name, value in choices.items() if name not in self.space.options}

    def plan(self, seed: int, services: Sequence[str]) -> RealTrial:
        """`services` are the nodes of a compose file, if an earlier run has identified them."""
        unrestricted, choices = self._choose_options(services, stream(seed, "search"))
        context, planner = self._create_planner(unrestricted, setting_names(choices["param"]))

        if calibration := self._calibration_episodes(context):
            episodes, limit_s = calibration
            choices |= {"time-limit": limit_s} | self._unless_given({"final-restart": False})
        else:
            episodes, limit_s = self._ordinary_episodes(planner, context.timing)
            choices |= self._unless_given({"time-limit": limit_s})
        script = self._compile(episodes, context, limit_s)

        choices |= self._workloads_and_shapes(episodes, context)
        choices["nemesis"] = list(script.kinds or self.space.kinds)
        return RealTrial(
            msgspec.structs.replace(self.space.plan.experiment, seed=seed),
            self.space.options,
            self.number,
            choices,
            script,
            episodes,
            planner.families,
            calibrates=not self._is_calibrated,
            background=context.background.name,
            avoided=tuple(sorted(context.avoided)),
        )

    def _choose_options(self, services: Sequence[str], rng: Random) -> tuple[RunContext, dict[str, Any]]:
        """Returns the context for a run's episodes, and the choices that do not depend on the episodes."""
        choices: dict[str, Any] = {"services": services} if services else {}
        choices["param"] = run_options.choose_server_settings(self.space, self.number, rng)
        timing = estimate_timing(observed(self.finished), setting_names(choices["param"]))
        choices |= self._unless_given(run_options.choose_load(self.space, self.number, timing, rng))
        choices |= self._unless_given(run_options.choose_limits(self.space, self.number, timing, rng))
        context = RunContext(self.space, timing, self._replicas(choices), rng)
        if self._is_calibrated or context.is_application:  # a failover is measured under full load on fast links
            context = context.with_background(run_options.choose_background(context, self.number, choices.get("rate")))
            choices |= self._unless_given(run_options.background_options(context))
        return context, choices

    def _replicas(self, choices: Mapping[str, Any]) -> list[str]:
        if "nodes" in choices:
            return numbered_nodes(choices["nodes"])
        topology = self.space.plan.topology
        return [name for name in topology.names if name not in topology.supporting_nodes]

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

    def _calibration_episodes(self, context: RunContext) -> tuple[list[Episode], float] | None:
        """Returns failovers and a time limit, or None if the search need not or may not cause a failover."""
        wait_s = calibration_s(observed(self.finished))  # how long to wait for a new leader
        if wait_s is None or context.is_application:
            return None
        timing = replace(context.timing, timeout_s=wait_s, followers=len(context.replicas) - 1)
        context = replace(context, timing=timing)
        strikes = [strike for strike in compositions(context, moments=[]) if strike.family == FAILOVER]
        failovers = [strike.episode(context) for strike in strikes]
        allowed = [episode for episode in failovers if context.allows(episode)]
        if not allowed:
            return None
        # The first calibration run begins by isolating the leader. The second begins with the next failover in the
        # list, a kill, because some systems fail over only once the leader's process is gone.
        start = CALIBRATION_S.index(wait_s)
        return list(islice(cycle(allowed), start, start + CALIBRATION_EPISODES)), wait_s + 10.0

    def _ordinary_episodes(self, planner: Planner, timing: Timing) -> tuple[list[Episode], float]:
        """Returns the episodes of a run, and its time limit."""
        for trial in self.running:
            for episode in trial.episodes:
                planner.count(episode)
        if limit_s := self.space.options.get("time-limit"):
            return planner.plan(limit_s, limit_s), limit_s
        available_s = max(MIN_LENGTH_S, self.time_left_s() - self.overhead_s)
        wanted_s = FAILOVERS_PER_RUN * timing.failover_s
        if self.number >= EARLY_RUNS:
            wanted_s = max(wanted_s, LENGTH_IN_OVERHEADS * self.overhead_s)
        shortest_s, longest_s = LENGTH_S
        length_s = min(max(shortest_s, wanted_s), longest_s, available_s)
        limit_s = min(LIMIT_IN_LENGTHS * length_s, available_s)
        episodes = planner.plan(length_s, limit_s)
        if not episodes:  # no schedule will end this run, so its time limit must
            limit_s = length_s
        return episodes, round(limit_s, 1)

    def _compile(self, episodes: Sequence[Episode], context: RunContext, limit_s: float) -> Script:
        latency = context.latency if context.background.has_latency else None
        script = compile_episodes(episodes, context.timing.ready, limit_s, throughout=latency)
        return script.with_power_semantics(strict=(self.number + 1) % STRICT_POWER_EVERY == 0)

    def _workloads_and_shapes(self, episodes: Sequence[Episode], context: RunContext) -> dict[str, Any]:
        usage = run_options.Usage({episode.family for episode in episodes})
        for outcome in self.finished:
            if outcome.reach:
                usage.add_run(outcome.choices, {episode.family for episode in outcome.reach.episodes})
        for trial in self.running:
            usage.add_run(trial.choices, {episode.family for episode in trial.episodes})
        shapes = self._unless_given({"load-shape": run_options.choose_load_shapes(context, usage)})
        return {"workload": run_options.choose_workloads(context, usage), **shapes}
