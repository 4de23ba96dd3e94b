"""Joint consensus (paper, section 6; dissertation 4.3), learners (4.2.1) and removed nodes (4.2.2, 4.2.3).

Configurations are written as strings of node numbers: voters, outgoing, learners.
"""

from __future__ import annotations

from collections.abc import Callable

import pytest

from raftstorm.node_image.raft import (
    ChangeRefused,
    Configuration,
    Entry,
    EntryKind,
    HardState,
    Notice,
    NotLeader,
    Role,
    Snapshot,
)
from raftstorm.node_image.raft.configurations import Configurations, decode_configuration, encode_configuration
from raftstorm.node_image.raft.learner_promotion import MAX_ROUNDS, STALL_TIMEOUTS, CatchUp
from raftstorm.node_image.raft.messages import (
    AppendAccepted,
    AppendEntries,
    InstallSnapshot,
    RequestPreVote,
    RequestVote,
    TimeoutNow,
    VoteResponse,
)
from raftstorm.node_image.raft.progress import Progress
from tests.node_image.raft.manual_cluster import Disk, ManualCluster, Packet, T, entries


def steps(cluster: ManualCluster, name: str) -> list[tuple[str, str, str]]:
    """Returns the configurations stored in a node's log."""
    found = [decode_configuration(e.data) for e in cluster.disks[name].entries if e.kind is EntryKind.CONFIGURATION]
    return [
        tuple("".join(sorted(n[1:] for n in nodes)) for nodes in (c.voters, c.outgoing, c.learners))  # type: ignore[misc]
        for c in found
    ]


def configuration_entry(term: int, index: int, voters: str, outgoing: str = "", learners: str = "") -> Entry:
    sets = [frozenset(f"n{digit}" for digit in digits) for digits in (voters, outgoing, learners)]
    return Entry(term, index, EntryKind.CONFIGURATION, encode_configuration(Configuration(*sets)))


def only_to(*names: str) -> Callable[[Packet], bool]:
    """Drops packets to all other nodes."""
    return lambda packet: packet.to not in names


# The steps of a change


def test_change_goes_through_learners_joint_and_new_configuration() -> None:
    """Figure 11 of the paper, with 4.2.1 before it."""
    cluster = ManualCluster(5, voters=3)
    cluster.elect("n1")
    cluster.reconfigure("n1", "145")
    cluster.settle()
    assert steps(cluster, "n1") == [("123", "", "45"), ("145", "123", ""), ("145", "", "")]
    assert steps(cluster, "n5") == steps(cluster, "n1")
    assert {cluster.members(name) for name in cluster.names} == {("145", "", "")}


def test_learner_change_takes_one_entry() -> None:
    cluster = ManualCluster(4, voters=3)
    cluster.elect("n1")
    cluster.reconfigure("n1", "123", "4")
    cluster.settle()
    assert steps(cluster, "n4") == [("123", "", "4")]
    cluster.propose("n1", b"x")
    cluster.settle()
    assert cluster.machines["n4"].commands == [b"x"]
    cluster.reconfigure("n1", "123")
    cluster.settle()
    assert cluster.members("n1") == ("123", "", "")


def test_a_voter_can_become_a_learner() -> None:
    cluster = ManualCluster(4)
    cluster.elect("n1")
    cluster.reconfigure("n1", "123", "4")
    cluster.settle()
    assert steps(cluster, "n4") == [("123", "1234", "4"), ("123", "", "4")]
    assert cluster.nodes["n4"].deadline() == float("inf")


def test_one_node_grows_to_three_and_shrinks_again() -> None:
    cluster = ManualCluster(3, voters=1)
    cluster.elect("n1")
    cluster.reconfigure("n1", "123")
    cluster.settle()
    cluster.propose("n1", b"x")
    cluster.settle()
    assert {tuple(machine.commands) for machine in cluster.machines.values()} == {(b"x",)}
    cluster.reconfigure("n1", "1")
    cluster.settle()
    assert cluster.members("n1") == ("1", "", "")
    cluster.propose("n1", b"y")
    cluster.settle()
    assert cluster.machines["n1"].commands == [b"x", b"y"]


