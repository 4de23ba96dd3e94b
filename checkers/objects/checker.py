"""The linearizability checker for objects with a sequential model."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

from raftstorm.checkers.checker import Budget, OutOfTime, Recording
from raftstorm.checkers.history import Operation
from raftstorm.checkers.models import MODELS, Model
from raftstorm.checkers.models.model import initial_actions, read_actions
from raftstorm.checkers.objects.algorithm_selection import decide
from raftstorm.checkers.objects.explain import explain
from raftstorm.checkers.objects.outcome import Violation
from raftstorm.checkers.objects.shrink import ShrinkBudget, shrink
from raftstorm.checkers.per_key import Certified, KeyResult, by_key, merge_key_results
from raftstorm.checkers.verdict import Verdict


@dataclass(frozen=True)
class ObjectLinearizability:
    """Checks each key of the recording as a separate object.

    `model` is a Model or a name in checkers.models.MODELS, and `initial` is each object's initial value. Keys are
    distributed with `budget.map`; the tasks can be pickled if `budget.seconds_left` and the model can.
    """

    model: str | Model
    initial: Any = None
    name: str = "linearizable"

    def check(self, recording: Recording, budget: Budget) -> Certified:
        """Checks every key. Raises NotOfModel for unsupported operations and ValueError for a bad initial value."""
        keys = by_key(recording.history.operations)
        items = [tuple(operations) for operations in keys.values()]
        check_one = partial(_check_key, self.model, self.initial, budget.seconds_left)
        return merge_key_results(self.name, dict(zip(keys, budget.map(check_one, items), strict=True)))


def check_object(
    model: str | Model, operations: Sequence[Operation], initial: Any = None, budget: Budget | None = None
) -> KeyResult:
    """Decides whether one object's operations are linearizable. Raises OutOfTime, NotOfModel and ValueError."""
    shrink_budget = ShrinkBudget(budget or Budget())
    model = MODELS[model] if isinstance(model, str) else model
    found = read_actions(model, operations)
    all_actions = initial_actions(model, initial) + found
    decision = decide(model, all_actions, shrink_budget.verdict_budget)
    outcome = decision.outcome
    if isinstance(outcome, Violation):
        shrink_budget.start_shrinking()
        anomaly = explain(
            model, shrink(model, all_actions, outcome, shrink_budget), operations, has_initial=initial is not None
        )
        return KeyResult(Verdict.INVALID, decision.algorithm, decision.why, len(found), anomalies=[anomaly])
    witness = [action.invoked for action in outcome.witness if action.invoked >= 0]
    return KeyResult(Verdict.VALID, decision.algorithm, decision.why, len(found), witness=witness)


def _check_key(
    model: str | Model, initial: Any, seconds_left: Callable[[], float], operations: Sequence[Operation]
) -> KeyResult | None:
    """Checks one key, or returns None on timeout."""
    try:
        return check_object(model, operations, initial, Budget(seconds_left=seconds_left))
    except OutOfTime:
        return None
