"""A whole node, driven manually: what may be sent before a sync, and what must wait (paper, figure 2)."""

from __future__ import annotations

import random
from collections.abc import Iterable
from dataclasses import replace
from typing import Any

import pytest

from raftstorm.harness.simulation.bundled.implementation import SimulatedConfig, node_class
from raftstorm.node_image.driver.effects import Clocks, Effect, Replace, Reply, Send, Sync, Trace, Write
from raftstorm.node_image.driver.node import Node
from raftstorm.node_image.driver.tracer import CHECKPOINT_ENTRIES, INTERVAL_S
from raftstorm.node_image.raft import Configuration, Entry, EntryKind
from raftstorm.node_image.raft.configurations import encode_configuration
from raftstorm.node_image.raft.messages import (
    AppendAccepted,
    AppendEntries,
    HeartbeatResponse,
    ReadIndexRequest,
    ReadIndexResponse,
    RequestVote,
    VoteResponse,
)
from raftstorm.node_image.storage import Corrupt

CONFIG = SimulatedConfig(node="n1", peers=frozenset({"n1", "n2", "n3"}), snapshot_every_entries=10)
ALONE = replace(CONFIG, peers=frozenset({"n1"}))
LATER = 5.0
"""A time by which a started node no longer withholds its vote."""


class Host:
    """A node with in-memory files. Its syncs complete only when `sync` is called."""

    def __init__(self, config: SimulatedConfig = CONFIG, files: dict[str, bytes] | None = None) -> None:
        self.files = dict(files or {})
        self.now = 0.0
        self.tokens: list[int] = []
        self.traces: list[dict[str, Any]] = []
        self.sent: list[Any] = []
        self.replies: list[dict[str, Any]] = []
        self.syncs = 0
        self.node = node_class(config.bug)(config, self.files, random.Random(1), self.clocks)
        self.perform(self.node.start(self.clocks))

    @property
    def clocks(self) -> Clocks:
        return Clocks(self.now, 0.0)

    def perform(self, effects: Iterable[Effect]) -> None:
        for effect in effects:
            match effect:
                case Write(file, data):
                    self.files[file] = self.files.get(file, b"") + data
                case Replace(file, data, token):
                    self.files[file] = data
                    self.tokens.append(token)
                case Sync(_, token):
                    self.syncs += 1
                    self.tokens.append(token)
                case Send(_, message):
                    self.sent.append(message)
                case Reply(_, response):
                    self.replies.append(response)
                case Trace(record):
                    self.traces.append(record)

    def sync(self) -> None:
        """Completes the pending disk operations."""
        tokens, self.tokens = self.tokens, []
        for token in tokens:
            self.perform(self.node.synced(token, self.clocks))

    def sync_all(self) -> None:
        while self.tokens:
            self.sync()

    def receive(self, message: Any, sender: str = "n2") -> None:
        self.perform(self.node.peer_message(sender, message, self.clocks))

    def request(self, **request: Any) -> None:
        self.perform(self.node.client_line(1, {"id": 0, **request}, self.clocks))

    def run_until(self, time: float) -> None:
        while self.node.deadline() <= time:
            self.now = max(self.now, self.node.deadline())
            self.perform(self.node.tick(self.clocks))
            self.sync_all()
        self.now = time

    def taken(self) -> list[Any]:
        sent, self.sent = self.sent, []
        return sent


def started(config: SimulatedConfig = CONFIG) -> Host:
    host = Host(config)
    host.sync()
    host.now = LATER
    return host


def entries(first: int, last: int, term: int = 1) -> tuple[Entry, ...]:
    return tuple(Entry(term, index, EntryKind.NOOP, b"") for index in range(first, last + 1))


def test_vote_is_sent_once_durable() -> None:
    host = started()
    host.receive(RequestVote(3, 0, 0))
    assert host.taken() == []
    host.sync()
    assert host.taken() == [VoteResponse(3, True)]
    assert Node(CONFIG, host.files, random.Random(2), host.clocks).raft.vote == "n2"


def test_entries_are_acknowledged_once_durable() -> None:
    host = started()
    host.receive(AppendEntries(1, 0, 0, 0, entries(1, 3)))
    assert not any(isinstance(message, AppendAccepted) for message in host.taken())
    host.sync()
    assert host.taken() == [AppendAccepted(1, 3)]


