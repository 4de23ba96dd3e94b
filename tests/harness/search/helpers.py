"""Small experiments and fake outcomes for the tests of this package."""

from __future__ import annotations

from typing import Any, Final

from raftstorm.harness.batch.simulation_task import DEFAULTS, SimulationTask, run_simulation
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.run.planning import build_experiment
from raftstorm.results.bugs.finished_run import FinishedRun, Outcome
from tests.results.bugs.findings import finding_of

BUGGY: Final = {"bug": "short-majority"}
"""Two votes out of five elect a leader, which most seeds expose."""
MAX_SEEDS: Final = 30

FOUND: Final = finding_of("simulation", "safety", "at 1.000 s: election safety: n1 and n2 both lead term 3")


def experiment(**options: Any) -> Experiment:
    return build_experiment(
        DEFAULTS,
        {"seed": 1, "workload": "register,follower-reads"}
        | {name.replace("_", "-"): value for name, value in options.items()},
    )


def first_finding(**options: Any) -> tuple[Experiment, FinishedRun]:
    """The first seed that fails."""
    for seed in range(1, MAX_SEEDS):
        tried = experiment(seed=seed, **options)
        outcome = run_simulation(SimulationTask(tried))
        assert outcome.error is None
        if outcome.unexpected:
            return tried, outcome
    raise AssertionError(f"{options} is not found in {MAX_SEEDS} seeds")


def outcome(seed: int = 1, *, found: bool = False, states: tuple[int, ...] = (), **facts: Any) -> FinishedRun:
    """State number s is reached at s seconds."""
    return FinishedRun(
        seed=seed,
        outcome=Outcome.INVALID if found else Outcome.VALID,
        failures=(FOUND,) if found else (),
        virtual_s=20.0,
        cpu_s=0.5,
        states=tuple((state, float(state)) for state in states),
        **facts,
    )
