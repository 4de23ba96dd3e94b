"""Aims simulated runs at a change, by choosing their seeds.

A seed decides a run's *choices*: its workloads, its kinds of fault and its settings. They are known without running it.
Traced runs show which choices go with reaching a changed line, so of several seeds, the one with those choices runs.
An aimed run is therefore an ordinary one, which its seed replays, shrinks and bisects.

Each run aims at one line that not every run reaches. If no run has reached that, it tries the least used choices.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from statistics import correlation
from typing import Final

import msgspec

from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.options.plan import create_plan
from raftstorm.harness.run.naming import MAX_SEED
from raftstorm.harness.world.random_streams import stream

Place = tuple[str, int]
"""A file, and the first line of a statement."""

CANDIDATES: Final = 24
"""A workload takes part in about one run in seven, so this many seeds nearly always have one with it."""
UNAIMED_EVERY: Final = 4
"""A change can also break code that it has not touched."""
ENOUGH_RUNS: Final = 3
"""This many runs that have reached a line show which of their choices matter."""
MAX_LEARNING_RUNS: Final = 16
TRACED_EVERY: Final = 16
MAX_TRACED_RUNS: Final = 200
"""A function that no workload enters must not slow a whole night down."""
CONTRAST: Final = 3
"""Correlations are raised to this power, so that many that are weak, and due to chance, do not outweigh one."""


class TracedRun(msgspec.Struct, frozen=True, kw_only=True):
    number: int
    choices: frozenset[str] = frozenset()
    """It is empty for a run on real nodes."""
    checked: frozenset[Place] = frozenset()
    """The changed statements that it ran before its final checks."""
    entered: frozenset[Place] = frozenset()
    """The changed statements whose function it entered."""


@dataclass(frozen=True)
class Aim:
    places: Collection[Place]
    """The changed statements that a simulation may reach."""
    runs: Sequence[TracedRun]

    def should_trace(self, number: int) -> bool:
        if len(self.runs) >= MAX_TRACED_RUNS:
            return False
        entered = {place for run in self.runs for place in run.entered}
        if number % TRACED_EVERY == 0 or not entered.issuperset(self.places):
            return True
        is_learning = any(sum(self._reached(place)) < ENOUGH_RUNS for place in self.places)
        return is_learning and len(self.runs) < MAX_LEARNING_RUNS

    def applies_to(self, number: int) -> bool:
        return number % UNAIMED_EVERY != 1 and bool(self._targets())

    def choose_seed(self, seed: int, experiment_with: Callable[[int], Experiment]) -> int:
        """Derives seeds from one, and returns that which is most likely to reach a changed line."""
        rng = stream(seed, "aim")
        reached = rng.choice(self._targets())
        candidates = [rng.randrange(MAX_SEED) for _ in range(CANDIDATES)]
        choices = choices_of([experiment_with(each) for each in candidates])
        weights = self._correlations(reached) if any(reached) else self._novelty(choices)
        scores = [sum(weights.get(choice, 0.0) for choice in sorted(each)) for each in choices]
        return candidates[scores.index(max(scores))]

    def _reached(self, place: Place) -> tuple[bool, ...]:
        return tuple(place in run.checked for run in self.runs)

    def _targets(self) -> list[tuple[bool, ...]]:
        """Lines that the same runs have reached are one target, so a long function counts no more than a short one."""
        return sorted({reached for reached in map(self._reached, self.places) if not all(reached)})

    def _correlations(self, reached: Sequence[bool]) -> Mapping[str, float]:
        weights = {}
        for choice in {choice for run in self.runs for choice in run.choices}:
            has_choice = [choice in run.choices for run in self.runs]
            if not all(has_choice):
                weights[choice] = max(0.0, correlation(has_choice, reached)) ** CONTRAST
        return weights

    def _novelty(self, choices: Sequence[frozenset[str]]) -> Mapping[str, float]:
        """Only a workload sends requests, so one that has not been tried matters more than a setting."""
        uses = Counter(choice for run in self.runs for choice in run.choices)
        workloads = {choice for each in choices for choice in each if choice.startswith("workload=")}
        others = {choice for each in choices for choice in each} - workloads
        return {each: 1 / (1 + uses[each]) ** 2 for each in workloads} | {
            each: 0.1 / (1 + uses[each]) for each in others
        }


def choices_of(experiments: Sequence[Experiment]) -> list[frozenset[str]]:
    """Returns what the simulator would choose for each experiment, as NAME=VALUE texts."""
    from raftstorm.harness.simulation.simulate import Simulation  # slow to import

    all_choices = []
    for experiment in experiments:
        # This process may have the installed node, which makes the same choices, but may lack a setting.
        portable = msgspec.structs.replace(experiment, node_source=None, node_settings=(), bug=None)
        outcome = Simulation(create_plan(portable)).outcome
        chosen = outcome.experiment
        values = {"nodes": chosen.nodes, "rate": chosen.rate, "concurrency": chosen.concurrency, **outcome.drawn}
        choices = {f"{name}={value}" for name, value in values.items()}
        choices.update(f"workload={name}" for name in chosen.workload)
        choices.update(f"nemesis={name}" for name in chosen.nemesis)
        choices.update([f"read-mode={chosen.read_mode}", *chosen.node_settings])
        all_choices.append(frozenset(choices))
    return all_choices
