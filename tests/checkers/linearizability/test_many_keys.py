"""Checking keys in batches gives the same results as checking them separately."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Any

import msgspec
import pytest

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import Event
from raftstorm.checkers.history import History, Operation, encode, pair
from raftstorm.checkers.linearizability import Linearizability, many_keys
from raftstorm.checkers.linearizability.register import check_short
from raftstorm.checkers.operations.lazy_events import LazyEvents
from raftstorm.checkers.operations.operation_columns import Operations
from raftstorm.checkers.operations.per_key import by_key, merge_key_results
from tests.checkers.linearizability.histories import Shape, Simulation
from tests.checkers.validators.register_witness import flaw
from tests.sampling import slow_after

SHAPES = [
    Shape(),
    Shape(wrong=0.05),
    Shape(max_operations=20, wrong=0.02),
    Shape(distinct=False),
    Shape(appends=True),
    Shape(min_operations=0, max_operations=1),
]


def mixed(rng: random.Random, shapes: Sequence[Shape], keys: int) -> Iterator[Event]:
    """Interleaves one key of each shape, each with its own processes."""
    parts = [list(Simulation(rng, rng.choice(shapes)).run().events) for _ in range(keys)]
    turns = [key for key, part in enumerate(parts) for _ in part]
    rng.shuffle(turns)
    left = [iter(part) for part in parts]
    for index, key in enumerate(turns):
        event = next(left[key])
        assert isinstance(event.process, int)
        process = 10 * key + event.process
        yield msgspec.structs.replace(event, index=index, time=index * 1000, key=f"k{key}", process=process)


def recording(events: Sequence[Event]) -> Recording:
    """Returns a recording in columnar form, as for a large file."""
    data = b"".join(map(encode, events))[:-1]
    lines = LazyEvents.decoded(data, len(data))
    assert lines is not None
    history = History(lines)
    history.__dict__["operations"] = Operations.paired(lines)
    return Recording(history)


def one_by_one(events: Sequence[Event], initial: Any) -> Any:
    keys = by_key(tuple(pair(events)))
    return merge_key_results("linearizable", {key: check_short(some, initial, Budget()) for key, some in keys.items()})


@pytest.mark.heavy
@pytest.mark.parametrize("seed", slow_after(30, range(120)))
def test_batched_and_separate_checks_agree(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    rng = random.Random(seed)
    monkeypatch.setattr(many_keys, "BATCH_SIZE", rng.choice([5, 50, 10_000]))
    monkeypatch.setattr(many_keys, "MAX_KEY_OPERATIONS", rng.choice([8, 10_000]))
    shapes = SHAPES[:3] if seed % 2 else rng.sample(SHAPES, 3)
    initial = "" if any(shape.appends for shape in shapes) else rng.choice([None, 1])
    events = list(mixed(rng, shapes, rng.choice([2, 10, 60])))
    found, expected = Linearizability(initial=initial).check(recording(events), Budget()), one_by_one(events, initial)
    assert msgspec.to_builtins(found) == msgspec.to_builtins(expected)
    assert [*found.details["keys"]] == [*expected.details["keys"]]
    operations = by_key(tuple(pair(events)))
    assert {*found.witnesses} == {*expected.witnesses}
    for key, witness in found.witnesses.items():
        assert flaw(operations[key], witness, initial) is None


def test_only_problem_keys_are_checked_separately(monkeypatch: pytest.MonkeyPatch) -> None:
    """Only invalid keys and those with repeated values leave the batch. Otherwise results would be right but slow."""
    rng = random.Random(5)
    events = list(mixed(rng, [Shape(), Shape(wrong=0.1), Shape(distinct=False)], 300))
    alone: list[str | None] = []

    def noted(operations: Sequence[Operation], initial: Any, budget: Budget) -> Any:
        alone.append(operations[0].key)
        return check_short(operations, initial, budget)

    monkeypatch.setattr("raftstorm.checkers.linearizability.checker.check_short", noted)
    reported: list[tuple[int, int]] = []
    result = Linearizability().check(
        recording(events), Budget(report_progress=lambda done, of: reported.append((done, of)))
    )
    rows = result.details["keys"]
    odd = [key for key, row in rows.items() if row["verdict"] == "invalid" or "search" in row["algorithm"]]
    assert sorted(odd) == sorted(map(str, alone))
    assert reported == [(len(rows), len(rows))]
    assert Counter(row["verdict"] for row in rows.values())["valid"] > 100 > 5 < len(odd)