def test_configuration_takes_effect_when_appended() -> None:
    """Section 6: "a server always uses the latest configuration in its log, regardless of whether the entry is
    committed"; the leader cannot commit C_old,new with the old majority alone."""
    cluster = ManualCluster(5)
    cluster.elect("n1")
    cluster.propose("n1", b"before")
    cluster.settle()
    cluster.lose = only_to("n1", "n2", "n3")
    cluster.reconfigure("n1", "145")
    cluster.settle()
    assert cluster.members("n1") == cluster.members("n2") == ("145", "12345", "")
    before = cluster.nodes["n1"].commit
    cluster.propose("n1", b"x")
    cluster.settle()
    assert (cluster.nodes["n1"].commit, cluster.members("n4")) == (before, ("12345", "", ""))
    cluster.lose = only_to("n1", "n2", "n3", "n4")
    cluster.wait(T)
    assert cluster.nodes["n1"].commit > before


@pytest.mark.parametrize(
    ("reachable", "commits"), [("45", False), ("23", False), ("24", True), ("34", True), ("2345", True)]
)
def test_joint_commit_needs_both_majorities(reachable: str, commits: bool) -> None:
    """Section 6: neither all of C_new (n1, n4, n5) nor all of C_old (n1, n2, n3) can decide alone."""
    cluster = ManualCluster(5, voters=3)
    cluster.elect("n1")
    cluster.reconfigure("n1", "123", "45")
    cluster.settle()
    cluster.partition("1" + reachable)
    cluster.reconfigure("n1", "145")
    cluster.wait(0.9 * T)
    assert cluster.members("n1") == (("145", "", "") if commits else ("145", "123", ""))


def test_joint_election_needs_both_majorities() -> None:
    """Section 6."""
    cluster = ManualCluster(5, voters=3)
    joint = configuration_entry(1, 1, "345", "123")
    for name in cluster.names:
        cluster.disks[name] = Disk(HardState(1), None, [joint])
        cluster.restart(name)
    cluster.partition("345", "12")
    cluster.wait(6 * T)
    assert cluster.leaders() == []
    cluster.partition("2345", "1")
    cluster.wait(6 * T)
    [leader] = cluster.leaders()
    assert cluster.members(leader) == ("345", "", "")


def test_c_new_waits_until_c_old_new_is_committed() -> None:
    """Figure 11: otherwise C_old and C_new could decide independently."""
    cluster = ManualCluster(4, voters=3)
    cluster.elect("n1")
    cluster.reconfigure("n1", "123", "4")
    cluster.settle()
    cluster.lose = lambda packet: isinstance(packet.message, AppendAccepted)
    cluster.reconfigure("n1", "124")
    cluster.settle()
    assert steps(cluster, "n1")[1:] == [("124", "123", "")]
    cluster.lose = lambda packet: False
    cluster.wait(T)
    assert steps(cluster, "n1")[1:] == [("124", "123", ""), ("124", "", "")]


def test_new_leader_completes_an_unfinished_change() -> None:
    """Section 6: a leader that has C_old,new continues the change."""
    cluster = ManualCluster(4, voters=3)
    cluster.elect("n1")
    cluster.reconfigure("n1", "123", "4")
    cluster.settle()
    cluster.lose = lambda packet: isinstance(packet.message, AppendAccepted)
    cluster.reconfigure("n1", "234")
    cluster.settle()
    cluster.crash("n1")
    cluster.lose = lambda packet: False
    cluster.elect("n2")
    cluster.wait(T)
    assert {cluster.members(name) for name in ("n2", "n3", "n4")} == {("234", "", "")}


# The configuration follows the log


def test_truncation_reverts_the_configuration() -> None:
    """Section 6: the latest configuration *in the log*."""
    cluster = ManualCluster(3)
    message = AppendEntries(1, 0, 0, 0, (configuration_entry(1, 1, "234", "123"),))
    cluster.deliver(Packet("n2", "n1", message))
    assert cluster.members("n1") == ("234", "123", "")
    cluster.deliver(Packet("n3", "n1", AppendEntries(2, 0, 0, 0, entries(1, 2))))
    assert cluster.members("n1") == ("123", "", "")


