"""Tests the long-fork, causal-reverse and monotonic models on files as Jepsen writes them."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import pairwise, permutations
from random import Random
from typing import Final, NamedTuple

import pytest

from raftstorm.checkers.history import HistoryError
from raftstorm.checkers.library import check_bytes
from raftstorm.checkers.verdict import Verdict


class Op(NamedTuple):
    """A sequential operation, with its values as EDN."""

    process: int
    f: str
    argument: str
    response_value: str


def edn(*operations: Op) -> bytes:
    lines = [
        f"{{:type :{type_}, :process {op.process}, :f :{op.f}, :value {value}, :time {2 * number + later}}}"
        for number, op in enumerate(operations)
        for later, (type_, value) in enumerate((("invoke", op.argument), ("ok", op.response_value)))
    ]
    return "\n".join(lines).encode()


def insert(key: int) -> Op:
    return Op(0, "txn", f"[[:w {key} 1]]", f"[[:w {key} 1]]")


def group(process: int, **seen: int | None) -> Op:
    """Keys are k0, k1, ..."""
    argument = " ".join(f"[:r {key[1:]} nil]" for key in seen)
    response_value = " ".join(f"[:r {key[1:]} {'nil' if what is None else what}]" for key, what in seen.items())
    return Op(process, "txn", f"[{argument}]", f"[{response_value}]")


def write(key: int, element: int) -> Op:
    return Op(0, "write", f"[{key} {element}]", f"[{key} {element}]")


def read(key: int, *elements: int) -> Op:
    return Op(1, "read", f"[{key} nil]", f"[{key} #{{{' '.join(map(str, elements))}}}]")


def inc(process: int, key: int, made: int) -> Op:
    return Op(process, "inc", str(key), f"{{{key} {made}}}")


def reads(process: int, *numbers: int) -> Op:
    argument = ", ".join(f"{key} nil" for key in range(len(numbers)))
    return Op(
        process, "read", f"{{{argument}}}", f"{{{', '.join(f'{key} {made}' for key, made in enumerate(numbers))}}}"
    )


@pytest.mark.parametrize(
    ("model", "operations", "verdict", "kind"),
    [
        ("long-fork", [insert(0), insert(1), group(1, k0=1, k1=None), group(2, k1=1, k0=1)], "valid", ""),
        ("long-fork", [insert(0), insert(1), group(1, k0=1, k1=None), group(2, k1=1, k0=None)], "invalid", "long-fork"),
        ("causal-reverse", [write(0, 1), write(0, 2), read(0, 2, 1)], "valid", ""),
        ("causal-reverse", [write(0, 1), write(0, 2), read(0, 2)], "invalid", "causal-reverse"),
        # Each key is a set of its own.
        ("causal-reverse", [write(0, 1), write(7, 2), read(7, 2)], "valid", ""),
        ("causal-reverse", [write(0, 1)], "unknown", ""),
        ("monotonic", [inc(0, 0, 0), reads(1, 0, -1), inc(0, 1, 0), reads(1, 0, 0)], "valid", ""),
        ("monotonic", [inc(0, 0, 3), reads(0, 2, -1)], "invalid", "fell"),
        # Two that each saw a key further than the other.
        ("monotonic", [reads(0, 1, 2), reads(1, 2, 1)], "invalid", "fell"),
        # A stale read is no decrease for a process that has seen nothing newer.
        ("monotonic", [reads(0, 1, 2), reads(1, 0, 2)], "valid", ""),
    ],
)
def test_jepsen_files(model: str, operations: list[Op], verdict: str, kind: str) -> None:
    result = check_bytes(edn(*operations), model)
    assert (result.verdict, "".join(anomaly.kind for anomaly in result.anomalies)) == (verdict, kind)


@pytest.mark.parametrize(
    ("model", "odd", "why"),
    [
        ("long-fork", Op(0, "txn", "[[:append 0 1]]", "[[:append 0 1]]"), "a transaction is a list of"),
        ("long-fork", Op(0, "cas", "[1 2]", "[1 2]"), "the long-fork model has no operation 'cas', only txn"),
        ("causal-reverse", Op(1, "read", "nil", "5"), "a read must return a list of inserted values, not 5"),
        ("monotonic", Op(0, "txn", "[[:append 0 1]]", "[[:append 0 1]]"), "a transaction is a list of"),
    ],
)
def test_unsupported_operations_are_rejected(model: str, odd: Op, why: str) -> None:
    with pytest.raises(HistoryError) as caught:
        check_bytes(edn(odd), model)
    assert caught.value.line == 1
    assert caught.value.reason.startswith(why)


# Brute-force comparisons on small sequential histories.


def forks(rng: Random) -> tuple[list[Op], bool]:
    """Two keys, inserted, then read: is there an order of the inserts in which every read sees a beginning?"""
    seen = [(rng.choice((1, None)), rng.choice((1, None))) for _ in range(rng.randrange(2, 6))]
    right = any(all(saw[first] or not saw[second] for saw in seen) for first, second in permutations((0, 1)))
    return [insert(0), insert(1), *(group(number, k0=x, k1=y) for number, (x, y) in enumerate(seen, 1))], right


def reversals(rng: Random) -> tuple[list[Op], bool]:
    """Elements are inserted in their order, so a read must see a beginning of them."""
    shown = [element for element in range(4) if rng.random() < 0.7] or [0]
    return [*(write(0, element) for element in range(4)), read(0, *shown)], shown == [*range(len(shown))]


def decreases(rng: Random) -> tuple[list[Op], bool]:
    """Is there an order of the reads that keeps each process's own, and in which both numbers grow?"""
    seen = [(rng.randrange(2), rng.randrange(3), rng.randrange(3)) for _ in range(rng.randrange(1, 5))]
    return [reads(*each) for each in seen], any(map(_grows, _orders(seen)))


def _orders(seen: list[tuple[int, int, int]]) -> Iterator[list[tuple[int, int, int]]]:
    for order in permutations(range(len(seen))):
        own = [[number for number in order if seen[number][0] == process] for process in (0, 1)]
        if own == [sorted(numbers) for numbers in own]:
            yield [seen[number] for number in order]


def _grows(seen: list[tuple[int, int, int]]) -> bool:
    return all(before[key] <= after[key] for before, after in pairwise(seen) for key in (1, 2))


BRUTE_FORCE: Final[dict[str, Callable[[Random], tuple[list[Op], bool]]]] = {
    "long-fork": forks,
    "causal-reverse": reversals,
    "monotonic": decreases,
}


@pytest.mark.heavy
@pytest.mark.parametrize("model", BRUTE_FORCE)
def test_against_brute_force(model: str) -> None:
    rights: list[bool] = []
    for seed in range(150):
        operations, right = BRUTE_FORCE[model](Random(seed))
        found = check_bytes(edn(*operations), model).verdict
        assert (found is not Verdict.INVALID) is right, f"seed {seed}"
        rights.append(right)
    assert 20 < sum(rights) < 130
