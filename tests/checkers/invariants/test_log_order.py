"""Examples for the log order checker."""

from __future__ import annotations

from typing import Any

import pytest

from raftstorm.checkers.invariants import LogOrder
from tests.checkers.invariants.histories import call, check, completed, history, kinds, lost, ok


def send(process: int, message: int) -> Any:
    return completed(process, "send", message)


def read(process: int, *messages: int) -> Any:
    return completed(process, "read", response=list(messages))


@pytest.mark.parametrize(
    ("steps", "verdict", "found"),
    [
        ([send(0, 1), send(0, 2), read(1), read(1, 1), read(1, 1, 2)], "valid", []),
        ([send(0, 1), send(0, 2), read(1, 1, 2), read(1, 1)], "valid", []),  # stale but consistent
        ([call(0, "send", 1), call(1, "send", 2), ok(0), ok(1), read(2, 2, 1)], "valid", []),
        (
            [call(0, "send", 1), call(1, "send", 2), ok(0), ok(1), read(2, 2, 1), read(3, 1)],
            "invalid",
            ["orders-differ"],
        ),
        ([lost(0, "send", 1), lost(1, "send", 2), read(2, 1), read(3, 2)], "invalid", ["orders-differ"]),
        ([send(0, 1), send(0, 2), read(1, 2, 1)], "invalid", ["reordered"]),
        ([lost(0, "send", 1), send(1, 2), read(1, 2, 1)], "valid", []),  # it took effect late
        ([lost(0, "send", 1), send(1, 2), send(2, 1), read(1, 1, 2)], "valid", []),  # the first send took effect
        ([send(0, 1), send(0, 2), send(0, 1), read(1, 2, 1)], "invalid", ["reordered"]),
        ([send(0, 1)], "unknown", []),
        ([send(0, 1), lost(1, "read")], "unknown", []),
        ([send(0, 1), read(1, 7, 1)], "valid", []),  # another checker reports 7
        ([send(0, 1), send(0, 2), lost(2, "send", 3), read(1, 2, 3, 1)], "invalid", ["reordered"]),
        ([lost(2, "send", 3), send(0, 1), send(0, 2), read(1, 2, 1, 3)], "invalid", ["reordered"]),
    ],
)
def test_examples(steps: Any, verdict: str, found: list[str]) -> None:
    result = check(LogOrder(), history(*steps))
    assert (result.verdict, kinds(result)) == (verdict, found)


def test_a_reordering_cites_the_acknowledged_attempt_and_the_first_one() -> None:
    steps = [lost(3, "send", 1), send(0, 1), send(0, 1), lost(4, "send", 2), send(0, 2), read(1, 2, 1)]
    [anomaly] = check(LogOrder(), history(*steps)).anomalies
    assert anomaly.operations == [2, 6, 10]


def test_anomaly_text() -> None:
    [differ] = check(LogOrder(), history(lost(0, "send", 1), lost(1, "send", 2), read(2, 1), read(3, 2))).anomalies
    assert differ.text == "at position 1, process 3 read 2 at 0.007 s, and process 2 read 1 at 0.005 s"
    [late] = check(LogOrder(), history(send(0, 1), send(0, 2), read(1, 2, 1))).anomalies
    assert late.text == "1 was acknowledged at 0.001 s, before 2 was sent at 0.002 s, and yet comes after it"
