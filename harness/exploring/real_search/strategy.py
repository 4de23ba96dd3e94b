"""Chooses the options of each run on real nodes (swarm testing: Groce and others, 2012).

A run has few workloads, so that each gets enough of the load. planner.py chooses its episodes. The options chosen for a
run are its *choices*. A *calibration* is a first run that only measures how long a failover takes (timing.py).
A run's *background* is the load and the latency under which all its episodes take place (episodes.py).
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import cycle, islice
from math import inf
from random import Random
from typing import Any, Final

import msgspec

from raftstorm.checkers.fault_effects import CRASHES
from raftstorm.harness import plugins
from raftstorm.harness.exploring.bugs import Bug, Reduction, list_bugs, occurrences_in
from raftstorm.harness.exploring.real_search.avoidance import UNRESTRICTED_EVERY, what_to_avoid, workload_label
from raftstorm.harness.exploring.real_search.compositions import compositions
from raftstorm.harness.exploring.real_search.episodes import FAILOVER, LIGHT_RATE, TRICKLE_RATE, Background, RunContext
from raftstorm.harness.exploring.real_search.planner import Planner
from raftstorm.harness.exploring.real_search.reduction import Due, Reducer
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
from raftstorm.harness.run.config.load_shapes import BURSTS, DELETES, REREADS, supported_load_shapes
from raftstorm.harness.run.driver.coordinator import LEADER_AFTER_HEAL_S
from raftstorm.harness.world.random_streams import stream
from raftstorm.results.analysis.triggers import NO_FAULT

LOAD: Final[Mapping[str, Sequence[Any]]] = {
    "concurrency": ("3n", "4n"),
    "rate": (300.0, 300.0, 400.0),
    "keys": (2, 2, 5, 10),
}
MIN_RATE: Final = 60.0
# Successive runs take their values from these cycles, whose lengths have no common factor.
NODES: Final = (3, 3, 3, 3, 3, 3, 5)
SYNC_DELAYS_S: Final = (0.005, 0.005, 0.01, 0.0, 0.005)
"""Slow syncs widen the time between a commit and its application."""
OPS_PER_KEY: Final = (100, 30, 300, 30)
"""Each indeterminate write leaves more values possible for its key, and few keys that live long are without any."""
TIMEOUT_FACTORS: Final = (3, 1, 3)
"""A short timeout frees the clients of an absent node. A long one lets them see how it responds on its return."""
CHANGED_SHARES: Final = (1, 1, 1, 1, 1, 0.5, 1, 1, 1, 0.5, 1, 1, 0)
"""A run changes this share of the parameters. A small threshold can hide a bug too: a snapshot from the leader repairs
a replica that has diverged."""
BACKGROUNDS: Final = (
    Background(),
    Background(LIGHT_RATE),
    Background(),
    Background(TRICKLE_RATE),
    Background(LIGHT_RATE, has_latency=True),
    Background(LIGHT_RATE, is_idle=True),
    Background(LIGHT_RATE),
    Background(TRICKLE_RATE, has_latency=True),
    Background(LIGHT_RATE),
    Background(TRICKLE_RATE),
    Background(LIGHT_RATE, is_idle=True, has_latency=True),
)
STRICT_POWER_EVERY: Final = 9
"""In the last of this many runs, a power failure may lose whatever POSIX allows, and not only what Linux can."""
USUAL_SHAPES: Final = (REREADS, DELETES)
"""These only add operations, so they hide nothing. A run has at most one of the other shapes."""
WORKLOADS_PER_RUN: Final = 3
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
        self,
        space: SearchSpace,
        finished: Iterable[Outcome],
        time_left_s: Callable[[], float] = lambda: inf,
        reductions: Sequence[Reduction] = (),
        reducer: Reducer | None = None,
    ) -> None:
        """A `reducer` adds to `reductions`. Without one, no failure is reduced."""
        self._space, self._time_left_s, self._reductions, self._reducer = space, time_left_s, reductions, reducer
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
        """Runs a trial for each pair of a run number and a seed, until `should_stop` returns True or none fits.

        A failure is reduced once the runs that were going have ended."""
        remaining = iter(runs)
        paused_for_reduction = False

        def trials() -> Iterator[RealTrial]:
            nonlocal paused_for_reduction
            while not should_stop():
                paused_for_reduction = self._due_reduction() is not None
                if paused_for_reduction or not self._has_time():
                    return
                if (run := next(remaining, None)) is None:
                    return
                yield self.trial(*run)

        while True:
            for trial, outcome in runner.run(trials(), tick):
                self._outcomes.append(outcome)
                del self._running[trial.number]
                yield trial, outcome
            if should_stop() or self._reducer is None:
                return
            if due := self._due_reduction():
                numbers = (number for number, _ in remaining)
                for trial, outcome in self._reducer.reduce(due, self._outcomes, self._overhead_s(), numbers):
                    self._outcomes.append(outcome)
                    yield trial, outcome
            elif not paused_for_reduction:  # the runs have ended for lack of time or of seeds
                return

    def _due_reduction(self) -> Due | None:
        return self._reducer.due(self._outcomes, self._overhead_s()) if self._reducer else None

    def _has_time(self) -> bool:
        return not self._has_started or self._available_s() >= MIN_LENGTH_S

    def _overhead_s(self) -> float:
        """Returns how long starting, healing, reading back and checking have taken in three of four runs."""
        overheads_s = sorted(each.wall_s - each.reach.seconds for each in self._outcomes if each.reach and each.wall_s)
        return overheads_s[len(overheads_s) * 3 // 4] if overheads_s else 0.0

    def _available_s(self) -> float:
        """Returns how long the next main phase may be."""
        return self._time_left_s() - self._overhead_s()

    def trial(self, number: int, seed: int) -> RealTrial:
        """Plans a run. Until the cluster's failover has been measured, that is a calibration."""
        rng, runs = stream(seed, "search"), observed(self._outcomes)
        choices = self._corrected_services() | {"param": self._server_settings(number, rng)}
        changed = setting_names(choices["param"])
        timing = estimate_timing(runs, changed)
        choices |= self._unless_given(self._load_and_limits(number, timing, rng))
        context = RunContext(self._space, timing, self._replicas(choices), rng)
        calibration_wait_s = calibration_s(runs)  # None once the search is calibrated
        failover_wait_s = None if context.is_application else calibration_wait_s  # an application has no failover
        if not failover_wait_s:
            context = self._with_background(context, number, choices)  # this also updates `choices`
        context, planner = self._create_planner(context, number, changed, may_avoid=not calibration_wait_s)
        episodes = _calibration(context, failover_wait_s) if failover_wait_s else []
        if failover_wait_s and episodes:  # there are none if the search may not cause a failover
            choices["time-limit"] = limit_s = failover_wait_s + 10.0
            choices |= self._unless_given({"final-restart": False})
        else:
            episodes, limit_s = self._plan(planner, timing, is_short=number < EARLY_RUNS)
            choices |= self._unless_given({"time-limit": limit_s})
        latency = context.latency if context.background.has_latency else None
        script = compile_episodes(episodes, context.timing.ready, limit_s, latency)
        script = script.with_power_semantics(strict=(number + 1) % STRICT_POWER_EVERY == 0)
        choices |= self._workloads_and_shapes(episodes, context) | {"nemesis": list(script.kinds or self._space.kinds)}
        self._has_started = True
        self._running[number] = RealTrial(
            msgspec.structs.replace(self._space.plan.experiment, seed=seed),
            self._space.options,
            number,
            choices,
            script,
            episodes,
            planner.families,
            calibrates=bool(calibration_wait_s),
            background=context.background.name,
            avoided=tuple(sorted(context.avoided)),
        )
        return self._running[number]

    def _create_planner(
        self, context: RunContext, number: int, changed: frozenset[str], *, may_avoid: bool
    ) -> tuple[RunContext, Planner]:
        """Returns a planner and its context. Most runs avoid known failures, unless that leaves no episode."""
        runs, is_early = observed(self._outcomes), number < EARLY_RUNS
        avoided = avoided_by(self._outcomes, self._reductions, self._space)
        is_unrestricted = (number + 1) % UNRESTRICTED_EVERY == 0
        if avoided and may_avoid and not is_unrestricted:
            restricted = replace(context, avoided=frozenset(avoided))
            planner = Planner(restricted, runs, changed, is_early=is_early)
            if planner.has_episodes() or not self._space.kinds:
                return restricted, planner
        return context, Planner(context, runs, changed, is_early=is_early)

    def _with_background(self, context: RunContext, number: int, choices: dict[str, Any]) -> RunContext:
        """Gives a run its background, as far as the user's options allow, and adapts its `choices` to that."""
        background, timing = BACKGROUNDS[number % len(BACKGROUNDS)], context.timing
        if context.is_application or not context.allows(Episode(family="", name="", steps=[context.latency])):
            background = background._replace(has_latency=False)
        if "rate" not in choices:  # the user has set the rate, so only the latency may vary
            background = Background(has_latency=background.has_latency)
        background = background._replace(full_rate=choices.get("rate", 0.0))
        if background.is_limited:
            choices["rate"] = background.rate
        if background.has_latency:  # a client that gives up early does not see what becomes of its request
            choices |= self._unless_given(
                {"call-timeout": round(max(TIMEOUT_FACTORS) * _base_call_timeout_s(timing), 2)}
            )
        return context.with_background(background)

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
        length_s = min(max(LENGTH_S[0], wanted_s), LENGTH_S[1], available_s)
        limit_s = min(LIMIT_IN_LENGTHS * length_s, available_s)
        episodes = planner.plan(length_s, limit_s)
        return episodes, round(limit_s if episodes else length_s, 1)

    def _corrected_services(self) -> dict[str, Any]:
        """Returns the option that names the nodes of a compose file, if a run has found out which they are.

        If they differ from the assumed ones, it also rebuilds the search space."""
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

    def _server_settings(self, number: int, rng: Random) -> list[str]:
        """Returns the run's NAME=VALUE parameters: the first safe value of each, or random values of some."""
        share = CHANGED_SHARES[number % len(CHANGED_SHARES)]
        if share == 1:
            return [safe[0] for safe in self._space.settings.values()]
        return [rng.choice(safe) for safe in self._space.settings.values() if rng.random() < share]

    def _workloads_and_shapes(self, episodes: Sequence[Episode], context: RunContext) -> dict[str, Any]:
        """Chooses the workloads and the load shape that have run least often with these episodes' families."""
        families = {episode.family for episode in episodes}
        earlier = [(run.choices, {each.family for each in run.reach.episodes}) for run in self._outcomes if run.reach]
        earlier += [(run.choices, {each.family for each in run.episodes}) for run in self._running.values()]
        # Both are keyed by workload or shape. None stands for a run with only the usual shapes.
        uses: Counter[str | None] = Counter()  # 1 for each run, and 1 for each of these families in it
        covered: defaultdict[str | None, set[str]] = defaultdict(set)  # the families that it has run with
        for choices, played in earlier:
            shapes = [shape for shape in choices.get("load-shape", ()) if shape not in USUAL_SHAPES]
            for name in (*choices.get("workload", ()), *(shapes or [None])):
                uses[name] += 1 + len(families & played)
                covered[name] |= families & played
        supported = supported_load_shapes(self._space.plan.system)
        if context.background.is_limited or context.background.is_idle:  # such a background sets the rate itself
            supported.remove(BURSTS)
        extras = [None, *(shape for shape in supported if shape not in USUAL_SHAPES)]
        extra = min(extras, key=lambda shape: (len(covered[shape]), uses[shape]))
        shapes = [shape for shape in supported if shape in (*USUAL_SHAPES, extra)]
        return {"workload": self._workloads(uses, context), **self._unless_given({"load-shape": shapes})}

    def _workloads(self, uses: Counter[str | None], context: RunContext) -> list[str]:
        """Returns the least used workloads. Those that need the same operations share their turns."""
        space = self._space
        groups: dict[object, list[str]] = {}  # by the operations that they need; one that declares none is alone
        pool = [name for name in space.workloads if workload_label(name) not in context.avoided] or space.workloads
        for name in sorted(context.rng.sample(pool, len(pool)), key=uses.__getitem__):
            needs = tuple(getattr(plugins.load("workload", name), "needs", ()))
            groups.setdefault(needs or name, []).append(name)
        ordered = sorted(groups.values(), key=lambda group: sum(uses[name] for name in group))
        names = [group[0] for group in ordered]  # one from each group comes before the rest
        names += [name for group in ordered for name in group[1:]]
        if not uses:  # the first run calibrates, and needs the independent writes of the default workload
            names.sort(key=lambda name: name != space.plan.experiment.workload[0])
        return names[:WORKLOADS_PER_RUN]

    def _load_and_limits(self, number: int, timing: Timing, rng: Random) -> dict[str, Any]:
        space, is_busy = self._space, timing.latency_s > BUSY_LATENCY_S
        choices = {name: rng.choice(values) for name, values in LOAD.items()}
        # Requests beyond what the cluster serves only keep the harness from injecting its faults on time.
        choices["rate"] = max(MIN_RATE, round(min(choices["rate"], 2 * timing.served_per_s), -1))
        if space.keeps_data_elsewhere and space.plan.experiment.read_mode == "eventual":
            choices["rate"] = MIN_RATE  # a front end accepts far more than its workers can do
        if is_busy:
            choices["concurrency"] = "2n"
        if space.resizable:
            choices["nodes"] = NODES[0 if is_busy else number % len(NODES)]
        if space.has_faulty_disks:
            choices["sync-delay"] = 0.0 if is_busy else SYNC_DELAYS_S[number % len(SYNC_DELAYS_S)]
        may_crash = any(effects_of_kind(kind) & CRASHES for kind in space.kinds.values())
        recovery_s = max(LEADER_AFTER_HEAL_S, traits(space.plan.system).startup_timeout_s)
        return choices | {
            "call-timeout": round(_base_call_timeout_s(timing) * TIMEOUT_FACTORS[number % len(TIMEOUT_FACTORS)], 2),
            "ops-per-key": OPS_PER_KEY[number % len(OPS_PER_KEY)],
            # The chance of a final restart is QUICK_FAILOVER_S divided by the failover time.
            "final-restart": may_crash and rng.random() * timing.failover_s < QUICK_FAILOVER_S,
            "longest-recovery": recovery_s,
            "judge-time-limit": CHECK_TIMEOUT_S,
        }


