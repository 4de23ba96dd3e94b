"""Compares verdicts with a search of all serial orders, and checks for false alarms on correct databases."""

from __future__ import annotations

import random

import pytest

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.history import History
from raftstorm.checkers.transactions import ListAppend, RwRegister
from raftstorm.checkers.verdict import Result
from tests.checkers.transactions.serial_oracle import explained
from tests.checkers.transactions.simulated_databases import LEVELS, Shape, shapes, simulate
from tests.sampling import sizes
from tests.seeded_random import check_seeds

pytestmark = pytest.mark.heavy

SERIAL = {"serializable": "", "strong-session-serializable": "process", "strict-serializable": "realtime"}
"""Model -> the order that its serial orders respect."""
WRITES = ("append", "w")


def check(history: History, write: str, expected: str = "strict-serializable") -> Result:
    checker = ListAppend(expected) if write == "append" else RwRegister(expected)
    return checker.check(Recording(history), Budget())


def sound(rng: random.Random, write: str) -> None:
    """Checks soundness, and also completeness for lists that are read at the end."""
    shape = rng.choice([*shapes(write, rng.choice([0.0, 0.1, 0.3]))])
    read_at_end = rng.random() < 0.5
    shape = Shape(**{**vars(shape), "read_at_end": read_at_end})
    history = simulate(rng, shape, rng.choice([*LEVELS]))
    ruled_out = check(history, write).details["ruled_out"]
    for model, order in SERIAL.items():
        possible = explained(history.operations, order)
        assert not (possible and model in ruled_out), f"{model} is possible"
        if write == "append" and read_at_end:
            assert possible or model in ruled_out, f"{model} is impossible"


def assert_no_false_alarm(rng: random.Random, level: str, write: str) -> None:
    shape = Shape(write=write, txns=rng.randint(3, 40), processes=rng.randint(2, 6), keys="xyz", read_at_end=True)
    result = check(simulate(rng, shape, level), write)
    assert level not in result.details["ruled_out"], result.details["anomalies"]


@pytest.mark.parametrize("write", WRITES)
@sizes("seeds", 60, slow=25_000)
def test_invalid_means_that_no_serial_order_explains_it(seeds: int, write: str) -> None:
    check_seeds(seeds, lambda rng: sound(rng, write))


@pytest.mark.parametrize("write", WRITES)
@pytest.mark.parametrize("level", LEVELS)
@sizes("seeds", 12, slow=5_000)
def test_correct_databases_pass_their_own_level(seeds: int, level: str, write: str) -> None:
    check_seeds(seeds, lambda rng: assert_no_false_alarm(rng, level, write))
