"""Checks many short keys in one vectorised pass.

Keys are independent, so their histories can be concatenated in time, each preceded by a write of the initial value. The
result is a history of one register with (key, value) values, which is linearizable exactly if every key is. A key with
a violation or an ambiguous value is removed for separate checking, and the pass is repeated.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final

import msgspec
import numpy as np

from raftstorm.checkers.checker import Budget
from raftstorm.checkers.history import PENDING
from raftstorm.checkers.linearizability import column_zones
from raftstorm.checkers.linearizability.actions import WRITE
from raftstorm.checkers.linearizability.column_actions import INITIAL, ActionColumns, IntegerCodes, action_columns
from raftstorm.checkers.linearizability.register import ONE_WRITER, ZONES, check_register
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.operation_columns import NONE, Column, Mask, Operations
from raftstorm.checkers.verdict import Verdict

MAX_KEY_OPERATIONS: Final = 10_000
"""Keys with more operations than this gain nothing from batching."""
BATCH_SIZE: Final = 200_000
"""The number of operations per batch, chosen to fit the CPU caches."""


class _Keys:
    """The key of each operation, identified by its id in `Operations.key`."""

    def __init__(self, operations: Operations, initial: Any) -> None:
        self._operations = operations
        self.initial = initial
        self._sizes = np.bincount(operations.key, minlength=len(operations.keys))
        self._ends = np.cumsum(self._sizes)
        self._rows = np.argsort(operations.key, kind="stable")

    def of(self, number: int) -> Operations:
        return self._operations.take(self._rows[self._ends[number] - self._sizes[number] : self._ends[number]])

    def batches(self) -> Iterator[tuple[Column, Operations]]:
        """Yields batches of key numbers, each with its operations grouped by key."""
        numbers = np.flatnonzero((self._sizes > 0) & (self._sizes <= MAX_KEY_OPERATIONS))
        ends = np.cumsum(self._sizes[numbers])
        for batch in np.split(numbers, np.flatnonzero(np.diff(ends // BATCH_SIZE)) + 1):
            if len(batch):
                inside = np.zeros(len(self._sizes), np.bool_)
                inside[batch] = True
                begin, end = self._ends[batch[0]] - self._sizes[batch[0]], self._ends[batch[-1]]
                rows = self._rows[begin:end]
                yield batch, self._operations.take(rows[inside[self._operations.key[rows]]])


class ValidKey(msgspec.Struct, frozen=True, gc=False):
    """A compact result for a linearizable key; there may be millions."""

    operations: int
    """The number of operations that constrained the result."""
    number: int
    """The number of the key."""
    all_keys: _Keys

    verdict = Verdict.VALID
    algorithm = ZONES
    why = ONE_WRITER
    anomalies = ()

    @property
    def witness(self) -> Sequence[int] | None:
        """The linearization, recomputed on demand."""
        return check_register(self.all_keys.of(self.number), self.all_keys.initial).witness


def check_in_batches(operations: Operations, initial: Any, budget: Budget) -> dict[int, ValidKey]:
    """Returns the keys that the batched algorithm proves linearizable, by key number."""
    keys, valid, done = _Keys(operations, initial), {}, 0
    total = len(operations.key_names())
    for numbers, batch in keys.batches():
        if budget.seconds_left() <= 0:
            break
        found = action_columns(batch, canonical(initial))
        if found is not None:
            key = np.searchsorted(numbers, batch.key[found.row])
            counts = np.bincount(key, minlength=len(numbers))
            good = np.flatnonzero(_linearizable(_concatenate(found, key, len(numbers)), key, len(numbers)))
            for number, count in zip(numbers[good].tolist(), counts[good].tolist(), strict=True):
                valid[number] = ValidKey(count, number, keys)
        done += len(numbers)
        budget.report_progress(done, total)
    return valid


def _linearizable(actions: ActionColumns, key: Column, keys: int) -> Mask:
    """Marks the keys that have neither a violation nor an ambiguous value."""
    valid = np.ones(keys, np.bool_)
    key = np.append(key, np.arange(keys))
    while len(suspect := column_zones.problem_rows(actions)):
        valid[key[suspect]] = False
        others = np.flatnonzero(valid[key])
        actions, key = actions.take(others), key[others]
    return valid


def _concatenate(found: ActionColumns, key: Column, keys: int) -> ActionColumns:
    """Concatenates the keys into one register, adding a write of each key's initial value."""
    begins, invoked, returned = _times(found, key, keys)
    first = np.arange(keys)
    value = np.append(key, first) * len(found.values) + np.append(found.value, np.full(keys, INITIAL))
    expected = np.full(len(value), NONE)
    replaces = np.flatnonzero(found.expected != NONE)
    expected[replaces] = key[replaces] * len(found.values) + found.expected[replaces]
    values = IntegerCodes(None, (value, expected))
    return ActionColumns(
        kind=np.append(found.kind, np.full(keys, int(WRITE))),
        value=values.numbers(value),
        expected=values.numbers(expected),
        certain=np.append(found.certain, np.ones(keys, np.bool_)),
        invoked=np.append(invoked, begins),
        returned=np.append(returned, begins + 1),
        row=np.arange(len(value)),
        values=values,
    )


def _times(found: ActionColumns, key: Column, keys: int) -> tuple[Column, Column, Column]:
    """Renumbers the events key by key, reserving two indexes for each initial write.

    Returns the new indexes of key starts, invocations and returns.
    """
    ended = np.flatnonzero(found.returned != PENDING)
    of = np.append(key, key[ended])
    moment = np.append(found.invoked, found.returned[ended])
    order = np.argsort(of * (moment.max(initial=0) + 1) + moment)
    position = np.empty(len(of), np.int64)
    position[order] = np.arange(len(of))
    position += 2 * of + 2
    events = np.bincount(of, minlength=keys)
    returned = np.full(len(found), PENDING)
    returned[ended] = position[len(found) :]
    return np.cumsum(events) - events + 2 * np.arange(keys), position[: len(found)], returned
