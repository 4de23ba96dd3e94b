"""Scenarios for membership bugs."""

from __future__ import annotations

from raftstorm.node_image.raft import ChangeRefused
from raftstorm.node_image.raft.messages import AppendEntries, InstallSnapshot
from tests.node_image.bugs.scenarios import Bugs, scenario
from tests.node_image.raft.manual_cluster import ManualCluster, Packet, entries
from tests.node_image.raft.test_membership import configuration_entry


@scenario("two-changes-at-once")
def second_change_is_requested(bugs: Bugs) -> bool:
    cluster = ManualCluster(5, bugs=bugs)
    cluster.elect("n1")
    cluster.partition("123", "45")
    cluster.held = set(cluster.names)
    cluster.reconfigure("n1", "123")
    try:
        cluster.reconfigure("n1", "145")
    except ChangeRefused:
        return True
    return False


@scenario("configuration-when-committed")
def a_followers_log_has_a_configuration(bugs: Bugs) -> bool:
    cluster = ManualCluster(bugs=bugs)
    joint = configuration_entry(1, 1, "12", "123")
    cluster.deliver(Packet("n1", "n2", AppendEntries(1, 0, 0, 0, (joint,))))
    early = cluster.members("n2")
    cluster.deliver(Packet("n1", "n2", AppendEntries(1, 1, 1, 1, ())))
    assert cluster.members("n2") == ("12", "123", "")
    return early == ("12", "123", "")


@scenario("count-removed")
def leader_reaches_only_removed_nodes(bugs: Bugs) -> bool:
    cluster = ManualCluster(5, bugs=bugs)
    cluster.elect("n1")
    cluster.reconfigure("n1", "123")
    cluster.settle()
    return commits_nothing(cluster)


@scenario("count-learners")
def leader_reaches_only_learners(bugs: Bugs) -> bool:
    cluster = ManualCluster(5, voters=3, bugs=bugs)
    cluster.elect("n1")
    cluster.reconfigure("n1", "123", "45")
    cluster.settle()
    return commits_nothing(cluster)


def commits_nothing(cluster: ManualCluster) -> bool:
    """Returns True if n1 cannot commit while it reaches only n4 and n5."""
    before = cluster.nodes["n1"].commit
    cluster.partition("145", "23")
    cluster.propose("n1", b"x")
    cluster.settle()
    return cluster.nodes["n1"].commit == before


@scenario("leave-joint-early")
def leader_reaches_only_new_voters(bugs: Bugs) -> bool:
    cluster = ManualCluster(5, voters=3, bugs=bugs)
    cluster.elect("n1")
    cluster.reconfigure("n1", "123", "45")
    cluster.settle()
    cluster.partition("145", "23")
    cluster.reconfigure("n1", "145")
    cluster.settle()
    return cluster.members("n1") == ("145", "123", "")


@scenario("restart-with-old-members")
def a_node_restarts_with_a_configuration_in_its_log(bugs: Bugs) -> bool:
    cluster = ManualCluster(bugs=bugs)
    cluster.deliver(Packet("n1", "n2", AppendEntries(1, 0, 0, 0, (configuration_entry(1, 1, "12", "123"),))))
    cluster.collect("n2")
    cluster.restart("n2")
    return cluster.members("n2") == ("12", "123", "")


@scenario("snapshot-with-newest-members")
def configuration_is_past_the_applied_index(bugs: Bugs) -> bool:
    cluster = ManualCluster(bugs=bugs)
    later = configuration_entry(1, 2, "12", "123")
    cluster.deliver(Packet("n1", "n2", AppendEntries(1, 0, 0, 1, (*entries(1, 1), later))))
    cluster.collect("n2")
    return cluster.compact("n2").configuration == cluster.configuration


@scenario("keep-members-through-snapshot")
def snapshot_replaces_an_uncommitted_configuration(bugs: Bugs) -> bool:
    cluster = ManualCluster(bugs=bugs)
    stale = (*entries(1, 1, 1), configuration_entry(1, 3, "12", "123"))
    cluster.deliver(Packet("n1", "n2", AppendEntries(1, 0, 0, 0, stale)))
    cluster.collect("n2")
    cluster.deliver(Packet("n3", "n2", InstallSnapshot(2, 2, 2, cluster.configuration, 0, b"", True)))
    cluster.collect("n2")
    return cluster.members("n2") == ("123", "", "")
