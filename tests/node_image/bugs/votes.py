"""Scenarios for bugs in terms and voting."""

from __future__ import annotations

from raftstorm.node_image.raft import Role
from raftstorm.node_image.raft.messages import PreVoteResponse, RequestVote, VoteResponse
from tests.node_image.bugs.scenarios import Bugs, scenario
from tests.node_image.raft.manual_cluster import ManualCluster, Packet, T


def grants(cluster: ManualCluster, candidate: str, term: int, last_index: int = 0, last_term: int = 0) -> bool:
    """Returns True if n1 votes for the candidate, once any leader has timed out."""
    cluster.now += 2 * T
    cluster.sent.clear()
    cluster.deliver(Packet(candidate, "n1", RequestVote(term, last_index, last_term)))
    cluster.collect("n1")
    return any(response.granted for response in cluster.sent_of(VoteResponse, "n1", candidate))


@scenario("forget-vote")
def a_node_votes_restarts_and_is_asked_by_another_candidate(bugs: Bugs) -> bool:
    cluster = ManualCluster(bugs=bugs)
    assert grants(cluster, "n2", 1)
    cluster.restart("n1")
    return not grants(cluster, "n3", 1)


@scenario("forget-term")
def a_node_votes_restarts_and_is_asked_by_a_candidate_of_an_earlier_term(bugs: Bugs) -> bool:
    cluster = ManualCluster(bugs=bugs)
    assert grants(cluster, "n2", 5)
    cluster.restart("n1")
    return not grants(cluster, "n3", 4)


@scenario("vote-without-log-check")
def candidate_log_is_behind(bugs: Bugs) -> bool:
    cluster = ManualCluster(bugs=bugs)
    cluster.boot("n1", 1, 1, 1)
    return not grants(cluster, "n2", 2, last_index=1, last_term=1)


@scenario("vote-twice")
def two_candidates_of_one_term_ask(bugs: Bugs) -> bool:
    cluster = ManualCluster(bugs=bugs)
    assert grants(cluster, "n2", 1)
    return not grants(cluster, "n3", 1)


@scenario("count-old-votes")
def a_vote_for_the_first_election_comes_in_the_second(bugs: Bugs) -> bool:
    cluster = ManualCluster(bugs=bugs)
    cluster.lose = lambda packet: True
    for term in (1, 2):
        cluster.now += 2 * T
        cluster.nodes["n1"].tick(cluster.now)
        cluster.deliver(Packet("n2", "n1", PreVoteResponse(term, True)))
        cluster.collect("n1")
        assert (cluster.nodes["n1"].role, cluster.nodes["n1"].term) == (Role.CANDIDATE, term)
    cluster.deliver(Packet("n2", "n1", VoteResponse(1, True)))
    return cluster.nodes["n1"].role is not Role.LEADER


@scenario("short-majority")
def two_of_five_are_partitioned(bugs: Bugs) -> bool:
    cluster = ManualCluster(5, bugs=bugs)
    cluster.partition("12", "345")
    cluster.now += 2 * T
    cluster.nodes["n1"].tick(cluster.now)
    cluster.settle()
    return cluster.nodes["n1"].role is not Role.LEADER


@scenario("free-vote-on-step-down")
def a_leader_steps_down_and_is_asked_for_its_vote(bugs: Bugs) -> bool:
    cluster = ManualCluster(bugs=bugs)
    cluster.elect("n1")
    cluster.partition("23")
    cluster.wait(3 * T)
    assert cluster.nodes["n1"].role is not Role.LEADER
    return not grants(cluster, "n3", 1, last_index=9, last_term=1)
