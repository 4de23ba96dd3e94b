"""Tests the exactly-once checker on examples, and on simulated clients that retry."""

from __future__ import annotations

from random import Random
from typing import Any

import msgspec
import pytest
from hypothesis import given, settings

from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import History
from raftstorm.checkers.invariants import ExactlyOnce
from raftstorm.checkers.verdict import Verdict
from tests.checkers.invariants.histories import Call, call, check, completed, fail, history, kinds, lost, ok, simulate
from tests.seeded_random import randoms


def send(process: int, request: Any, index: int | None = None) -> Any:
    return [call(process, "send", request), ok(process, log_index=index)]


def read(process: int, *requests: Any) -> Any:
    return completed(process, "read", response=list(requests))


@pytest.mark.parametrize(
    ("steps", "verdict", "found"),
    [
        ([send(0, 1), read(1, 1)], "valid", []),
        ([lost(0, "send", 1), send(3, 1), read(1, 1)], "valid", []),
        ([lost(0, "send", 1), send(3, 1), read(1, 1, 1)], "invalid", ["took-effect-twice"]),
        ([send(0, 1), read(1, 1, 1)], "invalid", ["took-effect-twice"]),
        ([lost(0, "send", 1), read(1), read(1, 1)], "valid", []),
        ([send(0, 1), read(1)], "invalid", ["lost"]),
        ([send(0, 1), read(1), read(1, 1)], "valid", []),
        ([lost(0, "send", 1), read(1, 1), read(1)], "invalid", ["lost"]),
        ([read(1, 1), send(0, 1)], "invalid", ["never-sent"]),
        ([call(0, "send", 1), fail(0), read(1, 1)], "invalid", ["never-sent"]),
        ([call(0, "send", 1), fail(0), send(0, 1), read(1, 1)], "valid", []),
        # A retry gets the first attempt's response.
        ([send(0, 1, 7), send(0, 1, 7), read(1, 1)], "valid", []),
        ([send(0, 1, 7), send(0, 1, 8), read(1, 1)], "invalid", ["answered-differently"]),
        ([send(0, 1, 7), send(0, 1), read(1, 1)], "valid", []),
        ([send(0, 1)], "unknown", []),
        ([lost(0, "send", 1), read(1)], "unknown", []),
    ],
)
def test_examples(steps: Any, verdict: str, found: list[str]) -> None:
    result = check(ExactlyOnce(), history(*steps))
    assert (result.verdict, kinds(result)) == (verdict, found)


def test_anomaly_text() -> None:
    (anomaly,) = check(ExactlyOnce(), history(lost(0, "send", 5), send(3, 5), read(1, 5, 6, 5))).anomalies[:1]
    assert anomaly.text == (
        "the request 5 was sent twice, but took effect twice according to process 1's read at 0.005 s"
    )
    assert anomaly.operations == [0, 2, 4]


def test_requests_under_another_name() -> None:
    steps = [completed(0, "append", 1), completed(0, "get", response=[1, 1])]
    assert kinds(check(ExactlyOnce(request="append", read="get"), history(*steps))) == ["took-effect-twice"]


class Log:
    """A log of requests, which deduplicates them if `once` is set."""

    def __init__(self, once: bool) -> None:
        self.once, self.done, self.repeated = once, list[int](), False

    def propose(self, rng: Random, process: int) -> Call:
        return call(process, "read") if rng.random() < 0.4 else call(process, "send", rng.randrange(4))

    def apply(self, one: Call) -> Any:
        if one.f == "read":
            return list(self.done)
        if one.value not in self.done or not self.once:
            self.done.append(one.value)
        return None


def against_counting(rng: Random) -> None:
    """Checks that a history is invalid exactly if a read shows a duplicate or misses a known request."""
    played = simulate(lambda: Log(once=True), rng, steps=rng.randrange(40))
    assert check(ExactlyOnce(), played).verdict is not Verdict.INVALID
    repeating = simulate(lambda: Log(once=False), rng, steps=rng.randrange(40))
    lists = [op.value for op in repeating.operations if op.f == "read" and op.outcome is EventType.OK]
    seen_twice = any(len(set(one)) < len(one) for one in lists)
    assert (check(ExactlyOnce(), repeating).verdict is Verdict.INVALID) is seen_twice
    reads = [op for op in played.operations if op.f == "read" and op.outcome is EventType.OK and op.value]
    if reads:
        last = max(reads, key=lambda op: op.returned)
        gone = last.value[0]
        events = list(played.events)
        events[last.returned] = msgspec.structs.replace(events[last.returned], value=last.value[1:])
        known = [
            op.returned
            for op in played.operations
            if (op.f == "read" and op.outcome is EventType.OK and gone in op.value and op is not last)
            or (op.f == "send" and op.value == gone and op.outcome is EventType.OK)
        ]
        seen_later = [op for op in reads if op is not last and op.returned > last.invoked and gone in op.value]
        certain = min(known, default=last.invoked) < last.invoked and not seen_later
        assert ("lost" in kinds(check(ExactlyOnce(), History(events)))) is certain


@settings(max_examples=100)
@given(randoms)
def test_against_counting(rng: Random) -> None:
    against_counting(rng)


@pytest.mark.parametrize(
    ("mode", "healed", "found"), [("stale", False, []), ("stale", True, ["lost"]), ("linearizable", False, ["lost"])]
)
def test_a_stale_read_shows_a_loss_only_after_healing(mode: str, healed: bool, found: list[str]) -> None:
    both = (EventType.INVOKE, EventType.OK)
    rows = [{"process": 0, "type": type, "f": "send", "value": 1} for type in both]
    rows += [{"process": "nemesis", "type": type, "f": "pause", "fault": "f1"} for type in both]
    rows += [{"process": "nemesis", "type": type, "f": "heal"} for type in both if healed]
    rows += [{"process": 1, "type": type, "f": "read", "read": mode, "value": []} for type in both]
    events = [Event(index=index, time=index, **{"value": None, **row}) for index, row in enumerate(rows)]
    assert kinds(check(ExactlyOnce(), History(events))) == found
