"""Every operation, as tables of requests and responses. Each command is applied at the next log index."""

from __future__ import annotations

import random
from typing import Any
from unittest.mock import ANY

import pytest

from raftstorm.node_image.raft import Entry, EntryKind
from raftstorm.node_image.replica import StateMachine
from raftstorm.node_image.replica.command import Command, Operation, encode
from raftstorm.node_image.replica.kv_state import Lease, Refused, State
from raftstorm.node_image.replica.requests import BadRequest, parse_command, parse_read
from raftstorm.node_image.replica.responses import command_response

MOST = (1 << 63) - 1

Request = dict[str, Any]
Exchange = tuple[Request, Any]


class Store:
    """A state machine that applies requests as entries 1, 2, 3, ..."""

    def __init__(self) -> None:
        self.machine = StateMachine(100)

    def apply(self, command: Command) -> Request:
        entry = Entry(1, self.machine.applied + 1, EntryKind.COMMAND, encode(command))
        result = self.machine.apply(entry)
        assert result is not None
        return command_response(result)

    def send(self, request: Request) -> Any:
        """Returns the response without its index, or the error code."""
        if request["op"] == "read":
            return self._read(request)
        response = self.apply(parse_command(request))
        if not response.pop("ok"):
            assert response["definite"] is True
            return response["error"]
        del response["index"]
        return response

    def _read(self, request: Request) -> Any:
        try:
            return self.machine.read(parse_read(request, 1.0).query)
        except Refused as refused:
            return str(refused)


def op(name: str, key: str | None = "k", /, **fields: Any) -> Request:
    return {"op": name, **({} if key is None else {"key": key}), **fields}


def txn(*steps: list[Any]) -> Request:
    return op("txn", None, steps=list(steps))


READ = op("read")
OK: Request = {}


def value(found: Any) -> Request:
    return {"value": found}


