"""Paper 5.3 (replication), 5.4.2 (commitment, figure 8), figure 7 (logs that differ)."""

from __future__ import annotations

import pytest

from raftstorm.node_image.raft import Entry, EntryKind, Role
from raftstorm.node_image.raft.messages import AppendAccepted, AppendEntries, AppendRejected, Heartbeat, VoteResponse
from tests.node_image.raft.manual_cluster import ManualCluster, Packet, T, entries


def committed(cluster: ManualCluster) -> set[int]:
    return {node.commit for node in cluster.nodes.values()}


def test_a_new_leader_appends_a_noop_and_commits_it() -> None:
    """Dissertation 6.4: without it, the leader does not know what is committed."""
    cluster = ManualCluster()
    cluster.elect("n1")
    assert committed(cluster) == {1}
    assert [entry.kind for entry in cluster.disks["n2"].entries] == [EntryKind.NOOP]


def test_proposals_are_replicated_committed_and_applied_everywhere() -> None:
    """5.3"""
    cluster = ManualCluster(5)
    cluster.elect("n1")
    assert cluster.propose("n1", b"x", b"y") == [(1, 2), (1, 3)]
    assert cluster.propose("n1", b"z") == [(1, 4)]
    cluster.settle()
    assert committed(cluster) == {4}
    assert {tuple(machine.commands) for machine in cluster.machines.values()} == {(b"x", b"y", b"z")}
    assert {node.applied_index for node in cluster.nodes.values()} == {4}


def test_proposals_between_two_readys_share_one_message_object() -> None:
    cluster = ManualCluster(5)
    cluster.elect("n1")
    cluster.sent.clear()
    for number in range(100):
        cluster.propose("n1", b"%d" % number)
    cluster.collect("n1")
    appends = cluster.sent_of(AppendEntries)
    assert [len(append.entries) for append in appends] == [100] * 4
    assert len({id(append) for append in appends}) == 1


def test_appends_are_pipelined_up_to_the_limit() -> None:
    """A matched follower is sent more entries before it responds."""
    cluster = ManualCluster(3, max_inflight=4, max_entries_per_message=2)
    cluster.elect("n1")
    cluster.sent.clear()
    cluster.propose("n1", *[b"x"] * 20)
    cluster.collect("n1")
    assert [message.previous_index for message in cluster.sent_of(AppendEntries, to="n2")] == [1, 3, 5, 7]
    cluster.settle()
    assert committed(cluster) == {21}


def test_a_leader_does_not_wait_for_its_own_disk_but_counts_itself_only_when_durable() -> None:
    """Dissertation 10.2.1: the leader writes to its disk in parallel with replicating."""
    cluster = ManualCluster()
    cluster.elect("n1")
    cluster.held = {"n1", "n3"}
    cluster.propose("n1", b"x")
    cluster.settle()
    assert cluster.nodes["n1"].commit == 1, "n2 alone has it on disk"
    cluster.held = {"n1"}
    cluster.sync("n3")
    cluster.settle()
    assert cluster.nodes["n1"].commit == 2, "n2 and n3 have it on disk, the leader does not need to"


def test_a_new_leader_does_not_count_its_own_noop_before_it_is_durable() -> None:
    cluster = ManualCluster()
    cluster.now = 2 * T
    cluster.nodes["n1"].tick(cluster.now)
    cluster.lose = lambda packet: isinstance(packet.message, VoteResponse)
    cluster.settle()
    cluster.held = {"n1", "n3"}
    cluster.lose = lambda packet: False
    cluster.deliver(Packet("n2", "n1", VoteResponse(1, True)))
    cluster.settle()
    assert (cluster.nodes["n1"].role, cluster.disks["n2"].entries, cluster.nodes["n1"].commit) == (
        Role.LEADER,
        [Entry(1, 1, EntryKind.NOOP, b"")],
        0,
    )
    cluster.sync("n1")
    cluster.settle()
    assert cluster.nodes["n1"].commit == 1


