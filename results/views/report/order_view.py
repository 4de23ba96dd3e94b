"""Prepares the longest valid order of a history that is not linearizable (checkers/longest_order.py)."""

from __future__ import annotations

import time
from collections.abc import Hashable, Sequence
from dataclasses import dataclass
from typing import Any, Final, cast

from raftstorm.checkers import longest_order
from raftstorm.checkers.checker import Budget, ModelMismatch, OutOfTime
from raftstorm.checkers.history import READS, Operation
from raftstorm.checkers.linearizability.explain import REGISTER
from raftstorm.checkers.linearizability.versioned_values import without_versions
from raftstorm.checkers.longest_order import LongestOrder, States
from raftstorm.checkers.models import MODELS
from raftstorm.checkers.models.model import UNKNOWN
from raftstorm.results.model.run_data import RunData
from raftstorm.results.storage.stored_verdict import StoredAnomaly
from raftstorm.results.storage.untrusted_values import plain, show

MAX_STEPS: Final = 200
MAX_OPERATIONS: Final = 20_000
TIME_LIMIT_S: Final = 2.0
"""The order only illustrates a verdict, so a report does without it rather than take long."""
_STRONG_READS: Final = (None, "linearizable", "lease")


@dataclass(frozen=True)
class OrderView:
    key: str
    length: int
    steps: Sequence[tuple[Operation, str]]
    """The last operations of the order, each with the state after it."""
    state: str
    blocked: Sequence[Operation]


def order_view(data: RunData, positions: Sequence[int]) -> OrderView | None:
    """Returns the view for the first of these anomalies that a linearizability checker has found, if there is one."""
    anomalies = (data.result.anomalies[position] for position in positions)
    anomaly = next((each for each in anomalies if each.details.get("model") in (REGISTER, *MODELS)), None)
    if anomaly is None:
        return None
    try:
        order = _find_order(anomaly, _checked_operations(anomaly, data))
    except (OutOfTime, ModelMismatch, ValueError):
        return None
    # A checker may have seen the history through a filter. Only an order that ends at its anomaly is certain to fit.
    if order is None or not any(each.invoked in anomaly.operations for each in order.blocked):
        return None
    steps = [(step.operation, _state_text(step.states)) for step in order.steps[-MAX_STEPS:]]
    key = "" if anomaly.key is None else plain(anomaly.key, 80)
    return OrderView(key, len(order.steps), steps, _state_text(order.final), order.blocked)


def _checked_operations(anomaly: StoredAnomaly, data: RunData) -> Sequence[Operation]:
    """Leaves out the reads that need not be linearizable."""
    own = data.model.operations_at(anomaly.operations)
    if not own:
        return []
    modes = {each.invoke.read for each in own if each.f in READS}
    if not anomaly.checker.endswith("linearizable-writes"):
        modes.update(_STRONG_READS)
    return [each for each in data.model.on_key(own[0].key) if each.f not in READS or each.invoke.read in modes]


def _find_order(anomaly: StoredAnomaly, operations: Sequence[Operation]) -> LongestOrder | None:
    if len(operations) > MAX_OPERATIONS:
        return None
    deadline = time.process_time() + TIME_LIMIT_S
    budget = Budget(lambda: deadline - time.process_time())
    model, initial = anomaly.details["model"], anomaly.details.get("initial")
    if model == REGISTER:
        return longest_order.of_register(without_versions(operations) or operations, initial, budget)
    return longest_order.of_object(MODELS[model], operations, initial, budget)


def _state_text(states: States) -> str:
    texts = [show(_as_json(state), 80) for state in states[:3]]
    return " or ".join(texts) + (" or another" if states[3:] else "")


def _as_json(state: Hashable) -> Any:
    """Undoes `canonical`, also within the collections and records of which a model's state consists."""
    match state:
        case ("boolean", "true" | "false" as word):
            return word == "true"
        case ("object", *members):
            return {name: _as_json(value) for name, value in cast("list[tuple[str, Hashable]]", members)}
        case tuple() if hasattr(state, "_asdict"):
            return {name: _as_json(value) for name, value in state._asdict().items()}
        case ("array", *items) | (*items,):
            return [*map(_as_json, items)]
        case frozenset():
            return sorted(map(_as_json, state), key=lambda item: (len(str(item)), str(item)))
    return "?" if state is UNKNOWN else state
