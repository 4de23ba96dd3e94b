"""Executes one run of a cell in a worker process, and turns it into journal entries.

A run has one entry: its verdict, or else a system that does not start, or else a harness error. If a violation leaves
some of its scenarios to further runs, each of those has an entry too.
"""

from __future__ import annotations

import time
import traceback
from contextlib import nullcontext
from dataclasses import replace
from functools import partial

import msgspec

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness import plugins
from raftstorm.harness.errors import OutOfCapacity, RaftstormError
from raftstorm.harness.experiment_runs import ExperimentRuns
from raftstorm.harness.nightly.journal_entries import TaskResult, error_entry, verdict_entry
from raftstorm.harness.nightly.plan import PlannedRun
from raftstorm.harness.nightly.run_entries import entry_without_verdict, stored_entry, watch_load
from raftstorm.harness.nightly.search_entries import FURTHER_RUNS
from raftstorm.harness.nightly.search_run import execute_search, salvage_search
from raftstorm.harness.node_coverage.tracing import Tracer, read_real_trace, simulate_with_trace
from raftstorm.harness.options.experiment import changed_options, run_command
from raftstorm.harness.options.plan import create_plan
from raftstorm.harness.run.execute import store_simulation
from raftstorm.harness.run.in_memory_check import verdict_in_memory
from raftstorm.harness.run.planning import plan_with
from raftstorm.harness.run.progress import Display, Progress, quiet_display
from raftstorm.harness.run.record import RunRecord
from raftstorm.results.bugs.finished_run import Outcome
from raftstorm.results.nightly.journal_entry import CellRun
from raftstorm.results.storage.comments import remove_unless_commented
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.masking import mask
from raftstorm.results.storage.store import RunFolder, create, make_folder
from raftstorm.results.storage.stored_verdict import decode_verdict


def execute_real_run(run: PlannedRun, display: Display) -> TaskResult:
    started_s = time.monotonic()
    try:
        result = execute_search(run, run.search, display) if run.search else _execute_stored(run, display)
    except OutOfCapacity:
        raise  # the pool tries again with fewer clusters
    except Exception as error:
        result = _salvage(run, _unexpected_error_entry(run, error))
    return _finish(run, result, started_s)


def result_of_lost_run(run: PlannedRun, reason: str) -> TaskResult:
    """The night calls this if a worker has timed out or died. The run's directory may show why."""
    return _keep_or_remove(run, _salvage(run, error_entry(run, reason)))


def _salvage(run: PlannedRun, entry: CellRun) -> TaskResult:
    return salvage_search(run, run.search, entry) if run.search else TaskResult(entry)


def simulate_run(run: PlannedRun) -> TaskResult:
    """A simulation is stored only if it shows a failure that has no stored run yet, or is part of a list that does."""
    started_s = time.monotonic()
    try:
        if run.experiment.scenario:
            return _finish(run, _simulate_scenarios(run), started_s)
        result = _simulate(run)
    except Exception as error:
        result = TaskResult(_unexpected_error_entry(run, error))
    return _with_duration(result, started_s)


def _unexpected_error_entry(run: PlannedRun, error: Exception) -> CellRun:
    if isinstance(error, RaftstormError):
        reason = str(error)
    elif plugins.raised_by_plugin(error):
        reason = f"a plug-in raised {plugins.describe(error)}"
    else:
        reason = f"internal error: {traceback.format_exc(limit=-3).strip()}"
    return error_entry(run, mask(reason))


def _finish(run: PlannedRun, result: TaskResult, started_s: float) -> TaskResult:
    return _with_duration(_keep_or_remove(run, result), started_s)


def _with_duration(result: TaskResult, started_s: float) -> TaskResult:
    return result._replace(entry=msgspec.structs.replace(result.entry, seconds=round(time.monotonic() - started_s, 3)))


