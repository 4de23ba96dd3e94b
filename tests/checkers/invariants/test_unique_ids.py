"""Unique ids: examples, and against comparing all pairs."""

from __future__ import annotations

from itertools import combinations
from random import Random
from typing import Any

import pytest
from hypothesis import given, settings

from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import History
from raftstorm.checkers.invariants import UniqueIds
from raftstorm.checkers.verdict import Verdict
from tests.checkers.invariants.histories import call, check, completed, fail, history, lost, ok
from tests.seeded_random import randoms


def generated(*ids: Any) -> list[Any]:
    return [completed(process, "generate", response=one) for process, one in enumerate(ids)]


@pytest.mark.parametrize(
    ("steps", "verdict"),
    [
        (generated(1, 2, 3), Verdict.VALID),
        (generated(1, "1", True, [1]), Verdict.VALID),
        (generated(1, 2, 1), Verdict.INVALID),
        (generated(1, 1.0), Verdict.INVALID),
        (generated("a", "b", "a", "a"), Verdict.INVALID),
        ([completed(0, "generate", response=1, key="x"), completed(1, "generate", response=1, key="y")], Verdict.VALID),
        ([call(0, "generate"), call(1, "generate"), ok(1, 7), ok(0, 7)], Verdict.INVALID),
        ([lost(0, "generate"), generated(1)[0]], Verdict.VALID),
        ([call(0, "generate"), fail(0)], Verdict.UNKNOWN),
        ([], Verdict.UNKNOWN),
    ],
)
def test_examples(steps: Any, verdict: Verdict) -> None:
    assert check(UniqueIds(), history(*steps)).verdict is verdict


def test_the_text_names_both_processes() -> None:
    (anomaly,) = check(UniqueIds(), history(*generated(5, 5))).anomalies
    assert anomaly.text == "process 0 received the id 5 at 0.001 s, and process 1 received it too at 0.003 s"
    assert anomaly.operations == [0, 2]


def unique_by_pairs(recorded: History) -> bool:
    response_value = [op for op in recorded.operations if op.outcome is EventType.OK]
    return all(one.value != other.value for one, other in combinations(response_value, 2))


def against_pairs(rng: Random) -> None:
    recorded = history(*generated(*(rng.randrange(12) for _ in range(rng.randrange(1, 8)))))
    assert (check(UniqueIds(), recorded).verdict is Verdict.VALID) is unique_by_pairs(recorded)


@settings(max_examples=100)
@given(randoms)
def test_against_all_pairs(rng: Random) -> None:
    against_pairs(rng)
