"""ReadIndex (dissertation 6.4), leases (6.4.1), and the effect of two injected bugs on them."""

from __future__ import annotations

import pytest

from raftstorm.node_image.raft import Role
from raftstorm.node_image.raft.messages import (
    AppendAccepted,
    Heartbeat,
    HeartbeatResponse,
    ReadIndexRequest,
    ReadIndexResponse,
)
from tests.node_image.raft.manual_cluster import ManualCluster, Packet, T


def read(cluster: ManualCluster, name: str, context: int) -> None:
    cluster.nodes[name].read_index(context, cluster.clock(name))


def deposed(**options: object) -> ManualCluster:
    """n1 still believes that it leads; n3 leads a later term, and has committed a write there."""
    cluster = ManualCluster(5, **options)  # type: ignore[arg-type]
    cluster.elect("n1")
    cluster.wait(3.05 * T)
    cluster.partition("12", "345")
    cluster.now += 1.05 * T
    cluster.nodes["n3"]._state.election_due = cluster.now
    cluster.nodes["n3"].tick(cluster.now)
    cluster.settle()
    cluster.propose("n3", b"new")
    cluster.settle()
    assert cluster.leaders() == ["n1", "n3"]
    assert cluster.machines["n4"].commands == [b"new"]
    return cluster


@pytest.mark.parametrize("name", ["n1", "n2"], ids=["leader", "follower"])
def test_read_is_confirmed_by_a_heartbeat_round(name: str) -> None:
    """6.4, steps 2 and 3; a follower asks the leader (last paragraph)."""
    cluster = ManualCluster()
    cluster.elect("n1")
    cluster.propose("n1", b"x")
    cluster.settle()
    cluster.sent.clear()
    read(cluster, name, 7)
    cluster.collect(name)
    assert cluster.reads[name] == []
    cluster.settle()
    assert cluster.reads[name] == [(7, 2)]
    assert len({message.round for message in cluster.sent_of(Heartbeat) if message.round}) == 1


@pytest.mark.parametrize("name", ["n1", "n2"], ids=["leader", "follower"])
def test_many_reads_share_a_round(name: str) -> None:
    """6.4: the cost is amortised over the reads that wait."""
    cluster = ManualCluster()
    cluster.elect("n1")
    cluster.sent.clear()
    for context in range(100):
        read(cluster, name, context)
    cluster.settle()
    assert cluster.reads[name] == [(context, 1) for context in range(100)]
    assert len(cluster.sent_of(Heartbeat)) == 2
    assert len(cluster.sent_of(ReadIndexRequest)) == (1 if name == "n2" else 0)


def test_reads_during_a_round_share_the_next_one() -> None:
    """A round sent before a read arrived cannot confirm it."""
    cluster = ManualCluster()
    cluster.elect("n1")
    cluster.sent.clear()
    for context in range(5):
        read(cluster, "n1", context)
        cluster.collect("n1")
    assert len(cluster.sent_of(Heartbeat)) == 2
    for packet in [packet for packet in cluster.packets if isinstance(packet.message, Heartbeat)]:
        cluster.deliver(packet)
    cluster.packets.clear()
    cluster.collect("n2")
    cluster.deliver(cluster.packets.popleft())
    cluster.collect("n1")
    assert cluster.reads["n1"] == [(0, 1)]
    cluster.settle()
    assert cluster.reads["n1"] == [(context, 1) for context in range(5)]
    assert len({message.round for message in cluster.sent_of(Heartbeat)}) == 2


def test_no_read_before_the_leader_has_committed_in_its_term() -> None:
    """6.4, step 1: an earlier leader may have committed more than this one knows."""
    cluster = ManualCluster()
    cluster.elect("n1")
    cluster.propose("n1", b"x")
    cluster.settle()
    cluster.lose = lambda packet: isinstance(packet.message, AppendAccepted)
    cluster.elect("n2")
    read(cluster, "n2", 7)
    cluster.settle()
    cluster.wait(0.3 * T)
    assert (cluster.reads["n2"], cluster.nodes["n2"].lease_read(cluster.now)) == ([], None)
    cluster.lose = lambda packet: False
    cluster.wait(T)
    assert cluster.reads["n2"] == [(7, 3)]


def test_deposed_leader_serves_no_read() -> None:
    """6.4: its rounds reach no quorum, and it fails the reads when it steps down."""
    cluster = deposed()
    read(cluster, "n1", 7)
    cluster.settle()
    assert cluster.reads["n1"] == []
    assert cluster.nodes["n1"].lease_read(cluster.now) is None
    cluster.heal()
    cluster.wait(T)
    assert cluster.nodes["n1"].role is Role.FOLLOWER
    assert cluster.reads["n1"] == [(7, None)]


def test_reads_fail_when_checkquorum_ends_the_leadership() -> None:
    cluster = ManualCluster()
    cluster.elect("n1")
    cluster.partition("1", "23")
    read(cluster, "n1", 7)
    cluster.wait(2 * T)
    assert cluster.reads["n1"] == [(7, None)]


def test_a_follower_without_a_leader_fails_reads_at_once() -> None:
    cluster = ManualCluster()
    read(cluster, "n2", 7)
    cluster.settle()
    assert cluster.reads["n2"] == [(7, None)]


def test_a_follower_fails_its_reads_when_it_loses_its_leader() -> None:
    cluster = ManualCluster()
    cluster.elect("n1")
    cluster.partition("12", "3")
    read(cluster, "n3", 7)
    cluster.wait(2 * T)
    assert cluster.reads["n3"] == [(7, None)]


