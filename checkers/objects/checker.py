"""The linearizability checker for objects with a sequential model."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.counterexample import NOT_LINEARIZABLE, Violation
from raftstorm.checkers.explaining import explained
from raftstorm.checkers.history import Operation
from raftstorm.checkers.models import MODELS, Model
from raftstorm.checkers.models.model import initial_actions, read_actions
from raftstorm.checkers.objects.algorithm_selection import decide
from raftstorm.checkers.objects.explain import explain
from raftstorm.checkers.objects.shrink import shrink
from raftstorm.checkers.operations.per_key import Certified, KeyResult, by_key, check_each_key, merge_key_results
from raftstorm.checkers.shrinking import CheckCounter
from raftstorm.checkers.verdict import Verdict


@dataclass(frozen=True)
class ObjectLinearizability:
    """Checks each key of the recording as a separate object.

    `model` is a Model or a name in checkers.models.MODELS, and `initial` is each object's initial value.
    """

    model: str | Model
    initial: Any = None
    name: str = "linearizable"

    def check(self, recording: Recording, budget: Budget) -> Certified:
        """Checks every key. Raises ModelMismatch for unsupported operations and ValueError for a bad initial value."""
        keys = by_key(recording.history.operations)
        results = check_each_key(partial(check_object, self.model), keys, self.initial, budget)
        return merge_key_results(self.name, results)


def check_object(
    model: str | Model, operations: Sequence[Operation], initial: Any = None, budget: Budget | None = None
) -> KeyResult:
    """Decides whether one object's operations are linearizable. Raises OutOfTime, ModelMismatch and ValueError."""
    budget = budget or Budget()
    cost = CheckCounter(budget)
    model = MODELS[model] if isinstance(model, str) else model
    found = read_actions(model, operations)
    all_actions = initial_actions(model, initial) + found
    decision = decide(model, all_actions, cost.budget)
    outcome = decision.outcome
    if isinstance(outcome, Violation):
        minimize = partial(shrink, model, all_actions, outcome, cost, budget)
        anomaly = explained(
            lambda: explain(model, minimize(), operations, has_initial=initial is not None),
            NOT_LINEARIZABLE,
            outcome.actions,
        )
        if type(model) is type(MODELS.get(model.name)):  # a report cannot load a user's own model
            anomaly.details |= {"model": model.name, "initial": initial}
        return KeyResult(Verdict.INVALID, decision.algorithm, decision.why, len(found), anomalies=[anomaly])
    witness = [action.invoked for action in outcome.witness if action.invoked >= 0]
    return KeyResult(Verdict.VALID, decision.algorithm, decision.why, len(found), witness=witness)
