"""Stores transactions as columns, with one row per transaction and one per step.

A step is `["append", key, element]`, `["w", key, value]` or `["r", key, result]`. Keys and values are numbered so that
the checks can use arrays. Conditions (transaction_conditions.py) are dropped. The outcomes mean:

- ok: committed, and its reads are known.
- fail: aborted, so its writes must never be visible.
- info: indeterminate. Its reads are unknown; if any of its writes was read, it committed.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import chain, compress
from typing import Any, Final, TypeAlias

import numpy as np
import numpy.typing as npt

from raftstorm.checkers.checker import ModelMismatch
from raftstorm.checkers.history import Operation
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.operation_columns import FAIL, INFO, OK, Operations
from raftstorm.checkers.operations.transaction_conditions import without_conditions

Integers: TypeAlias = npt.NDArray[np.int64]
Bools: TypeAlias = npt.NDArray[np.bool_]

__all__ = ["FAIL", "INFO", "NOWHERE", "OK", "Bools", "Integers", "Table", "Writers", "number_values", "tabulate"]

NOWHERE: Final = -1
"""The sentinel for a missing index."""


@dataclass(frozen=True)
class Table:
    """Transactions sorted by invocation, and their steps in program order."""

    # One entry per transaction
    operations: Operations
    outcome: Integers
    """OK, INFO or FAIL."""
    process: Integers
    invoked: Integers
    returned: Integers
    first: Integers
    """The index of each transaction's first step, followed by the total number of steps."""

    # One entry per step, except for `keys`
    txn: Integers
    """The transaction of each step."""
    writes: Bools
    """Marks the steps that write or append."""
    key: Integers
    keys: Sequence[Any]
    """The original key for each key number."""
    steps: Sequence[Sequence[Any]]
    """The original [function, key, value] triples."""
    conditional: int = 0
    """The number of successful transactions whose conditions were dropped."""

    @property
    def size(self) -> int:
        return len(self.operations)

    def steps_of(self, txn: int) -> Sequence[Sequence[Any]]:
        return self.steps[self.first[txn] : self.first[txn + 1]]

    def value_of(self, step: int) -> Any:
        """Returns what a step wrote or read."""
        return self.steps[step][2]

    def outcome_of(self, steps: Integers) -> Integers:
        """Returns the outcome of each step's transaction."""
        return self.outcome[self.txn[steps]]

    def select(self, steps: Bools) -> Table:
        """Returns the same transactions with only the marked steps."""
        marked_before = np.concatenate([[0], np.cumsum(steps)])  # by step, which makes it the step's new index
        return replace(
            self,
            first=marked_before[self.first],
            txn=self.txn[steps],
            writes=self.writes[steps],
            key=self.key[steps],
            steps=list(compress(self.steps, steps.tolist())),
        )

    @cached_property
    def ok_reads(self) -> Integers:
        """The read steps of successful transactions."""
        return np.flatnonzero(~self.writes & (self.outcome[self.txn] == OK))

    @cached_property
    def write_steps(self) -> Integers:
        return np.flatnonzero(self.writes)

    @cached_property
    def by_key(self) -> Integers:
        """All steps, sorted by transaction and key; otherwise in their original order."""
        return np.argsort(self.txn_key, kind="stable")

    def ok_steps_by_key(self) -> Integers:
        """Returns the steps of successful transactions, in the order of `by_key`."""
        is_ok: Bools = self.outcome_of(self.by_key) == OK
        return self.by_key[is_ok]

    @cached_property
    def txn_key(self) -> Integers:
        """An identifier of each step's (transaction, key) pair."""
        return self.txn * max(len(self.keys), 1) + self.key

    @cached_property
    def final(self) -> Bools:
        """A mask of each transaction's last write to each key."""
        ordered = self.by_key[self.writes[self.by_key]]
        last = np.ones(len(ordered), bool)
        last[:-1] = self.txn_key[ordered[1:]] != self.txn_key[ordered[:-1]]
        final = np.zeros(len(self.txn), bool)
        final[ordered[last]] = True
        return final


def tabulate(operations: Sequence[Operation], write: str) -> Table:
    """Builds the table. `write` is the name of the write steps, "append" or "w". Raises ModelMismatch."""
    columns = Operations.of(operations)
    rows = np.arange(len(columns))
    if not columns.with_f("txn").all():
        unsupported = columns[int(np.argmin(columns.with_f("txn")))]
        raise ModelMismatch(unsupported.invoked, f"{unsupported.f!r} is not a transaction")
    values = columns.values(rows)
    steps = _steps(values, write)
    conditional = 0
    if steps is None:  # conditions are rare, so they are looked for only if some step has another form
        original = values
        values = [_strip_conditions(value) for value in original]
        conditional = sum(values[row] is not original[row] for row in np.flatnonzero(columns.outcome == OK).tolist())
        steps = _steps(values, write)
    if steps is None:
        raise _malformed_step_error(columns, write)
    keys, key = _numbered([step[1] for step in steps])
    first = np.zeros(len(values) + 1, np.int64)
    np.cumsum(np.fromiter(map(len, values), np.int64, len(values)), out=first[1:])
    return Table(
        operations=columns,
        outcome=columns.outcome,
        process=np.fromiter(columns.processes(rows), np.int64, len(values)),
        invoked=columns.invoked,
        returned=columns.returned,
        first=first,
        txn=np.repeat(rows, np.diff(first)),
        writes=np.fromiter(map(write.__eq__, [step[0] for step in steps]), bool, len(steps)),
        key=key,
        keys=keys,
        steps=steps,
        conditional=conditional,
    )


