"""Event columns hold the same data as individually decoded events."""

from __future__ import annotations

import random
from typing import Any

import msgspec
import numpy as np
import pytest

from raftstorm.checkers.coverage.stats import counts, latencies
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import LARGE_BYTES, History, HistoryError, decode, encode, pair
from raftstorm.checkers.operations import lazy_events
from raftstorm.checkers.operations.event_columns import EventColumns
from raftstorm.checkers.operations.lazy_events import LazyEvents
from raftstorm.checkers.operations.operation import is_irregular
from raftstorm.checkers.operations.operation_columns import Operations
from tests.checkers.test_operation_columns import events

VALUES: list[Any] = [
    None,
    0,
    7,
    10**8,
    10**15 + 1,
    10**17,
    -3,
    -(2**63),
    2**70,
    True,
    [True, -1],
    1.5,
    "text",
    [1, None],
    [None, 2],
    [1, 2, 3],
    {"a": [1]},
]
ACTUALS: list[Any] = [msgspec.UNSET, None, 5, [1, 2], "x"]
KEYS = ["r0", "r1", "seven77", "eight888", "ü", 'a"b', "a\\b", "", None]


def line(rng: random.Random, index: int) -> Event:
    more = {"node": "n1"} if rng.random() < 0.2 else {"read": "lease"} if rng.random() < 0.1 else {}
    return Event(
        index=index,
        time=rng.choice([0, 9, 10**8, 12345678901]),
        process=rng.choice([0, 1, 12345678, 10**9, -1, "nemesis"]),
        type=rng.choice([*EventType]),
        f=rng.choice(["read", "write", "cas", "transfer", "enqueue"]),
        key=rng.choice(KEYS),
        value=rng.choice(VALUES),
        actual=rng.choice(ACTUALS),
        **more,
    )


def same_columns(found: EventColumns, expected: EventColumns) -> None:
    rows = np.arange(len(expected.index))
    for name in ("index", "time", "type"):
        assert getattr(found, name).tolist() == getattr(expected, name).tolist()
    for name, names in (("process", "processes"), ("f", "fs"), ("key", "keys"), ("read", "reads")):
        one, other = ([getattr(each, names).all()[at] for at in getattr(each, name)] for each in (found, expected))
        assert one == other
    assert found.values.at(rows) == expected.values.at(rows)
    assert found.actuals.at(rows) == expected.actuals.at(rows)


@pytest.mark.parametrize("seed", range(20))
def test_columns_of_lines_are_those_of_their_events(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lazy_events, "CHUNK_BYTES", 1000)
    rng = random.Random(seed)
    expected = [line(rng, index) for index in range(rng.randrange(1, 200))]
    data = b"".join(map(encode, expected))[:-1]
    found = LazyEvents.decoded(data, len(data))
    assert found is not None
    same_columns(found.columns, EventColumns.of(expected))
    assert [found[at] for at in range(len(found))] == expected
    rows = np.arange(len(expected))
    assert repr(found.columns.values.at(rows)) == repr([event.value for event in expected])
    assert found.columns.actuals.at(rows) == [event.actual for event in expected]
    assert found[-1] == expected[-1]
    assert list(found.for_process("nemesis")) == [event for event in expected if event.process == "nemesis"]
    assert found == expected
    assert found[1:3] == expected[1:3]


def test_irregular_operations_match_the_definition() -> None:
    rng, history = random.Random(1), list[Event]()
    for _ in range(2000):
        f, value = rng.choice(["read", "write", "cas", "txn"]), rng.choice([None, rng.choice(VALUES)])
        invoke = Event(index=len(history), time=0, process=0, type=EventType.INVOKE, f=f, value=value)
        response = {"value": rng.choice([value, rng.choice(VALUES)]), "actual": rng.choice(ACTUALS[:2])}
        history += [invoke, msgspec.structs.replace(invoke, index=invoke.index + 1, type=EventType.OK, **response)]
    assert [*Operations.paired(history).irregular()] == [*filter(is_irregular, pair(history))]


def padded(some: list[Event]) -> bytes:
    """Pads the lines to the size of a large file, using the error field."""
    first = msgspec.structs.replace(some[0], error="x" * LARGE_BYTES)
    return b"".join(map(encode, [first, *some[1:]]))


@pytest.mark.heavy
@pytest.mark.parametrize("seed", range(8))
def test_large_and_small_histories_decode_alike(seed: int) -> None:
    some = [msgspec.structs.replace(event, index=at) for at, event in enumerate(events(seed))]
    large, small = decode(padded(some)), History(some)
    assert isinstance(large.events, LazyEvents)
    assert large.nemesis[1:] == small.nemesis[1:]
    assert list(Operations.paired(large.events)) == list(pair(large.events))
    assert counts(large) == counts(small)
    assert latencies(Operations.paired(large.events)) == latencies(small.operations)


@pytest.mark.heavy
def test_a_bad_line_of_a_large_history_is_named() -> None:
    some = [Event(index=at, time=0, process=at, type=EventType.INVOKE, f="read", value=None) for at in range(10)]
    data = padded(some[:9])
    for wrong, why in ((b"{}\n", "not an event"), (b'{"index":1' + b"0" * 30, "not"), (encode(some[1]), "index 1")):
        with pytest.raises(HistoryError, match=f"line 10: {why}"):
            decode(data + wrong + encode(some[9]))
    after_an_empty_line = decode(data + b"\n" + encode(some[9]))
    assert [after_an_empty_line.line_of(at) for at in (8, 9)] == [9, 11]
