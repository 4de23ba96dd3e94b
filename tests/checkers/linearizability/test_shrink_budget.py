"""Counterexamples in long histories with repeated values are small and cheap to find.

Time is measured in benchmarks/check_explaining.py; here, cost is counted in actions examined.
"""

from __future__ import annotations

import random
from collections.abc import Sequence

import pytest

from benchmarks.check_explaining import KINDS, corrupt_read
from raftstorm.checkers.checker import Budget, OutOfTime
from raftstorm.checkers.linearizability import check_register
from raftstorm.checkers.shrinking import CheckCounter, ShrinkBudget
from raftstorm.checkers.verdict import Verdict
from tests.checkers.validators.register_counterexample import core_flaw
from tests.sampling import sizes

REPEATING = ("5 values", "2 values", "5 values, mostly compare-and-sets", "100 values, 10 unknown", "string appends")


@pytest.mark.heavy
@pytest.mark.parametrize("kind", REPEATING)
def test_counterexamples_are_minimal(kind: str) -> None:
    shown = [check_counterexample(kind, operations=200, seed=seed) for seed in range(12)]
    assert any(shown), "at least one corrupted read must cause a violation"
    assert max(map(len, shown)) <= 12


@pytest.mark.heavy
@pytest.mark.parametrize("kind", KINDS)
@sizes("seeds", 2, slow=300)
def test_counterexamples_are_minimal_in_every_kind_of_history(seeds: int, kind: str) -> None:
    for seed in range(seeds):
        check_counterexample(kind, operations=300, seed=seed)


def check_counterexample(kind: str, operations: int, seed: int) -> Sequence[int]:
    history = corrupt_read(KINDS[kind](operations, seed), random.Random(seed))
    initial = "" if kind == "string appends" else None
    result = check_register(history.operations, initial)
    if result.verdict is Verdict.VALID:
        return ()
    [anomaly] = result.anomalies
    if anomaly.details["minimal"] and len(anomaly.operations) <= 8:  # larger cores are too slow for the brute force
        assert (
            core_flaw(history.operations, anomaly.operations, initial, anomaly.details["cut"], anomaly.details["known"])
            is None
        ), seed
    return anomaly.operations


def test_shrinking_budget_is_enforced() -> None:

    def hard(_: Sequence[object], budget: Budget) -> bool:
        while True:
            budget.spend()

    tries = ShrinkBudget.after(CheckCounter(Budget()), 10, Budget())
    assert not tries.run(hard, ())
    assert not tries.complete
    with pytest.raises(OutOfTime):
        any(tries.run(hard, ()) for _ in range(1_000))