@pytest.mark.parametrize("lost", [ReadIndexRequest, ReadIndexResponse, HeartbeatResponse])
def test_lost_read_request_does_not_block_later_reads(lost: type) -> None:
    cluster = ManualCluster()
    cluster.elect("n1")
    cluster.lose = lambda packet: isinstance(packet.message, lost)
    read(cluster, "n2", 7)
    cluster.settle()
    cluster.lose = lambda packet: False
    cluster.wait(T / 4)
    read(cluster, "n2", 8)
    cluster.settle()
    cluster.wait(3 * T)
    assert sorted(cluster.reads["n2"]) == ([(7, 1), (8, 1)] if lost is HeartbeatResponse else [(7, None), (8, 1)])


def test_response_from_before_a_restart_is_ignored() -> None:
    """Otherwise a read would get an index from before it was requested."""
    cluster = ManualCluster()
    cluster.elect("n1")
    read(cluster, "n2", 7)
    cluster.settle()
    [old] = [packet for packet in cluster.sent if isinstance(packet.message, ReadIndexResponse)]
    cluster.restart("n2")
    cluster.wait(T / 5)
    read(cluster, "n2", 8)
    cluster.collect("n2")
    cluster.packets.clear()
    cluster.deliver(old)
    cluster.collect("n2")
    assert cluster.reads["n2"] == [(7, 1)]


def test_a_single_node_confirms_itself() -> None:
    cluster = ManualCluster(1)
    cluster.elect("n1")
    read(cluster, "n1", 7)
    cluster.settle()
    assert cluster.reads["n1"] == [(7, 1)]
    assert cluster.nodes["n1"].lease_read(cluster.now) == 1


@pytest.mark.parametrize(("after", "expected"), [(0.0, 1), (0.89 * T, 1), (0.91 * T, None)])
def test_a_lease_counts_from_when_the_round_was_sent(after: float, expected: int | None) -> None:
    """6.4.1, with a drift bound of a tenth. Slow responses leave less of the lease."""
    cluster = ManualCluster()
    cluster.elect("n1")
    cluster.wait(T / 5)
    sent_at = cluster.now = cluster.nodes["n1"].deadline()
    cluster.nodes["n1"].tick(cluster.now)
    cluster.collect("n1")
    cluster.now += T / 20
    cluster.settle()
    cluster.now = sent_at + after
    assert cluster.nodes["n1"].lease_read(cluster.now) == expected


def test_a_follower_has_no_lease_and_a_lease_ends_with_the_leadership() -> None:
    cluster = ManualCluster()
    cluster.elect("n1")
    assert cluster.nodes["n2"].lease_read(cluster.now) is None
    assert cluster.nodes["n1"].lease_read(cluster.now) == 1
    cluster.deliver(Packet("n2", "n1", HeartbeatResponse(9, 0)))
    assert cluster.nodes["n1"].lease_read(cluster.now) is None


def test_no_leader_is_elected_while_a_lease_lasts() -> None:
    """6.4.1: voters that confirmed the round withhold their votes for longer than the lease."""
    cluster = ManualCluster()
    cluster.elect("n1")
    cluster.wait(T / 5)
    sent_at = cluster.now
    cluster.partition("1", "23")
    for tenth in range(1, 30):
        cluster.now = sent_at + tenth * T / 10
        cluster.nodes["n2"]._state.election_due = cluster.now
        cluster.nodes["n2"].tick(cluster.now)
        cluster.settle()
        elected = "n2" in cluster.leaders()
        assert not (elected and cluster.nodes["n1"].lease_read(cluster.now) is not None)
        if elected:
            break
    assert tenth in (10, 11)


# The bugs


def test_bug_read_without_confirming() -> None:
    """A deposed leader serves a read at an index before the new leader's write."""
    cluster = deposed(bugs=["read-without-confirming"])
    cluster.sent.clear()
    read(cluster, "n1", 7)
    read(cluster, "n2", 8)
    cluster.settle()
    assert (cluster.reads["n1"], cluster.reads["n2"]) == ([(7, 1)], [(8, 1)])
    assert not cluster.sent_of(Heartbeat)
    assert cluster.nodes["n3"].commit == 3


@pytest.mark.parametrize(
    ("bugs", "set_back", "expected"),
    [([], 60.0, None), (["wall-clock-lease"], 0.0, None), (["wall-clock-lease"], 60.0, 1)],
    ids=["no bug", "bug, but the clock is right", "bug, clock set back"],
)
def test_bug_wall_clock_lease(bugs: list[str], set_back: float, expected: int | None) -> None:
    """The lease of a deposed leader whose wall clock was set back never ends."""
    cluster = deposed(bugs=bugs)
    assert cluster.nodes["n1"].lease_read(cluster.now, cluster.now - set_back) == expected


def test_bug_wall_clock_lease_with_a_jump_before_the_partition() -> None:
    """Rounds confirmed after the jump do not shorten a lease."""
    cluster = ManualCluster(bugs=["wall-clock-lease"])
    cluster.elect("n1")
    cluster.wait(T)
    cluster.wall = lambda name: cluster.now - 60.0  # type: ignore[method-assign]
    cluster.wait(T)
    cluster.partition("1", "23")
    cluster.wait(0.95 * T)
    assert cluster.nodes["n1"].lease_read(cluster.now, cluster.wall("n1")) == 1
    cluster.wait(1.1 * T)
    assert cluster.nodes["n1"].lease_read(cluster.now, cluster.wall("n1")) is None, "CheckQuorum stays monotonic"
