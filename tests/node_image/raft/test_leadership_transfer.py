"""Leadership transfer (dissertation 3.10) and its effect on leases (6.4.1)."""

from __future__ import annotations

import pytest

from raftstorm.node_image.raft import ChangeRefused, Notice, NotLeader, Role
from raftstorm.node_image.raft.messages import AppendEntries, RequestPreVote, RequestVote, TimeoutNow, VoteResponse
from tests.node_image.raft.manual_cluster import ManualCluster, Packet, T


def with_leader() -> ManualCluster:
    cluster = ManualCluster()
    cluster.elect("n1")
    cluster.wait(0.5 * T)
    cluster.sent.clear()
    return cluster


def test_the_target_is_elected_at_once() -> None:
    """3.10, step 3: there is no pre-vote, and voters do not withhold their votes despite a live leader (4.2.3)."""
    cluster = with_leader()
    cluster.transfer("n1", "n3")
    cluster.settle()
    assert (cluster.leaders(), cluster.nodes["n3"].term) == (["n3"], 2)
    assert {node.leader for node in cluster.nodes.values()} == {"n3"}
    assert not cluster.sent_of(RequestPreVote)
    assert {request.transfer for request in cluster.sent_of(RequestVote)} == {True}


def transferring_to_lagging_node() -> ManualCluster:
    """Returns a cluster in which n1 is transferring to n3, which is unreachable and lacks an entry."""
    cluster = with_leader()
    cluster.partition("12", "3")
    cluster.propose("n1", b"x")
    cluster.settle()
    cluster.transfer("n1", "n3")
    cluster.settle()
    return cluster


def test_timeout_now_waits_until_the_target_has_caught_up() -> None:
    """3.10, step 2: otherwise it could not be elected."""
    cluster = transferring_to_lagging_node()
    assert not cluster.sent_of(TimeoutNow)
    cluster.heal()
    cluster.wait(0.5 * T)
    assert cluster.leaders() == ["n3"]
    assert cluster.machines["n3"].commands == [b"x"]


def test_proposals_are_rejected_during_a_transfer() -> None:
    """3.10, step 1. A second transfer and membership changes are rejected too."""
    cluster = with_leader()
    cluster.partition("12", "3")
    cluster.transfer("n1", "n3")
    for attempt in (
        lambda: cluster.propose("n1", b"x"),
        lambda: cluster.transfer("n1", "n2"),
        lambda: cluster.reconfigure("n1", "12"),
    ):
        with pytest.raises(ChangeRefused, match="transferring"):
            attempt()


def test_transfer_is_abandoned_after_an_election_timeout() -> None:
    """3.10: "if leadership transfer does not complete after about an election timeout, the prior leader aborts"."""
    cluster = with_leader()
    cluster.partition("12", "3")
    cluster.transfer("n1", "n3")
    cluster.wait(0.9 * T)
    assert cluster.notices["n1"] == []
    cluster.wait(0.2 * T)
    assert cluster.notices["n1"] == [Notice.TRANSFER_ABANDONED]
    cluster.propose("n1", b"x")
    cluster.settle()
    assert cluster.machines["n2"].commands == [b"x"]


def test_lost_timeout_now_is_retransmitted() -> None:
    cluster = with_leader()
    cluster.lose = lambda packet: isinstance(packet.message, TimeoutNow)
    cluster.transfer("n1", "n2")
    cluster.settle()
    cluster.lose = lambda packet: False
    cluster.wait(0.5 * T)
    assert cluster.leaders() == ["n2"]


def test_timeout_now_ends_leases_for_the_rest_of_the_term() -> None:
    """6.4.1: the message may arrive at any later time, and voters do not withhold the votes that it triggers."""
    cluster = with_leader()
    assert cluster.nodes["n1"].lease_read(cluster.now) is not None
    late: list[Packet] = []
    cluster.lose = lambda packet: isinstance(packet.message, TimeoutNow) and not late.append(packet)  # type: ignore[func-returns-value]
    cluster.transfer("n1", "n2")
    cluster.settle()
    assert cluster.nodes["n1"].lease_read(cluster.now) is None
    cluster.wait(3 * T)
    assert cluster.notices["n1"] == [Notice.TRANSFER_ABANDONED]
    assert cluster.nodes["n1"].lease_read(cluster.now) is None
    cluster.nodes["n1"].read_index(1, cluster.now)
    cluster.settle()
    assert cluster.reads["n1"][-1] == (1, cluster.nodes["n1"].commit)
    cluster.partition("1", "23")
    cluster.deliver(late[0])
    cluster.settle()
    assert cluster.nodes["n2"].role is Role.LEADER
    assert cluster.nodes["n1"].lease_read(cluster.now) is None, "n2 may have committed more"


def test_lease_is_kept_until_timeout_now_is_sent() -> None:
    cluster = transferring_to_lagging_node()
    assert cluster.nodes["n1"].lease_read(cluster.now) is not None


def test_transfer_flag_does_not_apply_to_pre_votes_or_old_terms() -> None:
    """4.2.3: the exception is for the candidate that the leader has chosen."""
    cluster = with_leader()
    cluster.deliver(Packet("n3", "n2", RequestVote(2, 9, 9)))
    cluster.deliver(Packet("n3", "n2", RequestPreVote(2, 9, 9)))
    cluster.collect("n2")
    assert not cluster.sent
    cluster.deliver(Packet("n3", "n2", RequestVote(0, 9, 9, True)))
    cluster.collect("n2")
    assert cluster.sent_of(VoteResponse) == [VoteResponse(1, False)]


def test_target_still_needs_an_up_to_date_log() -> None:
    """5.4.1"""
    cluster = with_leader()
    cluster.deliver(Packet("n3", "n2", RequestVote(2, 0, 0, True)))
    cluster.collect("n2")
    assert cluster.sent_of(VoteResponse) == [VoteResponse(2, False)]


def test_stale_timeout_now_is_ignored() -> None:
    cluster = with_leader()
    cluster.transfer("n1", "n2")
    cluster.settle()
    cluster.deliver(Packet("n1", "n3", TimeoutNow(1)))
    cluster.settle()
    assert (cluster.leaders(), cluster.nodes["n3"].term) == (["n2"], 2)


def test_target_must_be_another_voter() -> None:
    cluster = ManualCluster(4, voters=3)
    cluster.elect("n1")
    for to in ("n1", "n4", "n9"):
        with pytest.raises(ValueError, match="not another voter"):
            cluster.transfer("n1", to)
    with pytest.raises(NotLeader):
        cluster.transfer("n2", "n3")


def test_membership_change_resumes_under_the_next_leader() -> None:
    cluster = ManualCluster(4, voters=3)
    cluster.elect("n1")
    cluster.reconfigure("n1", "123", "4")
    cluster.settle()
    cluster.lose = lambda packet: isinstance(packet.message, AppendEntries) and packet.to != "n2"
    cluster.reconfigure("n1", "124")
    cluster.settle()
    cluster.transfer("n1", "n2")
    cluster.settle()
    cluster.lose = lambda packet: False
    cluster.wait(T)
    assert cluster.leaders() == ["n2"]
    assert cluster.members("n2") == ("124", "", "")
