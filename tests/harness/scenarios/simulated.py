"""Plays scenarios on the simulated bundled node, and checks them from polls and the history alone."""

from unittest import mock

from raftstorm.harness.driver.coordinator import Coordinator
from raftstorm.harness.run.planning import read_plan
from raftstorm.harness.simulation.safety import Safety
from raftstorm.harness.simulation.simulate import simulate


async def _only_scenarios(coordinator, before_restart=None):
    player = coordinator.main.source.player
    await player.play(player.log.plays)


def play(scenario, *, bug=None, nodes=3, seed=1):
    """Returns the plays. The simulator's own checks, which see inside the nodes, are switched off."""
    options = {
        "cluster": "sim",
        "scenario": [scenario],
        "bug": bug,
        "nodes": nodes,
        "seed": seed,
        "final-restart": False,
    }
    with (
        mock.patch.object(Safety, "fail", return_value=None),
        mock.patch.object(Coordinator, "_run_phases", _only_scenarios),
    ):
        return simulate(
            read_plan({name: value for name, value in options.items() if value is not None})
        ).scenarios.plays
