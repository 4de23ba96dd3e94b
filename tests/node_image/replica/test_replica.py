"""The replica, on a scripted stand-in for Raft that can produce every outcome on demand."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, cast

import pytest

from raftstorm.node_image.driver import wire
from raftstorm.node_image.driver.effects import Clocks, Reply, Send
from raftstorm.node_image.injected_bugs import variant
from raftstorm.node_image.raft import Configuration, Entry, EntryKind, NotLeader, Raft, ReadState, Role, Snapshot
from raftstorm.node_image.replica import Replica, ReplicaConfig
from raftstorm.node_image.replica.command import Operation, decode
from raftstorm.node_image.replica.messages import ForwardAnswers, ForwardReads, ForwardWrites

CONFIG = ReplicaConfig(read_timeout_s=5.0, forward_timeout_s=60.0, max_pending=3, max_pending_bytes=1000)


class ScriptedRaft:
    def __init__(self, role: Role, leader: str | None) -> None:
        self.role, self.leader = role, leader
        self.term, self.commit, self.last_index, self.first_index = 2, 0, 0, 1
        self.vote = leader
        self.log: list[Entry] = []
        self.read_contexts: list[int] = []
        self.lease_index: int | None = None
        self.is_changing = False
        self.configuration = Configuration(frozenset({"n1", "n2", "n3"}), learners=frozenset({"n4"}))

    def propose(self, data: Sequence[bytes], now: float) -> list[tuple[int, int]]:
        if self.role is not Role.LEADER:
            raise NotLeader(self.leader)
        first = self.last_index + 1
        for command in data:
            self.last_index += 1
            self.log.append(Entry(self.term, self.last_index, EntryKind.COMMAND, command))
        return [(self.term, index) for index in range(first, self.last_index + 1)]

    def term_at(self, index):
        return self.log[index - 1].term if index else 0

    def last_entries(self, count):
        return self.log[max(0, len(self.log) - count) :]

    def read_index(self, context: int, now: float) -> None:
        self.read_contexts.append(context)

    def lease_read(self, now: float, wall: float) -> int | None:
        return self.lease_index


class ReplicaHost:
    """A replica of node n1 on a scripted raft, at monotonic time `now`."""

    def __init__(self, role: Role, leader: str | None, bug: str | None = None) -> None:
        self.raft = ScriptedRaft(role, leader)
        bugs = frozenset({bug} if bug else ())
        self.replica = variant(Replica, bugs)("n1", cast(Raft, self.raft), CONFIG, incarnation=1)
        self.now = 100.0

    @property
    def clocks(self) -> Clocks:
        return Clocks(self.now, 1_000_000.5)

    def send(self, **request: Any) -> None:
        self.replica.request(1, {"id": 7, **request}, self.clocks)

    def receive(self, sender: str, message: ForwardWrites | ForwardReads | ForwardAnswers) -> None:
        self.replica.peer(sender, message, self.clocks)

    def commit(self, count: int = 1) -> None:
        """Commits `count` more entries, padding the log with no-ops."""
        first = self.replica.applied + 1
        noops = [Entry(2, index, EntryKind.NOOP, b"") for index in range(1, first + count)]
        entries = [*self.raft.log, *noops[len(self.raft.log) :]][first - 1 : first - 1 + count]
        self.replica.commit(entries, self.now)

    def value(self, key: str) -> Any:
        """Returns a key's value from a stale read."""
        self.responses()
        self.send(op="read", key=key, mode="stale")
        [response] = self.responses()
        return response["value"]

    def responses(self) -> list[dict[str, Any]]:
        effects = self.replica.take_effects()
        return [{k: v for k, v in e.response.items() if k != "detail"} for e in effects if isinstance(e, Reply)]

    def sent(self) -> list[Send]:
        return [effect for effect in self.replica.take_effects() if isinstance(effect, Send)]


def leading(bug: str | None = None) -> ReplicaHost:
    return ReplicaHost(Role.LEADER, "n1", bug)


def following(leader: str | None = "n2", bug: str | None = None) -> ReplicaHost:
    return ReplicaHost(Role.FOLLOWER, leader, bug)


def refused(error: str, *, definite: bool = True, leader: str | None = "n1") -> dict[str, Any]:
    return {"id": 7, "ok": False, "error": error, "definite": definite, "leader": leader}


