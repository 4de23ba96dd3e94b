"""Shrinks a register counterexample until every action in it is needed.

Actions that leave the core are weakened in ways that preserve linearizability:

- a read, or a compare-and-set that did not match, is dropped;
- a write becomes indeterminate;
- a compare-and-set becomes an indeterminate write of its new value.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final

from raftstorm.checkers import counterexample
from raftstorm.checkers.checker import Budget, OutOfTime
from raftstorm.checkers.counterexample import Violation
from raftstorm.checkers.linearizability.actions import (
    READ,
    Action,
    Value,
    drop_unobserved,
    has_refusals,
)
from raftstorm.checkers.linearizability.frontier_search import search_from
from raftstorm.checkers.linearizability.prefix_states import PrefixStates, states_before_failure
from raftstorm.checkers.linearizability.relaxations import possible_starts, suffix_from, weaken
from raftstorm.checkers.linearizability.shortest_prefix import prefix_until
from raftstorm.checkers.shrinking import CheckCounter, ShrinkBudget, Shrinker, last_invalid_cut

GROUP_THRESHOLD: Final = 64
"""From this many actions on, whole groups are tried first."""
ViolationTest = Callable[[Sequence[Action]], bool]
"""Tests whether actions are invalid. If it raises OutOfTime, shrinking returns its best result so far."""

MAX_FIRST_PASS_ACTIONS: Final = 2_000
"""The maximum number of actions examined when looking for a self-contained counterexample."""
MAX_SELF_CONTAINED: Final = 5
"""A counterexample with more operations than this is described from the possible states instead."""


@dataclass(frozen=True)
class Counterexample(counterexample.Counterexample[Action]):
    known: PrefixStates | None = None
    """The states from which `core` is not linearizable, if it starts in the middle of the history."""


def with_context(all_actions: Sequence[Action], core: Sequence[Action]) -> list[Action]:
    """Returns the core actions together with the relevant optional writes, in invocation order."""
    kept = {action.invoked: action for action in core}
    found = [kept.get(action.invoked) or weaken(action) for action in all_actions]
    possible = [action for action in found if action is not None]
    # A compare-and-set that is irrelevant now may explain a refusal once it is weakened, so it must stay.
    return possible if has_refusals(core) else drop_unobserved(possible)


def shrink(all_actions: Sequence[Action], core: Sequence[Action], is_violation: ViolationTest) -> Counterexample:
    """Returns a minimal invalid subset of `core`.

    If the core comes from a prefix, some of its actions lack their returns. The result is shrunk again with these
    restored, since fewer actions may then suffice.
    """
    found = _shrink_once(all_actions, core, is_violation)
    left = {action.invoked for action in found.core}
    whole = [action for action in all_actions if action.invoked in left]
    again = found if whole == found.core else _shrink_once(all_actions, whole, is_violation)
    return Counterexample(again.core, again.context, found.minimal and again.minimal)


def _shrink_once(
    all_actions: Sequence[Action], core: Sequence[Action], is_violation: ViolationTest
) -> counterexample.Counterexample[Action]:
    """In a long core, first tries dropping all reads or all writes of each value, since only a few values matter."""
    shrinker = Shrinker(all_actions, core, with_context, is_violation)
    groups: dict[tuple[bool, Value], set[int]] = {}
    if len(core) > GROUP_THRESHOLD:
        for action in shrinker.core:
            groups.setdefault((action.kind == READ, action.value), set()).add(action.invoked)
    with suppress(OutOfTime):
        for group in groups.values():
            if smaller := [action for action in shrinker.core if action.invoked not in group]:
                shrinker.try_core(smaller)
    return shrinker.run()


# Shrinks a counterexample by dropping the start of the history and assuming an arbitrary register value.
#
# When values repeat, a counterexample would have to include every earlier write of the stale value, to show that none
# of them took effect late. A cut replaces them with one fact: operations that returned before event `cut` took effect
# before it. After the cut,
#
# - the register may hold any value;
# - operations that had returned are removed;
# - operations that were open are weakened (shrink.py).
#
# Any linearization of the whole history gives one of the suffix, so a cut cannot create a violation.


def shrink_prefix(
    all_actions: Sequence[Action], found: Sequence[Action], is_violation: ViolationTest, shrink_budget: ShrinkBudget
) -> Counterexample:
    """Shrinks the invalid prefix `found`.

    It tries, in order: the last action alone, a suffix, the possible states before the failure, and the whole prefix.
    `is_violation` assumes the real initial value, and its cost is charged to `shrink_budget`.
    """
    shrink_budget.reset(MAX_FIRST_PASS_ACTIONS)
    short = _self_contained(all_actions, found, is_violation, shrink_budget)
    if short is not None:
        short = replace(short, minimal=short.minimal and shrink_budget.complete)
        if short.minimal and len(short.core) <= MAX_SELF_CONTAINED:
            return short
    shrink_budget.reset()
    if has_refusals(found):  # prefix_states.py takes any value to allow more than an unobserved one
        return short or shrink(all_actions, found, is_violation)
    with suppress(OutOfTime):
        known = shrink_from_states(all_actions, found, is_violation, shrink_budget)
        if known is not None and (short is None or len(known.core) < len(short.core)):
            return known
    shrink_budget.reset()
    return short or shrink(all_actions, found, is_violation)


def _self_contained(
    all_actions: Sequence[Action], found: Sequence[Action], is_violation: ViolationTest, shrink_budget: ShrinkBudget
) -> Counterexample | None:
    """Finds operations that are invalid from any earlier state, or returns None."""

    def from_any_state(actions: Sequence[Action]) -> bool:
        return shrink_budget.run(invalid_from_any_state, drop_unobserved(actions))

    last = max((action for action in found if action.certain), key=lambda action: action.returned)
    try:
        if is_violation(with_context(all_actions, [last])):
            return shrink(all_actions, [last], is_violation)
        prefix = [action for action in all_actions if action.invoked < last.returned]
        cut = latest_cut(prefix, last.returned, from_any_state)
    except OutOfTime:
        return None
    if cut is None:
        return None
    left = suffix_from(all_actions, cut)
    late = replace(_shrink_suffix(left, cut, last, from_any_state), cut=cut)
    with suppress(OutOfTime):
        if is_violation(with_context(all_actions, late.core)):
            return shrink(all_actions, late.core, is_violation)
    return late


def _shrink_suffix(suffix: Sequence[Action], cut: int, last: Action, is_violation: ViolationTest) -> Counterexample:
    """Shrinks the shortest invalid suffix, which ends with the return of `last`.

    Most violations are a stale read, for which the two ends of that suffix suffice. They are then minimal, because from
    any state, a single read or update is valid."""
    ends = [action for action in suffix if action.invoked in (cut, last.invoked)]
    with suppress(OutOfTime):
        if len(ends) == 2 and is_violation(actions := with_context(suffix, ends)):
            return Counterexample(ends, [action for action in actions if action not in ends], True)
    return shrink(suffix, prefix_until(suffix, last.returned), is_violation)


def shrink_from_states(
    all_actions: Sequence[Action], found: Sequence[Action], is_violation: ViolationTest, shrink_budget: ShrinkBudget
) -> Counterexample | None:
    """Shrinks the history from the states that were possible when the failing operation was invoked."""
    counter = CheckCounter(shrink_budget.budget, shrink_budget.checks)
    known, end = states_before_failure(found, _initial_values(found, is_violation), counter.budget)

    def from_known_states(actions: Sequence[Action]) -> bool:
        return shrink_budget.run(known.violates, actions)

    left = known.remaining(all_actions)
    core = prefix_until(left, end)
    if not from_known_states(with_context(left, core)):
        return None
    counterexample = shrink(left, core, from_known_states)
    return replace(counterexample, known=known.project(counterexample.core, counterexample.context))


def _initial_values(actions: Sequence[Action], is_violation: ViolationTest) -> Sequence[Value]:
    """Recovers the initial value by testing which observed values could have been read first."""
    *needed, anything_else = possible_starts(actions)
    read = [value for value in needed if not is_violation([Action(READ, value, None, True, -2, -1)])]
    return read or [anything_else]


def invalid_from_any_state(actions: Sequence[Action], budget: Budget) -> bool:
    """Returns True if the actions are not linearizable from any initial value."""
    return isinstance(search_from(possible_starts(actions), actions, budget), Violation)


def latest_cut(actions: Sequence[Action], end: int, violates: ViolationTest) -> int | None:
    """Returns where the shortest invalid suffix of the actions up to event `end` starts, or None."""
    cuts = [action.invoked for action in actions if action.returned <= end]
    return last_invalid_cut(cuts, lambda cut: violates(prefix_until(suffix_from(actions, cut), end)))
