"""Plans the runs in which a search plays Raft scenarios: all of them at first, and later a few among its other runs."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from itertools import takewhile
from math import inf
from typing import Any, Final, NamedTuple

import msgspec

from raftstorm.checkers.raft.scenario_log import Ending, Play, best_known, violated_in
from raftstorm.harness.episodes.space import SearchSpace
from raftstorm.harness.scenarios.catalog import SCENARIOS, SWEEPS
from raftstorm.harness.scenarios.options import SIZES, needed_workloads, scenario_faults, scenario_workloads
from raftstorm.harness.schedules import Script
from raftstorm.harness.search.real.search_task import SearchTask
from raftstorm.results.bugs.finished_run import FinishedRun

PER_RUN: Final = 6
"""Several clusters can share the list, and a violation need not wait long for the others to end."""
SHARE: Final = 0.15
"""Of the time, once each scenario has been played."""
FIRST_PASS_S: Final = 900.0
"""A bug that ends every scenario must not keep the other runs waiting for longer. Nor may the first pass take
more than about half of a short search."""


class Budget(NamedTuple):
    """The time of a search, which `jobs` clusters use at once."""

    left_s: float = inf
    used_s: float = 0.0
    """Since the search began, or was resumed."""
    jobs: int = 1


def plays_scenarios(run: FinishedRun | SearchTask) -> bool:
    return "scenario" in run.choices


def checklist(names: Iterable[str], outcomes: Iterable[FinishedRun]) -> list[Play]:
    """Returns what the runs together have shown about each scenario."""
    unplayed = [Play(name, Ending.NOT_PLAYED) for name in names]
    return best_known([*unplayed, *(play for run in outcomes for play in run.scenarios)])


def _play_counts(runs: Sequence[FinishedRun]) -> Counter[str]:
    counts = Counter[str]()
    for run in runs:
        played = [play.name for play in run.scenarios if play.outcome is not Ending.NOT_PLAYED]
        counts.update(played or run.choices["scenario"])  # a run that got nowhere is not repeated at once
    return counts


def _least_played(
    space: SearchSpace, finished: Sequence[FinishedRun], running: Sequence[SearchTask]
) -> tuple[int, list[str]]:
    """Returns the fewest plays of any scenario that no run has violated, and the scenarios with that many."""
    own = [*filter(plays_scenarios, finished)]
    counts = Counter(name for task in running for name in task.choices.get("scenario", ())) + _play_counts(own)
    violated = violated_in(play for run in own for play in run.scenarios)
    names = [name for name in space.scenarios if name not in violated]
    turn = min((counts[name] for name in names), default=0)
    return turn, [name for name in names if counts[name] == turn]


def _spent_s(finished: Sequence[FinishedRun]) -> float:
    return sum(run.seconds for run in finished if plays_scenarios(run))


def is_in_first_pass(
    space: SearchSpace, finished: Sequence[FinishedRun], running: Sequence[SearchTask], budget: Budget
) -> bool:
    """Returns True while a scenario has not been played, and there is time for it."""
    run_s = _spent_s(finished) / max(1, sum(map(plays_scenarios, finished)))
    # The finished runs alone would leave out those in progress, which are the longest.
    used_s = max(budget.used_s, _spent_s(finished) / budget.jobs)
    has_time = used_s + run_s <= min(FIRST_PASS_S, (used_s + budget.left_s) / 2)
    turn, names = _least_played(space, finished, running)
    return has_time and bool(names) and turn == 0


def _next_batch(names: Sequence[str]) -> list[str]:
    """A scenario that crashes a node at each step takes as long as several others, so it gets a run of its own."""
    short = list(takewhile(lambda name: name not in SCENARIOS or SCENARIOS[name].family != SWEEPS, names))
    return short[:PER_RUN] or [names[0]]


def plan_scenario_run(
    space: SearchSpace,
    number: int,
    seed: int,
    finished: Sequence[FinishedRun],
    running: Sequence[SearchTask],
    budget: Budget,
) -> SearchTask | None:
    """Returns a run of the least played scenarios that no run has violated, if one is due."""
    turn, names = _least_played(space, finished, running)
    is_playing = any(map(plays_scenarios, running))
    has_share = not is_playing and _spent_s(finished) < SHARE * sum(run.seconds for run in finished)
    if not (names and (has_share or is_in_first_pass(space, finished, running, budget))):
        return None

    plan = space.plan
    names = _next_batch(names)
    needed = needed_workloads(plan.with_options(scenario=tuple(names)).experiment, plan.system)
    workloads = [each.name for each in scenario_workloads(plan)]
    workloads += [name for name in space.workloads if name in needed and name not in workloads]
    choices: dict[str, Any] = {"final-restart": False, **({"nodes": SIZES[turn % 2]} if space.resizable else {})}
    choices = {name: value for name, value in choices.items() if name not in space.options} | {
        "scenario": names,
        "nemesis": [*scenario_faults(plan.experiment, plan.backend, plan.limitations)],
        "workload": workloads,
        "param": [values[0] for values in space.settings.values()],
    }
    experiment = msgspec.structs.replace(plan.experiment, seed=seed)
    return SearchTask(experiment, space.options, number, choices, Script(), is_first=not (finished or running))
