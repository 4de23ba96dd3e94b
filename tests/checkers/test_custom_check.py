"""What a check function may return, yield or raise."""

import pytest

from raftstorm.checkers.catalog.custom_check import FunctionChecker
from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import History

EVENTS = [(0, "invoke", 1), (1, "invoke", 2), (0, "ok", None), (1, "info", 2)]
HISTORY = History(
    [
        Event(index=index, time=index * 10**9, process=process, type=EventType(kind), f="bid", key="k", value=value)
        for index, (process, kind, value) in enumerate(EVENTS)
    ]
)


def check(function, history=HISTORY):
    return FunctionChecker("mine", function).check(Recording(history), Budget())


def asserts(operations):
    raise AssertionError(("bad", operations[1]))


def yields_then_raises(operations):
    yield "bad", *operations
    raise KeyError


@pytest.mark.parametrize(
    ("function", "verdict", "operations"),
    [
        (lambda operations: None, "valid", []),
        (lambda operations: [], "valid", []),
        (lambda operations: "bad", "invalid", [[]]),
        (lambda operations: ("bad", "worse"), "invalid", [[], []]),
        (lambda operations: [("bad", op) for op in operations], "invalid", [[0], [1]]),
        (asserts, "invalid", [[1]]),
        (yields_then_raises, "invalid", [[0, 1]]),
        (lambda operations: False, "unknown", []),
        (lambda operations: operations, "unknown", []),
        (lambda operations: operations[2], "unknown", []),
    ],
)
def test_results(function, verdict, operations):
    result = check(function)
    assert (result.verdict, [anomaly.operations for anomaly in result.anomalies]) == (verdict, operations)


def test_what_it_sees():
    seen = []
    check(seen.extend)
    assert [(op.input, op.output, op.ok, op.unknown, op.start, op.end) for op in seen] == [
        (1, None, True, False, 0, 2),
        (2, None, False, True, 1, float("inf")),
    ]
