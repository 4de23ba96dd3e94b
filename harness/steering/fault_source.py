"""Connects a user's commands to the main phase of a run."""

from __future__ import annotations

from raftstorm.harness.driver.main_phase import FaultSource, MainPhase, Work
from raftstorm.harness.errors import BadInput
from raftstorm.harness.scenarios.fault_source import create_player
from raftstorm.harness.scenarios.options import manual_scenario_faults
from raftstorm.harness.scenarios.player import ScenarioPlayer
from raftstorm.harness.steering.controller import Controller


class UserFaults(FaultSource):
    """The source in an interactive run, which lasts until the user ends it.

    The `background` source has the faults that the user can switch on and off."""

    def __init__(self, main: MainPhase, background: FaultSource) -> None:
        super().__init__(main)
        self._background = background
        self._player: ScenarioPlayer | None = None

    def during_load(self) -> Work:
        return self._background.during_load()

    def stop(self) -> None:
        self.main.finish()

    def scenario_player(self) -> ScenarioPlayer:
        """Returns the player of the scenarios that the user requests. Raises BadInput."""
        if self._player is None:
            parts = self.main.parts
            self._player = create_player(self.main, manual_scenario_faults(parts.plan, parts.manual_faults))
            self.log = self._player.log
        return self._player


def steer(main: MainPhase) -> Controller:
    """Returns a controller whose commands act on this main phase."""
    parts = main.parts
    controller = Controller(
        parts.world,
        parts.manual_faults,
        [node.name for node in parts.nodes],
        parts.monitor,
        put=main.put_manual,
        give_up=parts.nemesis.give_up,
        finish=main.finish,
        load=parts.plan.experiment.rate or None,
        drawn=bool(parts.plan.kinds),
        plan=parts.plan,
        topology=parts.plan.topology,
    )
    if not parts.plan.backend.simulated:
        controller.scenario_player = _refuse_scenarios
        if isinstance(main.source, UserFaults):
            controller.scenario_player = main.source.scenario_player
    parts.recorder.subscribe(controller.observe, in_batches=True)
    main.steering = controller
    return controller


def _refuse_scenarios() -> ScenarioPlayer:
    raise BadInput("Scenarios can be requested only in a run that `raftstorm live` has started.")
