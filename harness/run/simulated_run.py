"""A simulated run, with or without a user who controls its time.

The simulator is imported late, because a node source takes the place of the bundled node in it.
"""

from __future__ import annotations

import time
from math import inf
from typing import TYPE_CHECKING, Any

from raftstorm.harness import node_loader
from raftstorm.harness.control_socket.server import ControlServer
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.run.check import check_new_run, unknown_if_not_stored
from raftstorm.harness.run.interrupts import interrupt_count
from raftstorm.harness.run.progress import REFRESH_S, Display
from raftstorm.harness.run.run_loop import RunLoop
from raftstorm.results.storage.phase_names import phase_label
from raftstorm.results.storage.sanitize import encodable
from raftstorm.results.storage.store import RunFolder

if TYPE_CHECKING:
    from raftstorm.harness.simulation.simulate import Tick


def run_simulation(plan: Plan, folder: RunFolder, display: Display) -> dict[str, Any]:
    """Returns the content of verdict.json. A run that cannot be stored is checked in memory."""
    with node_loader.use_node_source(plan.experiment):
        from raftstorm.harness.simulation.record import NotStored

        try:
            record_simulation(plan, folder, _create_tick(plan, folder, display))
        except NotStored as error:
            from raftstorm.harness.run.in_memory_check import verdict_in_memory

            folder.discard()
            return unknown_if_not_stored(verdict_in_memory(error.simulated) | {"not_kept": encodable(str(error))})
        return check_new_run(folder, display)


def run_live_simulation(plan: Plan, folder: RunFolder, display: Display, control: ControlServer) -> dict[str, Any]:
    """The simulation is a process of its own, which forks in order to rewind, and stores the run itself."""
    from raftstorm.harness.time_travel.session import VirtualSession

    session = VirtualSession(plan, folder, control, echo=display.echo, show_phase=display.progress.begin)
    loop = RunLoop(display.echo)
    loop.stop = session.stop
    loop.run(session.record())
    control.enter_phase("judging")
    return check_new_run(folder, display)


def record_simulation(plan: Plan, folder: RunFolder, tick: Tick = lambda phase, now_ns: False) -> None:
    """Simulates a plan with its recorded commands, if any, and stores it. Its node source must be loaded.

    `tick` is called regularly, and stops the run by returning True."""
    if plan.experiment.interactive:
        from raftstorm.harness.time_travel.playback import play_back

        play_back(plan, folder, tick)
    else:
        from raftstorm.harness.simulation.record import record

        # The only command that a run can have recorded without being interactive is "stop".
        stop_ns = min((stop.at_ns for stop in plan.request.commands or ()), default=inf)
        record(plan, folder, tick=lambda phase, now_ns: tick(phase, now_ns) or now_ns >= stop_ns)


def _create_tick(plan: Plan, folder: RunFolder, display: Display) -> Tick:
    """Returns a function that shows and saves how far the simulation has got, and stops it at an interrupt."""
    from raftstorm.harness.simulation.record import position_saver

    save_position = position_saver(plan, folder)
    save_position(0)
    length_s = plan.experiment.time_limit
    if plan.request.commands:
        length_s = min(length_s, plan.request.commands[-1].at_ns / 1e9)
    display.progress.begin("simulating")
    display.refresh()
    refreshed_s = time.monotonic()

    def tick(phase: str, now_ns: int) -> bool:
        nonlocal refreshed_s
        if time.monotonic() - refreshed_s >= REFRESH_S:
            refreshed_s = time.monotonic()
            display.progress.note(_describe_progress(phase, now_ns / 1e9, length_s))
            display.refresh()
            save_position(now_ns)
        return interrupt_count() > 0 and not plan.request.runs_to_end

    return tick


def _describe_progress(phase: str, now_s: float, time_limit_s: float) -> str:
    if phase == "main":
        return f"{phase_label(phase)}: {min(now_s, time_limit_s):.0f} of {time_limit_s:.0f} virtual seconds"
    return f"{phase_label(phase)}: {now_s:.0f} virtual seconds"
