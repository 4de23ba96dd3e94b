"""Tests the total-queue checker on examples, and against a brute-force assignment of missing elements."""

from __future__ import annotations

from collections.abc import Iterator
from random import Random
from typing import Any

import pytest
from hypothesis import given, settings

from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import History, Operation
from raftstorm.checkers.invariants import TotalQueue
from raftstorm.checkers.verdict import Verdict
from tests.checkers.invariants.histories import (
    Call,
    Completion,
    call,
    check,
    completed,
    fail,
    history,
    info,
    kinds,
    lost,
    ok,
    simulate,
)
from tests.seeded_random import randoms


def put(process: int, element: Any) -> Any:
    return completed(process, "enqueue", element)


def take(process: int, element: Any) -> Any:
    return completed(process, "dequeue", response=element)


def drain(process: int, *elements: Any) -> Any:
    return completed(process, "drain", response=list(elements))


EMPTY = completed(9, "dequeue")


@pytest.mark.parametrize(
    ("steps", "verdict", "found"),
    [
        ([put(0, 1), take(1, 1), EMPTY], "valid", []),
        ([put(0, 1), put(0, 2), drain(1, 1, 2)], "valid", []),
        ([put(0, 1), EMPTY], "invalid", ["lost"]),
        ([put(0, 1), put(0, 2), drain(1, 2)], "invalid", ["lost"]),
        # It may be in the queue still.
        ([put(0, 1)], "unknown", []),
        ([EMPTY, put(0, 1)], "unknown", []),
        ([call(9, "dequeue"), put(0, 1), ok(9)], "unknown", []),
        # It comes out late: its order is not checked here.
        ([put(0, 1), EMPTY, take(1, 1)], "valid", []),
        # An indeterminate dequeue takes one away, and only one; a drain takes any number.
        ([put(0, 1), lost(1, "dequeue"), EMPTY], "valid", []),
        ([lost(1, "dequeue"), put(0, 1), EMPTY], "valid", []),
        ([put(0, 1), put(0, 2), lost(1, "dequeue"), EMPTY], "invalid", ["lost"]),
        ([put(0, 1), put(0, 2), lost(1, "drain"), EMPTY], "unknown", []),
        ([put(0, 1), EMPTY, lost(1, "dequeue")], "invalid", ["lost"]),
        ([put(0, 1), EMPTY, lost(1, "drain"), EMPTY], "invalid", ["lost"]),
        ([put(0, 1), lost(1, "dequeue"), EMPTY, put(0, 2), EMPTY], "invalid", ["lost"]),
        ([put(0, 1), lost(1, "dequeue"), EMPTY, put(0, 2), lost(2, "dequeue"), EMPTY], "valid", []),
        # An indeterminate enqueue may never happen, or late.
        ([lost(0, "enqueue", 1), EMPTY], "unknown", []),
        ([put(0, 2), take(1, 2), lost(0, "enqueue", 1), EMPTY], "valid", []),
        ([lost(0, "enqueue", 1), EMPTY, take(1, 1)], "valid", []),
        ([lost(0, "enqueue", 1), take(1, 1), take(1, 1)], "invalid", ["duplicated"]),
        # Once for each time.
        ([put(0, 1), take(1, 1), take(2, 1)], "invalid", ["duplicated"]),
        ([put(0, 1), take(1, 1), put(0, 1), take(2, 1), EMPTY], "valid", []),
        ([put(0, 1), take(1, 1), take(2, 1), put(0, 1)], "invalid", ["duplicated"]),
        ([put(0, 1), put(0, 1), take(1, 1), EMPTY], "invalid", ["lost"]),
        ([put(0, 1), drain(1, 1, 1)], "invalid", ["duplicated"]),
        # It was enqueued later, never, or by a failed operation.
        ([take(1, 7)], "invalid", ["unexpected"]),
        ([take(1, 7), put(0, 7)], "invalid", ["unexpected"]),
        ([call(0, "enqueue", 7), fail(0), take(1, 7)], "invalid", ["unexpected"]),
        ([put(0, 1), take(1, 1.0), EMPTY], "valid", []),
        ([put(0, 1), take(1, True), EMPTY], "invalid", ["lost", "unexpected"]),
        # Each key is a queue of its own.
        ([completed(0, "enqueue", 1, key="x"), completed(1, "dequeue", key="y")], "unknown", []),
        ([], "unknown", []),
        ([call(0, "enqueue", 1), info(0)], "unknown", []),
    ],
)
def test_examples(steps: Any, verdict: str, found: list[str]) -> None:
    result = check(TotalQueue(), history(*steps))
    assert (result.verdict, kinds(result)) == (verdict, found)


@pytest.mark.parametrize(
    ("steps", "verdict", "found"),
    [
        ([put(0, 1), take(1, 1), take(2, 1), drain(1, 1)], "valid", []),
        ([put(0, 1), take(1, 1), take(2, 1), put(0, 1), drain(1)], "valid", []),
        # Another consumer may hold it unacknowledged. Only a drain waits for redelivery.
        ([put(0, 1), EMPTY], "unknown", []),
        ([put(0, 1), EMPTY, drain(1, 1)], "valid", []),
        ([put(0, 1), drain(1)], "invalid", ["lost"]),
        ([take(1, 7), put(0, 7), drain(1, 7)], "invalid", ["unexpected"]),
    ],
)
def test_at_least_once(steps: Any, verdict: str, found: list[str]) -> None:
    result = check(TotalQueue(at_least_once=True), history(*steps))
    assert (result.verdict, kinds(result)) == (verdict, found)


