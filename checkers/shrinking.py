"""The searches that shrink counterexamples, independent of what is checked.

Counterexamples need only a monotonic test: if a set of operations is invalid, so is every superset. One pass then gives
a minimal set. If the test raises OutOfTime, the best result so far is returned. `minimize` also shrinks failing runs.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final, Generic, TypeVar

from raftstorm.checkers.checker import Budget, OutOfTime
from raftstorm.checkers.counterexample import A, Counterexample

T = TypeVar("T")

VERDICT_MULTIPLE: Final = 2
"""Shrinking may use this multiple of the budget checks that the verdict used."""
EXTRA_CHECKS: Final = 64
"""The number of budget checks that shrinking gets in addition."""
FREE_CHECKS: Final = 4
"""The number of budget checks per attempt that are not charged."""
ATTEMPT_DIVISOR: Final = 8
"""One attempt may use the remaining checks divided by this number."""
ACTION_MULTIPLE: Final = 4
"""Shrinking may examine this many actions for each action in the history."""
MIN_ACTIONS: Final = 5_000
"""Shorter histories get the allowance of a history of this length."""


def minimize(
    items: Sequence[T],
    first_failing: Callable[[list[T], Iterable[list[T]]], int | None],
    *,
    empty: bool = True,
    monotonic: bool = False,
) -> list[T]:
    """Returns a sublist that fails, but passes without any single one of its items.

    This is delta debugging that removes consecutive chunks, the largest first. It sweeps from left to right and carries
    on after a success, so consecutive candidates share an ever longer prefix, which a checkpoint simulates only once.

    `first_failing` receives the smallest failing list so far and candidates, and returns the index of the first that
    fails, or None. `empty` allows the empty list. With a `monotonic` test, one sweep over single items is enough.
    """
    kept, size = list(items), len(items)
    if empty and kept and first_failing(kept, [[]]) is not None:
        return []
    while len(kept) > 1:
        size, before, start = min((size + 1) // 2, len(kept)), len(kept), 0
        while size < len(kept) and (starts := range(start, len(kept), size)):
            failing = first_failing(kept, _without_chunks(kept, starts))
            if failing is None:
                break
            start = starts[failing]
            kept = kept[:start] + kept[start + size :]
        if size == 1 and (monotonic or len(kept) == before):
            break
    return kept


def _without_chunks(items: list[T], starts: range) -> Iterable[list[T]]:
    return (items[:start] + items[start + starts.step :] for start in starts)


def remove_chunks(items: Sequence[T], violates: Callable[[list[T]], bool]) -> tuple[list[T], bool]:
    """Returns an invalid sublist that is not empty, and True if it is minimal.

    Each list for which `violates` holds is accepted, and later candidates are sublists of it.
    """
    best = list(items)

    def first_violation(_: list[T], candidates: Iterable[list[T]]) -> int | None:
        nonlocal best
        for index, candidate in enumerate(candidates):
            if violates(candidate):
                best = candidate
                return index
        return None

    try:
        return minimize(items, first_violation, empty=False, monotonic=True), True
    except OutOfTime:
        return best, False


def least_invalid(valid: int, invalid: int, is_invalid: Callable[[int], bool]) -> int:
    """Binary-searches between a valid and a larger invalid size."""
    with suppress(OutOfTime):
        while invalid - valid > 1:
            middle = (valid + invalid) // 2
            valid, invalid = (valid, middle) if is_invalid(middle) else (middle, invalid)
    return invalid


def last_invalid_cut(cuts: Sequence[int], is_invalid: Callable[[int], bool]) -> int | None:
    """Returns the last of the sorted cuts after which the history is still invalid, or None.

    Short suffixes are tried first, because most counterexamples are short. Raises OutOfTime until one is invalid.
    """
    valid, size = 0, 1
    while valid < len(cuts):
        if is_invalid(cuts[-size]):
            return cuts[-least_invalid(valid, size, lambda size: is_invalid(cuts[-size]))]
        valid, size = size, min(2 * size, len(cuts))
    return None


class Shrinker(Generic[A]):
    """Shrinks a core of actions that is not linearizable.

    Deleting a write could create a false violation, by leaving a read without a source. An action that leaves the core
    is therefore only weakened: `with_context(actions, core)` returns the core together with optional versions of the
    other actions.
    """

    def __init__(
        self,
        actions: Sequence[A],
        core: Sequence[A],
        with_context: Callable[[Sequence[A], Sequence[A]], Sequence[A]],
        is_violation: Callable[[Sequence[A]], bool],
    ) -> None:
        self.core = sorted(core, key=lambda action: action.invoked)
        self.actions = with_context(actions, self.core)
        self._with_context = with_context
        self._is_violation = is_violation

    def try_core(self, core: list[A]) -> bool:
        """Adopts a smaller core if it is still invalid."""
        actions = self._with_context(self.actions, core)
        if not self._is_violation(actions):
            return False
        self.core, self.actions = core, actions
        return True

    def run(self, cut: int | None = None) -> Counterexample[A]:
        _, minimal = remove_chunks(self.core, self.try_core)
        kept = {action.invoked for action in self.core}
        # A negative index marks an action that sets up the initial value.
        context = [action for action in self.actions if action.invoked not in kept and action.invoked >= 0]
        return Counterexample(self.core, context, minimal, cut)


# Limits the cost of shrinking to a small multiple of the cost of the verdict.
#
# A shrinking attempt can be much harder than the original history, because weakened actions allow more orders. Cost is
# counted in budget checks and actions, not seconds, so that every machine produces the same counterexample.


class CheckCounter:
    """Counts how often a search checks its budget, and stops it after `limit` times."""

    def __init__(self, budget: Budget, limit: float = float("inf")) -> None:
        self.count = 0
        self._limit = limit
        self._seconds_left = budget.seconds_left
        self.budget = Budget(seconds_left=self._check)

    def _check(self) -> float:
        self.count += 1
        return self._seconds_left() if self.count <= self._limit else 0.0


@dataclass
class ShrinkBudget:
    """The remaining budget for shrinking.

    An attempt that exceeds it is treated as linearizable, and sets `complete` to False.
    """

    budget: Budget
    checks: int
    """Remaining checks of the budget."""
    actions: int
    """Actions that may still be examined."""
    complete: bool = True
    _initial: tuple[int, int] = field(init=False)

    def __post_init__(self) -> None:
        self._initial = self.checks, self.actions

    @classmethod
    def after(cls, verdict_cost: CheckCounter, actions: int, budget: Budget) -> ShrinkBudget:
        """Creates a shrinking budget in proportion to the cost of the original check and the number of actions."""
        return cls(
            budget, EXTRA_CHECKS + VERDICT_MULTIPLE * verdict_cost.count, ACTION_MULTIPLE * max(actions, MIN_ACTIONS)
        )

    def reset(self, actions: int | None = None) -> None:
        """Resets the budget for another shrinking strategy, optionally with a lower action limit."""
        self.checks, self.actions = self._initial
        self.actions = self.actions if actions is None else min(actions, self.actions)
        self.complete = True

    def run(self, violates: Callable[[Sequence[A], Budget], bool], actions: Sequence[A]) -> bool:
        """Runs one shrinking attempt. Raises OutOfTime when the budget is exhausted."""
        self.actions -= len(actions)
        if self.actions < 0 or self.checks <= 0 or self.budget.seconds_left() <= 0:
            raise OutOfTime
        checks = CheckCounter(self.budget, FREE_CHECKS + self.checks // ATTEMPT_DIVISOR)
        try:
            return violates(actions, checks.budget)
        except OutOfTime:
            self.complete = False
            return False
        finally:
            self.checks -= max(0, checks.count - FREE_CHECKS)
