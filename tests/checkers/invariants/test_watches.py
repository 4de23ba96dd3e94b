"""Tests the watch checker on examples, and on correct and faulty simulated feeds."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest
from hypothesis import given, settings

from raftstorm.checkers.history import History
from raftstorm.checkers.invariants import WatchedEvents
from raftstorm.checkers.verdict import Verdict
from tests.checkers.invariants.histories import call, check, completed, fail, history, kinds, lost, ok
from tests.seeded_random import randoms


def wrote(process: int, value: int, index: int) -> list[Any]:
    return [call(process, "write", value), ok(process, value, log_index=index)]


def watched(process: int, after: int, *reported: list[int]) -> list[Any]:
    return completed(process, "watch", after, list(reported))


def caught_up(process: int, *reported: list[int]) -> list[Any]:
    return completed(process, "catch-up", None, list(reported))


BOTH = [wrote(0, 10, 3), wrote(0, 11, 5)]
ALL = caught_up(9, [3, 10], [5, 11])


@pytest.mark.parametrize(
    ("steps", "found"),
    [
        ([*BOTH, watched(1, 0, [3, 10], [5, 11]), watched(2, 3, [5, 11]), ALL], []),
        ([*BOTH, watched(1, 0, [3, 10]), watched(1, 3), watched(1, 3, [5, 11]), ALL], []),
        # Only a catch-up must include events beyond the last one received.
        ([*BOTH, watched(1, 0, [3, 10]), ALL], []),
        ([*BOTH, ALL, caught_up(1, [3, 10])], ["missed-event"]),
        ([*BOTH, ALL, caught_up(1)], ["missed-event"]),
        ([wrote(0, 10, 3), call(1, "catch-up"), wrote(0, 11, 5), ok(1, [[3, 10]]), ALL], []),
        # Missing: known from the response to the write, or from another watcher.
        ([*BOTH, watched(1, 0, [5, 11]), ALL], ["missed-event"]),
        ([lost(0, "write", 10), wrote(2, 11, 5), watched(1, 0, [5, 11]), ALL], ["missed-event"]),
        ([lost(0, "write", 10), wrote(2, 11, 5), watched(1, 0, [5, 11]), caught_up(9, [5, 11])], []),
        # Twice, or in another order.
        ([*BOTH, watched(1, 0, [3, 10], [3, 10], [5, 11]), ALL], ["told-twice"]),
        ([*BOTH, watched(1, 3, [3, 10], [5, 11]), ALL], ["told-twice"]),
        ([*BOTH, watched(1, 0, [5, 11], [3, 10]), ALL], ["out-of-order"]),
        # Another event at an index.
        ([*BOTH, lost(2, "write", 12), watched(1, 0, [3, 12]), ALL], ["different-events"]),
        (
            [lost(2, "write", 12), lost(3, "write", 13), watched(1, 0, [3, 12]), caught_up(9, [3, 13])],
            ["different-events"],
        ),
        # It was never written, or its write failed.
        ([*BOTH, caught_up(9, [3, 10], [5, 11], [6, 99])], ["invented-event"]),
        ([*BOTH, call(1, "write", 12), fail(1), caught_up(9, [3, 10], [5, 11], [6, 12])], ["invented-event"]),
        ([*BOTH, lost(1, "write", 12), caught_up(9, [3, 10], [5, 11], [6, 12])], []),
        ([*BOTH, caught_up(9, [3, 10], [5, 11], [6, 10])], ["written-twice"]),
        # A write after another was acknowledged must have a higher index.
        ([wrote(0, 11, 5), wrote(0, 10, 3), ALL], ["write-order"]),
        ([call(0, "write", 11), wrote(1, 10, 3), ok(0, 11, log_index=5), ALL], []),
    ],
)
def test_examples(steps: Any, found: list[str]) -> None:
    result = check(WatchedEvents(), history(*steps))
    assert kinds(result) == found
    assert (result.verdict is Verdict.VALID) is (not found)


@pytest.mark.parametrize("steps", [[], BOTH, [*BOTH, watched(1, 0, [3, 10], [5, 11])], [caught_up(1)]])
def test_unknown_without_a_catch_up(steps: Any) -> None:
    assert check(WatchedEvents(), history(*steps)).verdict is Verdict.UNKNOWN


def test_each_key_is_a_feed_of_its_own() -> None:
    steps = [
        *[(call(0, "write", 1, key), ok(0, 1, log_index=index)) for key, index in (("a", 2), ("b", 3))],
        *[completed(9, "catch-up", None, [[index, 1]], key=key) for key, index in (("a", 2), ("b", 3))],
    ]
    assert check(WatchedEvents(), history(*steps)).verdict is Verdict.VALID


def test_the_text_names_the_evidence() -> None:
    (anomaly,) = check(WatchedEvents(), history(*BOTH, watched(1, 0, [5, 11]), ALL)).anomalies
    assert anomaly.text == (
        "process 1, watching from index 0 somewhere, received events up to index 5 at 0.005 s, but not the "
        "write of 10 at index 3, as the response to process 0's write of it at 0.001 s shows"
    )
    assert anomaly.operations == [0, 4]


def feed(rng: Random, corrupt: Any) -> History:
    """Simulates writes and resuming watchers, optionally corrupting some responses."""
    log: list[list[int]] = []
    last = {1: 0, 2: 0}
    steps: list[Any] = []
    for number in range(30):
        log.append([2 * number + 1, number])
        steps.append(wrote(0, number, 2 * number + 1))
        watcher = rng.choice([1, 2])
        reported = [event for event in log if event[0] > last[watcher]][: rng.randrange(6)]
        steps.append(watched(watcher, last[watcher], *corrupt(list(reported))))
        last[watcher] = reported[-1][0] if reported else last[watcher]
    return history(*steps, caught_up(1, *log), caught_up(2, *log))


@settings(max_examples=30)
@given(randoms)
def test_a_correct_feed_is_valid(rng: Random) -> None:
    assert check(WatchedEvents(), feed(rng, lambda reported: reported)).verdict is Verdict.VALID


@pytest.mark.parametrize(
    ("corrupt", "kind"),
    [
        (lambda reported: reported[1:], "missed-event"),
        (lambda reported: [*reported, reported[-1]], "told-twice"),
        (lambda reported: reported[::-1], "out-of-order"),
        (lambda reported: [[index, value + 100] for index, value in reported], "different-events"),
    ],
    ids=["drops", "repeats", "turns round", "changes"],
)
@pytest.mark.parametrize("seed", range(5))
def test_a_faulty_feed_is_detected(corrupt: Any, kind: str, seed: int) -> None:
    def sometimes(reported: list[Any]) -> list[Any]:
        return corrupt(reported) if len(reported) > 2 else reported

    assert kind in kinds(check(WatchedEvents(), feed(Random(seed), sometimes)))


def test_indexes_begin_anywhere() -> None:
    reported = [[-3, 10], [0, 11]]
    steps = [wrote(0, 10, -3), wrote(0, 11, 0)]
    assert check(WatchedEvents(), history(*steps, completed(9, "catch-up", None, reported))).verdict is Verdict.VALID
    (anomaly,) = check(WatchedEvents(), history(*steps, completed(9, "catch-up", None, []))).anomalies[:1]
    assert anomaly.text.startswith("process 9, watching from the beginning somewhere, received no events at 0.005 s")