EXCHANGES: dict[str, list[Exchange]] = {
    "set": [
        (op("set-add", element=1), OK),
        (op("set-add", element="a"), OK),
        (op("set-add", element=1), OK),
        (READ, [1, "a"]),
        (op("read", contains="a"), True),
        (op("set-remove", element=1), OK),
        (op("set-remove", element=1), OK),
        (op("read", contains=1), False),
        (READ, ["a"]),
    ],
    "missing-set": [
        (op("set-remove", element=1), OK),
        (op("read", contains=1), False),
        (READ, None),
        (op("write", value=1), OK),
    ],
    "counter": [
        (op("counter-add", amount=5), OK),
        (op("counter-add", amount=-7), OK),
        (READ, -2),
        (op("counter-add", amount=0), OK),
        (READ, -2),
    ],
    "counter-overflow": [
        (op("counter-add", amount=MOST), OK),
        (op("counter-add", amount=1), "out-of-range"),
        (READ, MOST),
        (op("counter-add", amount=-MOST), OK),
        (op("counter-add", amount=-MOST), OK),
        (op("counter-add", amount=-2), "out-of-range"),
        (READ, -MOST),
    ],
    "queue": [
        (op("dequeue"), value(None)),
        (op("enqueue", element=1), OK),
        (op("enqueue", element={"a": [2]}), OK),
        (READ, [1, {"a": [2]}]),
        (op("dequeue"), value(1)),
        (op("enqueue", element=1), OK),
        (op("drain"), value([{"a": [2]}, 1])),
        (op("drain"), value([])),
        (op("dequeue"), value(None)),
        (READ, []),
    ],
    "lock": [
        (op("release", token=1), "not-held"),
        (op("acquire", session="s", seq=1), {"token": 2}),
        (READ, {"token": 2, "session": "s"}),
        (op("acquire"), "held"),
        (op("acquire", session="s", seq=2), "held"),
        (op("release", token=1), "not-held"),
        (op("release", token=2), OK),
        (op("release", token=2), "not-held"),
        (READ, None),
        (op("acquire"), {"token": 8}),
        (op("acquire", "other"), {"token": 9}),
    ],
    "ids": [(op("generate", None), value(1)), (op("generate", None), value(2))],
    "transaction": [
        (
            txn(["w", "a", 1], ["append", "l", 1], ["add", "c", 5]),
            value([["w", "a", 1], ["append", "l", 1], ["add", "c", 5]]),
        ),
        (
            txn(["r", "a", None], ["w", "a", 2], ["r", "a", "ignored"], ["append", "l", 2], ["r", "l", None]),
            value([["r", "a", 1], ["w", "a", 2], ["r", "a", 2], ["append", "l", 2], ["r", "l", [1, 2]]]),
        ),
        (txn(["r", "nothing", None]), value([["r", "nothing", None]])),
        (op("read", None, keys=["a", "l", "c", "nothing"]), [2, [1, 2], 5, None]),
    ],
    "conditions": [
        (txn(["is", "a", None], ["w", "a", 1]), value([["is", "a", None], ["w", "a", 1]])),
        (txn(["w", "a", 9], ["is", "a", 1]), "condition-failed"),
        (txn(["at-least", "c", 0], ["add", "c", -1], ["at-least", "c", 0]), "condition-failed"),
        (
            txn(["at-least", "c", 0], ["add", "c", 3], ["at-least", "c", 3]),
            value([["at-least", "c", 0], ["add", "c", 3], ["at-least", "c", 3]]),
        ),
        (op("read", None, keys=["a", "c"]), [1, 3]),
    ],
    "conditions-on-a-range-of-keys": [
        (txn(["none", "name/", None], ["w", "name/b", 1]), value([["none", "name/", None], ["w", "name/b", 1]])),
        (txn(["none", "name/", None], ["w", "name/a", 2]), "condition-failed"),
        (txn(["w", "name/a", 2], ["none", "nam", None]), "condition-failed"),
        (txn(["none", "name/a", None], ["none", "name/c", "ignored"], ["none", "name0", None]), value(ANY)),
        (txn(["w", "name/b", None], ["none", "name/", None], ["w", "name/c", 3]), value(ANY)),
        (txn(["w", "name/d", 4], ["is", "name/d", 5]), "condition-failed"),
        (txn(["none", "name/d", None], ["none", "other", None]), value(ANY)),
        (op("enqueue", "other", element=1), {}),
        (txn(["none", "other", None]), value(ANY)),
        (op("read", None, keys=["name/a", "name/b", "name/c", "name/d"]), [None, None, 3, None]),
    ],
    "a-refused-transaction-leaves-no-trace": [
        (
            txn(["w", "old", 1], ["append", "list", 1], ["add", "count", 1]),
            value([["w", "old", 1], ["append", "list", 1], ["add", "count", 1]]),
        ),
        (
            txn(
                ["w", "old", 2],
                ["w", "old", 3],
                ["w", "new", 2],
                ["append", "list", 2],
                ["append", "list", 3],
                ["append", "list2", 2],
                ["add", "count", 2],
                ["add", "count2", 2],
                ["add", "count2", 2],
                ["add", "old", 1],
            ),
            "wrong-type",
        ),
        (op("read", None, keys=["old", "new", "list", "list2", "count", "count2"]), [1, None, [1], None, 1, None]),
        (op("write", "list2", value=1), OK),
        (op("write", "count2", value=1), OK),
    ],
    "cas-and-type": [
        (op("set-add", element=1), OK),
        (op("cas", expected=None, new=1), "wrong-type"),
        (op("cas", expected=3, new=1), "wrong-type"),
        (READ, [1]),
    ],
    "a-retry-gets-the-first-response": [
        (op("enqueue", element=1, session="s", seq=1), OK),
        (op("enqueue", element=1, session="s", seq=1), OK),
        (READ, [1]),
        (op("dequeue", session="s", seq=2), value(1)),
        (op("enqueue", element=2), OK),
        (op("dequeue", session="s", seq=2), value(1)),
        (READ, [2]),
        (op("drain", session="s", seq=3), value([2])),
        (op("drain", session="s", seq=3), value([2])),
        (op("generate", None, session="s", seq=4), value(8)),
        (op("generate", None, session="s", seq=4), value(8)),
    ],
    "a-retry-of-what-was-refused-is-refused": [
        (op("acquire"), {"token": 1}),
        (op("acquire", session="s", seq=1), "held"),
        (op("release", token=1), OK),
        (op("acquire", session="s", seq=1), "held"),
        (op("acquire", session="s", seq=2), {"token": 5}),
        (op("acquire", session="s", seq=2), {"token": 5}),
        (op("release", token=5, session="t", seq=1), OK),
        (op("release", token=5, session="t", seq=1), OK),
    ],
    "cached-responses-do-not-change-with-their-object": [
        (txn(["append", "l", 1]), value([["append", "l", 1]])),
        ({**txn(["r", "l", None]), "session": "s", "seq": 1}, value([["r", "l", [1]]])),
        (txn(["append", "l", 2]), value([["append", "l", 2]])),
        ({**txn(["r", "l", None]), "session": "s", "seq": 1}, value([["r", "l", [1]]])),
    ],
}


