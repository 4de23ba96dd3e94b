"""The steps of a simulated run, with or without a user who controls its time."""

from __future__ import annotations

import time
from contextlib import ExitStack
from math import inf
from typing import TYPE_CHECKING, Any

from raftstorm.harness import node_loader
from raftstorm.harness.control_socket.server import ControlServer
from raftstorm.harness.interrupts import interrupt_count
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.progress import REFRESH_S, Display
from raftstorm.harness.run.step_loop import StepLoop
from raftstorm.harness.run.testbed import Testbed, unknown_if_not_stored
from raftstorm.results.storage.phase_names import phase_label
from raftstorm.results.storage.sanitize import encodable
from raftstorm.results.storage.store import RunFolder

if TYPE_CHECKING:
    from raftstorm.harness.simulation.record import NotStored
    from raftstorm.harness.simulation.simulate import Tick


class SimulatedTestbed(Testbed):
    """The simulator is imported late, because a node source takes the place of the bundled node in it."""

    def __init__(self, plan: Plan, folder: RunFolder, display: Display) -> None:
        super().__init__(plan, folder, display)
        self._node_source = ExitStack()
        self._not_stored: NotStored | None = None

    def deploy(self) -> None:
        self._node_source.enter_context(node_loader.use_node_source(self.plan.experiment))

    def drive(self) -> None:
        from raftstorm.harness.simulation.record import NotStored

        try:
            record_simulation(self.plan, self.folder, self._create_tick())
        except NotStored as error:
            self._not_stored = error

    def check(self) -> dict[str, Any]:
        if self._not_stored is None:
            return super().check()
        from raftstorm.harness.run.in_memory_check import verdict_in_memory

        self.folder.discard()
        verdict = verdict_in_memory(self._not_stored.simulated)
        return unknown_if_not_stored(verdict | {"not_kept": encodable(str(self._not_stored))})

    def close(self) -> None:
        self._node_source.close()

    def _create_tick(self) -> Tick:
        from raftstorm.harness.simulation.record import position_saver

        save_position = position_saver(self.plan, self.folder)
        save_position(0)
        length_s = self.plan.experiment.time_limit
        if self.plan.commands:
            length_s = min(length_s, self.plan.commands[-1].at_ns / 1e9)
        self.display.progress.begin("simulating")
        self.display.refresh()
        refreshed_s = time.monotonic()

        def tick(phase: str, now_ns: int) -> bool:
            nonlocal refreshed_s
            if time.monotonic() - refreshed_s >= REFRESH_S:
                refreshed_s = time.monotonic()
                self.display.progress.note(_describe_progress(phase, now_ns / 1e9, length_s))
                self.display.refresh()
                save_position(now_ns)
            return interrupt_count() > 0

        return tick


class LiveSimulatedTestbed(Testbed):
    """The simulation is a process of its own, which forks in order to rewind, and stores the run itself."""

    def __init__(self, plan: Plan, folder: RunFolder, display: Display, control: ControlServer) -> None:
        from raftstorm.harness.time_travel.session import VirtualSession  # imports the simulator

        super().__init__(plan, folder, display)
        self._control = control
        self._session = VirtualSession(plan, folder, display, control)
        self._loop = StepLoop(display.echo)

    def deploy(self) -> None:
        """That process also starts the nodes."""

    def drive(self) -> None:
        self._loop.run(self._session.record(), self._session.stop)

    def check(self) -> dict[str, Any]:
        self._control.enter_phase("judging")
        return super().check()

    def close(self) -> None:
        self._loop.close()


def record_simulation(plan: Plan, folder: RunFolder, tick: Tick = lambda phase, now_ns: False) -> None:
    """Simulates a plan with its recorded commands, if any, and stores it. Its node source must be loaded.

    `tick` is called regularly, and stops the run by returning True."""
    if plan.experiment.interactive:
        from raftstorm.harness.time_travel.playback import play_back

        play_back(plan, folder, tick)
    else:
        from raftstorm.harness.simulation.record import record

        # The only command that a run can have recorded without being interactive is "stop".
        stop_ns = min((stop.at_ns for stop in plan.commands or ()), default=inf)
        record(plan, folder, tick=lambda phase, now_ns: tick(phase, now_ns) or now_ns >= stop_ns)


def _describe_progress(phase: str, now_s: float, time_limit_s: float) -> str:
    if phase == "main":
        return f"{phase_label(phase)}: {min(now_s, time_limit_s):.0f} of {time_limit_s:.0f} virtual seconds"
    return f"{phase_label(phase)}: {now_s:.0f} virtual seconds"
