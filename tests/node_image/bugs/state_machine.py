"""Scenarios for bugs in commands, sessions, snapshots and expiry."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import Any

from raftstorm.node_image.driver.effects import Clocks
from raftstorm.node_image.injected_bugs import variant
from raftstorm.node_image.raft import Entry, EntryKind
from raftstorm.node_image.replica import StateMachine
from raftstorm.node_image.replica.command import Command, Operation, encode
from tests.node_image.bugs.commit import create_host
from tests.node_image.bugs.scenarios import Bugs, scenario
from tests.node_image.driver.test_node import ALONE, LATER, Host, started
from tests.node_image.replica.test_replica import following

ADD = {"op": "counter-add", "key": "k", "amount": 1}


def machine(bugs: Bugs) -> StateMachine:
    return variant(StateMachine, bugs)(1000)


def add(target: StateMachine, numbers: Iterable[int]) -> None:
    """Applies one counter increment per sequence number, all in one session."""
    for number in numbers:
        data = encode(Command(Operation.COUNTER_ADD, "s", number, 0, "k", 1))
        target.apply(Entry(1, target.applied + 1, EntryKind.COMMAND, data))


@scenario("apply-retries")
def command_is_retried(bugs: Bugs) -> bool:
    counting = machine(bugs)
    add(counting, [1, 2, 2])
    return bool(counting.read("k") == 2)


@scenario("snapshot-without-sessions")
def command_is_retried_after_a_snapshot(bugs: Bugs) -> bool:
    before, after = machine(bugs), machine(bugs)
    add(before, [1])
    after.restore(before.snapshot())
    add(after, [1])
    return bool(after.read("k") == 1)


@scenario("session-expiry-by-clock")
def command_is_retried_after_a_delay(bugs: Bugs) -> bool:
    counting = create_host(bugs)
    for _ in range(2):
        counting.send(**ADD, session="s", seq=1, opened=0)
        counting.commit()
        counting.now += 10
    return bool(counting.value("k") == 1)


@scenario("skip-after-snapshot")
def two_commands_follow_a_snapshot(bugs: Bugs) -> bool:
    before, after = machine(bugs), machine(bugs)
    add(before, [1])
    after.restore(before.snapshot())
    add(after, [2, 3])
    return bool(after.read("k") == 3)


@scenario("reapply-after-snapshot")
def node_restarts_from_its_snapshot(bugs: Bugs) -> bool:
    [bug] = bugs or [None]
    config = replace(ALONE, bug=bug)
    host = started(config)
    host.run_until(LATER + 2)
    for number in range(1, 26):
        host.request(**ADD, session="s", seq=number)
        host.sync_all()
    assert stale(host) == 25
    again = Host(config, host.files)
    again.sync()
    again.run_until(3.0)
    return bool(stale(again) == 25)


def stale(host: Host, key: str = "k") -> Any:
    host.request(op="read", key=key, mode="stale")
    return host.replies[-1]["value"]


@scenario("cas-at-proposal")
def two_cas_expect_the_same_value(bugs: Bugs) -> bool:
    leader = create_host(bugs)
    for new in (1, 2):
        leader.send(op="cas", key="k", expected=None, new=new)
    leader.commit(2)
    return sorted(response["matched"] for response in leader.responses()) == [False, True]


@scenario("range-at-proposal")
def two_clients_claim_one_name(bugs: Bugs) -> bool:
    leader = create_host(bugs)
    for number in (1, 2):
        leader.send(op="txn", steps=[["none", "name/", None], ["w", f"name/{number}", number]])
    leader.commit(2)
    return [response["ok"] for response in leader.responses()] == [True, False]


@scenario("transaction-in-parts")
def a_transfer_has_two_steps(bugs: Bugs) -> bool:
    leader = create_host(bugs)
    steps = [["add", "a", -1], ["add", "b", 1]]
    leader.send(op="txn", steps=steps)
    leader.commit()
    transferred = leader.responses()
    total = sum(leader.value(key) or 0 for key in ("a", "b"))
    if not transferred:
        leader.commit()
        transferred = leader.responses()
    assert [response["value"] for response in transferred] == [steps]
    return total == 0


@scenario("expiry-by-clock")
def two_nodes_apply_the_same_log_at_different_times(bugs: Bugs) -> bool:
    early, late = create_host(bugs), create_host(bugs)
    for _ in range(2):
        early.send(op="acquire", key="l", ttl_ms=1000)
        early.commit()
        early.now += 2
    late.replica.commit(early.raft.log, late.now)
    return early.replica.snapshot_data() == late.replica.snapshot_data()


class AdjustableClockHost(Host):
    """A host with an adjustable wall clock."""

    ahead_s = 1e9

    @property
    def clocks(self) -> Clocks:
        return Clocks(self.now, self.now + self.ahead_s)


@scenario("expiry-by-wall-clock")
def the_wall_clock_is_set_forward(bugs: Bugs) -> bool:
    [bug] = bugs or [None]
    host = AdjustableClockHost(replace(ALONE, bug=bug))
    host.sync()
    host.run_until(LATER)
    host.request(op="acquire", key="l", ttl_ms=2000)
    host.sync_all()
    host.run_until(LATER + 1)
    assert stale(host, "l") is not None
    host.ahead_s += 60
    host.run_until(LATER + 1.9)
    early = stale(host, "l") is None
    host.run_until(LATER + 2.1)
    assert stale(host, "l") is None
    return not early


@scenario("forward-again")
def leader_changes_before_responding(bugs: Bugs) -> bool:
    [bug] = bugs or [None]
    follower = following(bug=bug)
    follower.send(**ADD)
    assert len(follower.sent()) == 1
    follower.raft.leader = "n3"
    follower.replica.leadership_changed()
    return follower.sent() == []


@scenario("keep-refused-steps")
def condition_fails_after_a_write(bugs: Bugs) -> bool:
    leader = create_host(bugs)
    leader.send(op="txn", steps=[["append", "a", 1], ["at-least", "b", 1]])
    leader.commit()
    return leader.value("a") is None


@scenario("merge-snapshot")
def a_follower_has_a_member_that_was_removed(bugs: Bugs) -> bool:
    removed, behind = machine(bugs), machine(bugs)
    for number, operation in enumerate((Operation.SET_ADD, Operation.SET_REMOVE), 1):
        entry = Entry(1, number, EntryKind.COMMAND, encode(Command(operation, "", 0, -1, "k", 5)))
        removed.apply(entry)
        if operation is Operation.SET_ADD:
            behind.apply(entry)
    behind.restore(removed.snapshot())
    return bool(behind.read("k") == [])
