"""Integer values give the same results in arrays as in Python objects."""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence
from typing import Any

import msgspec
import numpy as np
import pytest

from raftstorm.checkers.checker import Budget
from raftstorm.checkers.events import Event
from raftstorm.checkers.history import encode
from raftstorm.checkers.linearizability.actions import actions
from raftstorm.checkers.linearizability.column_actions import IntegerCodes, action_columns
from raftstorm.checkers.linearizability.register import SEARCH, check_long, check_short
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.event_columns import NULL, Interner
from raftstorm.checkers.operations.lazy_events import LazyEvents
from raftstorm.checkers.operations.operation_columns import NONE, NonIntegerValue, Operations
from tests.checkers.linearizability.histories import Shape, Simulation
from tests.checkers.linearizability.test_agreement import as_actions

SHAPES = [
    Shape(max_operations=40),
    Shape(max_operations=40, wrong=0.05),
    Shape(max_operations=20, distinct=False, wrong=0.1),
]
VALUES: list[Callable[[Any], Any]] = [
    lambda value: value,
    lambda value: None if value is None else value * 10**12,
    lambda value: None if value is None else -value if value == 7 else value,
    lambda value: None if value is None else f"v{value}",
]
"""Dense integers, sparse integers, a negative integer, and non-numbers."""


def columnar(events: Sequence[Event], change: Callable[[Any], Any]) -> Operations:
    """Returns the history in columnar form, with its values replaced."""

    def changed(value: Any) -> Any:
        return value if value is msgspec.UNSET else [*map(change, value)] if isinstance(value, list) else change(value)

    new = [msgspec.structs.replace(e, value=changed(e.value), actual=changed(e.actual)) for e in events]
    data = b"".join(map(encode, new))[:-1]
    lines = LazyEvents.decoded(data, len(data))
    assert lines is not None
    return Operations.paired(lines)


@pytest.mark.heavy
@pytest.mark.parametrize("change", VALUES)
@pytest.mark.parametrize("seed", range(60))
def test_arrays_and_objects_give_the_same_verdict(seed: int, change: Callable[[Any], Any]) -> None:
    rng = random.Random(seed)
    operations = columnar(Simulation(rng, SHAPES[seed % len(SHAPES)]).run().events, change)
    initial = rng.choice([None, change(1), "x"])
    columns = action_columns(operations, canonical(initial))
    assert columns is not None
    assert as_actions(columns) == actions(operations)
    if change in VALUES[:2]:
        assert isinstance(columns.values, IntegerCodes)
    short, long = check_short(operations, initial, Budget()), check_long(operations, initial, Budget())
    if short.algorithm == SEARCH:
        assert long is None
        return
    assert long is not None
    assert (long.verdict, long.operations, long.why) == (short.verdict, short.operations, short.why)
    assert (list(long.witness or ()), long.anomalies) == (list(short.witness or ()), short.anomalies)


@pytest.mark.parametrize("seed", range(30))
def test_integer_arrays_match_the_values(seed: int) -> None:
    operations = columnar(Simulation(random.Random(seed), SHAPES[1]).run().events, VALUES[seed % 3])
    for row in range(len(operations)):
        rows = np.array([row])
        try:
            first, second = (int(column[0]) for column in operations.integer_values(rows))
        except NonIntegerValue:
            assert seed % 3 == 2  # its line holds a -7
            continue
        one, other = (None if each == NULL else each for each in (first, second))
        assert operations.values(rows) == [[one, other] if operations[row].f == "cas" else one]


@pytest.mark.parametrize("initial", [None, 5, 6, "text"])
@pytest.mark.parametrize("values", [[0, 3, 5, NULL, NONE], [10**15, 5, 2, NULL, NONE], []])
def test_integer_codes(values: list[int], initial: Any) -> None:
    column = np.array(values, np.int64)
    numbers, reference = IntegerCodes(initial, (column,)), Interner(initial)
    found = numbers.numbers(column).tolist()
    meant = [None if value == NULL else value for value in values if value != NONE]
    assert [numbers.all()[number] for number in found if number != NONE] == meant
    assert numbers.known([initial]) == reference.known([initial]) == [0]
    assert numbers.known(meant) == found[: len(meant)]
    assert numbers.known([-1, "other", 10**16, 4]) in ([], [6])
    assert len(numbers) == len(numbers.all())
