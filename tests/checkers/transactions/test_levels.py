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
from tests.checkers.transactions.every_order import LEVELS, possible, reads_of
from tests.checkers.transactions.histories import Txn, history
from tests.checkers.transactions.simulated import LEVELS as DATABASES
from tests.checkers.transactions.simulated import Shape, simulate

Write = tuple[str, str, int]
WRITES = ("append", "w")
MOST_WRITES = 6
"""Of which every order is tried."""


def some(seed: int, write: str) -> History:
    """A small history, broken or not: of a database of some level, perhaps with wrong answers."""
    rng = random.Random(seed)
    while True:
        shape = Shape(
            write=write,
            txns=rng.randint(3, 6),
            most_steps=rng.randint(1, 3),
            keys=rng.choice(["x", "xy", "xy"]),
            unknown=rng.choice([0.1, 0.4]),
            wrong=0.2,
            read_at_end=rng.random() < 0.3,
        )
        found = simulate(rng, shape, rng.choice([*DATABASES]))
        if sum(step[0] != "r" for txn in found.operations for step in txn.value) <= MOST_WRITES:
            return found


def judge(recorded: History, write: str, expected: str = "strict-serializable") -> Result:
    checker = ListAppend(expected) if write == "append" else RwRegister(expected)
    return checker.check(Recording(recorded), Budget())


def compared(write: str, seeds: range) -> tuple[Counter[str], Counter[str]]:
    """How many histories are broken at each level, and of how many of them that is not seen."""
    broken, missed = Counter[str](), Counter[str]()
    for seed in seeds:
        recorded = some(seed, write)
        ruled_out = set(judge(recorded, write).details["ruled_out"])
        explained = possible(recorded.operations)
        assert not explained & ruled_out, f"seed {seed}: {explained & ruled_out} are possible"
        broken.update(LEVELS.keys() - explained)
        missed.update(LEVELS.keys() - explained - ruled_out)
    return broken, missed


@pytest.mark.parametrize("write", WRITES)
def test_levels_agree_with_brute_force(write: str) -> None:
    broken, missed = compared(write, range(200))
    assert broken["strict-serializable"] > 20
    assert missed["strict-serializable"] == missed["serializable"] == missed["snapshot-isolation"] == 0


def proves(recorded: History, anomaly: Anomaly) -> bool:
    """Whether the anomaly's operations alone rule out strict serializability, whoever wrote what else they read."""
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


def evidence_is_whole(write: str, seeds: range) -> Counter[str]:
    told = Counter[str]()
    for seed in seeds:
        recorded = some(seed, write)
        for anomaly in judge(recorded, write).anomalies:
            assert proves(recorded, anomaly), f"seed {seed}: {anomaly.text}"
            told[anomaly.kind] += 1
    return told


@pytest.mark.parametrize("write", WRITES)
def test_the_operations_of_an_anomaly_prove_it(write: str) -> None:
    assert len(evidence_is_whole(write, range(200))) > 5


@pytest.mark.slow
@pytest.mark.parametrize("write", WRITES)
@pytest.mark.parametrize("check", [compared, evidence_is_whole])
def test_at_length(check: Callable[[str, range], object], write: str) -> None:
    check(write, range(200, 10_000))
