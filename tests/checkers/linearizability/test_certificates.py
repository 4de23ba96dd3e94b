"""The validators accept correct certificates and reject corrupted ones."""

from __future__ import annotations

import random
from collections.abc import Sequence
from typing import Any

import pytest

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.history import History, Operation
from raftstorm.checkers.linearizability import Linearizability, check_register
from raftstorm.checkers.verdict import Verdict
from tests.checkers.linearizability.histories import Row, Shape, Simulation, operations
from tests.checkers.validators.register_counterexample import core_flaw
from tests.checkers.validators.register_witness import flaw
from tests.sampling import sizes
from tests.seeded_random import check_seeds

STALE: list[Row] = [(3, "w", 41, 0, 1), (3, "w", 52, 2, 3), (7, "r", 41, 4, 5), (7, "r", 52, 6, 7)]
SEQUENTIAL: list[Row] = [(0, "w", 1, 0, 1), (1, "r", 1, 2, 3), (0, "w", 2, 4, 5), (1, "r", 2, 6, 7)]


@pytest.mark.parametrize(
    ("core", "why"),
    [
        ([0, 2, 4], None),
        ([2, 4], "there is an order that explains these operations"),
        ([0, 2], "there is an order that explains these operations"),
        ([0, 2, 4, 6], "operation 0 is not needed"),
        ([], "the core is not a set of operations that may have happened"),
        ([0, 2, 4, 4], "the core is not a set of operations that may have happened"),
        ([0, 2, 5], "the core is not a set of operations that may have happened"),
    ],
)
def test_counterexample_validator(core: Sequence[int], why: str | None) -> None:
    assert core_flaw(operations(STALE), core, None) == why


@pytest.mark.parametrize(
    ("order", "why"),
    [
        ([0, 2, 4, 6], None),
        ([0, 2, 4], "operations [6] are left out"),
        ([0, 2, 4, 6, 6], "an operation happens twice"),
        ([2, 0, 4, 6], "operation 0 had returned before 2 was invoked"),
    ],
)
def test_witness_validator(order: Sequence[int], why: str | None) -> None:
    assert flaw(operations(SEQUENTIAL), order, None) == why


SHAPES = {
    "distinct": Shape(wrong=0.2),
    "repeating": Shape(distinct=False, wrong=0.15),
    "appends": Shape(appends=True, max_operations=8, wrong=0.15),
}
LONG = Shape(min_operations=500, max_operations=700, wrong=0.002)


@pytest.mark.parametrize("shape", SHAPES.values(), ids=SHAPES.keys())
@sizes("seeds", 25, slow=10_000)
def test_every_verdict_has_a_certificate(seeds: int, shape: Shape) -> None:
    check_seeds(seeds, lambda rng: certified(Simulation(rng, shape).run(), shape.initial, rng))


@sizes("seeds", 6, slow=500)
def test_long_histories_have_certificates(seeds: int) -> None:
    check_seeds(seeds, lambda rng: certified(Simulation(rng, LONG).run(), None, rng))


def certified(history: History, initial: Any, rng: random.Random) -> None:
    result = Linearizability(initial=initial).check(Recording(history), Budget())
    if result.verdict is Verdict.VALID:
        for witness in result.witnesses.values():
            assert flaw(history.operations, witness, initial) is None
            assert_corrupt_order_rejected(history.operations, list(witness), initial, rng)
    else:
        (anomaly,) = result.anomalies
        where = (anomaly.details["cut"], anomaly.details["known"])
        assert core_flaw(history.operations, anomaly.operations, initial, *where) is None
        assert_corrupt_core_rejected(history.operations, anomaly.operations, initial, where, rng)


def assert_corrupt_order_rejected(ops: Sequence[Operation], order: list[int], initial: Any, rng: random.Random) -> None:
    """Checks that dropping a certain operation, or violating real-time order, is detected."""
    certain = [op for op in ops if op.outcome == "ok"]
    if certain:
        victim = rng.choice(certain).invoked
        assert flaw(ops, [index for index in order if index != victim], initial) is not None
    returned = {op.invoked: op.returned for op in ops}
    apart = [at for at in range(1, len(order)) if returned[order[at - 1]] < order[at]]
    if apart:
        at = rng.choice(apart)
        order[at - 1], order[at] = order[at], order[at - 1]
        assert flaw(ops, order, initial) is not None


def assert_corrupt_core_rejected(
    ops: Sequence[Operation], core: Sequence[int], initial: Any, where: tuple[Any, Any], rng: random.Random
) -> None:
    """Checks that dropping a needed operation, or adding an unneeded one, is detected."""
    victim = rng.choice(core)
    assert core_flaw(ops, [index for index in core if index != victim], initial, *where) is not None
    others = [op.invoked for op in ops if op.outcome != "fail" and op.invoked not in core]
    if others:
        assert core_flaw(ops, [*core, rng.choice(others)], initial, *where) is not None


def test_operations_concurrent_with_the_core_count() -> None:
    """The violation first shows at 20, while a compare-and-set is open. Operations invoked until it returns still
    count."""
    rows: list[Row] = [
        (2, "r", 3, 0, 5),
        (0, "m", [2, 2, None], 1, 2),
        (1, "w", 2, 3, 11),
        (0, "c", [None, 3], 4, 7),
        (0, "c", [1, 3], 8, 23),
        (1, "r", 3, 12, 16),
        (1, "m", [2, 1, 3], 19, 20),
        (1, "c", [3, 3], 21, None),
        (2, "c", [3, 1], 22, None),
    ]
    [anomaly] = check_register(operations(rows)).anomalies
    assert (
        core_flaw(operations(rows), anomaly.operations, None, anomaly.details["cut"], anomaly.details["known"]) is None
    )


def test_a_counterexample_that_is_too_large_is_not_accepted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tests.checkers.validators.register_counterexample.MAX_STEPS", 2)
    assert core_flaw(operations(STALE), [0, 2, 4], None) == "more than 2 steps would have to be tried"


def test_single_register_result_has_a_certificate() -> None:
    assert list(check_register(operations(SEQUENTIAL)).witness or ()) == [0, 2, 4, 6]
    assert check_register(operations(STALE)).anomalies[0].operations == [0, 2, 4]
