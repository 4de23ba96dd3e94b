"""Log compaction (paper 7) and chunked InstallSnapshot (figure 13)."""

from __future__ import annotations

import pytest

from raftstorm.node_image.raft import Configuration, Snapshot
from raftstorm.node_image.raft.messages import AppendAccepted, InstallSnapshot, InstallSnapshotResponse
from tests.node_image.raft.manual_cluster import ManualCluster, Packet, T

COMMANDS = [b"command-%02d" % number for number in range(20)]


def with_lagging_follower(**config: int) -> ManualCluster:
    """Returns a cluster whose leader n1 has compacted the entries that n3 needs."""
    cluster = ManualCluster(3, trailing_entries=0, **config)
    cluster.elect("n1")
    cluster.partition("12")
    cluster.propose("n1", *COMMANDS)
    cluster.settle()
    cluster.compact("n1")
    cluster.sent.clear()
    cluster.heal()
    return cluster


def test_compaction_discards_entries_but_keeps_the_last_term() -> None:
    cluster = with_lagging_follower()
    node = cluster.nodes["n1"]
    assert (node.first_index, node.last_index, node.term_at(21), node.term_at(20)) == (22, 21, 1, None)


def test_compaction_keeps_a_tail_for_followers_slightly_behind() -> None:
    cluster = ManualCluster(3, trailing_entries=5)
    cluster.elect("n1")
    cluster.propose("n1", *COMMANDS)
    cluster.settle()
    cluster.partition("12")
    cluster.propose("n1", b"late")
    cluster.settle()
    cluster.compact("n1")
    assert cluster.nodes["n1"].first_index == 18
    cluster.heal()
    cluster.wait(T)
    assert cluster.machines["n3"].commands == [*COMMANDS, b"late"]
    assert not cluster.sent_of(InstallSnapshot)


def test_unapplied_entries_cannot_be_compacted() -> None:
    cluster = ManualCluster()
    with pytest.raises(ValueError, match="past the applied index"):
        cluster.nodes["n1"].compact(Snapshot(1, 1, cluster.configuration, b""))


def test_a_follower_far_behind_gets_the_snapshot_and_then_entries() -> None:
    cluster = with_lagging_follower()
    cluster.wait(T)
    cluster.propose("n1", b"after")
    cluster.settle()
    assert cluster.machines["n3"].commands == [*COMMANDS, b"after"]
    assert cluster.disks["n3"].snapshot == cluster.disks["n1"].snapshot
    assert [entry.data for entry in cluster.disks["n3"].entries] == [b"after"]
    assert len(cluster.sent_of(InstallSnapshot)) == 1


def test_large_snapshot_is_sent_in_acknowledged_chunks() -> None:
    """Figure 13: offset, data, done."""
    cluster = with_lagging_follower(snapshot_chunk_bytes=64)
    cluster.wait(T)
    chunks = cluster.sent_of(InstallSnapshot)
    assert [(chunk.offset, len(chunk.data), chunk.done) for chunk in chunks] == [
        (0, 64, False),
        (64, 64, False),
        (128, 64, False),
        (192, 27, True),
    ]
    assert [response.offset for response in cluster.sent_of(InstallSnapshotResponse)] == [64, 128, 192]
    assert cluster.machines["n3"].commands == COMMANDS


@pytest.mark.parametrize("lost", [InstallSnapshot, InstallSnapshotResponse, AppendAccepted])
@pytest.mark.parametrize("which", [1, 2, 4])
def test_lost_chunk_or_response_is_retransmitted(lost: type, which: int) -> None:
    cluster = with_lagging_follower(snapshot_chunk_bytes=64)
    count = 0

    def lose(packet: Packet) -> bool:
        nonlocal count
        count += isinstance(packet.message, lost)
        return isinstance(packet.message, lost) and count == which

    cluster.lose = lose
    cluster.wait(2 * T)
    assert cluster.machines["n3"].commands == COMMANDS
    assert cluster.nodes["n1"]._leadership is not None
    assert cluster.nodes["n1"]._leadership.replication.progress["n3"].match == 21


def test_receiver_restarts_the_transfer_after_a_crash() -> None:
    cluster = with_lagging_follower(snapshot_chunk_bytes=64)
    cluster.lose = lambda packet: isinstance(packet.message, InstallSnapshot) and packet.message.offset == 128
    cluster.wait(T)
    cluster.restart("n3")
    cluster.lose = lambda packet: False
    cluster.wait(2 * T)
    assert cluster.machines["n3"].commands == COMMANDS
    assert [chunk.offset for chunk in cluster.sent_of(InstallSnapshot)].count(0) == 2


def test_duplicated_chunks_change_nothing() -> None:
    cluster = with_lagging_follower(snapshot_chunk_bytes=64)
    cluster.wait(T)
    chunks = [packet for packet in cluster.sent if isinstance(packet.message, InstallSnapshot)]
    cluster.crash("n3")
    cluster.disks["n3"].__init__()  # type: ignore[misc]
    cluster.restart("n3")
    for packet in (chunks[1], chunks[0], chunks[0], chunks[1], chunks[0], chunks[2], chunks[1], chunks[3], chunks[3]):
        cluster.deliver(packet)
        cluster.collect("n3")
    assert cluster.machines["n3"].commands == COMMANDS


