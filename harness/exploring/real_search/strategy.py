"""Chooses the options of each run on real nodes (swarm testing: Groce and others, 2012).

A run has few workloads and few kinds of fault, so that each gets enough of its time. A search has time for only some
dozens of runs, so choices are not independent: what has been tried least is the most likely.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import takewhile
from math import inf
from random import Random
from typing import Any, Final

import msgspec

from raftstorm.checkers.fault_effects import CRASHES
from raftstorm.checkers.verdict import Verdict
from raftstorm.harness import plugins
from raftstorm.harness.exploring.real_search.reach import CRASH
from raftstorm.harness.exploring.real_search.rewards import Rewards
from raftstorm.harness.exploring.real_search.schedule import ScheduleWriter, calibration_script
from raftstorm.harness.exploring.real_search.space import Move, SearchSpace, read_space
from raftstorm.harness.exploring.real_search.timing import (
    Timing,
    calibration_s,
    estimate_timing,
    observed,
    setting_names,
)
from raftstorm.harness.exploring.real_search.trials import RealTrials
from raftstorm.harness.exploring.real_search.triggers import TriggerChooser
from raftstorm.harness.exploring.real_search.worker import RealTrial
from raftstorm.harness.exploring.trial import Outcome
from raftstorm.harness.plugins.fault import stage_of
from raftstorm.harness.plugins.system import traits
from raftstorm.harness.run.config.load_shapes import DELETES, REREADS, supported_load_shapes
from raftstorm.harness.run.driver.coordinator import LEADER_AFTER_HEAL_S
from raftstorm.harness.schedules import Script
from raftstorm.harness.world.random_streams import stream

LOAD: Final[Mapping[str, Sequence[Any]]] = {
    "concurrency": ("2n", "3n", "4n", "4n"),
    "rate": (60.0, 300.0, 300.0, 300.0, 600.0, 600.0, 600.0, 1000.0),
    "keys": (2, 5, 5, 10, 10),
    "ops-per-key": (100, 300, 300),
}
NODES: Final = (3, 3, 3, 5)
USUAL_SHAPES: Final = (REREADS, DELETES)
"""These only add operations, so they hide nothing. Half of the runs have each of the other shapes."""
SYNC_DELAYS_S: Final = (0.01, 0.01, 0.01, 0.0)
"""Those of successive runs. Slow syncs widen the time between a commit and its application."""
WORKLOADS_PER_RUN: Final = 3
KINDS_PER_RUN: Final = (2, 3, 3)
LENGTH_S: Final = (15.0, 80.0)
FAILOVERS_PER_RUN: Final = 8
"""A run is planned to last as long as this many failovers, within LENGTH_S. Its schedule ends it."""
QUICK_FAILOVER_S: Final = 2.0
"""A system that fails over this fast is restarted at the end of every run, and a slower one less often. That shows what
its nodes have stored, and another of them may lead."""
CALIBRATION_LOAD: Final = {"call-timeout": 1.0, "concurrency": "4n", "rate": 400.0}
BUSY_LATENCY_S: Final = 0.1
"""With slower writes than this, the machine may be too busy for more nodes and clients."""
MIN_TIMEOUT_S: Final = 0.3
CHECK_TIMEOUT_S: Final = 10.0
MEMORY: Final = 100
"""The search plans from this many of its latest runs."""
CHANGED_SHARES: Final = (1, 1, 1, 1, 0.5, 1, 1, 0)
"""The share of parameters that successive runs change. A small threshold can hide a bug too: a snapshot from the leader
repairs a replica that has diverged."""


def _is_gentle(number: int) -> bool:
    """Every third run has no crashes or triggers, and long outages. A restart wipes out a wrong state in a server's
    memory, such as a deposed leader's timers, before it can do harm."""
    return number % 3 == 1