def test_a_duplicate_of_an_old_configuration_changes_nothing() -> None:
    cluster = ManualCluster(3)
    first, second = configuration_entry(1, 1, "123", "", "4"), configuration_entry(1, 2, "123", "", "5")
    for run in [(first,), (first, second), (first,), (first, second)]:
        cluster.deliver(Packet("n2", "n1", AppendEntries(1, 0, 0, 0, run)))
    assert cluster.members("n1") == ("123", "", "5")


def test_restart_recovers_the_configuration_from_log_and_snapshot() -> None:
    cluster = ManualCluster(4, voters=3)
    cluster.elect("n1")
    cluster.reconfigure("n1", "1234")
    cluster.settle()
    cluster.restart("n2")
    assert cluster.members("n2") == ("1234", "", "")
    cluster.compact("n2")
    cluster.restart("n2")
    assert (cluster.disks["n2"].entries, cluster.members("n2")) == ([], ("1234", "", "")) or cluster.machines[
        "n2"
    ].index == 0
    cluster.compact("n1")
    assert cluster.disks["n1"].entries == []
    cluster.restart("n1")
    assert cluster.members("n1") == ("1234", "", "")


def test_snapshot_records_the_configuration_at_its_index() -> None:
    """A later configuration may still be truncated."""
    cluster = ManualCluster(4, voters=3)
    cluster.elect("n1")
    cluster.lose = lambda packet: True
    cluster.reconfigure("n1", "123", "4")
    cluster.settle()
    assert cluster.members("n1") == ("123", "", "4")
    assert cluster.compact("n1").configuration == cluster.configuration


def test_installed_snapshot_sets_the_configuration() -> None:
    """Section 7: the snapshot includes the latest configuration in the log as of its last index."""
    cluster = ManualCluster(4, voters=3, trailing_entries=0)
    cluster.elect("n1")
    cluster.reconfigure("n1", "12")
    cluster.settle()
    cluster.compact("n1")
    cluster.reconfigure("n1", "12", "4")
    cluster.settle()
    cluster.wait(T)
    assert cluster.sent_of(InstallSnapshot, to="n4")
    assert cluster.disks["n4"].snapshot == cluster.disks["n1"].snapshot
    assert cluster.members("n4") == ("12", "", "4")


@pytest.mark.parametrize(("index", "expected"), [(0, "a"), (4, "a"), (5, "b"), (6, "b"), (7, "c"), (99, "c")])
def test_configurations_at(index: int, expected: str) -> None:
    b, c = (Configuration(frozenset(name)) for name in "bc")
    found = Configurations(0, Configuration(frozenset("a")))
    for at, configuration in ((5, b), (7, c)):
        found.appended(Entry(1, at, EntryKind.CONFIGURATION, encode_configuration(configuration)))
    assert found.at(index).voters == {expected}
    found.compact(min(index, 6))
    assert found.at(index).voters == {expected}


@pytest.mark.parametrize("data", [b"", b"x", b"\xc0", b"\x93\x90\x90\x91\x01", b"\x92\x90\x90", b"\xc1"])
def test_malformed_configuration_is_rejected(data: bytes) -> None:
    with pytest.raises(ValueError, match="not a configuration"):
        decode_configuration(data)


# One at a time


def test_one_change_at_a_time() -> None:
    """Section 6 of the paper; 4.1: the next one waits until the last is committed."""
    cluster = ManualCluster(5, voters=3)
    cluster.elect("n1")
    cluster.lose = lambda packet: isinstance(packet.message, AppendAccepted)
    cluster.reconfigure("n1", "1234")
    for _ in range(2):
        with pytest.raises(ChangeRefused, match="change-under-way"):
            cluster.reconfigure("n1", "1235")
        cluster.settle()
    cluster.lose = lambda packet: False
    cluster.wait(T)
    cluster.reconfigure("n1", "1235")
    cluster.settle()
    assert cluster.members("n1") == ("1235", "", "")


def test_no_change_before_the_leader_has_committed_an_entry_of_its_term() -> None:
    """Ongaro, "bug in single-server membership changes", 2015: until then a configuration of an earlier term may be
    about to be committed."""
    cluster = ManualCluster(3)
    cluster.lose = lambda packet: isinstance(packet.message, AppendAccepted)
    cluster.elect("n1")
    with pytest.raises(ChangeRefused, match="not-ready"):
        cluster.reconfigure("n1", "12")
    cluster.lose = lambda packet: False
    cluster.wait(T)
    cluster.reconfigure("n1", "12")


