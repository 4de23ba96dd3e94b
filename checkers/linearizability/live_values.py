"""Tracks which register values can still be observed during the search.

States that no later operation requires, even after appends, are indistinguishable and merge into UNOBSERVED.
Otherwise every order of appends would be a different state.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections import Counter
from collections.abc import Sequence
from typing import Final

from raftstorm.checkers.linearizability.actions import Action, Value, all_compared_values, has_appends

UNOBSERVED: Final = ("nobody-cares",)
"""The state that stands for all values that are never observed. It equals no canonical value."""


class LiveValues:
    """The values with which the state is compared by actions that have not returned."""

    def __init__(self, actions: Sequence[Action]) -> None:
        self._count = Counter(all_compared_values(actions))
        appends = has_appends(actions)
        self._strings: list[str] | None = sorted(v for v in self._count if isinstance(v, str)) if appends else None

    def normalize(self, state: Value) -> Value:
        """Returns the state if it can still be observed, and UNOBSERVED otherwise."""
        if state in self._count or (self._strings is not None and self._is_prefix(state)):
            return state
        return UNOBSERVED

    def returned(self, action: Action) -> None:
        for value in all_compared_values((action,)):
            self._count[value] -= 1
            if not self._count[value]:
                self._count.pop(value)
                if self._strings is not None and isinstance(value, str):
                    del self._strings[bisect_left(self._strings, value)]

    def restore(self, action: Action) -> None:
        """Marks an action's required value as live again, undoing `returned`."""
        for value in all_compared_values((action,)):
            if self._strings is not None and isinstance(value, str) and value not in self._count:
                insort(self._strings, value)
            self._count[value] += 1

    def _is_prefix(self, state: Value) -> bool:
        """Returns True if the state is a prefix of a required string."""
        strings = self._strings
        if strings is None or not isinstance(state, str):
            return False
        at = bisect_left(strings, state)
        return at < len(strings) and strings[at].startswith(state)


def append(state: Value, more: Value) -> Value:
    """Appends to a string state. Raises TypeError for any other state."""
    if state == UNOBSERVED:
        return state
    if not isinstance(state, str) or not isinstance(more, str):
        raise TypeError(f"cannot append to {state!r}")
    return state + more