def test_an_append_is_acknowledged_only_when_it_is_durable() -> None:
    """Figure 2: persistent state is updated on stable storage before responding."""
    cluster = ManualCluster()
    cluster.elect("n1")
    cluster.held = {"n2"}
    cluster.partition("12")
    cluster.sent.clear()
    cluster.propose("n1", b"x")
    cluster.settle()
    assert not cluster.sent_of(AppendAccepted)
    assert cluster.nodes["n1"].commit == 1
    cluster.sync("n2")
    cluster.settle()
    assert cluster.sent_of(AppendAccepted) == [AppendAccepted(1, 2)]
    assert cluster.nodes["n1"].commit == 2


def test_one_acknowledgement_per_sync() -> None:
    cluster = ManualCluster()
    cluster.elect("n1")
    cluster.sent.clear()
    for number in range(5):
        cluster.propose("n1", b"%d" % number)
        cluster.collect("n1")
    for packet in list(cluster.packets):
        cluster.deliver(packet)
    cluster.packets.clear()
    cluster.collect("n2")
    assert cluster.sent_of(AppendAccepted, sender="n2") == [AppendAccepted(1, 6)]


def test_entry_replaced_during_its_sync_is_not_durable() -> None:
    """The old sync says nothing about a new entry at the same index, even one with the same term."""
    cluster = ManualCluster(3)
    cluster.boot("n1", 2)
    cluster.held = {"n1"}
    cluster.deliver(Packet("n2", "n1", AppendEntries(2, 0, 0, 0, entries(1, 2, 2))))
    cluster.collect("n1")
    cluster.deliver(Packet("n3", "n1", AppendEntries(3, 0, 0, 0, entries(1, 3))))
    cluster.deliver(Packet("n3", "n1", AppendEntries(4, 0, 0, 0, entries(1, 2, 2))))
    cluster.collect("n1")
    cluster.sync("n1", 1)
    assert cluster.nodes["n1"]._state.durability.index == 0
    cluster.sync("n1")
    assert cluster.nodes["n1"]._state.durability.index == 2


FIGURE_7 = {
    "a": (1, 1, 1, 4, 4, 5, 5, 6, 6),
    "b": (1, 1, 1, 4),
    "c": (1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 6),
    "d": (1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 7, 7),
    "e": (1, 1, 1, 4, 4, 4, 4),
    "f": (1, 1, 1, 2, 2, 2, 3, 3, 3, 3, 3),
}


@pytest.mark.parametrize("scenario", FIGURE_7)
def test_figure_7_logs_converge_to_the_leaders(scenario: str) -> None:
    cluster = ManualCluster()
    leader_log = (1, 1, 1, 4, 4, 5, 5, 6, 6, 6)
    cluster.boot("n1", 7, *leader_log)
    cluster.boot("n2", 7, *leader_log)
    cluster.boot("n3", 7, *FIGURE_7[scenario])
    cluster.elect("n1")
    cluster.wait(T)
    assert cluster.terms("n3") == [*leader_log, 8]
    assert committed(cluster) == {11}
    assert cluster.disks["n3"].entries == cluster.disks["n1"].entries


@pytest.mark.parametrize(
    ("leader", "follower", "rejections"),
    [
        ((1, 1, 1, 1, 1, 1), (1,), 1),
        ((1,) + (5,) * 30, (1,) + (2,) * 40, 1),
        ((1,) + (4,) * 10 + (5,) * 10 + (6,) * 10, (1,) + (4,) * 5, 1),
        ((1, 3, 3, 3, 5, 5, 5), (1, 2, 2, 2, 4, 4, 4), 2),
    ],
    ids=["too short", "one foreign term", "short of several terms", "terms interleaved"],
)
def test_one_round_trip_skips_a_term(leader: tuple[int, ...], follower: tuple[int, ...], rejections: int) -> None:
    """5.3, the last paragraphs: one rejection for each conflicting term, not for each entry."""
    cluster = ManualCluster()
    cluster.boot("n1", 6, *leader)
    cluster.boot("n2", 6, *leader)
    cluster.boot("n3", 6, *follower)
    cluster.elect("n1")
    assert len(cluster.sent_of(AppendRejected, sender="n3")) == rejections
    assert cluster.terms("n3") == [*leader, 7]