def test_chunks_of_different_leaders_are_not_mixed() -> None:
    """The same index, but its bytes may differ."""
    cluster = ManualCluster()
    configuration = Configuration(frozenset(cluster.names))
    for sender, term, offset, data, done in (
        ("n2", 1, 0, b"old-", False),
        ("n3", 2, 4, b"tail", True),
        ("n3", 2, 0, b"new-", False),
        ("n2", 1, 4, b"tail", True),
        ("n3", 2, 4, b"TAIL", True),
    ):
        cluster.deliver(Packet(sender, "n1", InstallSnapshot(term, 5, 1, configuration, offset, data, done)))
        cluster.collect("n1")
    assert cluster.disks["n1"].snapshot == Snapshot(5, 1, configuration, b"new-TAIL")


def test_a_snapshot_is_acknowledged_only_when_it_is_durable() -> None:
    cluster = with_lagging_follower()
    cluster.held = {"n3"}
    cluster.wait(0.5 * T)
    assert cluster.machines["n3"].commands == COMMANDS
    assert not cluster.sent_of(AppendAccepted, sender="n3")
    cluster.crash("n3")
    cluster.held = set()
    cluster.restart("n3")
    assert cluster.machines["n3"].commands == []
    cluster.wait(2 * T)
    assert cluster.machines["n3"].commands == COMMANDS


def test_snapshot_of_existing_entries_only_commits() -> None:
    """Figure 13, step 6: the entries that follow it are kept."""
    cluster = ManualCluster()
    cluster.boot("n1", 1, 1, 1, 1, 1)
    cluster.deliver(Packet("n2", "n1", InstallSnapshot(1, 2, 1, cluster.configuration, 0, b"state", True)))
    cluster.collect("n1")
    assert (cluster.nodes["n1"].commit, cluster.terms("n1")) == (2, [1, 1, 1, 1])
    assert cluster.disks["n1"].snapshot is None
    assert cluster.machines["n1"].commands == [b"1-1", b"2-1"]


def test_snapshot_replaces_a_conflicting_log() -> None:
    """Figure 13, step 7."""
    cluster = ManualCluster()
    cluster.boot("n1", 1, 1, 1, 1, 1)
    cluster.deliver(Packet("n2", "n1", InstallSnapshot(3, 3, 2, cluster.configuration, 0, b"state", True)))
    cluster.collect("n1")
    node = cluster.nodes["n1"]
    assert (node.first_index, node.last_index, node.commit, node.applied_index) == (4, 3, 3, 3)
    assert (cluster.disks["n1"].entries, cluster.machines["n1"].commands) == ([], [b"state"])


def test_a_snapshot_older_than_the_commit_index_is_only_acknowledged() -> None:
    cluster = ManualCluster()
    cluster.elect("n1")
    cluster.sent.clear()
    cluster.deliver(Packet("n1", "n2", InstallSnapshot(1, 1, 1, cluster.configuration, 0, b"old", True)))
    cluster.collect("n2")
    assert cluster.sent_of(AppendAccepted) == [AppendAccepted(1, 1)]
    assert cluster.disks["n2"].snapshot is None


def test_node_restarts_from_its_snapshot_and_later_entries() -> None:
    cluster = with_lagging_follower()
    cluster.propose("n1", b"after")
    cluster.settle()
    cluster.restart("n1")
    node = cluster.nodes["n1"]
    assert (node.first_index, node.last_index, node.commit, node.applied_index) == (22, 22, 21, 21)
    cluster.wait(8 * T)
    assert {tuple(machine.commands) for machine in cluster.machines.values()} == {(*COMMANDS, b"after")}


def test_election_compares_a_fully_compacted_log() -> None:
    """5.4.1 with nothing but a snapshot's index and term to compare."""
    cluster = with_lagging_follower()
    cluster.partition("13")
    cluster.now += 2 * T
    cluster.nodes["n3"].tick(cluster.now)
    cluster.settle()
    cluster.elect("n1")
    assert cluster.nodes["n3"].leader == "n1"


def test_compaction_during_a_transfer_sends_another_snapshot() -> None:
    cluster = with_lagging_follower(snapshot_chunk_bytes=64)
    cluster.lose = lambda packet: isinstance(packet.message, InstallSnapshot) and packet.message.done
    cluster.wait(T)
    cluster.propose("n1", b"meanwhile")
    cluster.settle()
    cluster.compact("n1")
    cluster.lose = lambda packet: False
    cluster.wait(2 * T)
    assert cluster.machines["n3"].commands == [*COMMANDS, b"meanwhile"]
    assert {chunk.index for chunk in cluster.sent_of(InstallSnapshot)} == {21, 22}