def test_only_a_leader_changes_the_configuration() -> None:
    cluster = ManualCluster(3)
    cluster.elect("n1")
    with pytest.raises(NotLeader):
        cluster.reconfigure("n2", "12")
    with pytest.raises(ValueError, match="at least one voter"):
        cluster.reconfigure("n1", "")
    with pytest.raises(ValueError, match="both voter and learner"):
        cluster.reconfigure("n1", "12", "2")


# Learners


def test_learner_replicates_but_does_not_count() -> None:
    """4.2.1: "not yet counted towards majorities for voting or commitment purposes"."""
    cluster = ManualCluster(5, voters=3)
    cluster.elect("n1")
    cluster.reconfigure("n1", "123", "45")
    cluster.settle()
    cluster.lose = only_to("n1", "n4", "n5")
    before = cluster.nodes["n1"].commit
    cluster.propose("n1", b"x")
    cluster.settle()
    assert cluster.terms("n4") == cluster.terms("n1")
    assert cluster.nodes["n1"].commit == before
    cluster.wait(3 * T)
    assert cluster.leaders() == [], "CheckQuorum counts voters only"
    assert not cluster.sent_of(RequestPreVote, sender="n4"), "a learner does not campaign"


def test_learner_grants_votes() -> None:
    """4.1: a candidate may have a configuration that the voter has not received yet."""
    cluster = ManualCluster(4, voters=3)
    cluster.now = 2 * T
    cluster.deliver(Packet("n1", "n4", RequestVote(1, 0, 0)))
    cluster.collect("n4")
    assert cluster.sent_of(VoteResponse) == [VoteResponse(1, True)]


def test_new_voters_catch_up_before_they_count() -> None:
    """4.2.1: the cluster stays available while the new node is down."""
    cluster = ManualCluster(4, voters=3)
    cluster.elect("n1")
    cluster.partition("123", "4")
    cluster.reconfigure("n1", "1234")
    cluster.settle()
    assert cluster.members("n1") == ("123", "", "4")
    cluster.propose("n1", b"x")
    cluster.settle()
    assert cluster.machines["n2"].commands == [b"x"]
    cluster.heal()
    cluster.wait(T)
    assert cluster.members("n1") == ("1234", "", "")


def catching_up(cluster: ManualCluster) -> tuple[CatchUp, Progress]:
    """Returns the catch-up tracker of n3, with the state and replication that a test advances manually."""
    node = cluster.elect("n1")
    assert node._leadership is not None
    replication = node._leadership.replication
    return CatchUp(node._state, replication, ["n3"]), replication.progress["n3"]


def test_slow_catch_up_round_starts_another() -> None:
    """4.2.1: a learner has caught up once a round takes less than an election timeout."""
    cluster = ManualCluster()
    catch_up, progress = catching_up(cluster)
    progress.match = 0
    state = cluster.nodes["n1"]._state
    for goal in (1, 3, 5):
        state.now += 1.1 * T
        state.log.append(entries(state.log.last_index + 1, 1, 1))
        assert not catch_up.is_done()
        progress.match = goal
        assert not catch_up.is_done(), "the round was too slow, so another one starts"
    state.now += 0.9 * T
    progress.match = 7
    assert catch_up.is_done()


def test_catch_up_fails_if_the_learner_is_slower_than_clients() -> None:
    """4.2.1: "a fixed number of rounds (such as 10)"."""
    cluster = ManualCluster()
    catch_up, progress = catching_up(cluster)
    progress.match = 0
    state = cluster.nodes["n1"]._state
    for number in range(MAX_ROUNDS):
        assert not catch_up.has_failed(), number
        state.now += 1.1 * T
        goal = state.log.last_index
        state.log.append(entries(goal + 1, 1))
        progress.match = goal
        assert not catch_up.is_done()
    assert catch_up.has_failed()