def test_figure_8_an_old_terms_entry_is_not_committed_by_counting() -> None:
    """5.4.2, figure 8: (b) S5 has led term 3; (c) S1 leads term 4 and brings its entry of term 2 to a majority. In (d)
    S5 could still replace it, so it must not count as committed; in (e) an entry of term 4 is on a majority, and with
    it all before it are committed. (Here S2 too gets the entry of term 2 only in (c).)"""
    cluster = ManualCluster(5, max_entries_per_message=1)
    for name, log in {"n1": (1, 2), "n2": (1,), "n3": (1,), "n4": (1,), "n5": (1, 3)}.items():
        cluster.boot(name, 3, *log)
    cluster.partition("123", "4", "5")
    # The no-op of term 4 is dropped, except for the first probe.
    cluster.lose = lambda packet: (
        isinstance(packet.message, AppendEntries)
        and cluster.nodes[packet.to].last_index == packet.message.previous_index == 2
    )
    leader = cluster.elect("n1")
    assert [cluster.terms(name) for name in ("n1", "n2", "n3")] == [[1, 2, 4], [1, 2], [1, 2]]
    assert leader._leadership is not None
    assert [leader._leadership.replication.progress[name].match for name in ("n2", "n3")] == [2, 2]
    assert leader.commit == 0, "(c): on a majority, and yet not committed"
    cluster.lose = lambda packet: False
    cluster.wait(0.9 * T)
    assert leader.commit == 3, "(e)"
    cluster.heal()
    cluster.wait(4 * T)
    assert cluster.terms("n5")[:3] == [1, 2, 4]


def test_figure_8_d_the_uncommitted_entry_may_be_replaced() -> None:
    cluster = ManualCluster(5)
    for name, log in {"n1": (1, 2), "n2": (1, 2), "n3": (1, 2), "n4": (1,), "n5": (1, 3)}.items():
        cluster.boot(name, 4, *log)
    cluster.elect("n5")
    assert {tuple(cluster.terms(name)) for name in cluster.names} == {(1, 3, 5)}
    assert committed(cluster) == {3}


def test_heartbeat_commit_does_not_exceed_the_match_index() -> None:
    """Past its match index a follower may hold different entries, which a heartbeat does not check."""
    cluster = ManualCluster()
    cluster.elect("n1")
    cluster.cut = {("n3", "n1")}
    cluster.propose("n1", b"x")
    cluster.settle()
    cluster.sent.clear()
    cluster.wait(0.5 * T)
    assert {message.commit for message in cluster.sent_of(Heartbeat, to="n3") if message.round} == {1}
    assert {message.commit for message in cluster.sent_of(Heartbeat, to="n2") if message.round} == {2}


@pytest.mark.parametrize("lost", [AppendEntries, AppendAccepted, AppendRejected])
def test_lost_message_is_retransmitted(lost: type) -> None:
    """5.3: the leader retries until all followers store all entries, even when it is otherwise idle."""
    cluster = ManualCluster()
    cluster.boot("n3", 0, 1, 1)
    cluster.elect("n1") if lost is not AppendRejected else None
    cluster.lose = lambda packet: isinstance(packet.message, lost) and "n3" in (packet.sender, packet.to)
    if lost is AppendRejected:
        cluster.boot("n1", 1, 1, 1, 1)
        cluster.boot("n2", 1, 1, 1, 1)
        cluster.elect("n1")
    cluster.propose("n1", b"x")
    cluster.settle()
    cluster.lose = lambda packet: False
    cluster.wait(T)
    assert cluster.terms("n3") == cluster.terms("n1")
    assert len(committed(cluster)) == 1


def test_a_dead_follower_is_sent_heartbeats_only() -> None:
    cluster = ManualCluster()
    cluster.elect("n1")
    cluster.partition("12")
    cluster.propose("n1", b"x")
    cluster.settle()
    cluster.sent.clear()
    cluster.wait(10 * T)
    assert not cluster.sent_of(AppendEntries, to="n3")
    assert cluster.sent_of(Heartbeat, to="n3")


