"""A brute-force linearizability oracle that tries every order of a few operations."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Sequence
from typing import Any

from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import Operation

Apply = Callable[[Any, Operation], tuple[bool, Hashable]]
"""Maps a state and an operation to whether the response is legal, and the next state."""


def has_order(operations: Sequence[Operation], state: Hashable, apply: Apply) -> bool:
    """Returns True if some order explains every response. Indeterminate operations are optional."""
    by_index = {op.invoked: op for op in operations if op.outcome is not EventType.FAIL}
    return _explained(by_index, frozenset(by_index), state, apply, set())


def _explained(
    by_index: dict[int, Operation], left: frozenset[int], state: Hashable, apply: Apply, tried: set[Any]
) -> bool:
    if all(by_index[index].outcome is EventType.INFO for index in left):
        return True
    if (left, state) in tried:
        return False
    tried.add((left, state))
    first_response = min(by_index[index].returned for index in left)
    for index in sorted(left):
        if index < first_response:
            right, after = apply(state, by_index[index])
            if right and _explained(by_index, left - {index}, after, apply, tried):
                return True
    return False
