"""Client responses and snapshots are checked against the committed log."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, cast

import msgpack
import pytest

from raftstorm.harness.simulation.bundled.application_checker import ResponseChecker
from raftstorm.harness.simulation.bundled.snapshot_checker import SnapshotChecker
from raftstorm.harness.simulation.interface import Committed
from raftstorm.node_image.driver.config import NodeConfig
from raftstorm.node_image.raft import Configuration, Entry, EntryKind, Snapshot
from raftstorm.node_image.replica.command import encode
from raftstorm.node_image.replica.machine import StateMachine
from raftstorm.node_image.replica.requests import parse_command

CONFIG = NodeConfig(node="n1", peers=frozenset({"n1"}), session_ttl_entries=100)
WRITE = {"id": 1, "op": "write", "key": "k", "value": 5}
IN_SESSION = {**WRITE, "session": "s", "seq": 1, "opened": 0}
TRANSFER = {"id": 1, "op": "txn", "steps": [["add", "a", -1], ["add", "b", 1]]}


def log(*requests: dict[str, Any] | None) -> list[Committed]:
    """The entries that hold these requests; None: a new leader's first entry."""
    kinds = [EntryKind.NOOP if request is None else EntryKind.COMMAND for request in requests]
    data = [b"" if request is None else encode(parse_command(request)) for request in requests]
    return [Committed(Entry(1, n, *entry), 1, 0) for n, entry in enumerate(zip(kinds, data, strict=True), 1)]


class Clients:
    """`lost`: a command that was stored at index 2 and replaced there."""

    def __init__(self, committed: list[Committed], lost: dict[str, Any] | None = None) -> None:
        self.violations: list[str] = []

        def stored(index: int, holds: Callable[[bytes], bool]) -> bool:
            return lost is not None and index == 2 and holds(encode(parse_command(lost)))

        self.checker = ResponseChecker(lambda rule, what, **details: self.violations.append(rule), committed, stored)
        for each in committed:
            self.checker.on_commit(each.entry)

    def ask(self, request: dict[str, Any], index: int, applied: int = 9, **answer: Any) -> list[str]:
        self.checker.on_request("n1", 7, request)
        self.checker.on_response("n1", applied, 7, {"id": 1, "ok": True, "index": index, **answer})
        return self.violations


@pytest.mark.parametrize(
    ("request_", "index", "violations"),
    [
        (WRITE, 2, []),
        (WRITE, 4, ["answers-wait-for-commit"]),
        ({**WRITE, "value": 6}, 2, ["the-log-decides"]),
        (WRITE, 1, ["the-log-decides"]),
        (IN_SESSION, 3, []),
    ],
)
def test_response_names_the_commands_own_entry(request_: dict[str, Any], index: int, violations: list[str]) -> None:
    assert Clients(log(None, WRITE, IN_SESSION)).ask(request_, index) == violations


def test_response_from_an_overwritten_entry() -> None:
    other = {**WRITE, "value": 6}
    assert Clients(log(None, WRITE), lost=other).ask(other, 2) == ["answers-are-of-the-own-entry"]


def test_a_transaction_in_parts() -> None:
    parts = [{**TRANSFER, "steps": [step]} for step in TRANSFER["steps"]]
    assert Clients(log(*parts)).ask(TRANSFER, 2) == ["transactions-are-one-entry"]
    assert Clients(log(None, TRANSFER)).ask(TRANSFER, 2) == []


@pytest.mark.parametrize(("index", "violations"), [(1, []), (3, ["retries-take-effect-once"])])
def test_retry_gets_the_first_response(index: int, violations: list[str]) -> None:
    assert Clients(log(IN_SESSION, None, IN_SESSION)).ask(IN_SESSION, index) == violations


def test_without_a_session_a_command_may_take_effect_twice() -> None:
    assert Clients(log(WRITE, None, WRITE)).ask(WRITE, 3) == []


