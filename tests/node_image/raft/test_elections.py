"""Paper 5.1, 5.2 and 5.4.1; PreVote (dissertation 9.6) and CheckQuorum (6.2)."""

from __future__ import annotations

import pytest

from raftstorm.node_image.raft import HardState, NotLeader, Role
from raftstorm.node_image.raft.messages import (
    AppendEntries,
    Heartbeat,
    HeartbeatResponse,
    PreVoteResponse,
    RequestPreVote,
    RequestVote,
    VoteResponse,
)
from tests.node_image.raft.manual_cluster import ManualCluster, Packet, T


@pytest.mark.parametrize("size", [1, 2, 3, 4, 5, 7])
def test_a_cluster_elects_one_leader(size: int) -> None:
    cluster = ManualCluster(size)
    cluster.wait(10 * T)
    [leader] = cluster.leaders()
    assert {(node.term, node.leader) for node in cluster.nodes.values()} == {(cluster.nodes[leader].term, leader)}


def test_nodes_start_as_followers() -> None:
    """5.2"""
    node = ManualCluster().nodes["n1"]
    assert (node.role, node.term, node.leader, node.ready()) == (Role.FOLLOWER, 0, None, None)


def test_election_timeouts_are_random_in_t_to_2t() -> None:
    """5.2: timeouts must cover the whole range to avoid split votes."""
    timeouts = [ManualCluster(1, seed=seed).nodes["n1"].deadline() for seed in range(300)]
    assert T <= min(timeouts) < 1.05 * T
    assert 1.95 * T < max(timeouts) < 2 * T


def test_live_leader_is_not_challenged() -> None:
    """5.2: heartbeats keep followers from campaigning."""
    cluster = ManualCluster()
    cluster.elect("n1")
    cluster.sent.clear()
    cluster.wait(20 * T)
    assert cluster.leaders() == ["n1"]
    assert not cluster.sent_of(RequestPreVote)


@pytest.mark.parametrize(
    ("term", "vote", "candidate", "request_term", "granted"),
    [
        (1, None, "n2", 2, True),
        (2, None, "n2", 2, True),
        (2, "n2", "n2", 2, True),
        (2, "n3", "n2", 2, False),
        (3, None, "n2", 2, False),
        (2, "n3", "n2", 3, True),
    ],
)
def test_one_vote_per_term_first_come_first_served(
    term: int, vote: str | None, candidate: str, request_term: int, granted: bool
) -> None:
    """5.2; figure 2, RequestVote, receiver."""
    cluster = ManualCluster()
    cluster.disks["n1"].hard_state = HardState(term, vote)
    cluster.restart("n1")
    cluster.now = 2 * T
    cluster.deliver(Packet(candidate, "n1", RequestVote(request_term, 0, 0)))
    cluster.collect("n1")
    assert cluster.sent_of(VoteResponse) == [VoteResponse(max(term, request_term), granted)]
    assert cluster.disks["n1"].hard_state.vote == (candidate if granted else vote)


@pytest.mark.parametrize(
    ("own", "last_term", "last_index", "granted"),
    [
        ([1], 1, 1, True),
        ([1], 1, 2, True),
        ([1, 1], 1, 1, False),
        ([1, 1], 2, 1, True),
        ([2], 1, 9, False),
        ([], 0, 0, True),
    ],
)
@pytest.mark.parametrize("request_kind", [RequestVote, RequestPreVote])
def test_voter_rejects_an_outdated_log(
    own: list[int], last_term: int, last_index: int, granted: bool, request_kind: type
) -> None:
    """5.4.1: the later last term is more up to date; with equal terms, the longer log."""
    cluster = ManualCluster()
    cluster.boot("n1", 5, *own)
    cluster.now = 2 * T
    cluster.deliver(Packet("n2", "n1", request_kind(6, last_index, last_term)))
    cluster.collect("n1")
    [response] = cluster.sent_of(VoteResponse) + cluster.sent_of(PreVoteResponse)
    assert response.granted is granted


def test_vote_is_sent_only_when_durable() -> None:
    """Figure 2: persistent state is updated on stable storage before responding."""
    cluster = ManualCluster()
    cluster.now = 2 * T
    cluster.held = {"n1", "n2"}
    cluster.nodes["n1"].tick(cluster.now)
    cluster.settle()
    assert not cluster.sent_of(RequestVote), "a candidate's own vote comes before its requests"
    cluster.held = {"n2"}
    cluster.sync("n1")
    cluster.settle()
    assert cluster.sent_of(RequestVote)
    assert not cluster.sent_of(VoteResponse, sender="n2")
    cluster.sync("n2")
    assert cluster.sent_of(VoteResponse, sender="n2") == [VoteResponse(1, True)]