WRITE = {"op": "write", "key": "k", "value": 5, "session": "s", "seq": 1}
READ = {"op": "read", "key": "k"}
VALUE_NOW = {"id": 7, "ok": True, "value": None, "index": 0}


@pytest.mark.parametrize(
    "request_",
    [
        {},
        {"op": "erase"},
        {"op": "write", "key": "k"},
        {"op": "write", "value": 1},
        {"op": "write", "key": "", "value": 1},
        {"op": "write", "key": "k" * 1025, "value": 1},
        {"op": "write", "key": 3, "value": 1},
        {"op": "write", "key": "k", "value": 1 << 70},
        {"op": "write", "key": "\ud800", "value": 1},
        {"op": "write", "key": "k", "value": 1, "session": "s"},
        {"op": "write", "key": "k", "value": 1, "session": None, "seq": 1},
        {"op": "write", "key": "k", "value": 1, "session": "s", "seq": 0},
        {"op": "write", "key": "k", "value": 1, "session": "s", "seq": True},
        {"op": "write", "key": "k", "value": 1, "session": "s", "seq": 1, "opened": -1},
        {"op": "write", "key": "k", "value": 1, "seq": 1},
        {"op": "cas", "key": "k", "new": 1},
        {"op": "cas", "key": "k", "expected": 1},
        {"op": "read"},
        {"op": "read", "key": "\ud800", "mode": "lease"},
        {"op": "read", "key": "k", "mode": "fast"},
        {"op": "read", "key": "k", "mode": ["stale"]},
        {"op": "read", "key": "k", "mode": "sequential", "min_index": -1},
        {"op": "read", "key": "k", "mode": "sequential", "min_index": 1.5},
        {"op": "read", "key": "k", "timeout_s": -1},
        {"op": "read", "key": "k", "timeout_s": "1"},
    ],
)
@pytest.mark.parametrize("host", [leading(), following()], ids=["leader", "follower"])
def test_bad_requests(host: ReplicaHost, request_: dict[str, Any]) -> None:
    host.send(**request_)
    assert host.responses() == [refused("bad-request", leader=None)]
    assert host.raft.log == []


@pytest.mark.parametrize(
    ("host", "request_", "response"),
    [
        pytest.param(following(None), WRITE, refused("no-leader", leader=None), id="write-without-leader"),
        pytest.param(following(None), READ, refused("no-leader", leader=None), id="read-without-leader"),
        pytest.param(
            following(None), {**READ, "mode": "lease"}, refused("no-leader", leader=None), id="lease-without-leader"
        ),
        pytest.param(leading(), {**READ, "mode": "lease"}, refused("lease-expired"), id="no-lease"),
        pytest.param(following(None), {**READ, "mode": "stale"}, VALUE_NOW, id="stale-read-anywhere"),
        pytest.param(following(None), {**READ, "mode": "sequential"}, VALUE_NOW, id="sequential-read-anywhere"),
    ],
)
def test_immediate_responses(host: ReplicaHost, request_: dict[str, Any], response: dict[str, Any]) -> None:
    host.send(**request_)
    assert host.responses() == [response]


def test_write_responds_when_applied() -> None:
    host = leading()
    host.send(**WRITE)
    assert host.responses() == []
    host.commit()
    assert host.responses() == [{"id": 7, "ok": True, "index": 1}]


def test_a_proposal_outlives_leadership_until_its_index_is_applied() -> None:
    host = leading()
    host.send(**WRITE)
    host.raft.role, host.raft.leader = Role.FOLLOWER, "n3"
    host.now += 1000
    host.replica.tick(host.now)
    assert host.responses() == []
    host.replica.commit([Entry(3, 1, EntryKind.NOOP, b"")], host.now)
    assert host.responses() == [refused("overwritten", leader="n3")]


def test_two_proposals_at_one_index_get_separate_outcomes() -> None:
    host = leading()
    host.send(**WRITE)
    host.raft.term, host.raft.last_index, host.raft.log = 4, 0, []
    host.replica.request(1, {"id": 8, **WRITE, "value": 6}, host.clocks)
    host.commit()
    assert host.responses() == [refused("overwritten"), {"id": 8, "ok": True, "index": 1}]


def test_too_many_proposals_are_rejected() -> None:
    host = leading()
    for _ in range(4):
        host.send(op="write", key="k", value=1)
    assert host.responses() == [refused("unavailable")]
    assert len(host.raft.log) == 3


