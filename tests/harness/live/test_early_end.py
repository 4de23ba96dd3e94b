"""A steered run that somebody ends before its main phase has begun."""

from __future__ import annotations

import pytest

from raftstorm.harness.run import whole_run
from raftstorm.harness.run.conductor import Conductor
from raftstorm.harness.simulation.simulate import Simulation


def test_it_has_no_main_phase(monkeypatch: pytest.MonkeyPatch) -> None:
    conduct = Conductor.conduct

    async def stopped(conductor: Conductor) -> None:
        conductor.stop()
        await conduct(conductor)

    monkeypatch.setattr(Conductor, "conduct", stopped)
    plan, _ = whole_run.planned({"cluster": "sim", "steered": True, "seed": 1, "nemesis": "none"})
    simulation = Simulation(plan, steered=True)
    simulation.run()
    assert simulation.conductor is not None
    assert simulation.conductor.chosen_s == 0
    assert simulation.conductor.interpreter.issued == 0
