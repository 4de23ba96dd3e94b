"""Limits the cost of shrinking to a small multiple of the cost of the verdict.

A shrinking attempt can be much harder than the original history, because weakened actions allow more orders. Cost is
counted in budget checks and actions, not seconds, so that every machine produces the same counterexample.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final

from raftstorm.checkers.checker import Budget, OutOfTime
from raftstorm.checkers.linearizability.actions import Action

TIMES: Final = 2
"""Shrinking may use this multiple of the budget checks that the verdict used."""
LOOKS: Final = 64
"""The number of budget checks that shrinking gets in addition."""
FREE: Final = 4
"""The number of budget checks per attempt that are not charged."""
SHARE: Final = 8
"""One attempt may use the remaining checks divided by this number."""
ACTIONS: Final = 4
"""Shrinking may examine this many actions for each action in the history."""
FEWEST: Final = 5_000
"""Shorter histories get the allowance of a history of this length."""


class Looks:
    """Counts how often a search checks its budget, and stops it after `most` times."""

    def __init__(self, budget: Budget, most: float = float("inf")) -> None:
        self.count = 0
        self._most = most
        self._seconds_left = budget.seconds_left
        self.budget = Budget(seconds_left=self._check)

    def _check(self) -> float:
        self.count += 1
        return self._seconds_left() if self.count <= self._most else 0.0


@dataclass
class Tries:
    """The remaining shrinking budget. An abandoned attempt counts as valid, and sets `sure` to False."""

    budget: Budget
    looks: int
    """Remaining checks of the budget."""
    actions: int
    """Actions that may still be examined."""
    sure: bool = True
    _initial: tuple[int, int] = field(init=False)

    def __post_init__(self) -> None:
        self._initial = self.looks, self.actions

    @classmethod
    def after(cls, verdict_cost: Looks, actions: int, budget: Budget) -> Tries:
        """Creates a budget from the cost of the verdict and the number of actions."""
        return cls(budget, LOOKS + TIMES * verdict_cost.count, ACTIONS * max(actions, FEWEST))

    def anew(self, actions: int | None = None) -> None:
        """Resets the budget for another shrinking strategy, optionally with a lower action limit."""
        self.looks, self.actions = self._initial
        self.actions = self.actions if actions is None else min(actions, self.actions)
        self.sure = True

    def run(self, contradicts: Callable[[Sequence[Action], Budget], bool], actions: Sequence[Action]) -> bool:
        """Runs one attempt. Raises OutOfTime when the budget is exhausted."""
        self.actions -= len(actions)
        if self.actions < 0 or self.looks <= 0 or self.budget.seconds_left() <= 0:
            raise OutOfTime
        looks = Looks(self.budget, FREE + self.looks // SHARE)
        try:
            return contradicts(actions, looks.budget)
        except OutOfTime:
            self.sure = False
            return False
        finally:
            self.looks -= max(0, looks.count - FREE)