@pytest.mark.parametrize(
    ("ops", "response"),
    [
        pytest.param([WRITE], {"id": 7, "ok": True, "index": 1}, id="session-has-the-result"),
        pytest.param(
            [WRITE, {**WRITE, "seq": 2}], refused("unavailable", definite=False), id="the-session-has-moved-on"
        ),
        pytest.param([{**WRITE, "session": "t"}], refused("unavailable", definite=False), id="not-known"),
    ],
)
def test_snapshot_resolves_a_pending_proposal(ops: list[dict[str, Any]], response: dict[str, Any]) -> None:
    other, host = leading(), leading()
    for op in ops:
        other.send(**op)
        other.commit()
    host.send(**WRITE)
    data = other.replica.snapshot_data()
    host.replica.restore(Snapshot(other.replica.applied, 2, Configuration(frozenset({"n1"})), data), host.now)
    assert host.responses() == [response]
    assert host.replica.applied_hash == other.replica.applied_hash


def test_write_is_forwarded_and_its_response_relayed() -> None:
    follower, leader = following(), leading()
    follower.send(**WRITE)
    follower.replica.request(2, {"id": 1, **WRITE, "session": "t"}, follower.clocks)
    [sent] = follower.sent()
    assert sent.peer == "n2"
    leader.receive("n4", sent.message)
    leader.commit(2)
    [responded] = leader.sent()
    assert responded.peer == "n4"
    follower.receive("n2", responded.message)
    follower.receive("n2", responded.message)  # a duplicate does nothing
    assert follower.responses() == [{"id": 7, "ok": True, "index": 1}, {"id": 1, "ok": True, "index": 2}]


@pytest.mark.parametrize("request_", [WRITE, {**READ, "mode": "lease"}], ids=["write", "lease-read"])
def test_write_forwarded_to_a_non_leader(request_: dict[str, Any]) -> None:
    follower, deposed = following(), following("n5")
    follower.send(**request_)
    deposed.receive("n1", follower.sent()[0].message)
    follower.receive("n2", deposed.sent()[0].message)
    assert follower.responses() == [refused("not-leader", leader="n5")]


def test_response_from_before_a_restart_is_ignored() -> None:
    before, after = following(), ReplicaHost(Role.FOLLOWER, "n2")
    after.replica = Replica("n1", cast(Raft, after.raft), CONFIG, incarnation=2)
    before.send(**WRITE)
    after.send(**WRITE)
    [sent] = before.sent()
    after.receive("n2", ForwardAnswers(((sent.message.writes[0][0], {"ok": True, "index": 9}),)))
    assert after.responses() == []


@pytest.mark.parametrize(
    ("request_", "after_s", "definite"),
    [
        pytest.param(WRITE, 60.0, False, id="write"),
        pytest.param({**READ, "mode": "lease", "timeout_s": 2}, 2.0, True, id="lease-read"),
    ],
)
def test_forwarded_request_times_out(request_: dict[str, Any], after_s: float, definite: bool) -> None:
    host = following()
    host.send(**request_)
    assert host.replica.deadline() == host.now + after_s
    host.replica.tick(host.now + after_s - 0.01)
    assert host.responses() == []
    host.replica.tick(host.now + after_s)
    assert host.responses() == [refused("unavailable", definite=definite, leader="n2")]


@pytest.mark.parametrize(("request_", "definite"), [(WRITE, False), ({**READ, "mode": "lease"}, True)])
def test_forwarded_requests_fail_when_the_leader_changes(request_: dict[str, Any], definite: bool) -> None:
    host = following()
    host.send(**request_)
    host.replica.leadership_changed()
    assert host.responses() == []  # the same node leads
    host.raft.leader = "n3"
    host.replica.leadership_changed()
    assert host.responses() == [refused("leader-changed", definite=definite, leader="n3")]


def test_lease_read_is_forwarded() -> None:
    follower, leader = following(), leading()
    leader.raft.lease_index = 1
    follower.send(**READ, mode="lease")
    leader.receive("n1", follower.sent()[0].message)
    assert leader.sent() == []  # index 1 is not applied yet
    leader.commit()
    follower.receive("n2", leader.sent()[0].message)
    assert follower.responses() == [{"id": 7, "ok": True, "value": None, "index": 1}]


