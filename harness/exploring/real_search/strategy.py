"""Chooses the options of each run on real nodes (swarm testing: Groce and others, 2012).

A run has few workloads and few kinds of fault, so that each gets enough of its time. A search has time for only some
dozens of runs, so choices are not independent: what has been tried least is the most likely.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import takewhile
from math import sqrt
from random import Random
from statistics import fmean
from typing import Any, Final, NamedTuple

from raftstorm.checkers.fault_effects import CRASHES
from raftstorm.harness import plugins
from raftstorm.harness.execution.batch.runner import BatchRunner
from raftstorm.harness.exploring.real_search.reach import CRASH, cause_of
from raftstorm.harness.exploring.real_search.schedule import (
    ScheduleWriter,
    TriggerChooser,
    calibration_script,
    is_outage,
)
from raftstorm.harness.exploring.real_search.space import SearchSpace, effects_of_kind, read_space
from raftstorm.harness.exploring.real_search.timing import Observed, Timing, calibration_s, estimate_timing
from raftstorm.harness.exploring.real_search.trials import RealTrial
from raftstorm.harness.exploring.trial import Outcome
from raftstorm.harness.plugins.fault import stage_of
from raftstorm.harness.world.random_streams import stream

LOAD: Final[Mapping[str, Sequence[Any]]] = {
    "concurrency": ("2n", "4n", "6n", "6n"),
    "rate": (60.0, 300.0, 300.0, 300.0, 600.0, 600.0, 600.0, 1000.0, 1000.0, 1000.0),
    "keys": (2, 5, 5, 10, 10),
    "ops-per-key": (100, 300, 300),
}
NODES: Final = (3, 3, 3, 5)
MIN_TURN: Final = 0.3
"""A stalled run counts as less than a turn, but as at least this much."""
JITTER: Final = 0.8
"""Keeps the same two workloads from always meeting."""
KINDS_PER_RUN: Final = (1, 2, 2, 3, 3, 3)
SAME_WORKLOAD_TRIES: Final = 4
TWO_WORKLOADS_PROBABILITY: Final = 0.9
MIN_LENGTH_S: Final = 20.0
USUAL_MAX_LENGTH_S: Final = 30.0
MAX_LENGTH_S: Final = 240.0
FAULTS_PER_RUN: Final = 6
CALIBRATION_RATE: Final = 400.0
BUSY_LATENCY_S: Final = 0.1
"""With slower writes than this, the machine may be too busy for more nodes and clients."""
MIN_TIMEOUT_S: Final = 0.3
TIMEOUT_FACTORS: Final = (1, 1, 1, 3)
CHECK_TIMEOUT_S: Final = 10.0
PRIOR_FAULTS: Final = 3
"""An untried kind of fault is treated as if it had this many faults, with the following numbers of events each."""
PRIOR_EVENTS: Final = {True: 2.0, False: 0.6}


class Style(NamedTuple):
    changed_share: float
    """The share of parameters that the run changes. A small threshold can hide a bug too: a snapshot from the leader
    repairs a replica that has diverged."""
    triggers: bool = False
    gentle: bool = False
    """True for a run without crashes and with long pauses. A restart wipes out a wrong state in a server's memory, such
    as a deposed leader's timers, before it can do harm."""


STYLES: Final = (
    Style(1, gentle=True),
    Style(1, triggers=True),
    Style(1, triggers=True),
    Style(0.5, gentle=True),
    Style(1, triggers=True),
    Style(0.5),
    Style(0, gentle=True),
    Style(1, triggers=True),
    Style(0.5, triggers=True),
)
GENTLE_REST: Final = 3.0


def _style(number: int) -> Style:
    return STYLES[(number - 1) % len(STYLES)]


