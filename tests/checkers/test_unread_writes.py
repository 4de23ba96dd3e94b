"""Tests which acknowledged writes count as never read back."""

from __future__ import annotations

from random import Random

import pytest

from raftstorm.checkers.coverage.unread_writes import unread_writes
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import LONG, History


def op(f, value=None, result=None, *, key="k", outcome="ok", **fields):
    """Returns an invocation and its completion."""
    common = {"f": f, "key": None if f == "txn" else key}
    completion = {"type": EventType(outcome), "value": value if result is None else result, **fields}
    return [{**common, "type": EventType.INVOKE, "value": value}, {**common, **completion}]


def history(*operations):
    events = [event for operation in operations for event in operation]
    return History([Event(index=at, time=at, **{"process": 0, **event}) for at, event in enumerate(events)])


def overlapping(first, second):
    return [first[0], *({**event, "process": 1} for event in second), first[1]]


CASES = {
    "read back": ([op("write", 1), op("write", 2), op("read")], {}),
    "written after the last read": ([op("write", 1), op("read"), op("write", 2), op("write", 3)], {"k": 2}),
    "the read failed": ([op("add", 1), op("read", outcome="fail")], {"k": 1}),
    "another key was read": ([op("add", 1), op("read", key="other")], {"k": 1}),
    "a read of everything": ([op("add", 1), op("read", key=None)], {}),
    "the read began too early": ([overlapping(op("write", 1), op("read"))], {"k": 1}),
    "not acknowledged": ([op("write", 1, outcome="fail"), op("write", 2, outcome="info")], {}),
    "a cas reads and writes": ([op("read"), op("write", 1), op("cas", [1, 2])], {"k": 1}),
    "a mismatch only reads": ([op("read"), op("write", 1), op("cas", [0, 2], actual=1)], {}),
    "a lookup shows one element": (
        [op("read"), op("add", 1), op("add", 2), op("contains", 1, [1, True])],
        {"k": 1},
    ),
    "a dequeue shows one element": (
        [op("enqueue", 1), op("enqueue", 2), op("dequeue", None, 1), op("drain", outcome="info")],
        {"k": 1},
    ),
    "the queue was empty": ([op("enqueue", 1), op("dequeue"), op("drain", outcome="fail")], {}),
    "a watch may stop anywhere": ([op("write", 1), op("watch", 0, []), op("catch-up", outcome="fail")], {"k": 1}),
    "caught up": ([op("write", 1), op("catch-up", None, [[1, 1]])], {}),
    "transactions": (
        [
            op("txn", [["append", "a", 1], ["append", "b", 1], ["append", "b", 2], ["at-least", "c", 0]]),
            op("txn", [["r", "a", None]]),
        ],
        {"b": 2},
    ),
    "a transaction reads its own write": (
        [op("txn", [["w", 7, 1]]), op("txn", [["w", 7, 2], ["r", 7, None]])],
        {"7": 2},
    ),
    "locks and ids": ([op("acquire", None, 1), op("release", 1), op("generate", None, 5, key="ids")], {}),
    "a plug-in without reads": ([op("read", key="r0"), op("raise_to", 1), op("write", 1)], {}),
    "a plug-in with reads": ([op("raise_to", 1), op("read"), op("raise_to", 2, key="new")], {"new": 1}),
}


@pytest.mark.parametrize("padding", [0, LONG], ids=["objects", "columns"])
@pytest.mark.parametrize(("operations", "expected"), CASES.values(), ids=CASES)
def test_unread_writes(operations, expected, padding):
    assert unread_writes(history(*[op("generate", None, 1, key="padding")] * padding, *operations)) == expected


def test_reads_before_since_do_not_count():
    recorded = history(op("write", 1), op("read"), op("read", outcome="fail"))
    assert unread_writes(recorded, since=2) == {}
    assert unread_writes(recorded, since=3) == {"k": 1}


@pytest.mark.parametrize("length", [40, LONG])
def test_agrees_with_the_definition(length):
    rng = Random(length)

    def draw():
        outcome = rng.choice(["ok", "fail"])
        return op(rng.choice(["read", "write", "write"]), key=f"k{rng.randrange(length // 10)}", outcome=outcome)

    recorded = history(*(overlapping(draw(), draw()) for _ in range(length // 2)))
    done = [each for each in recorded.operations if each.outcome is EventType.OK]
    reads = [each for each in done if each.f == "read"]
    expected = {}
    for write in done:
        if write.f == "write" and not any(read.key == write.key and read.invoked > write.returned for read in reads):
            expected[write.key] = expected.get(write.key, 0) + 1
    assert expected
    assert unread_writes(recorded) == expected