@pytest.mark.parametrize("host", [leading(), following()], ids=["leader", "follower"])
def test_a_linearizable_read_waits_for_its_index(host: ReplicaHost) -> None:
    host.send(**READ)
    [context] = host.raft.read_contexts
    host.replica.reads([ReadState(context, 2)])
    host.commit()
    assert host.responses() == []
    host.commit()
    assert host.responses() == [{"id": 7, "ok": True, "value": None, "index": 2}]


def test_unconfirmed_linearizable_read_fails() -> None:
    host = leading()
    host.send(**READ)
    host.replica.reads([ReadState(host.raft.read_contexts[0], None)])
    assert host.responses() == [refused("read-not-confirmed")]


SEQUENTIAL = {**READ, "mode": "sequential", "min_index": 2}


def test_a_sequential_read_waits_for_the_clients_index() -> None:
    host = following()
    host.send(**SEQUENTIAL)
    host.commit()
    assert host.responses() == []
    host.commit()
    assert host.responses() == [{"id": 7, "ok": True, "value": None, "index": 2}]


def test_the_bug_ignore_client_index() -> None:
    host = following(bug="ignore-client-index")
    host.send(**SEQUENTIAL)
    assert host.responses() == [VALUE_NOW]


@pytest.mark.parametrize(
    ("request_", "after_s"),
    [(READ, 5.0), (SEQUENTIAL, 5.0), ({**SEQUENTIAL, "timeout_s": 0.5}, 0.5)],
    ids=["linearizable", "sequential", "own-time-out"],
)
def test_read_times_out(request_: dict[str, Any], after_s: float) -> None:
    host = following()
    host.send(**request_)
    host.replica.tick(host.now + after_s - 0.01)
    assert host.responses() == []
    host.replica.tick(host.now + after_s)
    assert host.responses() == [refused("unavailable", leader="n2")]
    host.commit(2)
    assert host.responses() == []


def test_reads_of_a_disconnected_client_are_dropped() -> None:
    host = following()
    for request in (READ, SEQUENTIAL, {**READ, "mode": "lease"}, WRITE):
        host.send(**request)
    host.replica.closed(1)
    assert host.replica.deadline() == float("inf")


def test_status() -> None:
    host = leading()
    host.commit(3)
    host.send(op="status")
    [status] = host.responses()
    assert status == {
        "id": 7,
        "ok": True,
        "node": "n1",
        "term": 2,
        "role": "leader",
        "leader": "n1",
        "commit": 0,
        "applied": 3,
        "wall": 1_000_000_500_000_000,
        "mono": 100_000_000_000,
        "last_index": 0,
        "last_term": 0,
        "vote": "n1",
        "hash": host.replica.applied_hash,
        "first_index": 1,
        "voters": ["n1", "n2", "n3"],
        "outgoing": [],
        "learners": ["n4"],
        "changing": False,
        "version": 1,
    }


def test_log_returns_the_entries_of_a_range():
    host = leading()
    host.raft.propose([b"a", b"b", b"a", b"c"], 0)
    host.send(op="log", first=1, last=3)
    host.send(op="log", first="1")
    found, refused = host.responses()
    assert [entry[:2] for entry in found["entries"]] == [[1, 2], [2, 2], [3, 2]]
    assert found["entries"][0][2] == found["entries"][2][2] != found["entries"][1][2]
    assert refused["error"] == "bad-request"


def test_too_many_pending_bytes_are_rejected() -> None:
    host = leading()
    for seq in (1, 2):
        host.send(op="write", key="k", value="x" * 600, session="s", seq=seq)
    assert host.responses() == []
    host.send(op="write", key="k", value=1)
    assert host.responses() == [refused("unavailable")]
    host.commit(2)
    host.responses()
    host.send(op="write", key="k", value=1)
    assert host.responses() == []


# Expiry

TIMED = {"op": "write", "key": "k", "value": 5, "ttl_ms": 2000}


def proposed_since(host: ReplicaHost, index: int) -> list[tuple[int, str, Any]]:
    """Returns the (operation, key, value) of each command proposed after `index`."""
    commands = [decode(entry.data) for entry in host.raft.log[index:]]
    return [(command.operation, command.key, command.value) for command in commands]


