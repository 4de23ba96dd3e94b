"""Messages held by the user do not cause liveness findings."""

from __future__ import annotations

from typing import Any

import pytest

from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.options.plan import create_plan
from raftstorm.harness.simulation.in_flight import InFlightMessages
from raftstorm.harness.simulation.simulate import simulate

PLAN = create_plan(Experiment(cluster="sim", seed=1, nodes=3, workload=("register",), nemesis=(), time_limit=1.0))


class HoldsVotes(InFlightMessages):
    def sent(self, number: int, sender: str, to: str, message: Any) -> None:
        super().sent(number, sender, to, message)
        if "Vote" in self.get(number).words:
            self.hold(number)


class Unseen(HoldsVotes):
    """Hides the held messages from the liveness checks."""

    def interferes(self, sender: str, to: str) -> bool:
        return False


@pytest.mark.parametrize(("post", "blamed"), [(HoldsVotes, False), (Unseen, True)])
def test_the_nodes_are_not_blamed_for_elections_whose_messages_are_held(
    post: type[InFlightMessages], blamed: bool
) -> None:
    findings = [finding.text for finding in simulate(PLAN, observer=post()).findings]
    assert any(text.startswith("No leader was elected within 20 s") for text in findings)
    assert any("nobody has been elected" in text for text in findings) is blamed
