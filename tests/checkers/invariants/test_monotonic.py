"""Tests the monotonic checker on examples, and against every order of the reads in simulated histories."""

from __future__ import annotations

from itertools import permutations
from random import Random
from typing import Any

import msgspec
import pytest
from hypothesis import given, settings

from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import History, Operation
from raftstorm.checkers.invariants import Monotonic
from raftstorm.checkers.verdict import Verdict
from tests.checkers.invariants.histories import Call, call, check, completed, history, kinds, ok, simulate
from tests.seeded_random import randoms


def read(process: int, number: Any, key: str | None = None) -> Any:
    return completed(process, "read", response=number, key=key)


def both(process: int, x: Any, y: Any) -> Any:
    return completed(process, "txn", [["r", "x", None], ["r", "y", None]], [["r", "x", x], ["r", "y", y]])


def two(process: int, one: str, other: str, *numbers: Any) -> Any:
    steps = [["r", one, numbers[0]], ["r", other, numbers[1]]]
    return completed(process, "txn", steps, steps)


@pytest.mark.parametrize(
    ("steps", "real_time", "process"),
    [
        ([read(0, None), read(1, 1), read(0, 1), read(1, 5)], [], []),
        ([read(0, 2), read(1, 1)], ["fell"], []),
        ([read(0, 2), read(0, 1)], ["fell"], ["fell"]),
        ([read(0, 2), read(0, None)], ["fell"], ["fell"]),
        ([read(0, 2, "x"), read(0, 1, "y")], [], []),
        # Reads that overlap have no order.
        ([call(0, "read"), call(1, "read"), ok(0, 2), ok(1, 1)], [], []),
        ([call(0, "read"), read(1, 2), ok(0, 1), read(1, 2)], [], []),
        ([call(0, "read"), read(1, 2), ok(0, 3), read(1, 2)], ["fell"], []),
        # Several keys at once.
        ([both(0, 1, 1), both(1, 2, 1), both(2, 2, 3)], [], []),
        ([call(3, "txn", []), both(0, 2, 1), ok(3, [["r", "x", 1], ["r", "y", 2]])], ["fell"], ["fell"]),
        (
            [two(0, "x", "y", 0, 1), two(1, "y", "z", 0, 1), two(2, "z", "x", 0, 1)],
            ["fell"],
            ["cycle"],
        ),
    ],
)
def test_examples(steps: Any, real_time: list[str], process: list[str]) -> None:
    recorded = history(*steps)
    assert kinds(check(Monotonic(), recorded)) == real_time
    assert kinds(check(Monotonic(order="process"), recorded)) == process


@pytest.mark.parametrize("steps", [[], [read(0, "a")], [completed(0, "write", 1)]])
def test_uninformative_histories_are_unknown(steps: Any) -> None:
    assert check(Monotonic(), history(*steps)).verdict is Verdict.UNKNOWN


def test_anomaly_text() -> None:
    (anomaly,) = check(Monotonic(), history(read(0, 2, "x"), read(1, 1, "x"))).anomalies
    assert anomaly.operations == [0, 2]
    assert anomaly.text == (
        'in every order of these reads, some number decreases: process 1 saw 1 of "x", and process 0 2; '
        "process 0's read returned at 0.001 s, before process 1's began at 0.002 s"
    )


class Counters:
    """Three counters that are read in pairs."""

    def __init__(self) -> None:
        self.numbers = {"x": 0, "y": 0, "z": 0}

    def propose(self, rng: Random, process: int) -> Call:
        if rng.random() < 0.5:
            return call(process, "grow", rng.choice(sorted(self.numbers)))
        return call(process, "txn", [["r", key, None] for key in rng.sample(sorted(self.numbers), rng.choice([1, 2]))])

    def apply(self, one: Call) -> Any:
        if one.f == "grow":
            self.numbers[one.value] += 1
            return None
        return [["r", key, self.numbers[key]] for _, key, _ in one.value]


def corrupt(recorded: History, rng: Random) -> History:
    """Changes one number in one read by one."""
    responses = [e.index for e in recorded.events if e.f == "txn" and e.type is EventType.OK]
    if not responses:
        return recorded
    index, events = rng.choice(responses), list(recorded.events)
    (_, key, number), *others = events[index].value
    new = [["r", key, number + rng.choice([-1, 1, 2])], *others]
    events[index] = msgspec.structs.replace(events[index], value=new)
    return History(events)


def explained(reads: list[Operation], order: str) -> bool:
    return any(grows(one) and keeps(one, order) for one in permutations(reads))


def grows(reads: tuple[Operation, ...]) -> bool:
    stands: dict[str, int] = {}
    for read in reads:
        for _, key, number in read.value:
            if number < stands.get(key, number):
                return False
            stands[key] = number
    return True


def keeps(reads: tuple[Operation, ...], order: str) -> bool:
    pairs = [(one, other) for position, one in enumerate(reads) for other in reads[position + 1 :]]
    if order == "process":
        return not any(one.process == other.process and other.invoked < one.invoked for one, other in pairs)
    return not any(other.returned < one.invoked for one, other in pairs)


def against_every_order(rng: Random) -> None:
    order = rng.choice(["process", "real-time"])
    played = simulate(Counters, rng, steps=rng.randrange(34), processes=4)
    reads = [op for op in played.operations if op.f == "txn" and op.outcome is EventType.OK]
    checker = Monotonic(order=order)
    assert check(checker, played).verdict is not Verdict.INVALID
    if len(reads) <= 6:
        mutated = corrupt(played, rng)
        reads = [op for op in mutated.operations if op.f == "txn" and op.outcome is EventType.OK]
        assert (check(checker, mutated).verdict is not Verdict.INVALID) is explained(reads, order)


@pytest.mark.heavy
@settings(max_examples=100)
@given(randoms)
def test_against_every_order(rng: Random) -> None:
    against_every_order(rng)