@pytest.mark.parametrize("exchanges", EXCHANGES.values(), ids=EXCHANGES)
def test_exchanges(exchanges: list[Exchange]) -> None:
    store = Store()
    assert [store.send(request) for request, _ in exchanges] == [response for _, response in exchanges]


@pytest.mark.parametrize("exchanges", EXCHANGES.values(), ids=EXCHANGES)
def test_exchanges_across_snapshots(exchanges: list[Exchange]) -> None:
    """A node that is restored from a snapshot after every step has the same responses and state."""
    store, whole = Store(), Store()
    for request, response in exchanges:
        restored = Store()
        restored.machine.restore(store.machine.snapshot())
        assert (restored.send(request), whole.send(request)) == (response, response)
        assert restored.machine.snapshot() == whole.machine.snapshot()
        store = restored


MAKERS: dict[str, Request] = {
    "plain": op("write", value=1),
    "set": op("set-add", element=1),
    "counter": op("counter-add", amount=1),
    "queue": op("enqueue", element=1),
    "list": txn(["append", "k", 1]),
    "lock": op("acquire"),
}
OF_TYPE: list[tuple[Request, str]] = [
    *((request, kind) for kind, request in MAKERS.items()),
    (op("write", value=1, ttl_ms=5), "plain"),
    (op("cas", expected=1, new=1), "plain"),
    (txn(["w", "k", 1]), "plain"),
    (txn(["is", "k", 1]), "plain"),
    (op("set-remove", element=1), "set"),
    (op("read", contains=1), "set"),
    (txn(["add", "k", 1]), "counter"),
    (txn(["at-least", "k", 1]), "counter"),
    (op("dequeue"), "queue"),
    (op("drain"), "queue"),
    (op("release", token=1), "lock"),
]


@pytest.mark.parametrize(("request_", "kind"), OF_TYPE)
def test_a_key_has_one_type(request_: Request, kind: str) -> None:
    for other, make in MAKERS.items():
        store = Store()
        assert isinstance(store.send(make), dict)
        before = store.machine.read("k")
        response = store.send(request_)
        assert (response == "wrong-type") is (other != kind), f"{request_} of a {other} is responded {response}"
        if other != kind:
            assert store.machine.read("k") == before


# Time to live


def expire(key: str, index: int) -> Command:
    return Command(Operation.EXPIRE, "", 0, -1, key, index)


TTL: Request = {"ttl_ms": 50}
EXPIRIES: dict[str, tuple[list[Request | Command], Any]] = {
    "a-value": ([op("write", value=1, **TTL), expire("k", 1)], None),
    "twice": ([op("write", value=1, **TTL), expire("k", 1), expire("k", 1)], None),
    "another-entry": ([op("write", value=1, **TTL), expire("k", 7)], 1),
    "written-again": ([op("write", value=1, **TTL), op("write", value=2, **TTL), expire("k", 1)], 2),
    "rewritten-without-ttl": ([op("write", value=1, **TTL), op("write", value=2), expire("k", 1)], 2),
    "compared-and-set": ([op("write", value=1, **TTL), op("cas", expected=1, new=2), expire("k", 1)], 2),
    "not-matched": ([op("write", value=1, **TTL), op("cas", expected=9, new=2), expire("k", 1)], None),
    "in-a-transaction": ([op("write", value=1, **TTL), txn(["w", "k", 2]), expire("k", 1)], 2),
    "in-a-refused-one": ([op("write", value=1, **TTL), txn(["w", "k", 2], ["is", "k", 1]), expire("k", 1)], None),
    "a-lock": ([op("acquire", **TTL), expire("k", 1)], None),
    "a-lock-taken-again": (
        [op("acquire", **TTL), op("release", token=1), op("acquire"), expire("k", 1)],
        {"token": 3, "session": ""},
    ),
    "nothing": ([expire("k", 1)], None),
    "then-another-type": ([op("write", value=1, **TTL), expire("k", 1), op("counter-add", amount=1)], 1),
}