def test_at_least_once_counts_redeliveries() -> None:
    steps = [put(0, 1), put(0, 2), take(1, 1), take(2, 1), drain(1, 1, 2)]
    result = check(TotalQueue(at_least_once=True), history(*steps))
    assert (result.details["dequeued"], result.details["again"]) == (4, 2)


def test_loss_text() -> None:
    (anomaly,) = check(TotalQueue(), history(put(0, 1), EMPTY)).anomalies
    assert anomaly.operations == [0, 2]
    assert anomaly.text == (
        "process 0's enqueue of 1 was acknowledged at 0.001 s, the element was never dequeued, and process 9 found the "
        "queue empty at 0.003 s"
    )


def test_a_loss_is_counted_for_its_own_queue() -> None:
    puts = [completed(0, "enqueue", element, key=key) for element, key in enumerate("xxxy")]
    drains = [completed(1, "drain", response=[0], key="x"), completed(1, "drain", response=[], key="y")]
    first, _, last = check(TotalQueue(), history(*puts, *drains)).anomalies
    assert first.text.endswith("the queue at 0.009 s; x lost 2 of its 3 acknowledged elements (3 of 4 in all queues)")
    assert last.text.endswith("empty at 0.011 s; y lost 1 of its 1 acknowledged element (3 of 4 in all queues)")
    assert check(TotalQueue(), history(*puts[:3], drains[0])).anomalies[0].text.endswith("3 acknowledged elements")


@pytest.mark.parametrize(("count", "text"), [(1, "once, to process 1"), (2, "twice, last to process 2")])
def test_a_lost_element_that_was_delivered(count: int, text: str) -> None:
    deliveries = [completed(process + 1, "abandon-delivery", response=1) for process in range(count)]
    (anomaly,) = check(TotalQueue(at_least_once=True), history(put(0, 1), *deliveries, drain(9))).anomalies
    assert f"It was delivered {text}" in anomaly.text
    assert anomaly.operations == [0, 2 * count, 2 * count + 2]


def unacknowledged(process: int, element: Any) -> Any:
    return [call(process, "dequeue"), Completion(process, EventType.INFO, element)]


def through(node: str, f: str, response: Any = None, error: str | None = None) -> Any:
    outcome = EventType.FAIL if error else EventType.OK
    return [call(5, f), Completion(5, outcome, response, {"node": node, "error": error})]


PUT_THROUGH_N1 = [call(0, "enqueue", 1), ok(0, node="n1")]


@pytest.mark.parametrize(
    ("steps", "verdict"),
    [
        ([through("n1", "drain", [])], "invalid"),
        ([through("n2", "drain", [])], "unknown"),
        ([through("n1", "dequeue"), through("n2", "drain", [])], "invalid"),
        ([through("n1", "dequeue", error="not-leader"), through("n2", "drain", [])], "invalid"),
        ([through("n1", "dequeue", error="down"), through("n2", "drain", [])], "unknown"),
        ([[call(0, "enqueue", 2), ok(0, node="n1")], through("n2", "drain", [2])], "invalid"),
        ([through("n3", "dequeue", error="down"), through("n1", "drain", [])], "invalid"),  # n3 never served
    ],
)
def test_an_empty_drain_needs_every_node(steps: Any, verdict: str) -> None:
    assert check(TotalQueue(at_least_once=True), history(PUT_THROUGH_N1, *steps)).verdict == verdict


@pytest.mark.parametrize(
    ("steps", "verdict", "counts", "warnings"),
    [
        ([put(0, 1), unacknowledged(1, 1), drain(2)], "valid", {"unacknowledged": 1, "dequeued": 1, "excused": 0}, 1),
        ([put(0, 1), unacknowledged(1, 1), drain(2, 1)], "valid", {"unacknowledged": 0, "dequeued": 1}, 0),
        ([put(0, 1), put(0, 2), unacknowledged(1, 1), drain(2)], "invalid", {"findings": {"lost": 1}}, 1),
        ([unacknowledged(1, 7)], "invalid", {"findings": {"unexpected": 1}}, 0),
        ([completed(1, "abandon-delivery", response=7)], "invalid", {"findings": {"unexpected": 1}}, 0),
        ([completed(1, "abandon-delivery", response=7), take(1, 7)], "invalid", {"findings": {"unexpected": 1}}, 0),
        ([put(0, 1), completed(1, "abandon-delivery"), drain(2, 1)], "valid", {"enqueued": 1, "recovered": 0}, 0),
        ([lost(0, "enqueue", 1), take(1, 1)], "valid", {"enqueued": 0, "recovered": 1}, 0),
        ([put(0, 1), lost(1, "dequeue"), drain(2)], "valid", {"excused": 1, "excused_by_drains": 0}, 1),
        ([put(0, 1), lost(1, "drain"), drain(2)], "unknown", {"excused": 1, "excused_by_drains": 1}, 0),
        ([completed(0, "enqueue", 1, key=key) for key in "xy"], "unknown", {"undecided_key": "x", "unsettled": 2}, 0),
        ([put(0, 1), take(1, 1), completed(0, "enqueue", 1, key="y")], "unknown", {"undecided_key": "y"}, 0),
    ],
)
def test_counts(steps: Any, verdict: str, counts: dict[str, Any], warnings: int) -> None:
    result = check(TotalQueue(at_least_once=True), history(*steps))
    assert (result.verdict, len(result.details.get("warnings", ()))) == (verdict, warnings)
    assert {name: result.details[name] for name in counts} == counts


