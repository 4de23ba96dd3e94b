"""Finds the shortest non-linearizable prefix of a history.

Later anomalies may be consequences of the first, so the first is the most useful. Every prefix of a linearizable
history is linearizable, which allows a binary search.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TypeVar

import msgspec

from raftstorm.checkers.checker import Budget, OutOfTime
from raftstorm.checkers.history import PENDING
from raftstorm.checkers.linearizability.actions import IMPOSSIBLE, READ, Action
from raftstorm.checkers.linearizability.outcome import Contradiction, Outcome

Found = TypeVar("Found")


def beginning(actions: Sequence[Action], end: int) -> list[Action]:
    """Returns the prefix up to event `end`, in which operations still open are indeterminate."""
    found = (_until(action, end) for action in actions)
    return [action for action in found if action is not None]


def _until(action: Action, end: int) -> Action | None:
    if action.invoked > end:
        return None
    if action.returned <= end or not action.certain:
        return action
    if action.kind in (READ, IMPOSSIBLE):
        return None
    return msgspec.structs.replace(action, certain=False, returned=PENDING)


def first(
    actions: Sequence[Action], found: Contradiction, decide: Callable[[Sequence[Action]], Outcome], budget: Budget
) -> Contradiction:
    """Narrows the contradiction `found` to the shortest invalid prefix, as far as the budget allows."""

    def contradiction(end: int) -> Contradiction | None:
        outcome = decide(beginning(actions, end))
        return outcome if isinstance(outcome, Contradiction) else None

    return shortest(max(map(known_at, found.actions)), found, contradiction, budget)[1]


def shortest(
    wrong: int, found: Found, contradiction: Callable[[int], Found | None], budget: Budget
) -> tuple[int, Found]:
    """Binary-searches for the lowest event index with a contradiction, starting from `found` at index `wrong`."""
    valid = -1
    while wrong - valid > 1:
        middle = (valid + wrong) // 2
        try:
            budget.spend()
            earlier = contradiction(middle)
        except OutOfTime:
            break
        if earlier is None:
            valid = middle
        else:
            wrong, found = middle, earlier
    return wrong, found


def known_at(action: Action) -> int:
    return action.returned if action.certain else action.invoked
