"""The searches that shrink counterexamples, independent of what is checked.

Counterexamples need only a monotonic test: if a set of operations is invalid, so is every superset. One pass then gives
a minimal set. If the test raises OutOfTime, the best result so far is returned. `minimize` also shrinks failing runs.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import Generic, TypeVar

from raftstorm.checkers.checker import OutOfTime
from raftstorm.checkers.counterexample import Counterexample
from raftstorm.checkers.outcome import A

T = TypeVar("T")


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
