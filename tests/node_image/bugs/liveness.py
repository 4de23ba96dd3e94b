"""Scenarios for liveness bugs."""

from __future__ import annotations

from raftstorm.node_image.raft import ChangeRefused, Role
from raftstorm.node_image.raft.messages import Heartbeat, RequestVote
from tests.node_image.bugs.scenarios import Bugs, scenario
from tests.node_image.raft.manual_cluster import ManualCluster, Packet, T


@scenario("equal-election-timeouts")
def timeouts_differ_between_nodes(bugs: Bugs) -> bool:
    cluster = ManualCluster(5, bugs=bugs)
    return len({node.deadline() for node in cluster.nodes.values()}) == 5


@scenario("lead-without-quorum")
def leader_receives_no_responses(bugs: Bugs) -> bool:
    cluster = ManualCluster(bugs=bugs)
    cluster.elect("n1")
    cluster.cut = {("n2", "n1"), ("n3", "n1")}
    cluster.wait(6 * T)
    return cluster.nodes["n1"].role is not Role.LEADER


@scenario("removed-node-campaigns")
def removed_node_keeps_running(bugs: Bugs) -> bool:
    cluster = ManualCluster(bugs=bugs)
    leader = cluster.elect("n1")
    cluster.reconfigure("n1", "12")
    cluster.settle()
    assert cluster.members("n3") == ("12", "", "")
    cluster.wait(6 * T)
    return (leader.role, leader.term) == (Role.LEADER, 1)


@scenario("never-send-snapshot")
def follower_needs_compacted_entries(bugs: Bugs) -> bool:
    cluster = ManualCluster(bugs=bugs, trailing_entries=0)
    cluster.elect("n1")
    cluster.partition("12", "3")
    cluster.propose("n1", b"x", b"y")
    cluster.settle()
    cluster.compact("n1")
    cluster.propose("n1", b"z")
    cluster.settle()
    cluster.sent.clear()
    cluster.heal()
    cluster.wait(5 * T)
    assert len(cluster.sent) < 500, "retries must not be a busy loop"
    return cluster.machines["n3"].commands == [b"x", b"y", b"z"]


@scenario("never-give-up-transfer")
def transfer_target_is_unreachable(bugs: Bugs) -> bool:
    cluster = ManualCluster(bugs=bugs)
    cluster.elect("n1")
    cluster.partition("12", "3")
    cluster.transfer("n1", "n3")
    cluster.wait(3 * T)
    try:
        cluster.propose("n1", b"x")
    except ChangeRefused:
        return False
    return True


@scenario("learners-ignore-candidates")
def a_node_was_promoted_and_does_not_know_it(bugs: Bugs) -> bool:
    cluster = ManualCluster(voters=2, bugs=bugs)
    cluster.deliver(Packet("n1", "n3", RequestVote(2, 5, 1)))
    return cluster.nodes["n3"].vote == "n1"


@scenario("silent-in-a-newer-term")
def a_leader_does_not_know_of_a_newer_term(bugs: Bugs) -> bool:
    cluster = ManualCluster(bugs=bugs)
    leader = cluster.elect("n1")
    cluster.boot("n3", leader.term + 1)
    cluster.deliver(Packet("n1", "n3", Heartbeat(leader.term, 0, 1)))
    cluster.settle()
    return leader.role is not Role.LEADER
