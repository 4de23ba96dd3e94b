"""Flow control and memory bounds with unresponsive followers (dissertation 10.2.1 and 11.3)."""

from __future__ import annotations

import pytest

from raftstorm.node_image.raft.messages import AppendEntries, InstallSnapshot
from raftstorm.node_image.raft.progress import Flow, Progress
from tests.node_image.raft.manual_cluster import ManualCluster, T


def progress_of(cluster: ManualCluster, follower: str, leader: str = "n1") -> Progress:
    leadership = cluster.nodes[leader]._leadership
    assert leadership is not None
    return leadership.replication.progress[follower]


def test_inflight_bytes_are_bounded() -> None:
    """Only the last message may exceed the limit."""
    cluster = ManualCluster(3, max_inflight_bytes=25, max_entries_per_message=1)
    cluster.elect("n1")
    cluster.sent.clear()
    cluster.propose("n1", *[b"0123456789"] * 20)
    cluster.collect("n1")
    assert len(cluster.sent_of(AppendEntries, to="n2")) == 3
    assert progress_of(cluster, "n2").inflight_bytes == 30
    cluster.settle()
    assert progress_of(cluster, "n2").inflight_bytes == 0
    assert cluster.machines["n2"].commands == [b"0123456789"] * 20


def test_lost_messages_leave_the_inflight_window() -> None:
    cluster = ManualCluster(3, max_inflight_bytes=25, max_entries_per_message=1)
    cluster.elect("n1")
    cluster.lose = lambda packet: isinstance(packet.message, AppendEntries) and packet.to == "n2"
    cluster.propose("n1", *[b"0123456789"] * 20)
    cluster.settle()
    cluster.lose = lambda packet: False
    cluster.wait(2 * T)
    assert cluster.machines["n2"].commands == [b"0123456789"] * 20
    assert progress_of(cluster, "n2").inflight_bytes == 0


@pytest.mark.parametrize("limit", [{"trailing_entries": 10}, {"trailing_bytes": 100}])
def test_compaction_bounds_the_log_despite_a_dead_follower(limit: dict[str, int]) -> None:
    cluster = ManualCluster(3, **limit)
    cluster.elect("n1")
    cluster.partition("12", "3")
    for _ in range(50):
        cluster.propose("n1", *[b"0123456789"] * 20)
        cluster.settle()
        cluster.compact("n1")
        cluster.compact("n2")
        for name in ("n1", "n2"):
            node = cluster.nodes[name]
            assert node.last_index - node.first_index + 1 <= 10
    assert len(progress_of(cluster, "n3").inflight) <= 64, "indexes, not entries"


def test_unreachable_follower_is_probed_not_flooded() -> None:
    """The leader sends one probe per heartbeat response, and none without one."""
    cluster = ManualCluster(3)
    cluster.elect("n1")
    cluster.crash("n3")
    cluster.propose("n1", b"x")
    cluster.settle()
    cluster.sent.clear()
    for _ in range(20):
        cluster.propose("n1", b"x")
        cluster.wait(T)
    assert len(cluster.sent_of(AppendEntries, to="n3")) <= 64
    assert len(progress_of(cluster, "n3").inflight) <= 64


def test_flow_goes_from_probe_to_snapshot_to_replicate() -> None:
    cluster = ManualCluster(3, trailing_entries=0, snapshot_chunk_bytes=4)
    cluster.elect("n1")
    cluster.partition("12", "3")
    cluster.propose("n1", b"x", b"y")
    cluster.settle()
    cluster.compact("n1")
    assert progress_of(cluster, "n3").flow is Flow.REPLICATE
    cluster.heal()
    seen: list[Flow] = []
    cluster.lose = lambda packet: bool(seen.append(progress_of(cluster, "n3").flow))  # type: ignore[func-returns-value]
    cluster.wait(T)
    order = [flow for flow, before in zip(seen, [None, *seen], strict=False) if flow is not before]
    assert order == [Flow.REPLICATE, Flow.PROBE, Flow.SNAPSHOT, Flow.REPLICATE] or order == [
        Flow.REPLICATE,
        Flow.SNAPSHOT,
        Flow.REPLICATE,
    ]
    assert progress_of(cluster, "n3").snapshot is None, "the old snapshot is released"


def with_partial_snapshot() -> ManualCluster:
    """Returns a cluster led by n1 in which n3 has received only part of a snapshot."""
    cluster = ManualCluster(3, trailing_entries=0, snapshot_chunk_bytes=4)
    cluster.elect("n1")
    cluster.partition("12", "3")
    cluster.propose("n1", *[b"command-%d" % number for number in range(5)])
    cluster.settle()
    cluster.compact("n1")
    cluster.compact("n2")
    cluster.heal()
    cluster.lose = lambda packet: isinstance(packet.message, InstallSnapshot) and packet.message.offset >= 12
    cluster.wait(T)
    return cluster


def test_snapshot_transfer_survives_a_leader_change() -> None:
    """The next leader sends its own snapshot, and chunks of the old one are discarded."""
    cluster = with_partial_snapshot()
    assert cluster.machines["n3"].commands == []
    cluster.crash("n1")
    cluster.lose = lambda packet: False
    cluster.wait(6 * T)
    assert cluster.leaders() == ["n2"]
    assert cluster.machines["n3"].commands == cluster.machines["n2"].commands
    assert len(cluster.machines["n3"].commands) == 5


def test_a_snapshot_transfer_survives_a_restart_of_its_sender() -> None:
    cluster = with_partial_snapshot()
    cluster.restart("n1")
    cluster.lose = lambda packet: False
    cluster.wait(6 * T)
    assert {len(machine.commands) for machine in cluster.machines.values()} == {5}
