"""Scenes about reads."""

from __future__ import annotations

from raftstorm.node_image.raft.messages import (
    AppendAccepted,
    ReadIndexRequest,
    ReadIndexResponse,
    RequestVote,
    TimeoutNow,
    VoteResponse,
)
from tests.node_image.bugs.scenes import Bugs, scene
from tests.node_image.raft.pump import Packet, Pump, T
from tests.node_image.raft.test_reads import deposed, read
from tests.node_image.replica.test_replica import READ, Bench, following


def bench(bugs: Bugs) -> Bench:
    """Of a follower."""
    [bug] = bugs or [None]
    return following(bug=bug)


@scene("read-without-confirming")
def a_deposed_leader_is_read_from(bugs: Bugs) -> bool:
    pump = deposed(bugs=bugs)
    read(pump, "n1", 7)
    pump.settle()
    return pump.reads["n1"] == []


@scene("read-before-own-commit")
def a_new_leaders_first_entry_is_not_committed_yet(bugs: Bugs) -> bool:
    pump = Pump(bugs=bugs)
    pump.elect("n1")
    pump.propose("n1", b"x")
    pump.settle()
    pump.lose = lambda packet: isinstance(packet.message, AppendAccepted)
    pump.elect("n2")
    read(pump, "n2", 7)
    pump.settle()
    pump.wait(T / 4)
    return pump.reads["n2"] == []


@scene("lease-ignores-drift")
def a_lease_is_almost_as_old_as_an_election_timeout(bugs: Bugs) -> bool:
    pump = Pump(bugs=bugs)
    pump.elect("n1")
    return pump.nodes["n1"].lease_read(pump.now + 0.95 * T) is None


@scene("wall-clock-lease")
def a_deposed_leaders_wall_clock_is_set_back(bugs: Bugs) -> bool:
    pump = deposed(bugs=bugs)
    return pump.nodes["n1"].lease_read(pump.now, pump.now - 60.0) is None


@scene("lease-kept-through-transfer")
def a_leader_hands_over_and_hears_of_nothing(bugs: Bugs) -> bool:
    pump = Pump(bugs=bugs)
    leader = pump.elect("n1")
    pump.wait(T / 2)
    pump.lose = lambda packet: "n1" in (packet.sender, packet.to) and not isinstance(packet.message, TimeoutNow)
    pump.transfer("n1", "n3")
    pump.settle()
    assert pump.leaders() == ["n1", "n3"]
    return leader.lease_read(pump.now) is None


@scene("ignore-client-index")
def a_client_knows_an_index_that_the_node_has_not_applied(bugs: Bugs) -> bool:
    asked = bench(bugs)
    asked.ask(**READ, mode="sequential", min_index=5)
    return asked.answers() == []


@scene("report-unapplied-index")
def a_followers_log_is_longer_than_what_it_has_applied(bugs: Bugs) -> bool:
    asked = bench(bugs)
    asked.raft.last_index = 3
    asked.ask(**READ, mode="stale")
    [answer] = asked.answers()
    return bool(answer["index"] == asked.replica.applied)


@scene("take-any-read-answer")
def a_late_answer_comes_while_a_newer_read_waits(bugs: Bugs) -> bool:
    pump = Pump(bugs=bugs)
    pump.elect("n1")
    pump.lose = lambda packet: True
    read(pump, "n2", 7)
    pump.collect("n2")
    [asked] = pump.sent_of(ReadIndexRequest, "n2")
    pump.deliver(Packet("n1", "n2", ReadIndexResponse(1, asked.request - 1, 0)))
    pump.collect("n2")
    return pump.reads["n2"] == []


@scene("vote-at-once-after-restart")
def a_voter_restarts_while_its_leader_has_a_lease(bugs: Bugs) -> bool:
    pump = Pump(bugs=bugs)
    leader = pump.elect("n1")
    pump.restart("n2")
    pump.deliver(Packet("n3", "n2", RequestVote(2, 9, 2)))
    pump.collect("n2")
    assert leader.lease_read(pump.now) is not None
    return not any(vote.granted for vote in pump.sent_of(VoteResponse, "n2", "n3"))