def test_an_extra_dequeue_cites_its_enqueues() -> None:
    unexpected, duplicated = check(TotalQueue(), history(take(1, 7), put(0, 1), take(1, 1), take(2, 1))).anomalies
    assert (unexpected.operations, duplicated.operations) == ([0], [2, 4, 6])
    assert "never enqueued" in unexpected.text


class Bag:
    """A queue that delivers in any order. `element` generates its elements, which may repeat."""

    def __init__(self, repeats: bool) -> None:
        self.repeats, self.inside, self.last = repeats, list[int](), 0

    def propose(self, rng: Random, process: int) -> Call:
        f = rng.choice(["enqueue", "enqueue", "dequeue", "dequeue", "dequeue", "drain"])
        if f != "enqueue":
            return call(process, f)
        self.last = rng.randrange(3) if self.repeats else self.last + 1
        return call(process, f, self.last)

    def apply(self, one: Call) -> Any:
        if one.f == "enqueue":
            self.inside.append(one.value)
            return None
        if one.f == "drain":
            taken, self.inside = self.inside, []
            return taken
        return self.inside.pop() if self.inside else None


def without_one(recorded: History, rng: Random) -> History:
    """Drops one completed dequeue or enqueue, so that an element is lost or unexpected."""
    operations = [op for op in recorded.operations if op.outcome is EventType.OK]
    if not operations:
        return recorded
    gone = rng.choice(operations)
    return History([e for e in recorded.events if e.index not in (gone.invoked, gone.returned)])


def possible(operations: list[Operation]) -> bool:
    """Returns True if dequeues can be matched to enqueues, and indeterminate removals account for the rest."""
    enqueues = [op for op in operations if op.f == "enqueue" and op.outcome is not EventType.FAIL]
    dequeued = [(op, element) for op in operations for element in elements_of(op)]
    return any(nothing_lost(operations, enqueues, left) for left in matchings(dequeued, enqueues))


def elements_of(op: Operation) -> list[Any]:
    if op.outcome is not EventType.OK or op.f == "enqueue":
        return []
    return op.value if op.f == "drain" else [] if op.value is None else [op.value]


def matchings(dequeued: list[tuple[Operation, Any]], enqueues: list[Operation]) -> Iterator[list[Operation]]:
    """Yields the unmatched enqueues for every assignment of dequeues to enqueues."""
    if not dequeued:
        yield enqueues
        return
    (taker, element), *others = dequeued
    for number, enqueue in enumerate(enqueues):
        if enqueue.value == element and enqueue.invoked < taker.returned:
            yield from matchings(others, [*enqueues[:number], *enqueues[number + 1 :]])


def nothing_lost(operations: list[Operation], enqueues: list[Operation], left: list[Operation]) -> bool:
    """Returns True if indeterminate removals can have taken every element that must be gone."""
    seen_empty = [
        op
        for op in operations
        if op.outcome is EventType.OK and (op.f == "drain" or (op.f, op.value) == ("dequeue", None))
    ]
    deadlines = []
    for enqueue in left:
        ends = [op.returned for op in seen_empty if op.invoked > enqueue.returned]
        deadlines += [min(ends)] if ends else []
    unknown = [op for op in operations if op.outcome is EventType.INFO and op.f != "enqueue"]
    return can_be_assigned(deadlines, unknown)


def can_be_assigned(deadlines: list[int], takers: list[Operation]) -> bool:
    if not deadlines:
        return True
    for taker in takers:
        others = takers if taker.f == "drain" else [one for one in takers if one is not taker]
        if taker.invoked < deadlines[0] and can_be_assigned(deadlines[1:], others):
            return True
    return False


def against_brute_force(rng: Random) -> None:
    repeats = rng.random() < 0.3
    played = simulate(lambda: Bag(repeats), rng, steps=rng.randrange(30))
    assert check(TotalQueue(), played).verdict is not Verdict.INVALID
    mutated = without_one(played, rng)
    if sum(op.f == "enqueue" for op in mutated.operations) > 6:
        return
    right = possible(list(mutated.operations))
    found = check(TotalQueue(), mutated).verdict is Verdict.INVALID
    assert found is not right or (repeats and not found)


@settings(max_examples=100)
@given(randoms)
def test_against_brute_force(rng: Random) -> None:
    against_brute_force(rng)
