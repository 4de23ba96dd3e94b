"""Verifies counterexamples that start from a set of possible states against a brute force."""

from __future__ import annotations

import random
from collections.abc import Sequence
from typing import Any

import msgspec
import pytest

from raftstorm.checkers.checker import Budget
from raftstorm.checkers.counterexample import Linearizable, Violation
from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import Operation
from raftstorm.checkers.linearizability import frontier_search
from raftstorm.checkers.linearizability.actions import READ, Action, Value, action, actions
from raftstorm.checkers.linearizability.explain import explain
from raftstorm.checkers.linearizability.live_values import UNOBSERVED
from raftstorm.checkers.linearizability.prefix_states import PrefixStates, states_before_failure
from raftstorm.checkers.linearizability.shrink import shrink_from_states
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.shrinking import CheckCounter, ShrinkBudget
from tests.checkers.linearizability.histories import Row, Shape, Simulation, operations
from tests.checkers.validators.register_counterexample import core_flaw, possible
from tests.sampling import sizes

SHAPES = {
    "repeating": Shape(distinct=False, wrong=0.2),
    "longer": Shape(max_operations=14, max_processes=6, distinct=False, wrong=0.1),
    "appends": Shape(appends=True, max_operations=8, wrong=0.15),
}
VALID_SHAPES = {
    "repeating": Shape(max_operations=14, max_processes=6, distinct=False),
    "appends": Shape(appends=True, max_operations=8),
}


@pytest.mark.parametrize("shape", SHAPES.values(), ids=SHAPES.keys())
@sizes(("seeds", "counterexamples"), (150, 5), slow=(20_000, 1_000))
def test_each_operation_is_needed(seeds: int, counterexamples: int, shape: Shape) -> None:
    assert check_counterexamples(shape, seeds) > counterexamples


def check_counterexamples(shape: Shape, seeds: int) -> int:
    """Verifies that each counterexample is minimal, and returns how many there were."""
    count = 0
    for seed in range(seeds):
        ops = Simulation(random.Random(seed), shape).run().operations
        found, start = actions(ops), canonical(shape.initial)
        outcome = frontier_search.search(found, start, Budget())
        if isinstance(outcome, Violation):
            anomaly = from_one_moment(ops, found, outcome, shape.initial)
            known = anomaly.details["known"]
            assert core_flaw(ops, anomaly.operations, shape.initial, known=known) is None, seed
            assert anomaly.details["minimal"]
            count += 1
    return count


def from_one_moment(ops: Sequence[Operation], found: Sequence[Action], outcome: Violation, initial: Any) -> Any:
    tries = ShrinkBudget.after(CheckCounter(Budget()), len(found), Budget())

    def wrong(some: Sequence[Action], budget: Budget) -> bool:
        return not isinstance(frontier_search.search(some, canonical(initial), budget), Linearizable)

    shrunk = shrink_from_states(found, outcome.actions, lambda some: tries.run(wrong, some), tries)
    assert shrunk is not None
    return explain(shrunk, ops, found, initial)


@pytest.mark.parametrize("shape", VALID_SHAPES.values(), ids=VALID_SHAPES.keys())
@sizes("seeds", 150, slow=20_000)
def test_possible_states_are_sound(seeds: int, shape: Shape) -> None:
    check_possible_states(shape, seeds)


def check_possible_states(shape: Shape, seeds: int) -> None:
    """Adds one impossible read to a valid history, and checks that the rest is valid from the reported states."""
    for seed in range(seeds):
        rng = random.Random(seed)
        ops = Simulation(rng, shape).run().operations
        found = actions(ops)
        if not found:
            continue
        moment = rng.choice([event for each in found for event in (each.invoked, each.returned) if event < 1_000])
        known, _ = states_before_failure(with_wrong_read(found, moment), [canonical(shape.initial)], Budget())
        assert known.event == 2 * moment - 1
        rest = [op.invoked for op in ops if op.returned >= moment and is_informative(op)]
        assert possible(ops, rest, shape.initial, known=as_reported(known, moment)), seed


def is_informative(op: Operation) -> bool:
    return op.outcome is not EventType.FAIL and action(op) is not None


def with_wrong_read(found: Sequence[Action], moment: int) -> list[Action]:
    """Doubles the event indexes to make room for the inserted read."""
    wide = [msgspec.structs.replace(a, invoked=2 * a.invoked, returned=2 * a.returned) for a in found]
    last = max(event for a in wide for event in (a.invoked, a.returned if a.certain else 0))
    wrong = Action(READ, "nobody wrote this", None, True, 2 * moment - 1, last + 1)
    return sorted([*wide, wrong], key=lambda each: each.invoked)


def as_reported(known: PrefixStates, moment: int) -> dict[str, Any]:
    def reported(held: Value, happened: frozenset[int], perhaps: frozenset[int]) -> dict[str, Any]:
        value = {} if held == UNOBSERVED else {"held": held}
        return {**value, "happened": [at // 2 for at in happened], "perhaps": [at // 2 for at in perhaps]}

    return {"event": moment, "situations": [reported(*each) for each in known.states]}


def test_completed_operations_are_omitted() -> None:
    rows: list[Row] = [(0, "w", 1, 0, 1), (1, "r", 2, 2, 3)]
    known = {"event": 2, "situations": [{"held": 1, "happened": [], "perhaps": []}]}
    assert core_flaw(operations(rows), [2], None, known=known) is None
    flaw = core_flaw(operations(rows), [0, 2], None, known=known)
    assert flaw == "an operation of the core was over before what is known"
