"""The linearizability checker for registers, which checks each key separately and merges the results."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.history import Operation
from raftstorm.checkers.linearizability.register import LONG, check_long, check_short
from raftstorm.checkers.linearizability.versioned_values import find_version_anomaly, without_versions
from raftstorm.checkers.operations.operation import Table
from raftstorm.checkers.operations.per_key import (
    Certified,
    KeyOutcome,
    KeyResult,
    by_key,
    check_each_key,
    merge_key_results,
)
from raftstorm.checkers.verdict import Verdict

VERSIONS: Final = "the order of versions"
KeyResults = dict[str | None, KeyResult | None]
"""The result for each key, or None if it timed out."""


@dataclass(frozen=True)
class Linearizability:
    """Checks that all operations in the recording are linearizable. The caller must remove weaker reads.

    `initial` is each key's initial value.
    """

    name: str = "linearizable"
    initial: Any = None
    has_refusals: bool = False
    """True if a compare-and-set may return just false, for which the vectorised algorithms have no representation."""

    def check(self, recording: Recording, budget: Budget) -> Certified:
        """Checks every key. Raises NotARegister for unsupported operations."""
        operations = recording.history.operations
        plain = without_versions(operations)
        if plain is None and isinstance(operations, Table) and not self.has_refusals:
            return merge_key_results(self.name, self._check_table(operations, budget))
        return merge_key_results(
            self.name, self._check_each_key(operations if plain is None else plain, plain is not None, budget)
        )

    def _check_each_key(self, operations: Sequence[Operation], versions: bool, budget: Budget) -> KeyResults:
        keys = by_key(operations)
        results: KeyResults = dict.fromkeys(keys)
        if not self.has_refusals:
            results |= _check_long_keys(keys, self.initial, budget)
        rest = {key: operations for key, operations in keys.items() if results[key] is None}
        results |= check_each_key(check_short, rest, self.initial, budget)
        if versions:
            results = {key: _with_versions(key_result, keys[key], self.initial) for key, key_result in results.items()}
        return results

    def _check_table(self, operations: Table, budget: Budget) -> Mapping[str | None, KeyOutcome | None]:
        """Checks most keys in vectorised batches, and the rest one by one."""
        import numpy as np  # already loaded for a Table

        from raftstorm.checkers.linearizability.many_keys import check_in_batches
        from raftstorm.checkers.operations.operation_columns import Operations

        assert isinstance(operations, Operations)
        names = operations.key_names()
        if len(names) == 1:
            return self._check_each_key(operations, False, budget)
        valid = check_in_batches(operations, self.initial, budget)
        single = np.ones(len(operations.keys), np.bool_)
        single[list(valid)] = False
        rest = self._check_each_key(operations.take(np.flatnonzero(single[operations.key])), False, budget)
        return {name: valid[number] if number in valid else rest[name] for number, name in names.items()}


def _check_long_keys(keys: Mapping[str | None, Sequence[Operation]], initial: Any, budget: Budget) -> KeyResults:
    """Checks long registers in this process, which is faster than sending them to workers."""
    long = {key: operations for key, operations in keys.items() if len(operations) >= LONG}
    return {key: check_long(operations, initial, budget) for key, operations in long.items()}


def _with_versions(key_result: KeyResult | None, operations: Sequence[Operation], initial: Any) -> KeyResult | None:
    """Replaces the result with a version anomaly if there is one, because it is shorter and values alone may not reveal
    it.
    """
    anomaly = find_version_anomaly(operations, initial)
    if anomaly is None:
        return key_result
    return KeyResult(Verdict.INVALID, VERSIONS, "responses include versions", len(operations), anomalies=[anomaly])
