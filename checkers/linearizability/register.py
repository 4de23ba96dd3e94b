"""Checks one register, choosing between the zones algorithm and the general search."""

from __future__ import annotations

from array import array
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Final

from raftstorm.checkers.checker import Budget
from raftstorm.checkers.counterexample import Linearizable, Outcome
from raftstorm.checkers.history import Operation
from raftstorm.checkers.linearizability import frontier_search, zones
from raftstorm.checkers.linearizability.actions import Action, Value, actions
from raftstorm.checkers.linearizability.explain import explain
from raftstorm.checkers.linearizability.shortest_prefix import first_violation
from raftstorm.checkers.linearizability.shrink import ViolationTest, shrink, shrink_prefix
from raftstorm.checkers.linearizability.write_clusters import Ambiguous
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.per_key import KeyResult
from raftstorm.checkers.shrinking import CheckCounter, ShrinkBudget
from raftstorm.checkers.verdict import Verdict

ZONES: Final = "zones (Gibbons and Korach)"
ONE_WRITER: Final = "every observed value has one writer"
SEARCH: Final = "just-in-time search (Wing and Gong, Lowe)"


LONG: Final = 500
"""The number of operations from which the vectorised algorithm is faster."""


def check_register(operations: Sequence[Operation], initial: Any = None, budget: Budget | None = None) -> KeyResult:
    """Decides whether one key's operations, given in invocation order, are linearizable.

    Raises OutOfTime if the budget runs out, and NotARegister for an unsupported operation.
    """
    budget = budget or Budget()
    long = check_long(operations, initial, budget) if len(operations) >= LONG else None
    return long or check_short(operations, initial, budget)


def check_long(operations: Sequence[Operation], initial: Any, budget: Budget) -> KeyResult | None:
    """Checks with the vectorised algorithm, or returns None if it does not apply."""
    from raftstorm.checkers.linearizability.long_register import decide_long
    from raftstorm.checkers.operations.operation_columns import Operations  # imports numpy, which short histories avoid

    shrink_budget = ShrinkBudget.after(CheckCounter(budget), len(operations), budget)
    try:
        found = decide_long(
            Operations.of(operations), initial, _violation_test(canonical(initial), shrink_budget), budget
        )
    except Ambiguous:
        return None
    if found is None:
        return None
    if found.anomaly is None:
        return KeyResult(Verdict.VALID, ZONES, ONE_WRITER, found.operations, witness=found.witness)
    return KeyResult(Verdict.INVALID, ZONES, ONE_WRITER, found.operations, anomalies=[found.anomaly])


def check_short(operations: Sequence[Operation], initial: Any, budget: Budget) -> KeyResult:
    """Checks any register without vectorisation. Tests use this as the reference for `check_long`."""
    found, start, cost = actions(operations), canonical(initial), CheckCounter(budget)
    outcome, algorithm, why = decide(found, start, cost.budget)
    if isinstance(outcome, Linearizable):
        witness = array("q", [each.invoked for each in outcome.witness])
        return KeyResult(Verdict.VALID, algorithm, why, len(found), witness=witness)
    shrink_budget = ShrinkBudget.after(cost, len(found), budget)
    is_violation = _violation_test(start, shrink_budget)
    if algorithm == ZONES:
        outcome = first_violation(found, outcome, lambda subset: zones.decide(subset, start), budget)
        counterexample = shrink(found, outcome.actions, is_violation)
    else:
        counterexample = shrink_prefix(found, outcome.actions, is_violation, shrink_budget)
    anomaly = explain(
        replace(counterexample, minimal=counterexample.minimal and shrink_budget.complete), operations, found, initial
    )
    return KeyResult(Verdict.INVALID, algorithm, why, len(found), anomalies=[anomaly])


def decide(found: Sequence[Action], initial: Value, budget: Budget) -> tuple[Outcome[Action], str, str]:
    """Returns the outcome, the algorithm's name, and the reason for choosing it."""
    try:
        return zones.decide(found, initial), ZONES, ONE_WRITER
    except Ambiguous as ambiguous:
        return frontier_search.search(found, initial, budget), SEARCH, str(ambiguous)


def _violation_test(initial: Value, shrink_budget: ShrinkBudget) -> ViolationTest:
    def violates(subset: Sequence[Action], budget: Budget) -> bool:
        return not isinstance(decide(subset, initial, budget)[0], Linearizable)

    return partial(shrink_budget.run, violates)
