"""The terminal explanation of anomalies."""

from __future__ import annotations

from typing import Any

import pytest

from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import History
from raftstorm.results.views.anomaly_text import explain, timeline

Span = tuple[int, int, int | None]
"""process, event of the invocation, event of the answer (None: never)."""


def history(*spans: Span, **more: Any) -> History:
    at: dict[int, tuple[int, EventType]] = {}
    for process, begin, end in spans:
        at[begin] = process, EventType.INVOKE
        if end is not None:
            at[end] = process, EventType.OK
    events = [
        Event(index=index, time=index * 1_000_000, process=process, type=type_, f="write", value=process)
        for index, (process, type_) in sorted(at.items())
    ]
    return History(events, **more)


@pytest.mark.parametrize(
    ("spans", "bars"),
    [
        ([(0, 0, 1), (1, 2, 3)], ["├───┤", "        ├───┤"]),
        ([(0, 0, 2), (1, 1, 3)], ["├───────┤", "    ├───────┤"]),
        ([(0, 0, None), (1, 1, 2)], ["├───────────", "    ├───┤"]),
    ],
)
def test_timeline(spans: list[Span], bars: list[str]) -> None:
    assert timeline(history(*spans).operations) == bars


def verdict_with(*operations: int) -> dict[str, Any]:
    return {"anomalies": [{"kind": "lost-write", "text": "something went wrong", "operations": operations, "key": "k"}]}


def test_lines_and_events() -> None:
    text = explain(verdict_with(0, 2), history((0, 0, 1), (1, 2, 3), lines=(4, 5, 9, 10)), width=80)
    assert text.split("\n") == [
        "1. lost-write of k: something went wrong",
        "",
        "   line    event    process    operation    invoked    completed    order in time",
        "   ------  -------  ---------  -----------  ---------  -----------  -------------",
        "   4       0        0          write 0      0.000 s    0.001 s      ├───┤",
        "   9       2        1          write 1      0.002 s    0.003 s              ├───┤",
    ]


def test_missing_timestamps_are_not_shown() -> None:
    headers = explain(verdict_with(0), history((0, 0, 1), timed=False)).split("\n")[2]
    assert headers.split() == ["line", "event", "process", "operation", "order", "in", "time"]


def test_omitted_items_are_counted() -> None:
    many = history(*((n, 2 * n, 2 * n + 1) for n in range(40)))
    text = explain({"anomalies": verdict_with(*range(0, 80, 2))["anomalies"] * 5}, many)
    assert "and 10 more operations" in text
    assert "and 2 more anomalies" in text


def test_operations_missing_from_the_history() -> None:
    assert explain(verdict_with(77), history((0, 0, 1))) == "1. lost-write of k: something went wrong"


@pytest.mark.parametrize(("details", "shown"), [({}, "cas 3→4  "), ({"by_version": True}, "cas 3→4 (version 2)")])
def test_versioned_values(details: dict, shown: str) -> None:
    answers = [("write", [None, 3], [1, 3]), ("cas", [None, [3, 4]], [2, [3, 4]])]
    steps = [
        (type_, f, value)
        for f, argument, returned in answers
        for type_, value in ((EventType.INVOKE, argument), (EventType.OK, returned))
    ]
    events = [
        Event(index=at, time=at * 1_000_000, process=0, type=type_, f=f, value=value)
        for at, (type_, f, value) in enumerate(steps)
    ]
    verdict = {"anomalies": [{"kind": "any", "text": "at version 2", "operations": [0, 2], "details": details}]}
    assert shown in explain(verdict, History(events))
