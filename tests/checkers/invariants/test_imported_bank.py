"""Tests the bank checker for files on examples, and against every subset of transfers."""

from __future__ import annotations

from itertools import product
from random import Random
from typing import Any

import pytest

from raftstorm.checkers.checker import ModelMismatch
from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import Operation
from raftstorm.checkers.invariants.imported_bank import BankFromFile, accept_initial
from raftstorm.checkers.verdict import Verdict
from tests.checkers.invariants.histories import check, completed, history, kinds, lost, simulate
from tests.checkers.invariants.test_bank import INITIAL, Accounts, corrupt, moved, read, transfer
from tests.sampling import sizes


@pytest.mark.parametrize(
    ("bank", "steps", "found"),
    [
        (BankFromFile(), [read(0, 5, 5, 0), read(0, 4, 6, 0)], ["no-snapshot"]),
        (BankFromFile(), [read(0, 5, 5, 0), read(0, 5, 6, 0)], ["wrong-total"]),
        (BankFromFile(), [read(0, 5, 5, 0), read(0, 5, None, 5)], ["not-balances"]),
        (BankFromFile(), [read(0, 5, 6, -1), read(0, 5, 6, -1)], ["negative-balance"]),
        (BankFromFile(negative_allowed=True), [read(0, 5, 6, -1), read(0, 5, 6, -1)], []),
        # An old state is a snapshot too,
        (BankFromFile(), [read(0, 5, 5, 0), transfer(0, "a", "b", 3), read(1, 5, 5, 0), read(1, 2, 8, 0)], []),
        # but a partial or failed transfer is not.
        (BankFromFile(), [read(0, 5, 5, 0), transfer(0, "a", "b", 3), read(1, 3, 7, 0)], ["no-snapshot"]),
        # An empty account need not be shown.
        (BankFromFile(), [read(0, 5, 5, 0), completed(0, "read", response={"a": 5, "b": 5})], []),
        # The initial balances are unknown here, so any would do.
        (BankFromFile(), [transfer(0, "a", "b", 3), read(1, 3, 7, 0), read(1, 4, 6, 0)], []),
        (BankFromFile(INITIAL), [transfer(0, "a", "b", 3), read(1, 3, 7, 0)], ["no-snapshot"]),
        (BankFromFile(INITIAL), [lost(0, "transfer", moved("a", "b", 3)), read(1, 2, 8, 0)], []),
        (BankFromFile(10), [read(0, 5, 5, 0)], []),
        (BankFromFile(11), [read(0, 5, 5, 0)], ["wrong-total"]),
    ],
)
def test_initial_total_and_balances(bank: BankFromFile, steps: Any, found: list[str]) -> None:
    result = check(bank, history(*steps))
    assert kinds(result) == found
    assert result.verdict is (Verdict.INVALID if found else Verdict.VALID)


def test_insufficient_reads_are_unknown() -> None:
    unread = check(BankFromFile(), history(transfer(0, "a", "b", 1)))
    assert (unread.verdict, unread.reason) == (Verdict.UNKNOWN, "no bank was read")
    once = check(BankFromFile(), history(read(0, 5, 5, 0)))
    assert once.verdict is Verdict.UNKNOWN
    assert "--initial" in (once.reason or "")


def test_the_read_that_shows_the_total_is_evidence() -> None:
    (anomaly,) = check(BankFromFile(), history(read(0, 5, 5, 0), read(1, 5, 5, 0), read(1, 5, 6, 0))).anomalies
    assert anomaly.operations == [0, 4]
    assert anomaly.text == (
        'process 1 read {"a":5,"b":6,"c":0} at 0.005 s: 11 in total instead of 10, which process 0 had read at 0.001 s'
    )


@pytest.mark.parametrize(
    "steps",
    [
        completed(0, "transfer", 5),
        completed(0, "transfer", moved("a", "b", 0) | {"amount": 0.5}),
        completed(0, "read", response={"a": 0.5}),
    ],
)
def test_malformed_operations_are_rejected(steps: Any) -> None:
    with pytest.raises(ModelMismatch):
        check(BankFromFile(), history(*steps))


@pytest.mark.parametrize(
    ("initial", "right"), [(None, True), (10, True), (INITIAL, True), ("x", False), ([1], True), (["x"], False)]
)
def test_initial_value_validation(initial: Any, right: bool) -> None:
    if right:
        accept_initial(initial)
    else:
        with pytest.raises(ValueError, match="the total of all accounts"):
            accept_initial(initial)


def explained(shown: Operation, transfers: list[Operation]) -> bool:
    """Tries every choice of the transfers begun by then."""
    begun = [op for op in transfers if op.invoked < shown.returned]
    for chosen in product([0, 1], repeat=len(begun)):
        balances = dict(INITIAL)
        for op, taken in zip(begun, chosen, strict=True):
            balances[op.value["from"]] -= op.value["amount"] * taken
            balances[op.value["to"]] += op.value["amount"] * taken
        if balances == shown.value:
            return min(balances.values()) >= 0
    return False


def against_every_choice(seed: int) -> bool:
    """Compares with the brute force, and returns True if the history was invalid."""
    rng = Random(seed)
    played = simulate(Accounts, rng, steps=rng.randrange(50))
    for initial in (INITIAL, None):
        assert check(BankFromFile(initial), played).verdict is not Verdict.INVALID, f"seed {seed}"
    mutated = corrupt(played, rng)
    possible = [op for op in mutated.operations if op.outcome is not EventType.FAIL]
    transfers = [op for op in possible if op.f == "transfer"]
    reads = [op for op in possible if op.f == "read" and op.outcome is EventType.OK]
    right = all(explained(op, transfers) for op in reads)
    assert (check(BankFromFile(INITIAL), mutated).verdict is not Verdict.INVALID) is right, f"seed {seed}"
    return not right


@sizes(("seeds", "invalid"), (range(150), 20), slow=(range(150, 10_000), 1000))
def test_against_every_choice(seeds: range, invalid: int) -> None:
    assert sum(map(against_every_choice, seeds)) > invalid
