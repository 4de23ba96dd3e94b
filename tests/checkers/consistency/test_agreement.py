"""Compares the graded levels with a brute force on generated histories."""

from __future__ import annotations

import random
from collections.abc import Sequence
from typing import Any

import msgspec
import pytest
from hypothesis import given, settings

from raftstorm.checkers.checker import Budget
from raftstorm.checkers.consistency.causal_violations import (
    collect_constraints,
    cycle_across_keys,
    cycle_within_key,
    find_cycle,
)
from raftstorm.checkers.consistency.grade import grade
from raftstorm.checkers.consistency.levels import SESSION_GUARANTEES, WEAKER, Level
from raftstorm.checkers.consistency.reads_from import ReadsFrom, resolve_reads
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import History, Operation
from raftstorm.checkers.sequential.steps import INITIAL, steps
from tests.checkers.consistency.brute_force import BruteForce
from tests.checkers.consistency.histories import random_history
from tests.sampling import given_examples, sizes
from tests.seeded_random import check_seeds, randoms

pytestmark = pytest.mark.heavy

SHAPES = {
    "no compare-and-sets": {"cas": 0.0},
    "compare-and-sets": {"cas": 0.2},
    "one key": {"keys": "x"},
    "repeating": {"distinct": False},
}
shapes = pytest.mark.parametrize("shape", SHAPES.values(), ids=SHAPES)


def with_nodes(history: History, rng: random.Random) -> tuple[History, Sequence[int]]:
    """Adds serving nodes and random restarts to a history."""
    nodes = [None] if rng.random() < 0.4 else ["n1", "n2"]
    events = [
        msgspec.structs.replace(event, node=rng.choice(nodes)) if event.type is EventType.OK else event
        for event in history.events
    ]
    restarts = sorted(rng.sample(range(len(events)), 1)) if rng.random() < 0.2 else []
    return History(events), restarts


def compare(rng: random.Random, shape: dict[str, Any]) -> None:
    history, restarts = with_nodes(random_history(rng, **shape), rng)
    expected = BruteForce(history, restarts).holds()
    graded = grade(history, "stale", None, restarts, Budget())
    doubtful = graded.sources is not None and graded.sources.reads_from.ambiguous
    for level, holds in expected.items():
        finding = graded.findings[level]
        if finding.holds is None:
            assert doubtful or "compare-and-sets" in finding.how, (level, finding.how)
        else:
            assert finding.holds == holds, (level, finding)


@shapes
@sizes("seeds", 60, slow=25_000)
def test_agrees_with_the_definitions(seeds: int, shape: dict[str, Any]) -> None:
    check_seeds(seeds, lambda rng: compare(rng, shape))


@shapes
@given_examples(20, slow=60, rng=randoms)
def test_levels_nest(shape: dict[str, Any], rng: random.Random) -> None:
    """Each level implies the weaker ones, even when they are decided independently."""
    history, restarts = with_nodes(random_history(rng, **shape), rng)
    findings = grade(history, "stale", None, restarts, Budget()).findings
    for level in Level:
        if findings[level].holds:
            assert all(findings[weaker].holds for weaker in WEAKER[level])
    record = resolve_reads(steps(history.operations), INITIAL, restarts)
    if findings[Level.SEQUENTIAL].holds:
        wanted = collect_constraints(record, (*SESSION_GUARANTEES, Level.CAUSAL), Budget())
        assert wanted is not None
        assert not any(cycle_within_key(record, own, Budget()) for own in wanted.values())
        assert cycle_across_keys(record, wanted[Level.CAUSAL], Budget()) is None


@shapes
@settings(max_examples=60)
@given(rng=randoms)
def test_counterexamples_are_true_and_minimal(shape: dict[str, Any], rng: random.Random) -> None:
    history, restarts = with_nodes(random_history(rng, **shape), rng)
    graded = grade(history, "stale", None, restarts, Budget())
    for level in (*SESSION_GUARANTEES, Level.CAUSAL, Level.SEQUENTIAL):
        for anomaly in graded.findings[level].anomalies:
            if (
                anomaly.kind.startswith("not-")
                and graded.sources is not None
                and not graded.sources.reads_from.ambiguous
            ):
                assert not BruteForce(only(history, anomaly.operations), restarts).holds()[level]
                broken = Level(anomaly.kind.removeprefix("not-").replace("-", " "))
                if broken in (*SESSION_GUARANTEES, Level.CAUSAL):
                    _is_minimal(graded.sources.reads_from, broken, anomaly.operations)


def _is_minimal(record: ReadsFrom, level: Level, invocations: Sequence[int]) -> None:
    numbers = [number for number, step in enumerate(record.steps) if step.operation.invoked in invocations]
    assert find_cycle(record.part(numbers), level, Budget()) is not None
    for needed in numbers:
        assert find_cycle(record.part([number for number in numbers if number != needed]), level, Budget()) is None


def only(history: History, invocations: Sequence[int]) -> History:
    """Keeps only the given operations, without renumbering events."""
    kept = {index for op in history.operations if op.invoked in invocations for index in _events(op)}
    return History([event for event in history.events if event.index in kept])


def _events(operation: Operation) -> list[int]:
    return [operation.invoked, *([operation.completion.index] if operation.completion is not None else [])]


@shapes
@given_examples(20, slow=40, rng=randoms)
def test_irrelevant_changes_preserve_the_grade(shape: dict[str, Any], rng: random.Random) -> None:
    history, restarts = with_nodes(random_history(rng, **shape), rng)
    expected = _holds(history, restarts)
    assert _holds(History([_renamed(event) for event in history.events]), restarts) == expected
    failed = {index for op in history.operations if op.outcome is EventType.FAIL for index in _events(op)}
    assert _holds(History([event for event in history.events if event.index not in failed]), restarts) == expected


@shapes
@given_examples(20, slow=40, rng=randoms)
def test_removing_reads_never_lowers_the_grade(shape: dict[str, Any], rng: random.Random) -> None:
    history, restarts = with_nodes(random_history(rng, **shape), rng)
    reads = [op for op in history.operations if op.f == "read"]
    if not reads:
        return
    dropped = set(_events(rng.choice(reads)))
    before = _holds(history, restarts)
    after = _holds(History([event for event in history.events if event.index not in dropped]), restarts)
    assert not [level for level in before if before[level] and after[level] is False]


def _holds(history: History, restarts: Sequence[int]) -> dict[Level, bool | None]:
    findings = grade(history, "stale", None, restarts, Budget()).findings
    return {level: finding.holds for level, finding in findings.items()}


def _renamed(event: Event) -> Event:
    def new(value: Any) -> Any:
        return None if value is None else ["v", value]

    value = [new(each) for each in event.value] if event.f == "cas" else new(event.value)
    actual = event.actual if event.actual is msgspec.UNSET else new(event.actual)
    assert isinstance(event.process, int)
    fields = {"value": value, "actual": actual, "key": f"key {event.key}", "process": event.process + 7}
    return msgspec.structs.replace(event, time=event.time * 3 + 17, **fields)
