"""Checks one register, choosing between the zones algorithm and the general search."""

from __future__ import annotations

from array import array
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any, Final

from raftstorm.checkers.checker import Budget
from raftstorm.checkers.counterexample import NOT_LINEARIZABLE, Linearizable, Outcome, Violation
from raftstorm.checkers.explaining import explained
from raftstorm.checkers.history import Operation
from raftstorm.checkers.linearizability import frontier_search, zones
from raftstorm.checkers.linearizability.actions import Action, Value, actions, has_refusals
from raftstorm.checkers.linearizability.explain import explain
from raftstorm.checkers.linearizability.refusals import refusal_of_held_value, without_refusals
from raftstorm.checkers.linearizability.shortest_prefix import first_violation
from raftstorm.checkers.linearizability.shrink import Counterexample, ViolationTest, shrink, shrink_prefix
from raftstorm.checkers.linearizability.write_clusters import Ambiguous
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.per_key import KeyResult
from raftstorm.checkers.shrinking import CheckCounter, ShrinkBudget
from raftstorm.checkers.verdict import Verdict

ZONES: Final = "zones (Gibbons and Korach)"
ONE_WRITER: Final = "every observed value has one writer"
SEARCH: Final = "just-in-time search (Wing and Gong, Lowe)"
HELD_VALUE: Final = "the period in which a value was held"

LONG: Final = 500
"""The number of operations from which the vectorised algorithm is faster."""


def check_register(operations: Sequence[Operation], initial: Any = None, budget: Budget | None = None) -> KeyResult:
    """Decides whether one key's operations, given in invocation order, are linearizable.

    Raises OutOfTime if the budget runs out, and NotARegister for an unsupported operation.
    """
    budget = budget or Budget()
    is_vectorised = len(operations) >= LONG and not any(operation.is_refusal for operation in operations)
    long = check_long(operations, initial, budget) if is_vectorised else None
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
    involved = found if has_refusals(outcome.actions) else without_refusals(found)
    anomaly = explained(
        lambda: explain(_minimize(involved, outcome, algorithm, start, shrink_budget), operations, involved, initial),
        NOT_LINEARIZABLE,
        outcome.actions,
    )
    return KeyResult(Verdict.INVALID, algorithm, why, len(found), anomalies=[anomaly])


def _minimize(
    found: Sequence[Action], violation: Violation[Action], algorithm: str, initial: Value, shrink_budget: ShrinkBudget
) -> Counterexample:
    is_violation = _violation_test(initial, shrink_budget)
    if algorithm == ZONES:
        violation = first_violation(found, violation, partial(zones.decide, initial=initial), shrink_budget.budget)
    if algorithm == SEARCH:
        counterexample = shrink_prefix(found, violation.actions, is_violation, shrink_budget)
    else:
        counterexample = shrink(found, violation.actions, is_violation)
    return replace(counterexample, minimal=counterexample.minimal and shrink_budget.complete)


def decide(found: Sequence[Action], initial: Value, budget: Budget) -> tuple[Outcome[Action], str, str]:
    """Returns the outcome, the algorithm's name, and the reason for choosing it."""
    if has_refusals(found):
        return _decide_with_refusals(found, initial, budget)
    try:
        return zones.decide(found, initial), ZONES, ONE_WRITER
    except Ambiguous as ambiguous:
        return frontier_search.search(found, initial, budget), SEARCH, str(ambiguous)


def _decide_with_refusals(found: Sequence[Action], initial: Value, budget: Budget) -> tuple[Outcome[Action], str, str]:
    """Looks for the violations that are easy to find before it searches the whole history."""
    others = without_refusals(found)
    if violation := refusal_of_held_value(found, initial):
        with suppress(Ambiguous):  # the refusal may only be a consequence of a lost write, which says more
            if isinstance(plainer := zones.decide(others, initial), Violation):
                return plainer, ZONES, ONE_WRITER
        return violation, HELD_VALUE, "a refused compare-and-set expects a value with one writer"
    outcome, algorithm, why = decide(others, initial, budget)
    if isinstance(outcome, Violation):
        return outcome, algorithm, why
    return frontier_search.search(found, initial, budget), SEARCH, "a compare-and-set does not say what it saw"


def _violation_test(initial: Value, shrink_budget: ShrinkBudget) -> ViolationTest:
    def violates(subset: Sequence[Action], budget: Budget) -> bool:
        return not isinstance(decide(subset, initial, budget)[0], Linearizable)

    return partial(shrink_budget.run, violates)