def test_catch_up_fails_if_the_learner_stalls() -> None:
    """Receiving a large snapshot counts as progress."""
    cluster = ManualCluster()
    catch_up, progress = catching_up(cluster)
    progress.match = 0
    state = cluster.nodes["n1"]._state
    for _ in range(3):
        state.now += 0.9 * STALL_TIMEOUTS * T
        progress.offset += 1
        assert not catch_up.is_done()
        assert not catch_up.has_failed()
    state.now += 1.1 * STALL_TIMEOUTS * T
    assert catch_up.has_failed()


def test_change_is_abandoned_if_a_new_voter_is_unreachable() -> None:
    """4.2.1: the leader aborts the change if the new server is unavailable."""
    cluster = ManualCluster(4, voters=3)
    cluster.elect("n1")
    cluster.partition("123", "4")
    cluster.reconfigure("n1", "1234")
    cluster.settle()
    cluster.wait(9 * T)
    assert cluster.notices["n1"] == []
    cluster.wait(2 * T)
    assert cluster.notices["n1"] == [Notice.CHANGE_ABANDONED]
    assert cluster.members("n1") == ("123", "", "4")
    cluster.reconfigure("n1", "123")
    cluster.settle()
    assert cluster.members("n1") == ("123", "", "")


# A leader that is removed


def test_removed_leader_steps_down_when_c_new_is_committed() -> None:
    """4.2.2; it hands over, so nobody waits for an election timeout."""
    cluster = ManualCluster(3)
    cluster.elect("n1")
    cluster.sent.clear()
    cluster.reconfigure("n1", "23")
    cluster.settle()
    assert cluster.nodes["n1"].role is Role.FOLLOWER
    assert len(cluster.sent_of(TimeoutNow)) == 1
    assert cluster.leaders() == ["n2"]
    assert cluster.members("n2") == ("23", "", "")
    cluster.wait(20 * T)
    assert (cluster.leaders(), cluster.nodes["n1"].term) == (["n2"], 1)
    assert not cluster.sent_of(RequestPreVote, sender="n1"), "it knows that it was removed"


def test_leader_being_removed_does_not_count_itself() -> None:
    """4.2.2: "it replicates log entries but does not count itself in majorities"."""
    cluster = ManualCluster(4)
    cluster.elect("n1")
    cluster.lose = lambda packet: (
        isinstance(packet.message, AppendEntries)
        and any(
            entry.kind is EntryKind.CONFIGURATION and not decode_configuration(entry.data).is_joint
            for entry in packet.message.entries
        )
    )
    cluster.reconfigure("n1", "234")
    cluster.settle()
    assert (cluster.nodes["n1"].role, cluster.members("n1")) == (Role.LEADER, ("234", "", ""))
    before = cluster.nodes["n1"].commit
    cluster.lose = only_to("n1", "n2")
    cluster.wait(0.9 * T)
    assert cluster.nodes["n1"].commit == before, "n1 and n2 are two of four, and one of three that count"
    cluster.lose = only_to("n1", "n2", "n3")
    cluster.wait(T)
    assert cluster.nodes["n1"].role is Role.FOLLOWER
    assert cluster.nodes["n1"].commit > before


def test_removed_node_may_campaign_until_its_removal_is_committed() -> None:
    """4.2.2 and figure 4.6: only n1 and n2 have C_new, neither is in it, and nobody else can be elected without
    them. "It does not count its own vote.\""""
    cluster = ManualCluster(6, voters=3)
    joint, new = configuration_entry(1, 1, "456", "123"), configuration_entry(1, 2, "456")
    for name in cluster.names:
        log = [joint, new] if name in ("n1", "n2") else [joint]
        cluster.disks[name] = Disk(HardState(1), None, log)
        cluster.restart(name)
    cluster.crash("n1")
    cluster.wait(10 * T)
    [leader] = cluster.leaders()
    assert leader in ("n4", "n5", "n6")
    assert cluster.members(leader) == ("456", "", "")


# Removed nodes


def test_unaware_removed_node_does_not_disrupt_the_cluster() -> None:
    """4.2.3: it hears no heartbeats and requests pre-votes, which voters with a live leader reject."""
    cluster = ManualCluster(4)
    cluster.elect("n1")
    cluster.partition("123", "4")
    cluster.reconfigure("n1", "123")
    cluster.settle()
    cluster.heal()
    cluster.wait(30 * T)
    assert cluster.sent_of(RequestPreVote, sender="n4")
    assert (cluster.leaders(), {cluster.nodes[name].term for name in cluster.names}) == (["n1"], {1})


