"""A task that simulates one run and checks it in memory, for a search, a replay or a shrinker."""

from __future__ import annotations

import time
import traceback
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final

import msgspec

from raftstorm.checkers.faults.fault_event import fault_events
from raftstorm.checkers.history import History, decode
from raftstorm.harness.batch.executors import Executor, WorkerDied
from raftstorm.harness.batch.pool import Pool
from raftstorm.harness.errors import BadInput, RaftstormError
from raftstorm.harness.node_coverage.tracing import Trace, simulate_with_trace
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.options.plan import create_plan
from raftstorm.harness.run.finished_run import finished_run
from raftstorm.harness.run.in_memory_check import brief_verdict, check_simulated
from raftstorm.harness.schedules import Script
from raftstorm.results.bugs.finished_run import FinishedRun, Outcome

DEFAULTS: Final[Mapping[str, Any]] = {"cluster": "sim", "workload": "all", "time-limit": 20.0, "rate": 60.0}
"""Searches default to shorter runs with less load than `raftstorm run`, so that they cover more seeds."""
FINAL_READS: Final = "final reads"
ENDED_EARLY: Final = "an expected failure ended the run"


@dataclass(frozen=True)
class SimulationTask:
    experiment: Experiment
    number: int = 0
    script: Script | None = None
    """Replaces the randomly generated faults and operations."""
    coverage: bool = False
    """True to collect the cluster states that the run reaches."""
    choices: Mapping[str, Any] = field(default_factory=dict)
    """The options of `experiment` that the search chose for this run."""
    is_traced: bool = False
    """True to record which of the `--node-source` it runs."""


class RunWithTrace(FinishedRun, frozen=True, kw_only=True):
    trace: Trace
    """What the node has run. It is too large for a journal."""

    def without_trace(self) -> FinishedRun:
        return FinishedRun(**{name: getattr(self, name) for name in FinishedRun.__struct_fields__})


SimulationPool = Pool[SimulationTask, FinishedRun]


def simulation_pool(executor: Executor) -> SimulationPool:
    return Pool(executor, run_simulation, outcome_of_dead_worker)


def outcome_of_dead_worker(task: SimulationTask, error: RaftstormError) -> FinishedRun:
    """Turns the death of a worker into a harness error, so that its batch continues. Raises any other error."""
    if not isinstance(error, WorkerDied):
        raise error
    return FinishedRun(number=task.number, seed=task.experiment.seed or 0, outcome=Outcome.UNKNOWN, error=str(error))


def run_simulation(task: SimulationTask) -> FinishedRun:
    """Simulates and checks one run.

    Raises BadInput if the node cannot be simulated; other errors go in the outcome."""
    seed = task.experiment.seed
    assert seed is not None
    started_s = time.process_time()
    try:
        outcome = _simulate(task, seed)
    except BadInput:
        raise
    except Exception:
        outcome = FinishedRun(seed=seed, outcome=Outcome.UNKNOWN, error=traceback.format_exc())
    cpu_s = round(time.process_time() - started_s, 3)
    return msgspec.structs.replace(outcome, number=task.number, fork=task.experiment.fork, cpu_s=cpu_s)


def _simulate(task: SimulationTask, seed: int) -> FinishedRun:
    # The simulator must be imported after the node source is loaded.
    from raftstorm.harness.simulation.coverage import Coverage
    from raftstorm.harness.simulation.simulate import simulate

    coverage = Coverage() if task.coverage else None
    plan = create_plan(task.experiment, task.script)
    trace = None
    if task.is_traced:
        simulated, trace = simulate_with_trace(plan, observer=coverage, track_windows=task.script is None)
    else:
        simulated = simulate(plan, observer=coverage, track_windows=task.script is None)
    history = decode(b"".join(simulated.history))
    run = msgspec.structs.replace(
        finished_run(brief_verdict(check_simulated(simulated, history), simulated, history)),
        seed=seed,
        windows=dict(sorted(simulated.windows.items())),
        virtual_s=round(simulated.end / 1e9, 3),
        digest=simulated.digest,
        faults=dict(_count_effective_faults(history)),
        states=tuple((state, round(at / 1e9, 6)) for state, at in coverage.fingerprints()) if coverage else (),
    )
    has_final_reads = any(phase["name"] == FINAL_READS for phase in simulated.phases)
    if run.covered and not run.unexpected and not has_final_reads:
        run = msgspec.structs.replace(run, reasons=(ENDED_EARLY,), shortfalls={})
    return RunWithTrace(**msgspec.structs.asdict(run), trace=trace) if trace else run


def _count_effective_faults(history: History) -> Counter[str]:
    return Counter(each.kind for each in fault_events(history.nemesis) if each.confirms_injection)
