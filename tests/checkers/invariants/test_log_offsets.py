"""Tests the offset checks on a small history for each anomaly, and against a search over all possible logs."""

from itertools import permutations
from random import Random
from typing import Any

import pytest

import raftstorm
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import History
from raftstorm.checkers.invariants import ExactlyOnce, LogOrder
from raftstorm.checkers.invariants.log_offsets import LogOffsets
from tests.checkers.invariants.histories import check, kinds


def step(f: str, argument: Any, result: Any, outcome: str = "ok", offset: int | None = None, process: int = 0) -> Any:
    return [
        {"f": f, "process": process, "type": EventType.INVOKE, "value": argument},
        {"f": f, "process": process, "type": EventType(outcome), "value": result, "log_index": offset},
    ]


def send(message: str, offset: int | None = None, outcome: str = "ok", process: int = 0) -> Any:
    return step("send", message, message, outcome, offset, process)


def poll(start: int, *records: tuple[int, str]) -> Any:
    return step("poll", start, [*map(list, records)])


def commit(offset: int, outcome: str = "ok") -> Any:
    return step("commit-offset", offset, offset, outcome)


def fetch(offset: int | None) -> Any:
    return step("fetch-offset", None, offset)


def history(steps: Any) -> History:
    events = [fields for each in steps for fields in each]
    return History([Event(index=index, time=index, key="s", **fields) for index, fields in enumerate(events)])


A, B = (0, "a"), (5, "b")
SENT = [send("a", 0), send("b", 5)]
SEEN = [*SENT, poll(0, A, B)]


@pytest.mark.parametrize(
    ("steps", "expected"),
    [
        ([*SEEN, poll(0), poll(0, A), poll(2, B)], "valid"),
        ([send("a", outcome="info"), poll(0, A)], "valid"),
        ([*SEEN, send("a", 0)], "valid"),
        ([*SENT, poll(0, A)], "unknown"),
        ([], "unknown"),
        ([*SEEN, send("c", 5)], "conflicting-offset"),
        ([*SEEN, poll(6, (6, "a"))], "duplicate-message"),
        ([*SENT, poll(0, B)], "lost-message"),
        ([*SEEN, poll(0, B)], "poll-skipped"),
        ([*SEEN, poll(1, A, B)], "poll-went-back"),
        ([*SENT, poll(0, B, A)], "poll-went-back"),
        ([send("b", 5), send("a", 0)], "send-went-back"),
        ([send("a", outcome="fail"), poll(0, A)], "failed-send-read"),
        ([poll(0, A), send("a", 0)], "never-sent"),
        ([*SEEN, fetch(None), commit(5), commit(0), fetch(0), fetch(5)], "valid"),
        ([*SEEN, commit(0, "info"), commit(5), fetch(0)], "valid"),
        ([*SEEN, commit(0)], "unknown"),
        ([*SEEN, commit(0), commit(5), fetch(0)], "lost-commit"),
        ([*SEEN, commit(0), fetch(None)], "lost-commit"),
        ([*SEEN, commit(5, "fail"), fetch(5)], "never-committed"),
    ],
)
def test_examples(steps: Any, expected: str) -> None:
    result = check(LogOffsets(), history(steps))
    assert (kinds(result) or [result.verdict]) == [expected]


def test_a_duplicate_is_no_reordering_and_may_be_allowed() -> None:
    resent = history([*SEEN, send("a", 6), step("read", None, ["a", "b", "a"])])
    assert check(LogOrder(), resent).verdict == "valid"
    for checker in (ExactlyOnce, LogOffsets):
        assert check(checker(), resent).verdict == "invalid"
        assert check(checker(at_least_once=True), resent).verdict == "valid"


def test_against_brute_force() -> None:
    logs = [sorted(zip(offsets, "abc", strict=True)) for offsets in permutations(range(7), 3)]
    short = [log for log in logs if log[-1][0] < 4]

    def tail(log: Any, start: int) -> Any:
        return [record for record in log if record[0] >= start]

    for seed in range(300):
        rng = Random(seed)
        views = rng.sample(short, 2)
        sent = [record for record in views[0] if rng.random() < 0.5]
        polls = [(start, tail(rng.choice(views), start)[: rng.randrange(4)]) for start in rng.sample(range(4), 2)]
        possible = any(
            {*sent} <= {*log} and all(tail(log, start)[: len(got)] == got for start, got in polls) for log in logs
        )
        steps = [send(message, offset if (offset, message) in sent else None) for offset, message in views[0]]
        steps += [poll(start, *got) for start, got in polls]
        assert (check(LogOffsets(), history(steps)).verdict != "invalid") == possible, seed


@pytest.mark.parametrize(
    ("polls", "expected"),
    [
        (["[0 10]", "[1 11] [2 12]"], "valid"),
        (["[0 10] [1 11] [2 12]", None, "[1 11]"], "valid"),
        (["[0 10]"], "unknown"),
        (["[0 10] [1 11] [2 12]", "[1 11]"], "poll-went-back"),
        (["[0 10]", "[2 12]", None, "[1 11]"], "poll-skipped"),
        (["[0 10]", None, "[2 12]"], "lost-message"),
    ],
)
def test_maelstrom_histories(polls: list[str | None], expected: str) -> None:
    assign = ("assign", '["k"] :seek-to-beginning? true', '["k"] :seek-to-beginning? true')
    calls = [("send", f'[[:send "k" {10 + n}]]', f'[[:send "k" [{n} {10 + n}]]]') for n in range(3)]
    calls += [("poll", "[[:poll]]", f'[[:poll {{"k" [{each}]}}]]') if each else assign for each in polls]
    text = "".join(
        f"{{:process 0 :type :{type_} :f :{f} :value {value}}}\n"
        for f, *values in calls
        for type_, value in zip(("invoke", "ok"), values, strict=True)
    )
    result = raftstorm.check(text.encode(), model="kafka")
    assert (kinds(result) or [result.verdict]) == [expected]