def test_heartbeat_response_waits_until_the_new_term_is_durable() -> None:
    """Figure 2. A response in an already durable term does not wait."""
    cluster = ManualCluster()
    cluster.held = {"n1"}
    cluster.deliver(Packet("n2", "n1", Heartbeat(5, 0, 1)))
    cluster.collect("n1")
    assert not cluster.sent
    cluster.sync("n1")
    assert cluster.sent_of(HeartbeatResponse) == [HeartbeatResponse(5, 1)]
    cluster.deliver(Packet("n2", "n1", Heartbeat(5, 0, 2)))
    cluster.collect("n1")
    assert cluster.sent_of(HeartbeatResponse) == [HeartbeatResponse(5, 1), HeartbeatResponse(5, 2)]


def test_restarted_node_does_not_vote_twice() -> None:
    """5.2, with a crash between two requests of one term."""
    cluster = ManualCluster()
    cluster.now = 2 * T
    cluster.deliver(Packet("n2", "n1", RequestVote(1, 0, 0)))
    cluster.collect("n1")
    cluster.crash("n1")
    cluster.restart("n1")
    cluster.now += 2 * T
    cluster.deliver(Packet("n3", "n1", RequestVote(1, 0, 0)))
    cluster.collect("n1")
    assert [response.granted for response in cluster.sent_of(VoteResponse)] == [True, False]


def test_a_split_vote_is_resolved_by_the_next_timeout() -> None:
    """5.2, with two nodes that campaign at the same moment."""
    cluster = ManualCluster(4)
    cluster.now = 2 * T
    for name in ("n1", "n2"):
        cluster.nodes[name].tick(cluster.now)
    cluster.settle()
    cluster.wait(8 * T)
    assert len(cluster.leaders()) == 1


@pytest.mark.parametrize("role", [Role.CANDIDATE, Role.LEADER])
def test_higher_term_forces_step_down(role: Role) -> None:
    """5.1"""
    cluster = ManualCluster()
    if role is Role.LEADER:
        cluster.elect("n1")
    else:
        cluster.lose = lambda packet: isinstance(packet.message, VoteResponse)
        cluster.now = 2 * T
        cluster.nodes["n1"].tick(cluster.now)
        cluster.settle()
    assert cluster.nodes["n1"].role is role
    cluster.deliver(Packet("n2", "n1", AppendEntries(9, 0, 0, 0, ())))
    assert (cluster.nodes["n1"].role, cluster.nodes["n1"].term, cluster.nodes["n1"].leader) == (Role.FOLLOWER, 9, "n2")


def test_candidate_yields_to_the_leader_of_its_term() -> None:
    """5.2"""
    cluster = ManualCluster()
    cluster.lose = lambda packet: isinstance(packet.message, VoteResponse)
    cluster.now = 2 * T
    cluster.nodes["n1"].tick(cluster.now)
    cluster.settle()
    cluster.deliver(Packet("n2", "n1", Heartbeat(1, 0, 1)))
    assert (cluster.nodes["n1"].role, cluster.nodes["n1"].leader) == (Role.FOLLOWER, "n2")


def test_stale_messages_are_rejected_with_the_current_term() -> None:
    """5.1"""
    cluster = ManualCluster()
    cluster.boot("n1", 5, 1)
    for message in (AppendEntries(4, 0, 0, 1, ()), Heartbeat(4, 1, 3), RequestVote(4, 9, 4)):
        cluster.deliver(Packet("n2", "n1", message))
    cluster.collect("n1")
    assert (cluster.nodes["n1"].leader, cluster.nodes["n1"].commit) == (None, 0)
    assert [packet.message for packet in cluster.sent] == [
        HeartbeatResponse(5, 0),
        HeartbeatResponse(5, 0),
        VoteResponse(5, False),
    ]


def test_only_a_leader_accepts_proposals() -> None:
    cluster = ManualCluster()
    with pytest.raises(NotLeader) as error:
        cluster.propose("n1", b"x")
    assert error.value.leader is None
    cluster.elect("n2")
    with pytest.raises(NotLeader) as error:
        cluster.propose("n1", b"x")
    assert error.value.leader == "n2"


def test_prevote_isolated_node_does_not_disrupt_the_cluster() -> None:
    """Dissertation 9.6: its term does not grow while it cannot win."""
    cluster = ManualCluster()
    cluster.elect("n1")
    cluster.partition("12")
    cluster.wait(20 * T)
    assert (cluster.nodes["n3"].role, cluster.nodes["n3"].term) == (Role.PRE_CANDIDATE, 1)
    cluster.heal()
    cluster.wait(4 * T)
    assert cluster.leaders() == ["n1"]
    assert {node.term for node in cluster.nodes.values()} == {1}


