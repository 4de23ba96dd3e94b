"""Executes one run, from its plan to its record. Every command that stores a run does so through `execute_run`."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Any, Final

from raftstorm.harness.control_socket.server import ControlServer
from raftstorm.harness.options.experiment import run_command
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.run.interrupts import interruptible
from raftstorm.harness.run.progress import Display, Progress, quiet_display
from raftstorm.harness.run.real.real_run import run_on_real_nodes
from raftstorm.harness.run.record import RunRecord
from raftstorm.harness.run.restarts import with_restarts
from raftstorm.harness.run.simulated_run import run_live_simulation, run_simulation
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import decode_verdict

SUMMARY_COLUMNS: Final = 76
"""The width of the summary that control clients receive; it fits a standard terminal."""


def execute_run(plan: Plan, folder: RunFolder, display: Display, *, keep_data: bool = False) -> RunRecord:
    """Raises RaftstormError if the run is not possible, and KeyboardInterrupt if it is aborted.

    With `keep_data`, a run that fails also stores the servers' files."""
    with interruptible(display.echo) as is_interrupted, folder.mark_in_progress():
        awaits_commands = plan.experiment.interactive and plan.request.commands is None
        if plan.backend.simulated and not awaits_commands:
            verdict = run_simulation(plan, folder, display)
        else:
            verdict = _run_with_control_socket(plan, folder, display, keep_data=keep_data)
        return RunRecord(verdict, is_interrupted(), tuple(display.progress.warnings))


def _run_with_control_socket(plan: Plan, folder: RunFolder, display: Display, *, keep_data: bool) -> dict[str, Any]:
    with ControlServer(folder.path) as control:
        if plan.backend.simulated:
            verdict = run_live_simulation(plan, folder, display, control)
        else:
            attempt = partial(run_on_real_nodes, folder=folder, display=display, control=control, keep_data=keep_data)
            verdict = with_restarts(attempt, plan, display.echo, folder)
        control.publish(_end_event(verdict, folder))
        return verdict


def _end_event(verdict: Mapping[str, Any], folder: RunFolder) -> dict[str, Any]:
    """Builds the final event for control clients."""
    from raftstorm.results.views.summary import summary  # slow to import

    text = summary(decode_verdict(verdict), folder.report_path, width=SUMMARY_COLUMNS)
    outcome = verdict["verdict"]
    return {"event": "end", "text": outcome, "verdict": outcome, "run": verdict["run"], "summary": text}


def store_simulation(plan: Plan, folder: RunFolder, command: str | None = None) -> RunRecord:
    """Repeats a simulation that has run in memory as a stored run. Raises StoreError.

    The run records `command`, or else the one that has its options."""
    plan = plan.with_request(command=command or run_command(plan.experiment), runs_to_end=True)
    record = execute_run(plan, folder, quiet_display(Progress()))
    if record.folder is None:
        raise StoreError(record.content["not_kept"])
    return record