class RealStrategy:
    """Plans each run from the outcomes of all earlier ones, and from the choices of those that are still running."""

    def __init__(self, space: SearchSpace, finished: Iterable[Outcome]) -> None:
        self._space = space
        self._outcomes = {outcome.number: outcome for outcome in finished}

    def run(
        self,
        runner: RealTrials,
        runs: Iterable[tuple[int, int]],
        should_stop: Callable[[], bool],
        tick: Callable[[], object],
    ) -> Iterator[tuple[RealTrial, Outcome]]:
        """Runs a trial for each pair of a run number and a seed, until `should_stop` returns True."""
        trials = (self.trial(*run) for run in takewhile(lambda _: not should_stop(), runs))
        for trial, outcome in runner.run(trials, tick):
            self._outcomes[outcome.number] = outcome
            yield trial, outcome

    def trial(self, number: int, seed: int) -> RealTrial:
        outcomes = [*self._outcomes.values()][-MEMORY:]
        services = next((each.choices["services"] for each in reversed(outcomes) if "services" in each.choices), None)
        if services and list(services) != list(self._space.plan.experiment.services):
            self._space, _ = read_space({**self._space.options, "services": services})
        runs = observed(outcomes)
        if outage_s := calibration_s(runs):
            choices, script = self._calibration(outage_s)
        else:
            choices, script = self._search(number, outcomes, stream(seed, "search"))
        # The run waits no longer than this for a healed cluster, so a higher limit could never be exceeded.
        wait_s = max(LEADER_AFTER_HEAL_S, traits(self._space.plan.system).startup_timeout_s)
        choices |= self._unless_given({"longest-recovery": round(0.9 * wait_s, 1)})
        choices |= {"nemesis": list(script.kinds), **({"services": services} if services else {})}
        self._outcomes[number] = Outcome(number=number, seed=seed, verdict=Verdict.UNKNOWN, choices=choices)
        experiment = msgspec.structs.replace(self._space.plan.experiment, seed=seed)
        return RealTrial(experiment, self._space.options, number, choices, script, calibrates=bool(outage_s))

    def _calibration(self, outage_s: float) -> tuple[dict[str, Any], Script]:
        space = self._space
        has_successor = space.options.get("nodes", len(space.plan.node_names)) > 1
        script, length_s = calibration_script(space.moves if has_successor else (), outage_s)
        choices = self._unless_given(CALIBRATION_LOAD | ({"nodes": NODES[0]} if space.resizable else {}))
        # The first of the system's default workloads is one whose writes do not wait for each other.
        usual = [name for name in space.plan.experiment.workload if name in space.workloads]
        return choices | {"workload": [*usual, *space.workloads][:1], "time-limit": length_s, "param": []}, script

    def _search(self, number: int, outcomes: Sequence[Outcome], rng: Random) -> tuple[dict[str, Any], Script]:
        space, runs, is_gentle = self._space, observed(outcomes), _is_gentle(number)
        share = CHANGED_SHARES[(number - 1) % len(CHANGED_SHARES)]
        settings = [rng.choice([safe[0], *safe]) for safe in space.settings.values() if rng.random() < share]
        changed = setting_names(settings)
        timing = estimate_timing(runs, changed)
        rewards = Rewards(space.moves, [run.reach for run in runs], timing.failover_s)
        moves = self._moves(rewards, rng, is_gentle=is_gentle)
        staged = self._staged(rng)
        choices = self._load(timing, rng) | self._disks(number)
        may_crash = any(move.effects & CRASHES for move in space.moves)
        choices["final-restart"] = may_crash and rng.random() * timing.failover_s < QUICK_FAILOVER_S
        length_s = round(min(max(LENGTH_S[0], FAILOVERS_PER_RUN * timing.failover_s), LENGTH_S[1]), 1)
        workloads = self._workloads(outcomes, rng, is_gentle=is_gentle)
        choices = self._unless_given(choices) | {"workload": workloads, "param": settings}
        options = {**space.options, **choices}
        interval_s = space.plan.experiment.nemesis_interval
        length_s = space.options.get("time-limit", length_s)
        writer = ScheduleWriter(
            moves, rewards, timing, rng, length_s=length_s, interval_s=interval_s, patient=is_gentle
        )
        if space.actions and not is_gentle:
            writer.arm(TriggerChooser(space, runs, changed, rng), crash_points=space.has_faulty_disks)
        nodes = options.get("nodes", len(space.plan.node_names))
        stages = [move for move in staged for _ in range(nodes)]
        script = writer.write(stages, space.options.get("time-limit", inf))
        last_s = max((fault.until_s for fault in script.faults), default=0.0)
        limit_s = 3 * max(length_s, writer.expected_s, last_s) if script.faults else length_s
        return choices | self._unless_given({"time-limit": float(round(limit_s))}), script

    def _unless_given(self, choices: Mapping[str, Any]) -> dict[str, Any]:
        return {name: value for name, value in choices.items() if name not in self._space.options}

    def _workloads(self, outcomes: Sequence[Outcome], rng: Random, *, is_gentle: bool) -> list[str]:
        """Chooses those with the fewest turns, with or without crashes. Those that use the same operations share
        their turns."""
        needs = {
            name: tuple(getattr(plugins.load("workload", name), "needs", ())) or name for name in self._space.workloads
        }
        turns = dict.fromkeys(needs, 0.0)
        for outcome in outcomes:
            if outcome.number and _is_gentle(outcome.number) == is_gentle:
                for name in turns.keys() & outcome.choices.get("workload", ()):
                    turns[name] += max(0.3, 1 - outcome.reach.stalled_share) if outcome.reach else 1.0
        # The random part keeps the same workloads from always meeting.
        shared = {need: 0.8 * rng.random() for need in needs.values()}
        for name, need in needs.items():
            shared[need] += turns[name]
        order = sorted(needs, key=lambda name: (shared[needs[name]], turns[name], rng.random()))
        firsts = [next(name for name in order if needs[name] == need) for need in dict.fromkeys(map(needs.get, order))]
        return [*dict.fromkeys([*firsts, *order])][:WORKLOADS_PER_RUN]

    def _moves(self, rewards: Rewards, rng: Random, *, is_gentle: bool) -> list[Move]:
        """Chooses a few kinds by their promise, each from another class. The first two take nodes away, if any can."""
        moves = [move for move in self._space.moves if not stage_of(self._space.kinds[move.kind])]
        if is_gentle and any(move.cause not in (CRASH, None) for move in moves):
            moves = [move for move in moves if not move.effects & CRASHES]
        chosen: list[Move] = []
        for turn in range(rng.choice(KINDS_PER_RUN)):
            pool = [move for move in moves if move.cause not in {each.cause for each in chosen}]
            if turn < 2:
                pool = [move for move in pool if move.cause is not None] or pool
            if pool:
                [first] = rng.choices(pool, [rewards.promise(move) for move in pool])
                chosen += [move for move in moves if move.kind == first.kind]
        return chosen

    def _staged(self, rng: Random) -> list[Move]:
        """Returns one variant of each kind that visits every node. An upgrade is the purpose of every run."""
        kinds = sorted(self._space.kinds.items(), key=lambda item: stage_of(item[1]))
        names = [name for name, kind in kinds if stage_of(kind)]
        return [rng.choice([move for move in self._space.moves if move.kind == name]) for name in names]

    def _disks(self, number: int) -> dict[str, float]:
        """Faulty disks cost CPU, so a run has them only to make them slow, or for triggers."""
        delay_s = SYNC_DELAYS_S[(number - 1) % len(SYNC_DELAYS_S)]
        is_needed = delay_s or not _is_gentle(number)
        return {"sync-delay": delay_s} if self._space.has_faulty_disks and is_needed else {}

    def _load(self, timing: Timing, rng: Random) -> dict[str, Any]:
        choices = {name: rng.choice(values) for name, values in LOAD.items()}
        # Requests beyond what the cluster serves only keep the harness from injecting its faults on time.
        choices["rate"] = min(choices["rate"], max(min(LOAD["rate"]), round(2 * timing.served_per_s, -1)))
        is_busy = timing.latency_s > BUSY_LATENCY_S
        if is_busy:
            choices["concurrency"] = rng.choice(LOAD["concurrency"][:2])
        if self._space.resizable:
            choices["nodes"] = NODES[0] if is_busy else rng.choice(NODES)
        # A short timeout frees the clients of an absent node. A long one lets them see what it answers on its return.
        timeout_s = max(MIN_TIMEOUT_S, 4 * timing.latency_s, min(timing.failover_s, 3.0) * 0.4)
        shapes = supported_load_shapes(self._space.plan.system)
        return choices | {
            "call-timeout": round(timeout_s * rng.choice((1, 1, 3)), 2),
            "load-shape": [shape for shape in shapes if shape in USUAL_SHAPES or rng.random() < 0.5],
            "judge-time-limit": CHECK_TIMEOUT_S,
        }
