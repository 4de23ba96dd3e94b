"""Chooses the options of each run of a search: its size, and the protocol windows on which its triggers focus.

Most of a run's CPU time goes to replicating the clients' operations, whereas most bugs need a particular sequence of
faults. So a search starts with small runs, as Hypothesis does, and larger ones join as it goes on.

Runs are grouped into rounds, each as long as all earlier ones together. A run's focus depends only on its seed and on
the outcomes of earlier rounds, so a search is the same with any number of workers, and after being resumed.
The same holds for a run that is aimed at a change to the node. The first rounds are then shorter, to learn sooner.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import replace
from itertools import groupby, takewhile
from random import Random
from typing import Any, Final, NamedTuple

import msgspec

from raftstorm.harness.batch.simulation_task import DEFAULTS, RunWithTrace, SimulationPool, SimulationTask
from raftstorm.harness.nemesis.commands import load_kinds
from raftstorm.harness.nemesis.trigger import is_triggered
from raftstorm.harness.node_coverage.node_coverage import NodeCoverage
from raftstorm.harness.options.experiment import OPTIONS, Experiment
from raftstorm.harness.plugins.node.trigger_steps import FOCUSES
from raftstorm.harness.world.random_streams import stream
from raftstorm.results.bugs.finished_run import FinishedRun


class Size(NamedTuple):
    nodes: int
    rate: float
    time_limit_s: float
    first_run: int
    """The number of the first run that can have this size."""
    weight: float


SIZES: Final = (
    Size(3, 20.0, 8.0, first_run=0, weight=1),
    Size(3, 15.0, 20.0, first_run=2, weight=6),
    Size(3, 3.0, 20.0, first_run=4, weight=4),  # logs stay equal, so a node that was cut off can still be elected
    Size(5, 15.0, 20.0, first_run=2, weight=3),
    Size(3, 60.0, 12.0, first_run=4, weight=4),
    Size(Experiment().nodes, DEFAULTS["rate"], DEFAULTS["time-limit"], first_run=16, weight=1),
    Size(Experiment().nodes, DEFAULTS["rate"], DEFAULTS["time-limit"], first_run=256, weight=3),
)
SIZE_OPTIONS: Final = ("nodes", "rate", "time-limit")
FINAL_CHECKS_EVERY: Final = 4
"""The final checks take half of a small run's time, and what they find rarely depends on the run's faults."""
FOCUS_EVERY: Final = 3
FOCUSES_PER_RUN: Final = 8
FIRST_ROUND_RUNS: Final = 16
FIRST_AIMED_ROUND_RUNS: Final = 4
SHOWN_DEFAULTS: Final[Mapping[str, Any]] = {
    **DEFAULTS,
    "nodes": "3, later also 5",
    "rate": "3 to 60",
    "time-limit": "8s, later up to 20s",
}


def varied_options(experiment: Experiment, given: Collection[str]) -> tuple[str, ...]:
    """Returns the options that a new search chooses for each run. It keeps those that the user has given."""
    if not experiment.simulated:
        return ()
    has_triggers = experiment.swarm and any(map(is_triggered, load_kinds(experiment.fault_kinds).values()))
    names = [*SIZE_OPTIONS, "final-restart"]
    if has_triggers:
        names.append("focus")
    return tuple(name for name in names if name not in given)


def with_choices(experiment: Experiment, seed: int, choices: Mapping[str, Any]) -> Experiment:
    """Returns the experiment of one run of a search."""
    values = {
        OPTIONS[name].attribute: tuple(value) if isinstance(value, list) else value for name, value in choices.items()
    }
    return msgspec.structs.replace(experiment, seed=seed, **values)


class Strategy:
    """Plans the runs of one search. It chooses the `varied` options."""

    def __init__(
        self,
        experiment: Experiment,
        varied: Collection[str],
        finished: Iterable[FinishedRun],
        *,
        coverage: bool = False,
        node: NodeCoverage | None = None,
    ) -> None:
        self._experiment, self._varied, self._coverage = experiment, varied, coverage
        self._node = node
        self._has_aim = node is not None and bool(node.aim().places)
        self._exposure: defaultdict[int, Counter[str]] = defaultdict(Counter)
        """By round, the number of runs that reached each focus or tried to. Failed attempts count, so that the search
        does not keep trying what an implementation cannot do."""
        for outcome in finished:
            self._record(outcome)

    def run(
        self,
        runner: SimulationPool,
        runs: Iterable[tuple[int, int]],
        should_stop: Callable[[], bool],
        tick: Callable[[], object],
    ) -> Iterator[tuple[SimulationTask, FinishedRun]]:
        """Executes a task for each pair of a run number and a seed, until `should_stop` returns True."""
        for _, same_round in groupby(runs, lambda run: (self._round(run[0]), self._aimed_round_start(run[0]))):
            tasks = (self.task(*run) for run in takewhile(lambda _: not should_stop(), same_round))
            for task, outcome in runner.run(tasks, tick):
                if self._node and isinstance(outcome, RunWithTrace):
                    self._node.add(task.number, task.experiment, outcome.trace)
                    outcome = outcome.without_trace()
                outcome = msgspec.structs.replace(outcome, choices=dict(task.choices))
                self._record(outcome)
                yield task, outcome
            if should_stop():
                return

    def task(self, number: int, seed: int) -> SimulationTask:
        if self._node is None:
            return self._task_with_seed(number, seed)
        aim = self._node.aim(before_number=self._aimed_round_start(number))
        if aim.applies_to(number):
            seed = aim.choose_seed(seed, lambda each: self._task_with_seed(number, each).experiment)
        return replace(self._task_with_seed(number, seed), is_traced=aim.should_trace(number))

    def _aimed_round_start(self, number: int) -> int:
        if not self._has_aim:
            return 0
        if number < FIRST_ROUND_RUNS:
            return number - number % FIRST_AIMED_ROUND_RUNS
        return number - number % FIRST_ROUND_RUNS

    def _task_with_seed(self, number: int, seed: int) -> SimulationTask:
        rng = stream(seed, "search")
        sizes = [size for size in SIZES if size.first_run <= number]
        [size] = rng.choices(sizes, [size.weight for size in sizes])
        choices: dict[str, Any] = dict(zip(SIZE_OPTIONS, size, strict=False))
        if number % FINAL_CHECKS_EVERY:
            choices["final-restart"] = False
        if number % FOCUS_EVERY == FOCUS_EVERY - 1:
            choices["focus"] = self._choose_focus(rng, self._round(number))
        choices = {name: value for name, value in choices.items() if name in self._varied}
        return SimulationTask(
            with_choices(self._experiment, seed, choices), number, coverage=self._coverage, choices=choices
        )

    def _round(self, number: int) -> int:
        return (number // FIRST_ROUND_RUNS).bit_length() if "focus" in self._varied else 0

    def _choose_focus(self, rng: Random, current_round: int) -> list[str]:
        exposure = sum((self._exposure[earlier] for earlier in range(current_round)), Counter[str]())
        weights = [1 / (1 + exposure[name]) ** 2 for name in FOCUSES]
        return sorted(set(rng.choices(list(FOCUSES), weights, k=FOCUSES_PER_RUN)))

    def _record(self, outcome: FinishedRun) -> None:
        self._exposure[self._round(outcome.number)].update({*outcome.windows, *outcome.choices.get("focus", ())})