def test_prevote_does_not_change_the_voter() -> None:
    """Dissertation 9.6"""
    cluster = ManualCluster()
    cluster.now = 2 * T
    before = cluster.nodes["n1"].deadline()
    cluster.deliver(Packet("n2", "n1", RequestPreVote(7, 3, 3)))
    cluster.collect("n1")
    node = cluster.nodes["n1"]
    assert (node.term, node.vote, node.deadline()) == (0, None, before)
    assert cluster.sent_of(PreVoteResponse) == [PreVoteResponse(7, True)]


@pytest.mark.parametrize("request_kind", [RequestVote, RequestPreVote])
@pytest.mark.parametrize(("waited", "responded"), [(0.0, 0), (0.99 * T, 0), (1.01 * T, 1)])
def test_a_follower_of_a_live_leader_ignores_vote_requests(request_kind: type, waited: float, responded: int) -> None:
    """Dissertation 4.2.3: within the minimum election timeout of hearing from a leader."""
    cluster = ManualCluster()
    cluster.elect("n1")
    cluster.now += waited
    cluster.sent.clear()
    cluster.deliver(Packet("n3", "n2", request_kind(9, 9, 9)))
    cluster.collect("n2")
    assert len(cluster.sent_of(VoteResponse) + cluster.sent_of(PreVoteResponse)) == responded


def test_a_leader_ignores_vote_requests() -> None:
    """Dissertation 4.2.3. It steps down only through CheckQuorum or on evidence of a higher term."""
    cluster = ManualCluster()
    cluster.elect("n1")
    cluster.now += 5 * T
    cluster.deliver(Packet("n3", "n1", RequestVote(9, 9, 9)))
    assert (cluster.nodes["n1"].role, cluster.nodes["n1"].term) == (Role.LEADER, 1)


@pytest.mark.parametrize(("waited", "responded"), [(0.99 * T, 0), (1.01 * T, 1)])
def test_restarted_node_withholds_votes_for_an_election_timeout(waited: float, responded: int) -> None:
    """Dissertation 6.4.1: a lease confirmed before the crash is still binding."""
    cluster = ManualCluster()
    cluster.elect("n1")
    cluster.crash("n2")
    cluster.restart("n2")
    cluster.now += waited
    cluster.sent.clear()
    cluster.deliver(Packet("n3", "n2", RequestVote(9, 9, 9)))
    cluster.collect("n2")
    assert len(cluster.sent_of(VoteResponse)) == responded


def test_checkquorum_a_leader_without_a_quorum_steps_down_within_t_to_2t() -> None:
    """Dissertation 6.2"""
    cluster = ManualCluster(5)
    cluster.elect("n1")
    cluster.wait(4.5 * T)
    cluster.partition("12", "345")
    cluster.wait(0.4 * T)
    assert cluster.nodes["n1"].role is Role.LEADER
    cluster.wait(1.7 * T)
    assert cluster.nodes["n1"].role is not Role.LEADER
    assert cluster.nodes["n1"].leader is None


def test_checkquorum_a_leader_with_a_bare_quorum_stays() -> None:
    """Dissertation 6.2"""
    cluster = ManualCluster(5)
    cluster.elect("n1")
    cluster.partition("123", "45")
    cluster.wait(10 * T)
    assert cluster.leaders() == ["n1"]
    assert cluster.nodes["n1"].term == 1


def test_node_with_a_higher_term_rejoins() -> None:
    """It can neither follow the older leader nor win votes, so its responses must make that leader step down."""
    cluster = ManualCluster()
    cluster.elect("n1")
    cluster.disks["n3"].hard_state = HardState(7)
    cluster.restart("n3")
    cluster.wait(6 * T)
    [leader] = cluster.leaders()
    assert {node.leader for node in cluster.nodes.values()} == {leader}
    assert cluster.nodes[leader].term >= 7


def test_leader_ignores_a_second_leader_of_its_term() -> None:
    """This happens only if a voter lost its vote. A leader's log must never be truncated."""
    cluster = ManualCluster()
    cluster.elect("n1")
    cluster.deliver(Packet("n2", "n1", AppendEntries(1, 0, 0, 0, ())))
    assert cluster.nodes["n1"].role is Role.LEADER


def test_sole_voter_leads_only_once_its_vote_is_durable() -> None:
    """Figure 2. If it replicated to a learner and then lost its vote in a crash, it would lead the same term twice."""
    cluster = ManualCluster(1)
    cluster.held.add("n1")
    cluster.now += 2 * T
    cluster.nodes["n1"].tick(cluster.now)
    cluster.settle()
    assert (cluster.nodes["n1"].role, cluster.nodes["n1"].last_index) == (Role.CANDIDATE, 0)
    cluster.crash("n1")
    cluster.restart("n1")
    assert cluster.nodes["n1"].term == 0
    cluster.now += 2 * T
    cluster.nodes["n1"].tick(cluster.now)
    cluster.settle()
    cluster.sync("n1")
    cluster.settle()
    assert (cluster.nodes["n1"].role, cluster.nodes["n1"].term) == (Role.LEADER, 1)