def avoided_by(outcomes: Sequence[Outcome], reductions: Sequence[Reduction], space: SearchSpace) -> list[str]:
    """Returns the labels of what leads to a bug or to an expected failure that hides other failures."""
    bugs = list_bugs(outcomes, reductions)
    for pattern in space.plan.experiment.expected:
        covered = [each for each in occurrences_in(outcomes, expected=True) if each.failure.pattern == pattern]
        bugs.append(Bug({each.key for each in covered}, covered))  # each pattern counts as one more bug
    avoided = [label for bug in bugs for label in _labels_to_avoid(bug, space)]
    return list(dict.fromkeys(avoided))


def _labels_to_avoid(bug: Bug, space: SearchSpace) -> list[str]:
    """Returns what to avoid because of one bug. That is nothing unless the bug hides other failures."""
    schedules = [each.schedule for each in bug.reductions if each.schedule]
    schedule_labels = [schedule.labels for schedule in schedules if schedule.labels]
    hiding = [each for each in bug.occurrences if each.finding.hides_others]
    if not (hiding or schedule_labels):
        return []
    suspects = []
    if any(key.trigger != NO_FAULT for key in bug.keys):  # otherwise no episode is to blame
        # A run that has been reduced is represented by its schedule, which is more exact.
        reduced = {each.source for each in bug.reductions}
        suspects = schedule_labels + [each.suspect for each in hiding if each.outcome.number not in reduced]
    workloads = {each.failure.workload for each in schedules} | {each.failure.workload for each in bug.occurrences}
    return what_to_avoid(suspects, list(workloads), space.workloads)


def _base_call_timeout_s(timing: Timing) -> float:
    return max(MIN_TIMEOUT_S, 4 * timing.latency_s, min(timing.failover_s, 3.0) * 0.4)


def _calibration(context: RunContext, wait_s: float) -> list[Episode]:
    """Returns failovers that wait up to `wait_s` for a new leader, if the search may cause any."""
    context = replace(context, timing=replace(context.timing, timeout_s=wait_s, followers=len(context.replicas) - 1))
    failovers = [each.episode(context) for each in compositions(context, moments=[]) if each.family == FAILOVER]
    # The first calibration run begins by isolating the leader. The second begins with the next failover in the list, a
    # kill, because some systems fail over only once the leader's process is gone.
    attempt = CALIBRATION_S.index(wait_s)
    return list(islice(cycle(filter(context.allows, failovers)), attempt, attempt + CALIBRATION_EPISODES))
