"""A drain is a loop of dequeues, so it interleaves with other operations."""

from __future__ import annotations

import random
from collections.abc import Iterator, Sequence
from typing import Any

import pytest

from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import History, Operation
from raftstorm.checkers.objects import check_object
from raftstorm.checkers.verdict import Verdict
from tests.checkers.objects.histories import Shape, history
from tests.checkers.objects.test_agreement import compare_operations

queues = pytest.mark.parametrize("model", ["fifo-queue", "unordered-queue"])


def simulate(seed: int, model: str, size: int, *, repeats: bool = False, faults: float = 0) -> Sequence[Operation]:
    """Runs four concurrent clients. `faults` is the probability that a dequeue misbehaves."""
    rng = random.Random(seed)
    queue: list[int] = []
    events: list[Event] = []

    def dequeue() -> int | None:
        if queue and rng.random() < faults:
            return rng.choice([queue.pop, queue.pop, queue.clear, lambda: None, lambda: queue[0]])()
        return queue.pop(0 if model == "fifo-queue" else rng.randrange(len(queue))) if queue else None

    def client(process: int) -> Iterator[bool]:
        f = rng.choices(["enqueue", "dequeue", "drain"], [6, 1, 0] if process < size / 2 else [2, 1, 3])[0]
        argument = (rng.randrange(2) if repeats else process) if f == "enqueue" else None
        events.append(Event(index=len(events), time=0, process=process, type=EventType.INVOKE, f=f, value=argument))
        yield True
        timed_out = rng.random() < 0.1
        result: Any = dequeue() if f == "dequeue" else [] if f == "drain" else argument
        if argument is not None:
            queue.append(argument)
        while f == "drain" and not (timed_out and rng.random() < 0.3) and (element := dequeue()) is not None:
            result.append(element)
            yield True
        yield True
        outcome, result = (EventType.INFO, argument) if timed_out else (EventType.OK, result)
        events.append(Event(index=len(events), time=0, process=process, type=outcome, f=f, value=result))

    clients = [client(process) for process in range(size)]
    while clients:
        if not next(chosen := rng.choice(clients[:4]), False):
            clients.remove(chosen)
    return History(events).operations


@pytest.mark.heavy
@queues
@pytest.mark.parametrize("repeats", [False, True])
@pytest.mark.parametrize("seeds", [30, pytest.param(1_500, marks=pytest.mark.slow)])
def test_algorithms_agree_with_brute_force(model: str, repeats: bool, seeds: int) -> None:
    histories = (simulate(seed, model, 8, repeats=repeats, faults=0.25) for seed in range(seeds))
    valid = sum(compare_operations(operations, Shape(model, wrong=0.25)) for operations in histories)
    assert 0.1 * seeds < valid < 0.9 * seeds


@queues
@pytest.mark.parametrize(
    ("second", "verdict"), [([2], Verdict.VALID), ([], Verdict.INVALID), ([2, 3], Verdict.INVALID)]
)
def test_concurrent_drains_share_the_elements(model: str, second: list[int], verdict: Verdict) -> None:
    enqueues = [(0, "enqueue", element, element, 2 * element, 2 * element + 1) for element in (1, 2, 3)]
    drains = [(1, "drain", None, [1, 3], 10, 12), (2, "drain", None, second, 11, 13)]
    assert check_object(model, history([*enqueues, *drains]).operations).verdict is verdict


@queues
def test_long_histories_with_timeouts_need_no_search(model: str) -> None:
    result = check_object(model, simulate(1, model, 3_000))
    assert result.verdict is Verdict.VALID
    assert "log-linear" in result.algorithm


def test_unordered_queue_with_repeats_drains_and_timeouts_is_decided() -> None:
    assert check_object("unordered-queue", simulate(1, "unordered-queue", 200, repeats=True)).verdict is Verdict.VALID
