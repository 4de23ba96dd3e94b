"""Chooses the options of each run on real nodes (swarm testing: Groce and others, 2012).

A run has few workloads, so that each gets enough of the load. planner.py chooses its episodes.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import cycle, islice, takewhile
from math import inf
from random import Random
from statistics import median
from typing import Any, Final

import msgspec

from raftstorm.checkers.fault_effects import CRASHES
from raftstorm.harness import plugins
from raftstorm.harness.exploring.real_search.episodes import FAILOVER, Scene, applicable_rows
from raftstorm.harness.exploring.real_search.planner import Planner
from raftstorm.harness.exploring.real_search.schedule import Episode, compile_episodes
from raftstorm.harness.exploring.real_search.space import SearchSpace, effects_of_kind, read_space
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
from raftstorm.harness.plugins.system import traits
from raftstorm.harness.plugins.topology import numbered_nodes
from raftstorm.harness.run.config.load_shapes import DELETES, REREADS, supported_load_shapes
from raftstorm.harness.run.driver.coordinator import LEADER_AFTER_HEAL_S
from raftstorm.harness.world.random_streams import stream

LOAD: Final[Mapping[str, Sequence[Any]]] = {
    "concurrency": ("3n", "4n"),
    "rate": (300.0, 400.0, 400.0, 600.0),
    "keys": (2, 2, 5, 10),
}
MIN_RATE: Final = 60.0
# Successive runs take their values from these cycles, whose lengths have no common factor.
NODES: Final = (3, 3, 3, 3, 3, 3, 5)
SYNC_DELAYS_S: Final = (0.005, 0.005, 0.01, 0.0, 0.005)
"""Slow syncs widen the time between a commit and its application."""
OPS_PER_KEY: Final = (100, 30, 300, 30)
"""Each indeterminate write leaves more values possible for its key, and few keys that live long are without any."""
TIMEOUT_FACTORS: Final = (3, 1, 1)
"""A short timeout frees the clients of an absent node. A long one lets them see how it responds on its return."""
CHANGED_SHARES: Final = (1, 1, 1, 1, 1, 0.5, 1, 1, 1, 0.5, 1, 1, 0)
"""A run changes this share of the parameters. A small threshold can hide a bug too: a snapshot from the leader repairs
a replica that has diverged."""
USUAL_SHAPES: Final = (REREADS, DELETES)
"""These only add operations, so they hide nothing. A run has at most one of the other shapes."""
WORKLOADS_PER_RUN: Final = 3
LENGTH_S: Final = (25.0, 80.0)
FAILOVERS_PER_RUN: Final = 15
"""A run is planned to last as long as this many failovers, within LENGTH_S. Its schedule ends it."""
MIN_LENGTH_S: Final = 5.0
CALIBRATION_EPISODES: Final = 4
QUICK_FAILOVER_S: Final = 2.0
"""A system that fails over this fast is restarted at the end of every run, and a slower one less often. That shows what
its nodes have stored, and another of them may lead."""
BUSY_LATENCY_S: Final = 0.2
"""With slower writes than this, the machine may be too busy for more nodes and clients."""
MIN_TIMEOUT_S: Final = 0.3
CHECK_TIMEOUT_S: Final = 10.0


class RealStrategy:
    """Plans each run from the outcomes of all earlier ones, and from the plans of those that are still running."""

    def __init__(
        self, space: SearchSpace, finished: Iterable[Outcome], time_left_s: Callable[[], float] = lambda: inf
    ) -> None:
        self._space, self._time_left_s = space, time_left_s
        self._outcomes = list(finished)
        self._running: dict[int, RealTrial] = {}
        self._has_started = False

    def run(
        self,
        runner: RealTrials,
        runs: Iterable[tuple[int, int]],
        should_stop: Callable[[], bool],
        tick: Callable[[], object],
    ) -> Iterator[tuple[RealTrial, Outcome]]:
        """Runs a trial for each pair of a run number and a seed, until `should_stop` returns True or none fits."""

        def may_start(_: object) -> bool:
            return not should_stop() and (not self._has_started or self._available_s() >= MIN_LENGTH_S)

        for trial, outcome in runner.run((self.trial(*run) for run in takewhile(may_start, runs)), tick):
            self._outcomes.append(outcome)
            del self._running[trial.number]
            yield trial, outcome

    def _available_s(self) -> float:
        """Returns how long the next main phase may be, given what starting, reading back and checking have taken."""
        overheads_s = [each.wall_s - each.reach.seconds for each in self._outcomes if each.reach and each.wall_s]
        return self._time_left_s() - median(overheads_s or [0.0])

    def trial(self, number: int, seed: int) -> RealTrial:
        choices, rng, runs = self._corrected_services(), stream(seed, "search"), observed(self._outcomes)
        choices["param"] = self._settings(number, rng)
        changed = setting_names(choices["param"])
        timing = estimate_timing(runs, changed)
        choices |= self._unless_given(self._load(number, timing, rng))
        scene = Scene(self._space, timing, self._replicas(choices), rng)
        planner = Planner(scene, runs, changed)
        if (wait_s := calibration_s(runs)) and (episodes := _calibration(scene, wait_s)):
            choices["time-limit"] = limit_s = wait_s + 10.0
            choices |= self._unless_given({"final-restart": False})
        else:
            episodes, limit_s = self._plan(planner, timing)
            choices |= self._unless_given({"time-limit": limit_s})
        script = compile_episodes(episodes, timing.ready, limit_s)
        choices |= self._workloads_and_shapes(episodes, rng) | {"nemesis": list(script.kinds or self._space.kinds)}
        experiment = msgspec.structs.replace(self._space.plan.experiment, seed=seed)
        self._has_started = True
        self._running[number] = RealTrial(
            experiment, self._space.options, number, choices, script, episodes, planner.families, bool(wait_s)
        )
        return self._running[number]

    def _plan(self, planner: Planner, timing: Timing) -> tuple[list[Episode], float]:
        """Returns the episodes of a run, and its time limit."""
        for trial in self._running.values():
            for episode in trial.episodes:
                planner.count(episode)
        if limit_s := self._space.options.get("time-limit"):
            return planner.plan(limit_s, limit_s), limit_s
        available_s = max(MIN_LENGTH_S, self._available_s())
        length_s = min(max(LENGTH_S[0], FAILOVERS_PER_RUN * timing.failover_s), LENGTH_S[1], available_s)
        limit_s = min(2.5 * length_s, available_s)
        episodes = planner.plan(length_s, limit_s)
        return episodes, round(limit_s if episodes else length_s, 1)

    def _corrected_services(self) -> dict[str, Any]:
        """Returns the option that names the nodes of a compose file, if a run has found out which they are."""
        for outcome in reversed(self._outcomes):
            if services := outcome.choices.get("services"):
                if list(services) != list(self._space.plan.experiment.services):
                    self._space, _ = read_space({**self._space.options, "services": services})
                return {"services": services}
        return {}

    def _replicas(self, choices: Mapping[str, Any]) -> list[str]:
        if "nodes" in choices:
            return numbered_nodes(choices["nodes"])
        topology = self._space.plan.topology
        return [name for name in topology.names if name not in topology.supporting_nodes]

    def _unless_given(self, choices: Mapping[str, Any]) -> dict[str, Any]:
        return {name: value for name, value in choices.items() if name not in self._space.options}

    def _settings(self, number: int, rng: Random) -> list[str]:
        share = CHANGED_SHARES[number % len(CHANGED_SHARES)]
        if share == 1:
            return [safe[0] for safe in self._space.settings.values()]
        return [rng.choice(safe) for safe in self._space.settings.values() if rng.random() < share]

    def _workloads_and_shapes(self, episodes: Sequence[Episode], rng: Random) -> dict[str, Any]:
        """Chooses the workloads and the load shape that the families of these episodes have met least often."""
        families = {episode.family for episode in episodes}
        earlier = [(run.choices, {each.family for each in run.reach.episodes}) for run in self._outcomes if run.reach]
        earlier += [(run.choices, {each.family for each in run.episodes}) for run in self._running.values()]
        meetings: Counter[str | None] = Counter()
        for choices, played in earlier:
            shapes = [shape for shape in choices.get("load-shape", ()) if shape not in USUAL_SHAPES]
            for name in (*choices.get("workload", ()), *(shapes or [None])):
                meetings[name] += 1 + len(families & played)
        supported = supported_load_shapes(self._space.plan.system)
        extra = min([None, *(shape for shape in supported if shape not in USUAL_SHAPES)], key=meetings.__getitem__)
        shapes = [shape for shape in supported if shape in (*USUAL_SHAPES, extra)]
        return {"workload": self._workloads(meetings, rng), **self._unless_given({"load-shape": shapes})}

    def _workloads(self, meetings: Counter[str | None], rng: Random) -> list[str]:
        """Returns the workloads with the fewest meetings. Those that use the same operations share their turns."""
        space = self._space
        groups: dict[object, list[str]] = {}
        for name in sorted(rng.sample(space.workloads, len(space.workloads)), key=meetings.__getitem__):
            groups.setdefault(tuple(getattr(plugins.load("workload", name), "needs", ())) or name, []).append(name)
        ordered = sorted(groups.values(), key=lambda group: sum(meetings[name] for name in group))
        names = [group[0] for group in ordered] + [name for group in ordered for name in group[1:]]
        if not meetings:  # the calibration needs writes that do not wait for each other, as the default workload has
            names.sort(key=lambda name: name != space.plan.experiment.workload[0])
        return names[:WORKLOADS_PER_RUN]

    def _load(self, number: int, timing: Timing, rng: Random) -> dict[str, Any]:
        space, is_busy = self._space, timing.latency_s > BUSY_LATENCY_S
        choices = {name: rng.choice(values) for name, values in LOAD.items()}
        # Requests beyond what the cluster serves only keep the harness from injecting its faults on time.
        choices["rate"] = max(MIN_RATE, round(min(choices["rate"], 2 * timing.served_per_s), -1))
        if is_busy:
            choices["concurrency"] = "2n"
        if space.resizable:
            choices["nodes"] = NODES[0 if is_busy else number % len(NODES)]
        if space.has_faulty_disks:
            choices["sync-delay"] = 0.0 if is_busy else SYNC_DELAYS_S[number % len(SYNC_DELAYS_S)]
        may_crash = any(effects_of_kind(kind) & CRASHES for kind in space.kinds.values())
        timeout_s = max(MIN_TIMEOUT_S, 4 * timing.latency_s, min(timing.failover_s, 3.0) * 0.4)
        # The run waits no longer than this for a healed cluster, so a higher limit could never be exceeded.
        recovery_s = max(LEADER_AFTER_HEAL_S, traits(space.plan.system).startup_timeout_s)
        return choices | {
            "call-timeout": round(timeout_s * TIMEOUT_FACTORS[number % len(TIMEOUT_FACTORS)], 2),
            "ops-per-key": OPS_PER_KEY[number % len(OPS_PER_KEY)],
            "final-restart": may_crash and rng.random() * timing.failover_s < QUICK_FAILOVER_S,
            "longest-recovery": round(0.9 * recovery_s, 1),
            "judge-time-limit": CHECK_TIMEOUT_S,
        }


def _calibration(scene: Scene, wait_s: float) -> list[Episode]:
    """Returns failovers that wait up to `wait_s` for a new leader, if the search may cause any."""
    scene = replace(scene, timing=replace(scene.timing, timeout_s=wait_s, followers=len(scene.replicas) - 1))
    rows = [row for row in applicable_rows(scene) if row.family == FAILOVER]
    # The second attempt begins with the second row: some systems fail over only once the leader's process is gone.
    first = CALIBRATION_S.index(wait_s)
    rows = list(islice(cycle(rows), first, first + CALIBRATION_EPISODES))
    return [row.episode(scene) for row in rows]
