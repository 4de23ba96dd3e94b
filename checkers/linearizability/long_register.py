"""Checks one long register using columns.

Operation objects are created only for a counterexample: those on the values involved, failed writes, and the first
operation to complete.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, overload

import numpy as np

from raftstorm.checkers.checker import Budget
from raftstorm.checkers.counterexample import NOT_LINEARIZABLE, Violation
from raftstorm.checkers.explaining import explained
from raftstorm.checkers.history import Operation
from raftstorm.checkers.linearizability import column_zones, zones
from raftstorm.checkers.linearizability.actions import Action, Value, actions, required_values
from raftstorm.checkers.linearizability.column_actions import ActionColumns, action_columns
from raftstorm.checkers.linearizability.column_zones import Order, Suspects
from raftstorm.checkers.linearizability.explain import explain
from raftstorm.checkers.linearizability.shortest_prefix import prefix_until, shortest_invalid_prefix
from raftstorm.checkers.linearizability.shrink import ViolationTest, shrink
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.operation import READS
from raftstorm.checkers.operations.operation_columns import FAIL, Column, Operations
from raftstorm.checkers.verdict import Anomaly


class LazyLinearization(Sequence[int]):
    """The invocation indexes of a linearization, sorted on demand."""

    def __init__(self, order: Order) -> None:
        self._order: Order | None = order
        self._indexes: array[int] | None = None

    @property
    def indexes(self) -> array[int]:
        if self._order is not None:
            self._indexes = array("q", self._order.actions.invoked[self._order.rows()].tobytes())
            self._order = None
        assert self._indexes is not None
        return self._indexes

    def __len__(self) -> int:
        return len(self.indexes)

    def __iter__(self) -> Iterator[int]:
        return iter(self.indexes)

    @overload
    def __getitem__(self, at: int) -> int: ...

    @overload
    def __getitem__(self, at: slice) -> Sequence[int]: ...

    def __getitem__(self, at: int | slice) -> int | Sequence[int]:
        return self.indexes[at]


@dataclass(frozen=True)
class Decided:
    """The number of operations checked, with either a witness or an anomaly."""

    operations: int
    witness: LazyLinearization | None = None
    anomaly: Anomaly | None = None


def decide_long(operations: Operations, initial: Any, is_violation: ViolationTest, budget: Budget) -> Decided | None:
    """Checks the register, or returns None if its operations have no columnar form. Raises Ambiguous."""
    found = action_columns(operations, canonical(initial))
    if found is None:
        return None
    outcome = column_zones.decide(found)
    if isinstance(outcome, Order):
        return Decided(len(found), witness=LazyLinearization(outcome))
    describe = partial(_CounterexampleBuilder(operations, found, initial).anomaly, outcome, is_violation, budget)
    suspects = (operations[row] for row in found.row[outcome.rows].tolist())
    return Decided(len(found), anomaly=explained(describe, NOT_LINEARIZABLE, suspects))


@dataclass(frozen=True)
class _CounterexampleBuilder:
    operations: Operations
    found: ActionColumns
    initial: Any

    def anomaly(self, suspects: Suspects, is_violation: ViolationTest, budget: Budget) -> Anomaly:
        core = self._first(suspects, budget).actions
        related = self._related(
            [*(action.value for action in core), *(value for a in core for value in required_values(a))]
        )
        all_actions = actions(related)
        return explain(shrink(all_actions, core, is_violation), related, all_actions, self.initial)

    def _first(self, suspects: Suspects, budget: Budget) -> Violation[Action]:
        """Returns the violation in the shortest invalid prefix."""
        candidates = self.found.take(suspects.rows)
        known_at = np.where(candidates.certain, candidates.returned, candidates.invoked)
        end, suspected = shortest_invalid_prefix(int(known_at.max()), candidates, self._suspected_at, budget)
        prefix = prefix_until(actions(self._materialize(suspected.row)), end)
        outcome = zones.decide(prefix, canonical(self.initial))
        assert isinstance(outcome, Violation)
        return outcome

    def _suspected_at(self, end: int) -> ActionColumns | None:
        prefix = self.found.prefix(end)
        outcome = column_zones.decide(prefix)
        return prefix.take(outcome.rows) if isinstance(outcome, Suspects) else None

    def _related(self, values: Sequence[Value]) -> list[Operation]:
        """Returns every operation that the description of a counterexample on these values may use."""
        found = self.found
        numbers = found.values.known(values)
        about = found.row[np.isin(found.value, numbers) | np.isin(found.expected, numbers)]
        failed = np.flatnonzero((self.operations.outcome == FAIL) & ~self.operations.with_f(*READS))
        return self._materialize(np.unique(np.concatenate((about, failed, found.row[[np.argmin(found.returned)]]))))

    def _materialize(self, rows: Column) -> list[Operation]:
        return [self.operations[row] for row in rows.tolist()]
