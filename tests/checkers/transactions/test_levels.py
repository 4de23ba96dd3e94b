"""Compares ruled-out levels with a brute force, and verifies that each anomaly is self-contained."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from itertools import chain

import pytest

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import History, Operation
from raftstorm.checkers.transactions import ListAppend, RwRegister
from raftstorm.checkers.verdict import Anomaly, Result
from tests.checkers.transactions.adya_oracle import LEVELS, possible, reads_of
from tests.checkers.transactions.histories import Txn, history
from tests.checkers.transactions.simulated_databases import LEVELS as DATABASES
from tests.checkers.transactions.simulated_databases import Shape, simulate
from tests.sampling import sizes

pytestmark = pytest.mark.heavy

Write = tuple[str, str, int]
WRITES = ("append", "w")
MAX_WRITES = 6
"""The brute force tries every order of this many writes."""


def random_history(seed: int, write: str) -> History:
    """Generates a small history from a random database, perhaps with corrupted reads."""
    rng = random.Random(seed)
    while True:
        shape = Shape(
            write=write,
            txns=rng.randint(3, 6),
            max_steps=rng.randint(1, 3),
            keys=rng.choice(["x", "xy", "xy"]),
            unknown=rng.choice([0.1, 0.4]),
            wrong=0.2,
            read_at_end=rng.random() < 0.3,
        )
        found = simulate(rng, shape, rng.choice([*DATABASES]))
        if sum(step[0] != "r" for txn in found.operations for step in txn.value) <= MAX_WRITES:
            return found


def check(recorded: History, write: str, expected: str = "strict-serializable") -> Result:
    checker = ListAppend(expected) if write == "append" else RwRegister(expected)
    return checker.check(Recording(recorded), Budget())


def compared(write: str, seeds: range) -> tuple[Counter[str], Counter[str]]:
    """Counts the histories that violate each level, and those among them that the checker misses."""
    broken, missed = Counter[str](), Counter[str]()
    for seed in seeds:
        recorded = random_history(seed, write)
        ruled_out = set(check(recorded, write).details["ruled_out"])
        explained = possible(recorded.operations)
        assert not explained & ruled_out, f"seed {seed}: {explained & ruled_out} are possible"
        broken.update(LEVELS.keys() - explained)
        missed.update(LEVELS.keys() - explained - ruled_out)
    return broken, missed


@pytest.mark.parametrize("write", WRITES)
@sizes("seeds", 60, slow=200)
def test_levels_agree_with_brute_force(seeds: int, write: str) -> None:
    broken, missed = compared(write, range(seeds))
    assert broken["strict-serializable"] > seeds / 10
    assert missed["strict-serializable"] == missed["serializable"] == missed["snapshot-isolation"] == 0


def proves(recorded: History, anomaly: Anomaly) -> bool:
    """Returns True if the anomaly's operations alone rule out strict serializability."""
    kept = [operation for operation in recorded.operations if operation.invoked in anomaly.operations]
    unseen = written(recorded.operations) & set(read(kept)) - written(kept)
    strangers = [Txn(-1 - at, -1, None, [[f, key, what]]) for at, (f, key, what) in enumerate(sorted(unseen))]
    return "strict-serializable" not in possible(history([*strangers, *map(as_txn, kept)]).operations)


def as_txn(txn: Operation) -> Txn:
    end = None if txn.outcome is EventType.INFO else txn.returned
    return Txn(txn.process, txn.invoked, end, txn.value, txn.outcome is EventType.FAIL)


def written(operations: Sequence[Operation]) -> set[Write]:
    return {(f, key, what) for txn in operations for f, key, what in txn.value if f != "r"}


def read(operations: Sequence[Operation]) -> Iterator[Write]:
    for key, seen in chain.from_iterable(map(reads_of, operations)):
        yield from (("append", key, each) for each in seen) if isinstance(seen, list) else [("w", key, seen)]


def assert_self_contained(write: str, seeds: range) -> Counter[str]:
    reported = Counter[str]()
    for seed in seeds:
        recorded = random_history(seed, write)
        for anomaly in check(recorded, write).anomalies:
            assert proves(recorded, anomaly), f"seed {seed}: {anomaly.text}"
            reported[anomaly.kind] += 1
    return reported


@pytest.mark.parametrize("write", WRITES)
@sizes("seeds", 60, slow=200)
def test_the_operations_of_an_anomaly_prove_it(seeds: int, write: str) -> None:
    assert len(assert_self_contained(write, range(seeds))) > 5


@pytest.mark.parametrize("write", WRITES)
@pytest.mark.parametrize("check", [compared, assert_self_contained])
@sizes("seeds", range(200, 210), slow=range(200, 10_000))
def test_on_further_seeds(seeds: range, check: Callable[[str, range], object], write: str) -> None:
    check(write, seeds)