def test_committed_entries_are_applied_before_they_are_locally_durable() -> None:
    host = started()
    host.receive(AppendEntries(1, 0, 0, 3, entries(1, 3)))
    assert host.node.replica.applied == 3


def test_ack_before_sync_bug_responds_at_once() -> None:
    host = started(replace(CONFIG, bug="ack-before-sync"))
    host.receive(RequestVote(3, 0, 0))
    assert host.taken() == [VoteResponse(3, True)]
    assert host.tokens == []


def test_node_does_not_participate_before_its_first_sync() -> None:
    host = Host()
    host.receive(RequestVote(3, 0, 0))
    host.request(op="read", key="k", mode="stale")
    assert host.node.deadline() == float("inf")
    assert host.node.raft.term == 0
    assert host.replies[0]["error"] == "unavailable"
    assert host.replies[0]["definite"] is True


def test_single_node_commits_after_its_own_sync() -> None:
    host = started(ALONE)
    host.run_until(LATER + 2)
    host.request(op="write", key="k", value=1)
    assert host.replies == []
    host.sync()
    assert host.replies[0]["ok"] is True


def test_batched_requests_share_one_sync() -> None:
    host = started(ALONE)
    host.run_until(LATER + 2)
    before = host.syncs
    for value in range(100):
        request = {"id": value, "op": "write", "key": "k", "value": value}
        assert host.node.client_line(1, request, host.clocks, more=True) == []
    host.perform(host.node.settle(host.clocks))
    host.sync()
    assert host.syncs == before + 1
    assert [reply["id"] for reply in host.replies] == list(range(100))


def test_requests_during_a_sync_share_the_next_one() -> None:
    host = started(replace(ALONE, snapshot_every_entries=1000))
    host.run_until(LATER + 2)
    before = host.syncs
    for value in range(100):
        host.request(op="write", key="k", value=value)
    host.sync_all()
    assert host.syncs == before + 2
    assert len(host.replies) == 100


def test_snapshot_is_taken_by_entry_count_and_restored() -> None:
    host = started(ALONE)
    host.run_until(LATER + 2)
    for value in range(25):
        host.request(op="write", key="k", value=value)
        host.sync_all()
    assert "snapshot" in host.files
    again = Host(ALONE, host.files)
    assert again.node.replica.applied == again.node.raft.applied_index == 20
    again.sync()
    again.run_until(3.0)
    again.request(op="read", key="k", mode="stale")
    assert again.replies[-1]["value"] == 24
    assert again.node.replica.applied_hash != host.node.replica.applied_hash, (
        "a new leader's entry follows the last one"
    )


def test_damaged_files_are_rejected() -> None:
    host = started(ALONE)
    host.run_until(LATER + 2)
    [file] = host.files
    damaged = bytearray(host.files[file])
    damaged[40] ^= 1
    with pytest.raises(Corrupt, match=file):
        Node(ALONE, {file: bytes(damaged)}, random.Random(1), host.clocks)


def test_trace_records_come_at_changes_checkpoints_and_intervals() -> None:
    host = started()
    host.receive(AppendEntries(4, 0, 0, 200, entries(1, 200, term=4)))
    events = [(t["event"], t["term"], t["role"], t["leader"], t["applied"]) for t in host.traces]
    expected: list[object] = [("start", 0, "follower", None, 0), ("role", 4, "follower", "n2", 0)]
    expected += [("apply", 4, "follower", "n2", n * CHECKPOINT_ENTRIES) for n in (1, 2, 3)]
    assert events == expected
    host.sync()
    host.now += INTERVAL_S
    host.receive(HeartbeatResponse(4, 0))
    assert (host.traces[-1]["event"], host.traces[-1]["applied"]) == ("apply", 200)
    host.now += INTERVAL_S
    host.receive(HeartbeatResponse(4, 0))
    assert (host.traces[-1]["event"], host.traces[-1]["vote"]) == ("interval", None)
    host.perform(host.node.stop(host.clocks))
    assert host.traces[-1]["event"] == "stop"


