"""The steps of a membership change, for each combination of features."""

from __future__ import annotations

import pytest

from raftstorm.harness.simulation.external.membership import Step, next_step
from raftstorm.harness.simulation.external.session import Configuration


@pytest.mark.parametrize(
    ("current", "target", "caught_up", "feature", "step"),
    [
        (["abc"], "abc", "", "", None),
        (["abc"], "c", "", "", Step([("remove", "b")])),
        (["abc"], "c", "", "joint_consensus", Step([("remove", "b"), ("remove", "a")], joint=True)),
        (["c", "abc"], "c", "", "joint_consensus", Step([])),
        (["ab"], "ac", "", "", Step([("add_voter", "c")])),
        (["ab"], "abc", "", "learners", Step([("add_learner", "c")])),
        (["ab", "", "c"], "abc", "b", "learners", None),
        (["ab", "", "c"], "abc", "c", "learners", Step([("add_voter", "c")])),
        (["ab", "", "c"], "ab", "", "learners", Step([("remove", "c")])),
    ],
)
def test_next_step(current: list[str], target: str, caught_up: str, feature: str, step: Step | None) -> None:
    assert next_step(Configuration(*map(frozenset, current)), set(target), set(caught_up), "a", {feature}) == step