class RealStrategy:
    """Plans each run from the outcomes of all earlier ones."""

    def __init__(self, space: SearchSpace, finished: Iterable[Outcome]) -> None:
        self._space = space
        self._outcomes = [*finished]

    def run(
        self,
        runner: BatchRunner[RealTrial, Outcome],
        runs: Iterable[tuple[int, int]],
        should_stop: Callable[[], bool],
        tick: Callable[[], object],
    ) -> Iterator[tuple[RealTrial, Outcome]]:
        """Runs a trial for each pair of a run number and a seed, until `should_stop` returns True."""
        trials = (self.trial(*run) for run in takewhile(lambda _: not should_stop(), runs))
        for trial, outcome in runner.run(trials, tick):
            self._outcomes.append(outcome)
            yield trial, outcome

    def trial(self, number: int, seed: int) -> RealTrial:
        services = next((each.choices["services"] for each in self._outcomes if "services" in each.choices), None)
        if services and list(services) != list(self._space.plan.experiment.services):
            self._space, _ = read_space({**self._space.options, "services": services})
        space, rng, runs = self._space, stream(seed, "search"), observed(self._outcomes)
        outage_s = calibration_s(runs)
        style = _style(number)
        settings = (
            []
            if outage_s
            else [
                rng.choice([safe[0], *safe]) for safe in space.settings.values() if rng.random() < style.changed_share
            ]
        )
        changed = _names(settings)
        timing = estimate_timing(runs, changed)
        if outage_s:
            script, length_s = calibration_script(space.kinds, outage_s)
            choices = {
                "workload": self._calibration_workload(),
                "call-timeout": 1.0,
                "concurrency": "4n",
                "rate": CALIBRATION_RATE,
            }
            choices |= self._unless_given({"nodes": NODES[0]} if space.resizable else {})
            choices = self._unless_given(choices) | {"workload": choices["workload"], "time-limit": length_s}
        else:
            workloads = self._workloads(style, rng)
            kinds = self._kinds(workloads, style, timing, rng)
            if style.gentle:
                timing = replace(timing, rest=max(timing.rest, GENTLE_REST))
            choices = self._unless_given(self._load(timing, kinds, rng)) | {"workload": workloads}
            options = {**space.options, **choices}
            writer = ScheduleWriter(
                space, timing, rng, TriggerChooser(space, runs, changed) if style.triggers else None
            )
            script = writer.write(kinds, options["time-limit"], options.get("nodes", space.plan.experiment.nodes))
        choices |= {"nemesis": list(script.kinds), "param": settings, **({"services": services} if services else {})}
        return RealTrial(space.plan.experiment, number, seed, choices, script)

    def _unless_given(self, choices: Mapping[str, Any]) -> dict[str, Any]:
        return {name: value for name, value in choices.items() if name not in self._space.options}

    def _calibration_workload(self) -> list[str]:
        """Prefers the first of the system's default workloads, whose writes do not wait for each other."""
        usual = [name for name in self._space.plan.experiment.workload if name in self._space.workloads]
        return [*usual, *self._space.workloads][:1]

    def _workloads(self, style: Style, rng: Random) -> list[str]:
        """Chooses those with the fewest turns in like runs. Those that use the same operations share their turns."""
        needs = {
            name: tuple(getattr(plugins.load("workload", name), "needs", ())) or name for name in self._space.workloads
        }
        turns = dict.fromkeys(needs, 0.0)
        for outcome in (each for each in self._outcomes[1:] if _style(each.number).gentle == style.gentle):
            stalled = outcome.reach.stalled_share if outcome.reach else 0.0
            for name in turns.keys() & outcome.choices.get("workload", ()):
                turns[name] += max(MIN_TURN, 1 - stalled)
        shared = {
            need: rng.random() * JITTER + sum(turns[name] for name in needs if needs[name] == need)
            for need in needs.values()
        }
        order = sorted(needs, key=lambda name: (shared[needs[name]], turns[name], rng.random()))
        firsts = [next(name for name in order if needs[name] == need) for need in dict.fromkeys(map(needs.get, order))]
        return [*dict.fromkeys([*firsts, *order])][: 2 if rng.random() < TWO_WORKLOADS_PROBABILITY else 1]

    def _kinds(self, workloads: Sequence[str], style: Style, timing: Timing, rng: Random) -> list[str]:
        """Chooses up to three kinds by the events that they cause, and if possible from different classes.

        The first takes nodes away, if any kind does."""
        kinds = self._space.kinds
        causes = {name: cause_of(effects_of_kind(kind)) for name, kind in kinds.items() if not stage_of(kind)}
        if style.gentle and {*causes.values()} - {CRASH, None}:
            causes = {name: cause for name, cause in causes.items() if cause != CRASH}
        tried = Counter[str]()
        for outcome in self._outcomes[1:]:
            used = causes.keys() & outcome.choices.get("nemesis", ())
            tried.update(used)
            if not {*workloads}.isdisjoint(outcome.choices.get("workload", ())):
                classes = {causes[name] or name for name in used}
                tried.update({name: SAME_WORKLOAD_TRIES for name in causes if (causes[name] or name) in classes})
        alike = Counter(causes.values())
        weights = {
            name: self._events_per_fault(name) / timing.fault_s(name) / sqrt(alike[cause]) / (2 + tried[name])
            for name, cause in causes.items()
        }
        chosen: list[str] = []
        for _ in range(min(rng.choice(KINDS_PER_RUN), len(weights))):
            pool = [name for name in weights if name not in chosen]
            taken = {causes[name] for name in chosen} - {None} if chosen else {None}
            pool = [name for name in pool if causes[name] not in taken] or pool
            chosen += rng.choices(pool, [weights[name] for name in pool])
        return [*chosen, *(name for name in kinds if stage_of(kinds[name]))]  # an upgrade is the purpose of every run

    def _events_per_fault(self, kind: str) -> float:
        faults = sum(outcome.faults.get(kind, 0) for outcome in self._outcomes)
        events = sum(outcome.reach.caused.get(kind, 0) for outcome in self._outcomes if outcome.reach)
        return (events + PRIOR_FAULTS * PRIOR_EVENTS[is_outage(self._space.kinds[kind])]) / (faults + PRIOR_FAULTS)

    def _load(self, timing: Timing, kinds: Sequence[str], rng: Random) -> dict[str, Any]:
        choices = {name: rng.choice(values) for name, values in LOAD.items()}
        # Requests beyond what the cluster serves only keep the harness from injecting its faults on time.
        choices["rate"] = min(choices["rate"], max(min(LOAD["rate"]), round(2 * timing.served_per_s, -1)))
        is_busy = timing.latency_s > BUSY_LATENCY_S
        if is_busy:
            choices["concurrency"] = rng.choice(LOAD["concurrency"][:2])
        if self._space.resizable:
            choices["nodes"] = NODES[0] if is_busy else rng.choice(NODES)
        length_s = FAULTS_PER_RUN * fmean([timing.fault_s(name) for name in kinds] or [0.0])
        length_s = min(length_s, max(USUAL_MAX_LENGTH_S, 2 * FAULTS_PER_RUN * timing.failover_s), MAX_LENGTH_S)
        # A short timeout frees the clients of an absent node. A long one lets them see what it answers on its return.
        timeout_s = max(MIN_TIMEOUT_S, 4 * timing.latency_s, min(timing.failover_s, 3.0) * 0.4)
        timeout_s *= rng.choice(TIMEOUT_FACTORS)
        crashes = any(effects_of_kind(self._space.kinds[name]) & CRASHES for name in kinds)
        return choices | {
            "call-timeout": round(timeout_s, 2),
            "time-limit": round(max(MIN_LENGTH_S, length_s), 1),
            "final-restart": crashes and rng.random() < 0.4,
            "judge-time-limit": CHECK_TIMEOUT_S,
        }


def observed(outcomes: Iterable[Outcome]) -> list[Observed]:
    return [Observed(_names(each.choices.get("param", ())), each.reach) for each in outcomes if each.reach]


def _names(settings: Iterable[str]) -> frozenset[str]:
    return frozenset(setting.partition("=")[0] for setting in settings)