def test_trace_record_reports_log_members_and_reads() -> None:
    host = started()
    host.receive(AppendEntries(4, 0, 0, 2, entries(1, 3, term=4)))
    record = host.node.stop(host.clocks)[0].record  # type: ignore[union-attr]
    log = {name: record[name] for name in ("first_index", "last_index", "last_term", "durable_index")}
    assert log == {"first_index": 1, "last_index": 3, "last_term": 4, "durable_index": 0}
    assert (record["voters"], record["learners"], record["outgoing"]) == (["n1", "n2", "n3"], [], [])
    host.sync()
    for mode in ("stale", "sequential", "sequential", "linearizable"):
        host.request(op="read", key="k", mode=mode)
    host.now += INTERVAL_S
    host.receive(HeartbeatResponse(4, 0))
    assert host.traces[-1]["durable_index"] == 3
    assert host.traces[-1]["reads"] == {"stale": 1, "sequential": 2}
    [request] = [sent for sent in host.sent if isinstance(sent, ReadIndexRequest)]
    host.receive(ReadIndexResponse(4, request.request, 2))
    host.now += INTERVAL_S
    host.receive(HeartbeatResponse(4, 0))
    assert host.traces[-1]["reads"] == {"stale": 1, "sequential": 2, "leader": 1}


def test_checkpoint_hashes_do_not_depend_on_batching() -> None:
    whole, pieces = started(), started()
    whole.receive(AppendEntries(1, 0, 0, 130, entries(1, 130)))
    for index in range(1, 131):
        pieces.receive(AppendEntries(1, index - 1, min(index - 1, 1), index, entries(index, index)))
    hashes = [{t["applied"]: t["hash"] for t in host.traces} for host in (whole, pieces)]
    assert hashes[0][64] == hashes[1][64]
    assert hashes[0][128] == hashes[1][128]


def test_a_joining_node_takes_no_snapshot_with_its_own_initial_voters() -> None:
    """The founders' snapshots of the same entries have the true ones."""
    host = started(replace(CONFIG, voters=frozenset({"n2", "n3"})))
    host.receive(AppendEntries(1, 0, 0, 12, entries(1, 12)))
    host.sync_all()
    assert host.node.replica.applied == 12
    assert "snapshot" not in host.files

    with_learner = Configuration(frozenset({"n2", "n3"}), frozenset(), frozenset({"n1"}))
    addition = Entry(1, 13, EntryKind.CONFIGURATION, encode_configuration(with_learner))
    host.receive(AppendEntries(1, 12, 1, 13, (addition,)))
    host.sync_all()
    assert "snapshot" in host.files


def test_snapshot_is_taken_by_log_size() -> None:
    """Large commands fill the memory sooner than many small ones."""
    config = replace(ALONE, snapshot_every_entries=1000, snapshot_every_bytes=5000, trailing_bytes=1000)
    host = started(config)
    host.run_until(LATER + 2)
    longest = 0
    for _ in range(50):
        host.request(op="write", key="k", value="x" * 500)
        host.sync_all()
        raft = host.node.raft
        longest = max(longest, raft.last_index - raft.first_index + 1)
    assert "snapshot" in host.files
    assert longest <= 12
    assert all(reply["ok"] for reply in host.replies)


@pytest.mark.parametrize(
    ("wrong", "why"),
    [
        ({"voters": frozenset({"n1", "n8"})}, "voters n8 are missing from the list of peers"),
        ({"voters": frozenset()}, "at least one voter"),
        ({"max_inflight_bytes": 0}, "must be positive"),
        ({"max_pending_bytes": 0}, "must be positive"),
        ({"trailing_bytes": -1}, "must not be negative"),
        ({"clock_drift_bound": 1.0}, "clock_drift_bound"),
        ({"node": "n9"}, "n9 is missing from the list of peers n1, n2, n3"),
        ({"snapshot_every_entries": 0}, "must be positive"),
        ({"heartbeat_interval_s": 1.0}, "below election_timeout_s"),
        ({"session_ttl_entries": 0}, "must be positive"),
    ],
)
def test_invalid_configuration_is_rejected(wrong: dict[str, Any], why: str) -> None:
    with pytest.raises(ValueError, match=why):
        replace(CONFIG, **wrong)
