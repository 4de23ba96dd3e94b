"""Scenarios for bugs in commitment and in responses to clients."""

from __future__ import annotations

from raftstorm.node_image.raft import Entry, EntryKind, Role
from raftstorm.node_image.raft.messages import AppendAccepted, AppendEntries
from tests.node_image.bugs.scenarios import Bugs, scenario
from tests.node_image.raft.manual_cluster import ManualCluster, Packet, T
from tests.node_image.replica.test_replica import WRITE, ReplicaHost, leading


def create_host(bugs: Bugs) -> ReplicaHost:
    """Returns a leader's replica with the given bugs."""
    [bug] = bugs or [None]
    return leading(bug)


@scenario("commit-old-terms")
def a_majority_has_an_entry_of_an_earlier_term(bugs: Bugs) -> bool:
    """Figure 8, (c): nothing keeps a later leader from overwriting it."""
    cluster = ManualCluster(bugs=bugs)
    cluster.boot("n1", 2, 1, 2)
    for name in ("n2", "n3"):
        cluster.boot(name, 2, 1)
    cluster.lose = lambda packet: isinstance(packet.message, AppendEntries)
    leader = cluster.elect("n1")
    cluster.deliver(Packet("n2", "n1", AppendAccepted(leader.term, 2)))
    cluster.collect("n1")
    return leader.commit == 0


@scenario("answer-on-append")
def a_write_is_not_committed_yet(bugs: Bugs) -> bool:
    leader = create_host(bugs)
    leader.send(**WRITE)
    early = leader.responses()
    leader.commit()
    assert early + leader.responses() == [{"id": 7, "ok": True, "index": 1}]
    return not early


@scenario("answer-overwritten")
def another_leaders_write_is_applied_at_the_index(bugs: Bugs) -> bool:
    leader, other = create_host(bugs), create_host(frozenset())
    leader.send(**WRITE)
    other.send(**{**WRITE, "session": "t"})
    leader.replica.commit([Entry(3, 1, EntryKind.COMMAND, other.raft.log[0].data)], leader.now)
    [response] = leader.responses()
    return response["ok"] is False


@scenario("commit-past-match")
def heartbeat_overtakes_entries(bugs: Bugs) -> bool:
    cluster = ManualCluster(bugs=bugs)
    for name, terms in {"n1": (1, 1, 1), "n2": (1, 2, 2), "n3": (1, 1, 1)}.items():
        cluster.boot(name, 2, *terms)
    cluster.lose = lambda packet: packet.to == "n2" and isinstance(packet.message, AppendEntries)
    leader = cluster.elect("n1")
    cluster.wait(T / 2)
    assert leader.commit == 4
    return cluster.machines["n2"].index == 0


@scenario("apply-before-commit")
def isolated_leaderappends_an_entry(bugs: Bugs) -> bool:
    cluster = ManualCluster(bugs=bugs)
    cluster.elect("n1")
    cluster.partition("1", "23")
    cluster.propose("n1", b"lost")
    cluster.settle()
    applied = list(cluster.machines["n1"].commands)
    cluster.elect("n2")
    cluster.propose("n2", b"kept")
    cluster.settle()
    cluster.heal()
    cluster.wait(2 * T)
    assert cluster.machines["n3"].commands == [b"kept"]
    return applied == []


@scenario("deny-what-may-come")
def a_leaderis_deposed_before_a_write_is_committed(bugs: Bugs) -> bool:
    leader = create_host(bugs)
    leader.send(**WRITE)
    leader.raft.role, leader.raft.leader = Role.FOLLOWER, "n2"
    leader.replica.leadership_changed()
    return leader.responses() == []
