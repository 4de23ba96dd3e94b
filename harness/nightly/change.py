"""What a night does about a change to the repository's own node: it traces runs, aims them, and may add cells."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

import msgspec

from raftstorm.harness.nemesis.power import FAULT as POWER
from raftstorm.harness.nightly.matrix import Cell, expand_cells
from raftstorm.harness.nightly.plan import PlannedRun
from raftstorm.harness.node_coverage.node_coverage import NodeCoverage, builds_dockerfile, open_coverage
from raftstorm.harness.options.experiment import Experiment
from raftstorm.results.analysis.change_coverage import Base
from raftstorm.results.nightly.reader import NightlyResult

REAL_CELL: Final = "real-nodes"
REAL_OPTIONS: Final = {"nemesis": "kill,power", "nodes": 3, "time-limit": 20.0}
"""Without `cluster`, it uses Docker if there is one. Three nodes leave room for tracing on two cores, and these runs
fit into five minutes."""
REAL_RUNS: Final = 3
SYNC_OPTIONS: Final = {"scenario": "crash-after-acknowledgement,crash-after-commit", "nodes": 3}
"""A random power failure seldom falls between an acknowledgement and a sync that comes just after it."""


def open_night_coverage(folder: Path, cells: Sequence[Cell], earlier: Sequence[NightlyResult]) -> NodeCoverage | None:
    """Measures the node of the first cell that has one of its own."""
    sources = (cell.experiment.node_source for cell in cells if not cell.canary and cell.source_error is None)
    return open_coverage(folder, next(filter(None, sources), None), [*_earlier_bases(earlier)])


def _earlier_bases(earlier: Sequence[NightlyResult]) -> Iterator[Base]:
    """Code that a night has not entered is still new the next night. Repeating a night must not make it pass."""
    for position, night in enumerate(reversed(earlier)):
        if night.change and night.change.base and night.change.gaps():
            yield Base(night.change.base.commit, "the commit before the untested code")
        elif all(run.build_failed for run in night.runs):
            continue
        elif commit := next((run.tested.commit for run in night.runs if run.tested.commit), None):
            yield Base(commit, "an earlier night" if position else "the previous night")


def cells_for_real_code(cells: Sequence[Cell], coverage: NodeCoverage) -> list[Cell]:
    """Returns cells with power faults if the simulator cannot test the change, and none of the cells does.

    Raises RaftstormError if this machine cannot run it."""
    own = [cell for cell in cells if coverage.measures(cell.experiment)]
    if not coverage.needs_real_nodes or any(_tests_real_code(cell, coverage) for cell in own):
        return []
    source = {"node-source": own[0].experiment.node_source}
    name = f"{REAL_CELL}/added" if any(cell.name == REAL_CELL for cell in cells) else REAL_CELL
    random_faults = expand_cells(name, REAL_OPTIONS | source, Path(), REAL_RUNS)
    scenarios = expand_cells(f"{name}/syncs", SYNC_OPTIONS | source, Path(), runs=1)
    return [*random_faults, *scenarios]


def _tests_real_code(cell: Cell, coverage: NodeCoverage) -> bool:
    experiment = cell.experiment
    if coverage.has_new_dockerfile and not builds_dockerfile(experiment):
        return False
    return not experiment.simulated and not experiment.scenario and POWER.name in experiment.nemesis


def has_simulations(planned: Sequence[PlannedRun], coverage: NodeCoverage | None) -> bool:
    return coverage is not None and any(run.is_simulated and coverage.measures(run.experiment) for run in planned)


def aimed(run: PlannedRun, coverage: NodeCoverage | None, *, has_simulations: bool) -> PlannedRun:
    """Decides whether a run that is about to start is traced, and chooses its seed if it may."""
    if coverage is None or run.canary or not coverage.measures(run.experiment):
        return run
    if not run.is_simulated:
        is_needed = coverage.needs_real_trace(has_simulations=has_simulations)
        depends_on_timing = bool(run.experiment.scenario or run.schedule or run.retry_reason)
        return replace(run, is_traced=is_needed or not (depends_on_timing or coverage.has_real_trace))

    def experiment_with(seed: int) -> Experiment:
        return msgspec.structs.replace(run.experiment, seed=seed)

    aim = coverage.aim()
    if run.may_change_seed and run.script is None and not run.experiment.scenario and aim.applies_to(run.number):
        run = replace(run, experiment=experiment_with(aim.choose_seed(run.seed, experiment_with)), is_aimed=True)
    return replace(run, is_traced=aim.should_trace(run.number))