def test_leader_proposes_expiry() -> None:
    host = leading()
    host.send(**TIMED)
    host.commit()
    assert host.replica.deadline() == host.now + 2.0
    host.replica.tick(host.now + 1.99)
    assert proposed_since(host, 1) == []
    host.replica.tick(host.now + 2.0)
    assert proposed_since(host, 1) == [(Operation.EXPIRE, "k", 1)]
    assert host.value("k") == 5  # not before the entry is applied
    host.commit()
    assert host.value("k") is None


def test_lost_expiry_proposal_is_repeated() -> None:
    host = leading()
    host.send(**TIMED)
    host.commit()
    for later in (2.0, 2.5, 3.0, 4.5):
        host.replica.tick(host.now + later)
    assert len(proposed_since(host, 1)) == 3
    host.commit(3)
    host.replica.tick(host.now + 10.0)
    assert len(proposed_since(host, 1)) == 3
    assert host.replica.deadline() == float("inf")


def test_renewal_postpones_expiry() -> None:
    host = leading()
    host.send(**TIMED)
    host.commit()
    host.now += 1.5
    host.send(**TIMED)
    host.commit()
    host.replica.tick(host.now + 1.9)
    assert proposed_since(host, 2) == []
    host.replica.tick(host.now + 2.0)
    assert proposed_since(host, 2) == [(Operation.EXPIRE, "k", 2)]


def test_follower_runs_timers_and_proposes_once_it_leads() -> None:
    leader, host = leading(), following()
    leader.send(**TIMED)
    host.raft.log, host.raft.last_index = leader.raft.log, 1
    host.commit()
    assert host.replica.deadline() == float("inf")
    host.now += 5.0
    host.replica.tick(host.now)
    assert proposed_since(host, 1) == []
    host.raft.role, host.raft.leader = Role.LEADER, "n1"
    assert host.replica.deadline() < host.now
    host.replica.tick(host.now)
    assert proposed_since(host, 1) == [(Operation.EXPIRE, "k", 1)]


def test_snapshot_restarts_timers() -> None:
    other, host = leading(), leading()
    other.send(op="acquire", key="lock", ttl_ms=300)
    other.commit()
    data = other.replica.snapshot_data()
    host.replica.restore(Snapshot(1, 2, Configuration(frozenset({"n1"})), data), host.now)
    assert host.replica.deadline() == host.now + 0.3


def test_read_of_the_wrong_type_is_rejected() -> None:
    host = leading()
    host.send(**WRITE)
    host.commit()
    host.responses()
    host.send(op="read", key="k", contains=1, mode="stale")
    assert host.responses() == [refused("wrong-type")]


@pytest.mark.parametrize(
    ("query", "value"),
    [
        ({"key": "s"}, ["a"]),
        ({"key": "s", "contains": "a"}, True),
        ({"key": "s", "contains": "b"}, False),
        ({"keys": ["s", "t"]}, [["a"], None]),
    ],
)
@pytest.mark.parametrize("mode", ["linearizable", "lease", "sequential", "stale"])
def test_reads_of_objects_in_every_mode(query: dict[str, Any], value: Any, mode: str) -> None:
    host = leading()
    host.send(op="set-add", key="s", element="a")
    host.commit()
    host.responses()
    host.raft.lease_index = 1
    host.send(op="read", mode=mode, **query)
    host.replica.reads([ReadState(context, 1) for context in host.raft.read_contexts])
    assert host.responses() == [{"id": 7, "ok": True, "value": value, "index": 1}]


def test_lease_read_of_an_object_is_forwarded() -> None:
    follower, leader = following(), leading()
    leader.send(op="set-add", key="s", element="a")
    leader.commit()
    leader.raft.lease_index = 1
    leader.responses()
    follower.send(op="read", key="s", contains="a", mode="lease")
    [sent] = follower.sent()
    leader.receive("n1", wire.decode(wire.encode(sent.message)))
    follower.receive("n2", leader.sent()[0].message)
    assert follower.responses() == [{"id": 7, "ok": True, "value": True, "index": 1}]


def test_overwritten_proposals_beyond_the_log_do_not_block_a_reelected_leader() -> None:
    host = leading()
    host.raft.term, host.raft.last_index = 1, 10
    for _ in range(CONFIG.max_pending):
        host.send(**WRITE)
    host.raft.term, host.raft.last_index, host.raft.log = 2, 1, []
    host.commit()
    host.send(**WRITE)
    assert host.responses() == [refused("overwritten")] * CONFIG.max_pending
    assert [entry.index for entry in host.raft.log] == [2]