def test_returning_follower_catches_up_within_two_heartbeats() -> None:
    cluster = ManualCluster()
    cluster.elect("n1")
    cluster.partition("12")
    cluster.propose("n1", *[b"x"] * 500)
    cluster.wait(5 * T)
    cluster.heal()
    cluster.wait(2 * T / 5)
    assert committed(cluster) == {501}


def test_duplicates_and_reordering_change_nothing() -> None:
    """5.3: AppendEntries is idempotent."""
    cluster = ManualCluster()
    cluster.elect("n1")
    cluster.sent.clear()
    for number in range(5):
        cluster.propose("n1", b"%d" % number)
        cluster.collect("n1")
    appends = [packet for packet in cluster.sent if packet.to == "n2"]
    for packet in [*reversed(appends), *appends, *reversed(appends)]:
        cluster.deliver(packet)
    assert cluster.terms("n2") == [1] * 6


def test_follower_commits_only_up_to_the_last_verified_entry() -> None:
    """Figure 2, AppendEntries, receiver, step 5: min(leaderCommit, index of last new entry)."""
    cluster = ManualCluster()
    cluster.boot("n2", 2, 1, 1, 1)
    cluster.deliver(Packet("n1", "n2", AppendEntries(2, 1, 1, 3, ())))
    assert cluster.nodes["n2"].commit == 1


def test_leader_append_only() -> None:
    """Figure 3: a leader never overwrites or deletes entries in its log, even inherited ones."""
    cluster = ManualCluster()
    cluster.boot("n1", 3, 1, 2, 3)
    cluster.elect("n1")
    assert cluster.terms("n1")[:3] == [1, 2, 3]


def test_leader_completeness_after_losing_the_leader() -> None:
    """Figure 3; 5.4.3: what is committed is in the logs of the leaders of all higher terms."""
    cluster = ManualCluster(5)
    cluster.elect("n1")
    cluster.partition("123", "45")
    cluster.propose("n1", b"x")
    cluster.settle()
    assert cluster.nodes["n1"].commit == 2
    cluster.partition("1", "2345")
    cluster.now += 2 * T
    cluster.nodes["n4"].tick(cluster.now)
    cluster.settle()
    assert cluster.nodes["n4"].role is not Role.LEADER, "n2 and n3 have a longer log"
    cluster.elect("n2")
    cluster.settle()
    assert cluster.machines["n5"].commands == [b"x"]


def test_a_restarted_leader_is_a_follower_with_its_log() -> None:
    """Figure 2: persistent and volatile state."""
    cluster = ManualCluster()
    cluster.elect("n1")
    cluster.propose("n1", b"x")
    cluster.settle()
    cluster.restart("n1")
    node = cluster.nodes["n1"]
    assert (node.role, node.term, node.vote, node.commit, node.last_index) == (Role.FOLLOWER, 1, "n1", 0, 2)


def test_ready_reports_each_change_once() -> None:
    cluster = ManualCluster(1)
    cluster.now = 2 * T
    node = cluster.nodes["n1"]
    node.tick(cluster.now)
    first = node.ready()
    assert first is not None
    assert first.hard_state is not None
    assert (first.hard_state.term, first.hard_state.vote, first.entries, first.changed) == (1, "n1", (), True)
    assert node.ready() is None
    node.persisted(first.number)
    second = node.ready()
    assert second is not None
    assert (second.hard_state, len(second.entries), second.committed, second.changed) == (None, 1, (), True)
    assert node.ready() is None
    node.persisted(second.number)
    third = node.ready()
    assert third is not None
    assert (third.hard_state, third.entries, third.committed, third.changed) == (None, (), second.entries, False)


def test_a_vote_that_arrives_after_the_election_changes_nothing() -> None:
    cluster = ManualCluster(5)
    cluster.elect("n1")
    cluster.deliver(Packet("n5", "n1", VoteResponse(1, False)))
    assert cluster.nodes["n1"].role is Role.LEADER
