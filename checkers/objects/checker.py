"""The linearizability checker for objects with a sequential model."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from raftstorm.checkers.checker import Budget, OutOfTime, Recording
from raftstorm.checkers.history import Operation
from raftstorm.checkers.models import MODELS, Model
from raftstorm.checkers.models.model import beginning_with, read_actions
from raftstorm.checkers.objects.decide import decide
from raftstorm.checkers.objects.explain import explain
from raftstorm.checkers.objects.outcome import Contradiction
from raftstorm.checkers.objects.shrink import Effort, shrink
from raftstorm.checkers.per_key import Certified, by_key, together
from raftstorm.checkers.verdict import Anomaly, Verdict


@dataclass(frozen=True)
class ObjectResult:
    """The verdict for one object.

    A drain may occur in `witness` several times: once per dequeue, with the last occurrence standing for all remaining
    ones.
    """

    verdict: Verdict
    algorithm: str
    why: str
    operations: int
    witness: Sequence[int] | None = None
    anomalies: Sequence[Anomaly] = field(default_factory=tuple)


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
        return together(self.name, dict(zip(keys, budget.map(check_one, items), strict=True)))


def check_object(
    model: str | Model, operations: Sequence[Operation], initial: Any = None, budget: Budget | None = None
) -> ObjectResult:
    """Decides whether one object's operations are linearizable: exactly, for any operations.

    Raises OutOfTime when the budget is used up, NotOfModel and ValueError like ObjectLinearizability."""
    effort = Effort(budget or Budget())
    model = MODELS[model] if isinstance(model, str) else model
    found = read_actions(model, operations)
    everything = beginning_with(model, initial) + found
    decision = decide(model, everything, effort.verdicts)
    outcome = decision.outcome
    if isinstance(outcome, Contradiction):
        effort.explaining()
        anomaly = explain(model, shrink(model, everything, outcome, effort), operations, begun=initial is not None)
        return ObjectResult(Verdict.INVALID, decision.algorithm, decision.why, len(found), anomalies=[anomaly])
    witness = [action.invoked for action in outcome.witness if action.invoked >= 0]
    return ObjectResult(Verdict.VALID, decision.algorithm, decision.why, len(found), witness=witness)


def _check_key(
    model: str | Model, initial: Any, seconds_left: Callable[[], float], operations: Sequence[Operation]
) -> ObjectResult | None:
    """Checks one key, or returns None on timeout."""
    try:
        return check_object(model, operations, initial, Budget(seconds_left=seconds_left))
    except OutOfTime:
        return None
