"""Tests the offset checks on a small history for each anomaly, and against a search over all possible logs."""

from collections import Counter
from functools import partial
from itertools import permutations
from random import Random
from typing import Any

import pytest

from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import History
from raftstorm.checkers.invariants import ExactlyOnce, LogOrder
from raftstorm.checkers.invariants.log_offsets import LogOffsets
from tests.checkers.invariants.histories import call, check, kinds, simulate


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
        ([*SENT, step("read", None, ["a", "b"])], "valid"),
        ([*SENT, step("read", None, ["a", "b"], "fail")], "unknown"),
        ([*SEEN, step("poll", 0, None, "info"), step("fetch-offset", None, 3, "fail")], "valid"),
        ([send("b", 5), send("a", 0, process=1), poll(0, A, B)], "valid"),
        ([*SEEN, send("c"), poll(6, (6, "c"))], "valid"),
        ([*SEEN, send("a", 6)], "duplicate-message"),
        ([*SEEN, commit(0), fetch(0), commit(5)], "unknown"),
        ([*SEEN, commit(0, "info")], "valid"),
        ([], "unknown"),
        ([*SEEN, send("c", 5)], "conflicting-offset"),
        ([*SEEN, poll(6, (6, "a"))], "duplicate-message"),
        ([*SENT, poll(0, B)], "lost-message"),
        ([*SEEN, poll(0, B)], "poll-skipped"),
        ([*SEEN, poll(1, A, B)], "poll-went-back"),
        ([*SENT, poll(0, B, A)], "poll-went-back"),
        ([send("b", 5), send("a", 0)], "send-went-back"),
        ([send("a", 0), send("b", 5), send("c", 3)], "send-went-back"),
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


class Broker:
    """Commits offsets, and returns any of them at random."""

    def __init__(self, rng: Random) -> None:
        self._rng = rng

    def propose(self, rng: Random, process: int) -> Any:
        return call(process, "commit-offset", rng.randrange(6)) if rng.random() < 0.6 else call(process, "fetch-offset")

    def apply(self, one: Any) -> Any:
        return self._rng.choice([None, *range(6)]) if one.f == "fetch-offset" else None


def test_commits_against_all_pairs() -> None:
    for seed in range(150):
        rng = Random(seed)
        played = simulate(partial(Broker, rng), rng, steps=120, processes=5, unknown=0.05)
        commits = [op for op in played.operations if op.f == "commit-offset"]
        expected = Counter[str]()
        for read in (op for op in played.operations if op.f == "fetch-offset" and op.outcome is EventType.OK):
            sources = [op for op in commits if op.value == read.value and op.invoked < read.returned]
            newer = [
                op for op in commits if op.returned < read.invoked and all(s.returned < op.invoked for s in sources)
            ]
            if read.value is not None and not sources:
                expected["never-committed"] += 1
            elif any(read.value is None or op.value > read.value for op in newer):
                expected["lost-commit"] += 1
        assert check(LogOffsets(), played).details["findings"] == expected, seed


@pytest.mark.parametrize(
    ("unseen", "verdict", "warns"), [(0, "valid", False), (1, "valid", True), (2, "unknown", False)]
)
def test_a_share_of_the_messages_may_stay_unseen(unseen: int, verdict: str, warns: bool) -> None:
    records = [(offset, f"m{offset}") for offset in range(4)]
    steps = [*(send(message, offset) for offset, message in records), poll(0, *records[: 4 - unseen])]
    result = check(LogOffsets(max_unseen_share=0.25), history(steps))
    assert (result.verdict, "warnings" in result.details) == (verdict, warns)


def test_a_message_must_be_sent_before_the_first_poll_that_returns_it() -> None:
    slow, fast = (step("poll", 0, [[0, "a"]], process=process) for process in (1, 2))
    assert kinds(check(LogOffsets(), history([slow[:1], fast, send("a", 0), slow[1:]]))) == ["never-sent"]
