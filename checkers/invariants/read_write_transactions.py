"""Transactions whose steps each read or write one key: ["r", key, what was read], ["w", key, value]."""

from __future__ import annotations

from collections.abc import Hashable, Iterable
from typing import Any

from raftstorm.checkers.checker import ModelMismatch
from raftstorm.checkers.history import Operation
from raftstorm.checkers.operations.canonical_json import canonical


def qualified_key(op: Operation, key: Any) -> Hashable:
    """Returns a step's key, qualified by the operation's own key."""
    return op.key, canonical(key)


def transactions_of(operations: Iterable[Operation]) -> list[Operation]:
    """Returns the transactions. Raises ModelMismatch if one has a step other than a read or write."""
    transactions = [op for op in operations if op.f == "txn"]
    for op in transactions:
        if not isinstance(op.value, list) or not all(map(_is_step, op.value)):
            raise ModelMismatch(op.invoked, 'a transaction is a list of ["r", key, value] and ["w", key, value]')
    return transactions


def _is_step(step: Any) -> bool:
    return isinstance(step, list) and len(step) == 3 and step[0] in ("r", "w")
