"""Checks one register, choosing between the zones algorithm and the general search."""

from __future__ import annotations

from array import array
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, Final

from raftstorm.checkers.canonical import canonical
from raftstorm.checkers.checker import Budget
from raftstorm.checkers.history import Operation
from raftstorm.checkers.linearizability import frontier, zones
from raftstorm.checkers.linearizability.actions import Action, Value, actions
from raftstorm.checkers.linearizability.clusters import Ambiguous
from raftstorm.checkers.linearizability.explain import explain
from raftstorm.checkers.linearizability.outcome import Linearizable, Outcome
from raftstorm.checkers.linearizability.shortest_prefix import first
from raftstorm.checkers.linearizability.shrink import IsContradiction, shrink
from raftstorm.checkers.linearizability.shrink_budget import Looks, Tries
from raftstorm.checkers.linearizability.shrink_suffix import smallest
from raftstorm.checkers.verdict import Anomaly, Verdict

ZONES: Final = "zones (Gibbons and Korach)"
ONE_WRITER: Final = "every value that was seen has one writer"
SEARCH: Final = "just-in-time search (Wing and Gong, Lowe)"


LONG: Final = 500
"""The number of operations from which the vectorised algorithm is faster."""


@dataclass(frozen=True)
class RegisterResult:
    """The verdict for one register, with a certificate: a witness if valid, an anomaly if invalid."""

    verdict: Verdict
    algorithm: str
    why: str
    """The reason for choosing this algorithm."""
    operations: int
    """The number of operations that constrained the result."""
    witness: Sequence[int] | None = None
    """The invocation indexes of a linearization, if the register is valid."""
    anomalies: Sequence[Anomaly] = field(default_factory=tuple)
    """One counterexample, if the register is invalid."""


def check_register(
    operations: Sequence[Operation], initial: Any = None, budget: Budget | None = None
) -> RegisterResult:
    """Decides whether one key's operations are linearizable: exactly, for any operations.

    `operations` are in order of invocation, like `History.operations`. Raises OutOfTime when the budget is used up and
    NotARegister for operations that a register does not have."""
    budget = budget or Budget()
    long = check_long(operations, initial, budget) if len(operations) >= LONG else None
    return long or check_short(operations, initial, budget)


def check_long(operations: Sequence[Operation], initial: Any, budget: Budget) -> RegisterResult | None:
    """Checks with the vectorised algorithm, or returns None if it does not apply."""
    from raftstorm.checkers.columns import Operations  # imports numpy, which short histories avoid
    from raftstorm.checkers.linearizability.long_register import decide_long

    tries = Tries.after(Looks(budget), len(operations), budget)
    try:
        found = decide_long(Operations.of(operations), initial, _contradicts(canonical(initial), tries), budget)
    except Ambiguous:
        return None
    if found is None:
        return None
    if found.anomaly is None:
        return RegisterResult(Verdict.VALID, ZONES, ONE_WRITER, found.operations, witness=found.witness)
    return RegisterResult(Verdict.INVALID, ZONES, ONE_WRITER, found.operations, anomalies=[found.anomaly])


def check_short(operations: Sequence[Operation], initial: Any, budget: Budget) -> RegisterResult:
    """Checks any register without vectorisation. Tests use this as the reference for `check_long`."""
    found, start, cost = actions(operations), canonical(initial), Looks(budget)
    outcome, algorithm, why = decide(found, start, cost.budget)
    if isinstance(outcome, Linearizable):
        witness = array("q", [each.invoked for each in outcome.witness])
        return RegisterResult(Verdict.VALID, algorithm, why, len(found), witness=witness)
    tries = Tries.after(cost, len(found), budget)
    is_contradiction = _contradicts(start, tries)
    if algorithm == ZONES:
        outcome = first(found, outcome, lambda subset: zones.decide(subset, start), budget)
        shrunk = shrink(found, outcome.actions, is_contradiction)
    else:
        shrunk = smallest(found, outcome.actions, is_contradiction, tries)
    anomaly = explain(replace(shrunk, minimal=shrunk.minimal and tries.sure), operations, found, initial)
    return RegisterResult(Verdict.INVALID, algorithm, why, len(found), anomalies=[anomaly])


def decide(found: Sequence[Action], initial: Value, budget: Budget) -> tuple[Outcome, str, str]:
    """Returns the outcome, the algorithm's name, and the reason for choosing it."""
    try:
        return zones.decide(found, initial), ZONES, ONE_WRITER
    except Ambiguous as ambiguous:
        return frontier.search(found, initial, budget), SEARCH, str(ambiguous)


def _contradicts(initial: Value, tries: Tries) -> IsContradiction:
    def contradicts(subset: Sequence[Action], budget: Budget) -> bool:
        return not isinstance(decide(subset, initial, budget)[0], Linearizable)

    return partial(tries.run, contradicts)
