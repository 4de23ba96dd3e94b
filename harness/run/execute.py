"""Executes one run, from its plan to its record. Every command that stores a run does so through `execute_run`."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import AbstractContextManager, closing, nullcontext
from typing import Any, Final

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.control_socket.server import ControlServer
from raftstorm.harness.errors import DiskUnusable
from raftstorm.harness.interrupts import TO_ABORT, interrupt_count, interruptible
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.progress import Display
from raftstorm.harness.run.default_disks import on_usable_disks
from raftstorm.harness.run.real.testbed import RealTestbed
from raftstorm.harness.run.record import RunRecord
from raftstorm.harness.run.simulated_testbeds import LiveSimulatedTestbed, SimulatedTestbed
from raftstorm.harness.run.testbed import Testbed
from raftstorm.results.storage.store import RunFolder
from raftstorm.results.storage.stored_verdict import decode_verdict

SUMMARY_COLUMNS: Final = 76
"""The width of the summary that control clients receive; it fits a standard terminal."""


def execute_run(plan: Plan, folder: RunFolder, display: Display, *, keep_data: bool = False) -> RunRecord:
    """Raises RaftstormError if the run is not possible, and KeyboardInterrupt if it is aborted.

    With `keep_data`, a run that fails also stores the servers' files."""

    def attempt(plan: Plan) -> dict[str, Any]:
        with closing(_create_testbed(plan, folder, display, control)) as testbed:
            try:
                testbed.deploy()  # start the nodes, and wait until they serve
                testbed.drive()  # apply load and faults, heal, and read everything
            finally:
                testbed.collect()  # store the logs
            if not keep_data:
                testbed.tear_down()  # the next cluster can start while this run is checked
            _raise_if_aborted()
            verdict = testbed.check()  # run the checkers, and write the reports
            has_failed = verdict["verdict"] == Verdict.INVALID
            if has_failed and keep_data:
                testbed.keep_data()
        if testbed.disk_problem and not has_failed and not is_interrupted():
            raise DiskUnusable(testbed.disk_problem)
        return verdict

    with (
        interruptible(display.echo) as is_interrupted,
        folder.mark_in_progress(),
        _open_control_socket(plan, folder) as control,
    ):
        verdict = on_usable_disks(attempt, plan, folder, display)
        if control is not None:
            control.publish(_end_event(verdict, folder))
        return RunRecord(verdict, is_interrupted(), tuple(display.progress.warnings))


def _open_control_socket(plan: Plan, folder: RunFolder) -> AbstractContextManager[ControlServer | None]:
    """A simulation has one only if it waits for a user, which one that replays recorded commands does not."""
    awaits_commands = plan.experiment.interactive and plan.commands is None
    return nullcontext() if plan.backend.simulated and not awaits_commands else ControlServer(folder.path)


def _create_testbed(plan: Plan, folder: RunFolder, display: Display, control: ControlServer | None) -> Testbed:
    if control is None:
        return SimulatedTestbed(plan, folder, display)
    if plan.backend.simulated:
        return LiveSimulatedTestbed(plan, folder, display, control)
    return RealTestbed(plan, folder, display, control)


def _raise_if_aborted() -> None:
    """The steps that clean up go on after the second interrupt."""
    if interrupt_count() >= TO_ABORT:
        raise KeyboardInterrupt


def _end_event(verdict: Mapping[str, Any], folder: RunFolder) -> dict[str, Any]:
    """Builds the final event for control clients."""
    from raftstorm.results.views.summary import summary  # slow to import

    text = summary(decode_verdict(verdict), folder.report_path, width=SUMMARY_COLUMNS)
    outcome = verdict["verdict"]
    return {"event": "end", "text": outcome, "verdict": outcome, "run": verdict["run"], "summary": text}
