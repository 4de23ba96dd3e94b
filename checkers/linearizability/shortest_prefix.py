"""Finds the shortest non-linearizable prefix of a history.

Later anomalies may be consequences of the first, so the first is the most useful. Every prefix of a linearizable
history is linearizable, which allows a binary search.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TypeVar

import msgspec

from raftstorm.checkers.checker import Budget
from raftstorm.checkers.counterexample import Outcome, Violation
from raftstorm.checkers.history import PENDING
from raftstorm.checkers.linearizability.actions import READ_ONLY, Action
from raftstorm.checkers.shrinking import least_invalid

Found = TypeVar("Found")


def prefix_until(actions: Sequence[Action], end: int) -> list[Action]:
    """Returns the prefix up to event `end`, in which operations still open are indeterminate."""
    found = [_until(action, end) for action in actions if action.invoked <= end]
    return [action for action in found if action is not None]


def _until(action: Action, end: int) -> Action | None:
    if action.returned <= end or not action.certain:
        return action
    if action.kind in READ_ONLY:
        return None
    return msgspec.structs.replace(action, certain=False, returned=PENDING)


def first_violation(
    actions: Sequence[Action],
    found: Violation[Action],
    decide: Callable[[Sequence[Action]], Outcome[Action]],
    budget: Budget,
) -> Violation[Action]:
    """Narrows the violation `found` to the shortest invalid prefix, as far as the budget allows."""

    def find_violation(end: int) -> Violation[Action] | None:
        outcome = decide(prefix_until(actions, end))
        return outcome if isinstance(outcome, Violation) else None

    return shortest_invalid_prefix(max(map(known_at, found.actions)), found, find_violation, budget)[1]


def shortest_invalid_prefix(
    wrong: int, found: Found, find_violation: Callable[[int], Found | None], budget: Budget
) -> tuple[int, Found]:
    """Binary-searches for the shortest invalid prefix, given the violation `found` in the prefix that ends at event
    `wrong`.
    """
    violations = {wrong: found}

    def is_invalid(end: int) -> bool:
        budget.spend()
        if (violation := find_violation(end)) is not None:
            violations[end] = violation
        return violation is not None

    end = least_invalid(-1, wrong, is_invalid)
    return end, violations[end]


def known_at(action: Action) -> int:
    return action.returned if action.certain else action.invoked
