"""Judges a history of ours without its run folder: each key by the workload that it belongs to."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from raftstorm.checkers.checker import Recording
from raftstorm.checkers.history import READS, History, Operation
from raftstorm.checkers.verdict import Result
from raftstorm.harness import plugins
from raftstorm.harness.client import READ_MODES
from raftstorm.harness.errors import BadInput
from raftstorm.harness.run.checking.budgets import Budgets, budgets
from raftstorm.harness.run.checking.stored_run import filter_history, workload_results
from raftstorm.harness.run.config.experiment import Experiment
from raftstorm.harness.workload import Workload


def check_by_workload(source: str, history: History, time_limit_s: float, jobs: int | None) -> list[Result]:
    workloads: list[Workload] = [plugins.load("workload", name) for name in plugins.names("workload")]
    used = [workload for workload in workloads if any(map(workload.owns, history.operations))]
    if not used:
        raise BadInput(
            f"{source} has no operations of a known workload ({', '.join(plugins.names('workload'))}); "
            "use --model to say what kind of object they are about."
        )
    with budgets(time_limit_s, len(history.operations), jobs) as budget:
        return [result for workload in used for result in _by_workload(workload, history, budget)]


def _by_workload(workload: Workload, history: History, budget: Budgets) -> Iterator[Result]:
    """Each read mode makes its own promise, so its reads are judged separately, together with all writes."""
    modes = _read_modes(workload, history)
    for mode in modes:
        shown = history if len(modes) == 1 else filter_history(history, partial(_without_other_reads, mode))
        for result in workload_results([workload], Experiment(read_mode=mode), Recording(shown), budget):
            if len(modes) > 1:
                result.checker = f"{result.checker} ({mode or 'unnamed'} reads)"
            yield result


def _read_modes(workload: Workload, history: History) -> list[str | None]:
    """The modes of the reads, as far as the history has them: None for reads without a mode, and if there are no reads.
    Raises BadInput for an unknown mode."""
    own = [operation for operation in history.operations if workload.owns(operation)]
    named = {operation.invoke.read for operation in own if operation.invoke.read is not None}
    if not named <= {*READ_MODES}:
        raise BadInput(
            f"The reads of {workload.name} were asked for as {', '.join(sorted(named - {*READ_MODES}))}: "
            f"there are {', '.join(READ_MODES)}."
        )
    unnamed = any(operation.f in READS and operation.invoke.read is None for operation in own)
    return [*([None] if unnamed or not named else []), *sorted(named)]


def _without_other_reads(mode: str | None, operation: Operation) -> bool:
    asked = operation.invoke.read
    return asked == mode or (asked is None and operation.f not in READS)
