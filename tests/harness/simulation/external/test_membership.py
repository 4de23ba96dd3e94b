"""The steps of a membership change, for each combination of features, and the precondition for the first."""

from __future__ import annotations

from contextlib import closing

import pytest

from raftstorm.harness.simulation.external.implementation import ExternalImplementation
from raftstorm.harness.simulation.external.node import MembershipChange, next_step
from raftstorm.harness.simulation.external.process import AdapterProcess
from raftstorm.harness.simulation.external.session import Configuration
from tests.harness.simulation.clusters import follower, lead, pass_time, started
from tests.harness.simulation.external.test_commands import adapter
from tests.harness.simulation.test_progress_check import ask


@pytest.mark.parametrize(
    ("current", "target", "caught_up", "feature", "step"),
    [
        (["abc"], "abc", "", "", None),
        (["abc"], "c", "", "", MembershipChange([("remove", "b")])),
        (["abc"], "c", "", "joint_consensus", MembershipChange([("remove", "b"), ("remove", "a")], joint=True)),
        (["c", "abc"], "c", "", "joint_consensus", MembershipChange([])),
        (["ab"], "ac", "", "", MembershipChange([("add_voter", "c")])),
        (["ab"], "abc", "", "learners", MembershipChange([("add_learner", "c")])),
        (["ab", "", "c"], "abc", "b", "learners", None),
        (["ab", "", "c"], "abc", "c", "learners", MembershipChange([("add_voter", "c")])),
        (["ab", "", "c"], "ab", "", "learners", MembershipChange([("remove", "c")])),
    ],
)
def test_next_step(
    current: list[str], target: str, caught_up: str, feature: str, step: MembershipChange | None
) -> None:
    assert next_step(Configuration(*map(frozenset, current)), set(target), set(caught_up), "a", {feature}) == step


@pytest.mark.processes
def test_idle_leader_without_a_noop_changes_its_members() -> None:
    with closing(ExternalImplementation(AdapterProcess(adapter("without-noop")), ["n1", "n2", "n3"])) as implementation:
        cluster = started(implementation=implementation)
        pass_time(cluster, 2.5)
        assert cluster.safety.committed == []
        pass_time(cluster, 1)
        assert not lead(cluster).node.is_changing
        voters = [name for name in cluster.names if name != follower(cluster).name]
        ask(cluster, op="reconfigure", voters=voters)
        pass_time(cluster, 0.5)
        assert lead(cluster).node.raft.configuration.voters == set(voters)