def test_removed_node_with_a_higher_term_does_not_disrupt_the_cluster() -> None:
    """4.2.3: "if a server receives a RequestVote request within the minimum election timeout of hearing from a current
    leader, it does not update its term or grant its vote"."""
    cluster = ManualCluster(4)
    cluster.elect("n1")
    cluster.partition("123", "4")
    cluster.reconfigure("n1", "123")
    cluster.settle()
    cluster.heal()
    cluster.wait(T)
    for voter in ("n1", "n2", "n3"):
        cluster.deliver(Packet("n4", voter, RequestVote(7, 99, 7)))
    cluster.settle()
    assert (cluster.leaders(), cluster.nodes["n1"].term) == (["n1"], 1)


def test_responses_of_a_removed_node_do_not_count() -> None:
    """4.2: only the active configuration counts toward commits and CheckQuorum."""
    cluster = ManualCluster(5)
    cluster.elect("n1")
    cluster.reconfigure("n1", "123")
    cluster.settle()
    before = cluster.nodes["n1"].commit
    cluster.lose = only_to("n1")
    [(_, index)] = cluster.propose("n1", b"x")
    for name in ("n4", "n5"):
        cluster.deliver(Packet(name, "n1", AppendAccepted(1, index)))
    cluster.settle()
    assert cluster.nodes["n1"].commit == before


def test_removed_node_can_rejoin() -> None:
    cluster = ManualCluster(3)
    cluster.elect("n1")
    cluster.reconfigure("n1", "12")
    cluster.settle()
    cluster.propose("n1", b"x")
    cluster.settle()
    cluster.wait(3 * T)
    cluster.reconfigure("n1", "123")
    cluster.settle()
    assert cluster.members("n3") == ("123", "", "")
    assert cluster.machines["n3"].commands == [b"x"]


def test_non_member_sends_nothing() -> None:
    cluster = ManualCluster(4, voters=3)
    assert cluster.nodes["n4"].deadline() == float("inf")
    cluster.nodes["n4"].tick(100 * T)
    assert cluster.nodes["n4"].ready() is None


def test_reads_and_leases_follow_the_configuration() -> None:
    """6.4: a heartbeat round needs a majority of the current members."""
    cluster = ManualCluster(5, voters=3)
    cluster.elect("n1")
    cluster.reconfigure("n1", "145")
    cluster.settle()
    cluster.wait(T)
    cluster.lose = only_to("n1", "n2", "n3")
    cluster.nodes["n1"].read_index(7, cluster.now)
    cluster.wait(0.5 * T)
    assert cluster.reads["n1"] == []
    cluster.wait(0.41 * T)
    assert cluster.nodes["n1"].lease_read(cluster.now) is None, "n2 and n3 have responded, but do not count"


def test_reads_need_only_a_majority_of_the_active_configuration() -> None:
    """6.4"""
    cluster = ManualCluster(5, voters=3)
    cluster.elect("n1")
    cluster.reconfigure("n1", "145")
    cluster.settle()
    cluster.wait(T)
    cluster.lose = only_to("n1", "n4")
    cluster.nodes["n1"].read_index(8, cluster.now)
    cluster.settle()
    assert cluster.reads["n1"] == [(8, cluster.nodes["n1"].commit)]


def test_compaction_keeps_the_fallback_for_an_uncommitted_configuration() -> None:
    """`compact` drops only superseded configurations, so a later truncation can still revert."""
    cluster = ManualCluster(3)
    cluster.deliver(Packet("n2", "n1", AppendEntries(1, 0, 0, 1, (*entries(1, 1), configuration_entry(1, 2, "12")))))
    cluster.collect("n1")
    cluster.compact("n1")
    cluster.deliver(Packet("n2", "n1", InstallSnapshot(1, 1, 1, cluster.configuration, 0, b"", True)))
    cluster.deliver(Packet("n3", "n1", AppendEntries(2, 1, 1, 1, entries(2, 2))))
    assert cluster.members("n1") == ("123", "", "")
    assert cluster.disks["n1"].snapshot == Snapshot(1, 1, cluster.configuration, b"1-1")
