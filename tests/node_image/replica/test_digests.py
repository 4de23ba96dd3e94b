"""State digests depend only on content, and each covers its own part of the state."""

from __future__ import annotations

from typing import Any

import pytest

from raftstorm.node_image.replica import StateMachine
from raftstorm.node_image.replica.command import Command, Operation
from raftstorm.node_image.replica.digests import digests
from raftstorm.node_image.replica.kv_state import State
from raftstorm.node_image.replica.session import Sessions
from tests.node_image.replica.test_machine import NOOP, TTL, applied, write

VALUES = {"a": {"x": 1, "y": [True, None]}, "b": "ü", "l": 1.5}
OBJECTS = {"s": ["set", ["1", 1, "two"]], "q": ["queue", [1, 2]], "m": ["lock", {"token": 3, "session": "c"}]}
LEASES = {"b": [2, 500], "m": [3, 900]}
SESSIONS = [["c", 1, [3, {"token": 3}, None], 3], ["d", 4, [2, None, None], 4]]


def machine_after(values: Any = VALUES, objects: Any = OBJECTS, leases: Any = LEASES, sessions: Any = SESSIONS) -> Any:
    return digests(State.load([values, objects, leases]), Sessions.load(TTL, sessions))


def backwards(given: dict[str, Any]) -> dict[str, Any]:
    return dict(reversed(given.items()))


def test_insertion_order_does_not_matter() -> None:
    values = backwards(VALUES | {"a": backwards(VALUES["a"])})  # type: ignore[arg-type]
    objects = backwards(OBJECTS | {"s": ["set", ["two", 1, "1"]]})
    assert machine_after(values, objects, backwards(LEASES), SESSIONS[::-1]) == machine_after()


@pytest.mark.parametrize(
    ("part", "change"),
    [
        ("values", {"values": VALUES | {"l": 1.25}}),
        ("values", {"values": VALUES | {"a": {"x": 1, "y": [None, True]}}}),
        ("values", {"values": VALUES | {"a": {"x": True, "y": [True, None]}}}),
        ("objects", {"objects": OBJECTS | {"s": ["set", ["1", "two"]]}}),
        ("objects", {"objects": OBJECTS | {"q": ["queue", [2, 1]]}}),
        ("objects", {"objects": OBJECTS | {"q": ["list", [1, 2]]}}),
        ("objects", {"objects": OBJECTS | {"m": ["lock", None]}}),
        ("times-to-live", {"leases": {"b": [2, 500]}}),
        ("sessions", {"sessions": SESSIONS[:1]}),
        ("sessions", {"sessions": [SESSIONS[0], ["d", 4, [2, None, "held"], 4]]}),
    ],
)
def test_change_affects_only_its_own_part(part: str, change: dict[str, Any]) -> None:
    usual, changed = machine_after(), machine_after(**change)
    assert [name for name in usual if usual[name] != changed[name]] == [part]


def test_restored_state_has_the_same_digests() -> None:
    commands = [
        write("b", {"y": 1, "x": [1.0]}, "s", 1),
        write("a", 2**63, "t", 1)._replace(second=500),
        NOOP,
        Command(Operation.SET_ADD, "", 0, -1, "k", 7),
        Command(Operation.SET_ADD, "s", 2, -1, "k", "7"),
        Command(Operation.ACQUIRE, "t", 2, -1, "m", None, 900),
        Command(Operation.TRANSACT, "s", 3, -1, "", [["r", "b", None], ["append", "l", 1], ["is", "a", 0]]),
    ]
    machine, _ = applied(commands)
    before = machine.snapshot()
    restored = StateMachine(TTL)
    restored.restore(before)
    assert restored.digests() == machine.digests()
    assert machine.snapshot() == before, "computing digests changes nothing"
    assert len(set(machine.digests().values())) == len(machine.digests())