@pytest.mark.parametrize(
    ("mode", "index", "violations"),
    [
        ("sequential", 9, []),
        ("sequential", 5, ["clients-never-go-back"]),
        ("sequential", 10, ["reads-tell-their-index"]),
        ("stale", 5, []),
        ("lease", 10, []),  # the leader has answered
    ],
)
def test_the_index_of_a_read(mode: str, index: int, violations: list[str]) -> None:
    read = {"id": 1, "op": "read", "key": "k", "mode": mode, "min_index": 6}
    assert Clients([]).ask(read, index, value=None) == violations


def test_refusals_and_unknown_requests_prove_nothing() -> None:
    clients = Clients([])
    assert clients.ask(WRITE, 8, ok=False) == []
    clients.checker.on_response("n1", 0, 7, {"id": 1, "ok": True, "index": 8})
    assert clients.ask({"id": [1], "op": "write"}, 8) == []
    assert clients.ask({"id": 1, "op": "transfer"}, 8) == []


class Stop(Exception):
    pass


def snapshot_at(committed: Sequence[Any], index: int, change: Callable[[list[Any]], None]) -> Snapshot:
    """Of that entry, with something else in it."""
    machine = StateMachine(100)
    for each in committed[:index]:
        machine.apply(each.entry)
    parts = msgpack.unpackb(machine.snapshot())
    change(parts)
    return Snapshot(index, 1, Configuration(frozenset({"n1"})), msgpack.packb(parts))


def violated_rule(change: Callable[[list[Any]], None], before: Sequence[int] = ()) -> str | None:
    """`before`: the indexes of snapshots that others have made by then."""
    lock = {"id": 1, "op": "acquire", "key": "lock", "ttl_ms": 5, "session": "t", "seq": 1, "opened": 0}
    committed = log(None, IN_SESSION, lock, {**WRITE, "value": 6}, {**WRITE, "value": 8})
    found: list[str] = []

    def violations(rule: str, what: str, **details: Any) -> None:
        found.append(rule)
        raise Stop

    states = SnapshotChecker(cast(Any, violations), committed, CONFIG)
    for index in before:
        states.on_snapshot("n2", snapshot_at(committed, index, nothing))
    snapshot = snapshot_at(committed, 3, change)
    for _ in range(2):  # known by now
        try:
            states.on_snapshot("n1", snapshot)
        except Stop:
            return found[0]
    return None


def nothing(parts: list[Any]) -> None:
    pass


def without_sessions(parts: list[Any]) -> None:
    parts[4] = []


def without_time_to_live(parts: list[Any]) -> None:
    parts[3][2] = {}


def with_the_next_entry(parts: list[Any]) -> None:
    parts[3][0]["k"] = 6


def with_another_value(parts: list[Any]) -> None:
    parts[3][0]["k"] = 7


@pytest.mark.parametrize(
    ("change", "rule"),
    [
        (nothing, None),
        (without_sessions, "sessions-are-state"),
        (without_time_to_live, "the-log-decides"),
        (with_the_next_entry, "snapshots-hold-the-state"),
        (with_another_value, "the-log-decides"),
    ],
)
@pytest.mark.parametrize("before", [(), (5,), (2, 4), (4, 2, 5)])
def test_snapshot_matches_the_reference_state(
    change: Callable[[list[Any]], None], rule: str | None, before: Sequence[int]
) -> None:
    """Also that of a node which is behind the others."""
    assert violated_rule(change, before) == rule


def test_a_transaction_that_was_refused_has_changed_nothing() -> None:
    refused = {"id": 1, "op": "txn", "steps": [["append", "a", 1], ["is", "b", 7]]}
    committed = log(refused)
    found: list[str] = []
    states = SnapshotChecker(cast(Any, lambda rule, what, **details: found.append(rule)), committed, CONFIG)
    machine = StateMachine(100)
    machine.apply(committed[0].entry)
    parts = msgpack.unpackb(machine.snapshot())
    parts[3][1]["a"] = ["list", [1]]
    states.on_snapshot("n1", Snapshot(1, 1, Configuration(frozenset({"n1"})), msgpack.packb(parts)))
    assert found[0] == "refused-changes-nothing"
