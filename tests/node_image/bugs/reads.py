"""Scenarios for read bugs."""

from __future__ import annotations

from raftstorm.node_image.raft.messages import (
    AppendAccepted,
    ReadIndexRequest,
    ReadIndexResponse,
    RequestVote,
    TimeoutNow,
    VoteResponse,
)
from tests.node_image.bugs.scenarios import Bugs, scenario
from tests.node_image.raft.manual_cluster import ManualCluster, Packet, T
from tests.node_image.raft.test_reads import deposed, read
from tests.node_image.replica.test_replica import READ, ReplicaHost, following


def create_host(bugs: Bugs) -> ReplicaHost:
    """Returns a follower's replica with the given bugs."""
    [bug] = bugs or [None]
    return following(bug=bug)


@scenario("read-without-confirming")
def a_deposed_leader_is_read_from(bugs: Bugs) -> bool:
    cluster = deposed(bugs=bugs)
    read(cluster, "n1", 7)
    cluster.settle()
    return cluster.reads["n1"] == []


@scenario("read-before-own-commit")
def a_new_leaders_first_entry_is_not_committed_yet(bugs: Bugs) -> bool:
    cluster = ManualCluster(bugs=bugs)
    cluster.elect("n1")
    cluster.propose("n1", b"x")
    cluster.settle()
    cluster.lose = lambda packet: isinstance(packet.message, AppendAccepted)
    cluster.elect("n2")
    read(cluster, "n2", 7)
    cluster.settle()
    cluster.wait(T / 4)
    return cluster.reads["n2"] == []


@scenario("lease-ignores-drift")
def a_lease_is_almost_as_old_as_an_election_timeout(bugs: Bugs) -> bool:
    cluster = ManualCluster(bugs=bugs)
    cluster.elect("n1")
    return cluster.nodes["n1"].lease_read(cluster.now + 0.95 * T) is None


@scenario("wall-clock-lease")
def a_deposed_leaders_wall_clock_is_set_back(bugs: Bugs) -> bool:
    cluster = deposed(bugs=bugs)
    return cluster.nodes["n1"].lease_read(cluster.now, cluster.now - 60.0) is None


@scenario("lease-kept-through-transfer")
def leader_is_isolated_during_a_transfer(bugs: Bugs) -> bool:
    cluster = ManualCluster(bugs=bugs)
    leader = cluster.elect("n1")
    cluster.wait(T / 2)
    cluster.lose = lambda packet: "n1" in (packet.sender, packet.to) and not isinstance(packet.message, TimeoutNow)
    cluster.transfer("n1", "n3")
    cluster.settle()
    assert cluster.leaders() == ["n1", "n3"]
    return leader.lease_read(cluster.now) is None


@scenario("ignore-client-index")
def a_client_knows_an_index_that_the_node_has_not_applied(bugs: Bugs) -> bool:
    follower = create_host(bugs)
    follower.send(**READ, mode="sequential", min_index=5)
    return follower.responses() == []


@scenario("report-unapplied-index")
def a_followers_log_is_longer_than_what_it_has_applied(bugs: Bugs) -> bool:
    follower = create_host(bugs)
    follower.raft.last_index = 3
    follower.send(**READ, mode="stale")
    [response] = follower.responses()
    return bool(response["index"] == follower.replica.applied)


@scenario("take-any-read-answer")
def late_response_arrives_while_a_newer_read_waits(bugs: Bugs) -> bool:
    cluster = ManualCluster(bugs=bugs)
    cluster.elect("n1")
    cluster.lose = lambda packet: True
    read(cluster, "n2", 7)
    cluster.collect("n2")
    [request] = cluster.sent_of(ReadIndexRequest, "n2")
    cluster.deliver(Packet("n1", "n2", ReadIndexResponse(1, request.request - 1, 0)))
    cluster.collect("n2")
    return cluster.reads["n2"] == []


@scenario("vote-at-once-after-restart")
def a_voter_restarts_while_its_leader_has_a_lease(bugs: Bugs) -> bool:
    cluster = ManualCluster(bugs=bugs)
    leader = cluster.elect("n1")
    cluster.restart("n2")
    cluster.deliver(Packet("n3", "n2", RequestVote(2, 9, 2)))
    cluster.collect("n2")
    assert leader.lease_read(cluster.now) is not None
    return not any(vote.granted for vote in cluster.sent_of(VoteResponse, "n2", "n3"))