@pytest.mark.parametrize(("commands", "expected"), EXPIRIES.values(), ids=EXPIRIES)
def test_expiry(commands: list[Request | Command], expected: Any) -> None:
    store = Store()
    for command in commands:
        store.apply(command if isinstance(command, Command) else parse_command(command))
    assert store.machine.read("k") == expected
    restored = StateMachine(100)
    restored.restore(store.machine.snapshot())
    assert (restored.read("k"), restored.leases) == (expected, store.machine.leases)


def test_stale_holder_cannot_release_an_expired_lock() -> None:
    store = Store()
    store.send(op("acquire", **TTL))
    store.apply(expire("k", 1))
    assert store.send(op("acquire")) == {"token": 3}
    assert store.send(op("release", token=1)) == "not-held"
    assert store.send(op("release", token=3)) == OK


BAD: list[Request] = [
    op("write", value=1, ttl_ms=0),
    op("write", value=1, ttl_ms=1.5),
    op("set-add"),
    op("set-add", element=None),
    op("set-add", element=True),
    op("set-add", element=1.0),
    op("set-add", element=[1]),
    op("set-add", element=1 << 63),
    op("set-add", element="\ud800"),
    op("set-add", None, element=1),
    op("set-remove", element={}),
    op("counter-add"),
    op("counter-add", amount=1.0),
    op("counter-add", amount=True),
    op("counter-add", amount=1 << 63),
    op("counter-add", amount=-(1 << 63) - 1),
    op("enqueue", element=None),
    op("enqueue"),
    op("dequeue", None),
    op("drain", ""),
    op("acquire", ttl_ms="1"),
    op("release"),
    op("release", token=0),
    op("generate", None, seq=1),
    op("txn", None),
    op("txn", None, steps=[]),
    op("txn", None, steps=[["r", "k", None]] * 1001),
    txn(["r", "k"]),
    txn(["read", "k", None]),
    txn([["r"], "k", None]),
    txn(["w", "", 1]),
    txn(["w", 1, 1]),
    txn(["add", "k", 1.5]),
    txn(["at-least", "k", None]),
]


@pytest.mark.parametrize("request_", BAD, ids=str)
def test_invalid_commands(request_: Request) -> None:
    with pytest.raises(BadRequest):
        parse_command(request_)


@pytest.mark.parametrize(
    "request_",
    [
        op("read", contains=1.5),
        op("read", None, contains=1),
        op("read", None, keys=[]),
        op("read", None, keys=["a", 1]),
    ],
    ids=str,
)
def test_invalid_reads(request_: Request) -> None:
    with pytest.raises(BadRequest):
        parse_read(request_, 1.0)


def test_range_conditions_see_current_keys() -> None:
    rng = random.Random(17)
    names = [first + second for first in ("a", "b", "ba", "\U0010ffff") for second in ("", "/", "/1", "/2", "0")]
    responses = set()
    for _ in range(60):
        state = State()
        for index in range(40):
            name, prefix = rng.choice(names), rng.choice(names)
            if rng.random() < 0.5:
                state.put(name, rng.choice([None, 0, index]))
                state.begin_lease(name, Lease(index, 100))
            elif name in state.leases:
                state.end_lease(name, state.leases[name].log_index)
            found = state.has_value_in(prefix)
            assert found == any(value is not None for key, value in state.values.items() if key.startswith(prefix))
            responses.add(found)
    assert responses == {True, False}