def _keep_or_remove(run: PlannedRun, result: TaskResult) -> TaskResult:
    """Removes the run's directory unless it is to be kept, and adds that to its entry."""
    is_kept = run.keep_valid if result.entry.outcome is Outcome.VALID else run.keep_failing
    if run.is_simulated:
        is_kept = _is_worth_storing(run, result.entry)
    if result.was_interrupted and not result.entry.failures:
        is_kept = False
    if not is_kept and not result.further:
        remove_unless_commented(run.folder)
    stored = run.relative_folder if run.folder.exists() else None
    return result._replace(entry=msgspec.structs.replace(result.entry, run=stored))


def _execute_stored(run: PlannedRun, display: Display) -> TaskResult:
    """Executes what `raftstorm run` would. The night itself decides how many clusters run at once."""
    planner = partial(plan_with, changed_options(run.experiment))
    runs = None
    with watch_load() as was_overloaded:
        try:
            plan = planner({})[0].with_request(command=run_command(run.experiment), traces_node=run.is_traced)
            runs = ExperimentRuns(
                plan, planner, {}, jobs=1, combines_clusters=False, create_display=lambda _: nullcontext(display)
            )
            runs.execute()
        except RaftstormError as error:
            finished = runs.records if runs else []
            if isinstance(error, OutOfCapacity) and not finished:
                raise
            has_failure = any(record.verdict is Verdict.INVALID for record in finished)
            if not has_failure:  # otherwise it is only a run of the remaining scenarios that went wrong
                return TaskResult(entry_without_verdict(run, error, was_overloaded=was_overloaded()))
    assert runs is not None
    first, *further = (record.masked() for record in runs.records)
    entries = [_further_entry(run, position, record) for position, record in enumerate(further, start=1)]
    if not run.keep_failing or run.schedule:
        entries = []
    entry = stored_entry(run, first.details)
    trace = read_real_trace(RunFolder(run.folder))
    if trace:  # tracing has slowed the nodes down
        entry = msgspec.structs.replace(entry, figures={})
    return TaskResult(entry, further=tuple(entries), was_interrupted=runs.was_interrupted, trace=trace)


def _further_entry(run: PlannedRun, position: int, record: RunRecord) -> CellRun:
    """Moves a further run into the first one's directory, where those of a search are too."""
    assert record.folder is not None
    make_folder(run.folder / FURTHER_RUNS)
    folder = RunFolder(record.folder.path.rename(run.folder / FURTHER_RUNS / str(position)))
    own = {"seed": record.content["seed"], "scenario": tuple(play.name for play in record.details.scenarios)}
    as_played = replace(run, experiment=msgspec.structs.replace(run.experiment, **own))
    return stored_entry(as_played, record.details, folder.path)


def _is_worth_storing(run: PlannedRun, entry: CellRun) -> bool:
    has_new_failure = any(group.primary.key not in run.stored_failures for group in entry.groups)
    return run.keep_failing and (has_new_failure or bool(entry.expected))


def _simulate_scenarios(run: PlannedRun) -> TaskResult:
    display = quiet_display(Progress())
    if not run.is_traced or run.experiment.node_source is None:
        return _execute_stored(run, display)
    tracer = Tracer(run.experiment.node_source)
    with tracer.running():
        result = _execute_stored(run, display)
    return result._replace(trace=tracer.trace())


def _simulate(run: PlannedRun) -> TaskResult:
    from raftstorm.harness.simulation.simulate import simulate  # must be imported after the node source is loaded

    plan = create_plan(run.experiment, run.script)
    simulated, trace = simulate_with_trace(plan) if run.is_traced else (simulate(plan), None)
    entry = verdict_entry(run, decode_verdict(verdict_in_memory(simulated)))
    return TaskResult(_store(run, entry) if _is_worth_storing(run, entry) else entry, trace=trace)


def _store(run: PlannedRun, entry: CellRun) -> CellRun:
    try:
        store_simulation(create_plan(run.experiment, run.script), create(run.folder.parent, run.folder.name))
    except StoreError as error:
        return msgspec.structs.replace(entry, reason=f"not stored: {error}")
    return msgspec.structs.replace(entry, run=run.relative_folder)
