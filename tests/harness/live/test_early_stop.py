"""A live run that is stopped before its main phase starts."""

from __future__ import annotations

from typing import Any

import pytest

from raftstorm.harness.driver.coordinator import Coordinator
from raftstorm.harness.run.planning import prepare_plan
from raftstorm.harness.simulation.simulate import Simulation


@pytest.mark.heavy
def test_it_has_no_main_phase(monkeypatch: pytest.MonkeyPatch) -> None:
    run = Coordinator.run

    async def stopped(coordinator: Coordinator, *arguments: Any) -> None:
        coordinator.main.stop()
        await run(coordinator, *arguments)

    monkeypatch.setattr(Coordinator, "run", stopped)
    plan, _ = prepare_plan({"cluster": "sim", "interactive": True, "seed": 1, "nemesis": "none"})
    simulation = Simulation(plan, interactive=True)
    simulation.run()
    assert simulation.coordinator is not None
    assert simulation.coordinator.main.stopped_after_s == 0
    assert simulation.coordinator.parts.interpreter.issued == 0
