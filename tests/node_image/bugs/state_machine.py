"""Scenes about the state machine: what commands do to it, its sessions, its snapshots, and time."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import Any

from raftstorm.node_image.driver.effects import Clocks
from raftstorm.node_image.raft import Entry, EntryKind
from raftstorm.node_image.replica import StateMachine
from raftstorm.node_image.replica.command import Command, Operation, encode
from raftstorm.node_image.variants import variant
from tests.node_image.bugs.commit import bench
from tests.node_image.bugs.scenes import Bugs, scene
from tests.node_image.driver.test_node import ALONE, LATER, Host, started
from tests.node_image.replica.test_replica import following

ADD = {"op": "counter-add", "key": "k", "amount": 1}


def machine(bugs: Bugs) -> StateMachine:
    return variant(StateMachine, bugs)(1000)


def add(at: StateMachine, numbers: Iterable[int]) -> None:
    """Commands of these numbers, of one session, add one each."""
    for number in numbers:
        data = encode(Command(Operation.COUNTER_ADD, "s", number, 0, "k", 1))
        at.apply(Entry(1, at.applied + 1, EntryKind.COMMAND, data))


@scene("apply-retries")
def a_command_comes_twice(bugs: Bugs) -> bool:
    counting = machine(bugs)
    add(counting, [1, 2, 2])
    return bool(counting.read("k") == 2)


@scene("snapshot-without-sessions")
def a_command_comes_again_after_a_snapshot(bugs: Bugs) -> bool:
    before, after = machine(bugs), machine(bugs)
    add(before, [1])
    after.restore(before.snapshot())
    add(after, [1])
    return bool(after.read("k") == 1)


@scene("session-expiry-by-clock")
def a_command_comes_again_after_a_while(bugs: Bugs) -> bool:
    counting = bench(bugs)
    for _ in range(2):
        counting.ask(**ADD, session="s", seq=1, opened=0)
        counting.commit()
        counting.now += 10
    return bool(counting.value("k") == 1)


@scene("skip-after-snapshot")
def two_commands_follow_a_snapshot(bugs: Bugs) -> bool:
    before, after = machine(bugs), machine(bugs)
    add(before, [1])
    after.restore(before.snapshot())
    add(after, [2, 3])
    return bool(after.read("k") == 3)


@scene("reapply-after-snapshot")
def a_node_comes_back_from_its_snapshot(bugs: Bugs) -> bool:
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


@scene("cas-at-proposal")
def two_expect_the_same(bugs: Bugs) -> bool:
    told = bench(bugs)
    for new in (1, 2):
        told.ask(op="cas", key="k", expected=None, new=new)
    told.commit(2)
    return sorted(answer["matched"] for answer in told.answers()) == [False, True]


@scene("range-at-proposal")
def two_claim_a_name(bugs: Bugs) -> bool:
    told = bench(bugs)
    for number in (1, 2):
        told.ask(op="txn", steps=[["none", "name/", None], ["w", f"name/{number}", number]])
    told.commit(2)
    return [answer["ok"] for answer in told.answers()] == [True, False]


@scene("transaction-in-parts")
def a_transfer_has_two_steps(bugs: Bugs) -> bool:
    told = bench(bugs)
    steps = [["add", "a", -1], ["add", "b", 1]]
    told.ask(op="txn", steps=steps)
    told.commit()
    transferred = told.answers()
    total = sum(told.value(key) or 0 for key in ("a", "b"))
    if not transferred:
        told.commit()
        transferred = told.answers()
    assert [answer["value"] for answer in transferred] == [steps]
    return total == 0


@scene("expiry-by-clock")
def two_nodes_apply_the_same_log_at_different_times(bugs: Bugs) -> bool:
    early, late = bench(bugs), bench(bugs)
    for _ in range(2):
        early.ask(op="acquire", key="l", ttl_ms=1000)
        early.commit()
        early.now += 2
    late.replica.commit(early.raft.log, late.now)
    return early.replica.snapshot_data() == late.replica.snapshot_data()


class SetClock(Host):
    """Its wall clock can be set."""

    ahead_s = 1e9

    @property
    def clocks(self) -> Clocks:
        return Clocks(self.now, self.now + self.ahead_s)


@scene("expiry-by-wall-clock")
def the_wall_clock_is_set_forward(bugs: Bugs) -> bool:
    [bug] = bugs or [None]
    host = SetClock(replace(ALONE, bug=bug))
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


@scene("forward-again")
def the_leader_changes_before_it_has_answered(bugs: Bugs) -> bool:
    [bug] = bugs or [None]
    asked = following(bug=bug)
    asked.ask(**ADD)
    assert len(asked.sent()) == 1
    asked.raft.leader = "n3"
    asked.replica.leadership_changed()
    return asked.sent() == []


@scene("keep-refused-steps")
def a_condition_fails_behind_a_write(bugs: Bugs) -> bool:
    told = bench(bugs)
    told.ask(op="txn", steps=[["append", "a", 1], ["at-least", "b", 1]])
    told.commit()
    return told.value("a") is None


@scene("merge-snapshot")
def a_follower_has_a_member_that_was_removed(bugs: Bugs) -> bool:
    removed, behind = machine(bugs), machine(bugs)
    for number, operation in enumerate((Operation.SET_ADD, Operation.SET_REMOVE), 1):
        entry = Entry(1, number, EntryKind.COMMAND, encode(Command(operation, "", 0, -1, "k", 5)))
        removed.apply(entry)
        if operation is Operation.SET_ADD:
            behind.apply(entry)
    behind.restore(removed.snapshot())
    return bool(behind.read("k") == [])
