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


# Deletes, transactions and compaction.


def changed(process: int, index: int | None, *changes: list[Any], effective: Any = None) -> list[Any]:
    made = list(changes) if effective is None else effective
    return [call(process, "write", list(changes)), ok(process, made, log_index=index)]


def gone(index: int, state: Any = None) -> list[Any]:
    return [index, {"compacted": state}]


LOG = [changed(0, 3, ["a", 10], ["b", 11]), changed(0, 5, ["a", None]), changed(0, 7, ["c", 12], ["b", None])]
A, B, NO_A, C, NO_B = EVENTS = [[3, 10, "a"], [3, 11, "b"], [5, None, "a"], [7, 12, "c"], [7, None, "b"]]


@pytest.mark.parametrize(
    ("steps", "found"),
    [
        ([watched(1, 0, B, A, NO_A), watched(1, 5, C, NO_B)], []),
        ([changed(1, None, ["a", None], effective=[])], []),
        # Deletes.
        ([watched(1, 0, A, B, C, NO_B)], ["missed-event"]),
        ([caught_up(1, A, B)], ["missed-event"]),
        ([watched(1, 3, NO_A, NO_A)], ["told-twice"]),
        ([watched(1, 3, [5, None, "b"])], ["different-events"]),
        ([watched(1, 7, [8, None, "c"])], ["invented-event"]),
        ([changed(2, None, ["c", None], effective=[]), watched(1, 7, [8, None, "c"])], ["invented-event"]),
        ([lost(2, "write", [["c", None]]), watched(1, 7, [8, None, "c"])], []),
        ([lost(2, "write", [["c", None]]), watched(1, 7, [8, None, "c"], [9, None, "c"])], ["invented-event"]),
        # Transactions.
        ([watched(1, 0, A)], ["split-transaction"]),
        ([watched(1, 5, C)], ["split-transaction"]),
        ([watched(1, 0, A, B, [3, None, "c"])], ["different-events"]),
        ([lost(2, "write", [["a", 20], ["b", 21]]), watched(1, 7, [8, 20, "a"], [8, 21, "b"])], []),
        ([lost(2, "write", [["a", 20], ["b", 21]]), watched(1, 7, [8, 20, "a"], [9, 21, "b"])], ["split-transaction"]),
        # Compaction.
        ([watched(1, 0, gone(5)), watched(1, 4, NO_A, C, NO_B)], []),
        ([watched(1, 0, A, B, gone(7)), caught_up(2, gone(5, {"b": 11}), NO_A, C, NO_B)], []),
        ([watched(1, 0, gone(5)), watched(1, 4, C, NO_B)], ["missed-at-compaction"]),
        ([caught_up(1, gone(7, {"c": 12}), C)], ["missed-at-compaction"]),
        ([caught_up(1, gone(4, {"a": 10, "b": 11}), C, NO_B)], ["missed-event"]),
        ([watched(1, 4, gone(5))], ["false-compaction"]),
        ([caught_up(1, gone(8, {"c": 12}))], []),
        ([caught_up(1, gone(8, {}))], ["wrong-state"]),
        ([caught_up(1, gone(8, {"a": 10, "c": 12}))], ["wrong-state"]),
        ([caught_up(1, gone(8, {"c": 12, "d": 99}))], ["wrong-state"]),
        ([lost(2, "write", [["d", 99], ["c", None]]), caught_up(1, gone(9, {"d": 99}))], []),
    ],
)
def test_deletes_transactions_and_compaction(steps: Any, found: list[str]) -> None:
    assert kinds(check(WatchedEvents(), history(*LOG, caught_up(9, *EVENTS), *steps))) == found


def store(rng: Random) -> list[Any]:
    """Simulates a correct store with compactions, resuming watchers, and writes whose outcome is unknown."""
    log: list[list[Any]] = []
    states: list[dict[str, int]] = [{}]
    oldest, last, steps = 0, {1: 0, 2: 0}, []
    for number in range(40):
        keys = rng.sample("abc", rng.randint(1, 3))
        values = [None if (at or len(keys) == 1) and rng.random() < 0.5 else 3 * number + at for at in range(len(keys))]
        changes = [list(change) for change in zip(keys, values, strict=True)]
        unknown = rng.random() < 0.3
        made = [[key, new] for key, new in changes if new is not None or key in states[-1]]
        made = [] if unknown and rng.random() < 0.5 else made
        index = len(states) if made else None
        if made:
            log += [[index, new, key] for key, new in made]
            states.append({key: new for key, new in (states[-1] | dict(made)).items() if new is not None})
        steps.append(lost(10 + number, "write", changes) if unknown else changed(0, index, *changes, effective=made))
        if rng.random() < 0.15:
            oldest = max(oldest, len(states) - 1 - rng.randrange(3))
        if (watcher := rng.randrange(6)) in last:
            after, end = last[watcher], min(last[watcher] + rng.randrange(5), len(states) - 1)
            events = [gone(oldest)] if after + 1 < oldest else [event for event in log if after < event[0] <= end]
            steps.append(watched(watcher, after, *events))
            last[watcher] = oldest - 1 if after + 1 < oldest else end
    start = [gone(oldest, states[oldest])] if oldest > 1 else []
    return [*steps, caught_up(1, *start, *(event for event in log if event[0] >= oldest))]


@pytest.mark.heavy
@settings(max_examples=100)
@given(randoms)
def test_a_correct_store_with_compaction_has_no_anomaly(rng: Random) -> None:
    assert kinds(check(WatchedEvents(), history(*store(rng)))) == []
