"""Scenes in which nothing wrong is said, and nothing goes on."""

from __future__ import annotations

from raftstorm.node_image.raft import ChangeRefused, Role
from raftstorm.node_image.raft.messages import Heartbeat, RequestVote
from tests.node_image.bugs.scenes import Bugs, scene
from tests.node_image.raft.pump import Packet, Pump, T


@scene("equal-election-timeouts")
def nobody_leads(bugs: Bugs) -> bool:
    pump = Pump(5, bugs=bugs)
    return len({node.deadline() for node in pump.nodes.values()}) == 5


@scene("lead-without-quorum")
def a_leader_is_alone(bugs: Bugs) -> bool:
    pump = Pump(bugs=bugs)
    pump.elect("n1")
    pump.cut = {("n2", "n1"), ("n3", "n1")}
    pump.wait(6 * T)
    return pump.nodes["n1"].role is not Role.LEADER


@scene("removed-node-campaigns")
def a_node_is_removed_and_goes_on_running(bugs: Bugs) -> bool:
    pump = Pump(bugs=bugs)
    leader = pump.elect("n1")
    pump.reconfigure("n1", "12")
    pump.settle()
    assert pump.members("n3") == ("12", "", "")
    pump.wait(6 * T)
    return (leader.role, leader.term) == (Role.LEADER, 1)


@scene("never-send-snapshot")
def a_follower_lacks_what_its_leader_has_discarded(bugs: Bugs) -> bool:
    pump = Pump(bugs=bugs, trailing_entries=0)
    pump.elect("n1")
    pump.partition("12", "3")
    pump.propose("n1", b"x", b"y")
    pump.settle()
    pump.compact("n1")
    pump.propose("n1", b"z")
    pump.settle()
    pump.sent.clear()
    pump.heal()
    pump.wait(5 * T)
    assert len(pump.sent) < 500, "it does other things too"
    return pump.machines["n3"].commands == [b"x", b"y", b"z"]


@scene("never-give-up-transfer")
def a_leader_hands_over_to_a_node_that_is_away(bugs: Bugs) -> bool:
    pump = Pump(bugs=bugs)
    pump.elect("n1")
    pump.partition("12", "3")
    pump.transfer("n1", "n3")
    pump.wait(3 * T)
    try:
        pump.propose("n1", b"x")
    except ChangeRefused:
        return False
    return True


@scene("learners-ignore-candidates")
def a_node_was_promoted_and_does_not_know_it(bugs: Bugs) -> bool:
    pump = Pump(voters=2, bugs=bugs)
    pump.deliver(Packet("n1", "n3", RequestVote(2, 5, 1)))
    return pump.nodes["n3"].vote == "n1"


@scene("silent-in-a-newer-term")
def a_leader_does_not_know_of_a_newer_term(bugs: Bugs) -> bool:
    pump = Pump(bugs=bugs)
    leader = pump.elect("n1")
    pump.boot("n3", leader.term + 1)
    pump.deliver(Packet("n1", "n3", Heartbeat(leader.term, 0, 1)))
    pump.settle()
    return leader.role is not Role.LEADER