def _strip_conditions(value: Any) -> Any:
    return without_conditions(value) if isinstance(value, list | tuple) else value


def _steps(values: Sequence[Any], write: str) -> list[Any] | None:
    """Flattens the transactions into steps, or returns None if any is malformed."""
    if not set(map(type, values)) <= {list, tuple}:
        return None
    steps: list[Any] = list(chain.from_iterable(values))
    if not set(map(type, steps)) <= {list, tuple} or not set(map(len, steps)) <= {3}:
        return None
    kinds = [step[0] for step in steps]
    return steps if set(map(type, kinds)) <= {str} and set(kinds) <= {"r", write} else None


def _malformed_step_error(operations: Sequence[Operation], write: str) -> ModelMismatch:
    for operation in operations:
        if not isinstance(operation.value, list | tuple):
            return ModelMismatch(operation.invoked, "the value of a transaction must be a list of steps")
        for step in without_conditions(operation.value):
            if not (isinstance(step, list | tuple) and len(step) == 3 and step[0] in ("r", write)):
                form = f'["{write}", key, value] or ["r", key, null]'
                return ModelMismatch(operation.invoked, f"a transaction step must be {form}, not {step!r}")
    raise AssertionError("no step is malformed")


def _numbered(values: Sequence[Any]) -> tuple[list[Any], Integers]:
    """Returns the distinct values in order of appearance, and each input value's index among them."""
    kinds = set(map(type, values))
    names: Sequence[Hashable] = values if kinds <= {int} or kinds <= {str} else [*map(canonical, values)]
    # Going backwards, each name's first value is stored last and so is kept. That is much faster than a loop.
    first_values = dict(zip(reversed(names), reversed(values), strict=True))
    numbers = {name: number for number, name in enumerate(dict.fromkeys(names))}
    distinct = [first_values[name] for name in numbers]
    return distinct, np.fromiter(map(numbers.__getitem__, names), np.int64, len(names))


def number_values(*batches: Sequence[Any]) -> list[Integers]:
    """Maps values to integers, preserving equality. Values that are all integers are used unchanged."""
    if all(set(map(type, batch)) <= {int} for batch in batches):
        try:
            return [np.fromiter(batch, np.int64, len(batch)) for batch in batches]
        except OverflowError:
            pass
    numbers: dict[Hashable, int] = {}
    return [
        np.fromiter((numbers.setdefault(canonical(value), len(numbers)) for value in batch), np.int64, len(batch))
        for batch in batches
    ]


class Reads:
    """The reads of successful transactions."""

    def __init__(self, table: Table) -> None:
        self.table = table
        self.reads = table.ok_reads
        """The step index of each read."""

    @cached_property
    def key(self) -> Integers:
        return self.table.key[self.reads]

    @cached_property
    def txn(self) -> Integers:
        return self.table.txn[self.reads]

    @cached_property
    def is_first_access(self) -> Bools:
        """Marks the reads that are their transaction's first access to the key."""
        steps, txn_key = self.table.by_key, self.table.txn_key
        is_first = np.ones(len(steps), bool)
        is_first[steps[1:]] = txn_key[steps[1:]] != txn_key[steps[:-1]]
        return is_first[self.reads]

    @cached_property
    def is_followed_by_write(self) -> Bools:
        """Marks the reads whose transaction later writes the same key."""
        table = self.table
        last_writes = table.by_key[table.final[table.by_key]]
        if not len(last_writes):
            return np.zeros(len(self.reads), bool)
        positions, has_write = _look_up(table.txn_key[last_writes], table.txn_key[self.reads])
        return has_write & (last_writes[positions] > self.reads)


def _look_up(sorted_values: Integers, wanted: Integers) -> tuple[Integers, Bools]:
    """Returns the position of each wanted value, and whether it is present. If not, the position is arbitrary."""
    positions = np.minimum(np.searchsorted(sorted_values, wanted), len(sorted_values) - 1)
    return positions, sorted_values[positions] == wanted


class Writers:
    """An index from (key, value number) to the write step. `repeated` is True if two writes have the same entry."""

    def __init__(self, table: Table, value_numbers: Integers) -> None:
        """Builds the index. `value_numbers` has the value number of each step in table.write_steps."""
        self._steps = table.write_steps
        self._values = np.unique(value_numbers)
        codes = self._code(table.key[self._steps], np.searchsorted(self._values, value_numbers))
        order = np.argsort(codes, kind="stable")
        self._codes, self._steps = codes[order], self._steps[order]
        self.repeated = bool((self._codes[1:] == self._codes[:-1]).any())

    def _code(self, key: Integers, value_rank: Integers) -> Integers:
        """Combines a key and a value into one sortable number. `value_rank` is the value's position in `_values`."""
        return key * max(len(self._values), 1) + value_rank

    def find(self, key: Integers, value_numbers: Integers) -> Integers:
        """Returns the write step for each (key, value), or NOWHERE if it was never written."""
        if not len(self._codes) or not len(key):
            return np.full(len(key), NOWHERE)
        value_rank, has_value = _look_up(self._values, value_numbers)
        positions, has_code = _look_up(self._codes, self._code(key, value_rank))
        return np.where(has_value & has_code, self._steps[positions], NOWHERE)
