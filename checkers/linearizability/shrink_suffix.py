"""Shrinks a counterexample by dropping the start of the history and assuming an arbitrary register value.

When values repeat, a counterexample would have to include every earlier write of the stale value, to show that none of
them took effect late. A cut replaces them with one fact: operations that returned before event `cut` took effect before
it. After the cut,

- the register may hold any value;
- operations that had returned are removed;
- operations that were open are weakened (shrink.py).

Any linearization of the whole history gives one of the suffix, so a cut cannot create a violation.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from raftstorm.checkers.checker import Budget, OutOfTime
from raftstorm.checkers.linearizability.actions import APPEND, READ, Action, Value, needs
from raftstorm.checkers.linearizability.frontier import search_from
from raftstorm.checkers.linearizability.live_values import NOBODY_CARES
from raftstorm.checkers.linearizability.outcome import Contradiction
from raftstorm.checkers.linearizability.prefix_states import known_before_the_end
from raftstorm.checkers.linearizability.shortest_prefix import beginning
from raftstorm.checkers.linearizability.shrink import IsContradiction, Shrunk, shrink, weakened, with_context
from raftstorm.checkers.linearizability.shrink_budget import Looks, Tries

FIRST: Final = 2_000
"""The maximum number of actions examined when looking for a self-contained counterexample."""
FEW: Final = 5
"""A counterexample with more operations than this is described from the possible states instead."""


def smallest(
    everything: Sequence[Action], found: Sequence[Action], is_contradiction: IsContradiction, tries: Tries
) -> Shrunk:
    """Shrinks the invalid prefix `found`.

    It tries, in order: the last action alone, a suffix, the possible states before the failure, and the whole prefix.
    `is_contradiction` assumes the real initial value, and its cost is charged to `tries`.
    """
    tries.anew(FIRST)
    short = _self_contained(everything, found, is_contradiction, tries)
    if short is not None:
        short = replace(short, minimal=short.minimal and tries.sure)
        if short.minimal and len(short.core) <= FEW:
            return short
    tries.anew()
    with suppress(OutOfTime):
        known = from_situations(everything, found, is_contradiction, tries)
        if known is not None and (short is None or len(known.core) < len(short.core)):
            return known
    tries.anew()
    return short or shrink(everything, found, is_contradiction)


def _self_contained(
    everything: Sequence[Action], found: Sequence[Action], is_contradiction: IsContradiction, tries: Tries
) -> Shrunk | None:
    """Finds operations that are invalid from any earlier state, or returns None."""

    def from_anything(actions: Sequence[Action]) -> bool:
        return tries.run(contradicts_from_anything, actions)

    last = max((action for action in found if action.certain), key=lambda action: action.returned)
    try:
        if is_contradiction(with_context(everything, [last])):
            return shrink(everything, [last], is_contradiction)
        prefix = [action for action in everything if action.invoked < last.returned]
        cut = latest_cut(prefix, last.returned, from_anything)
    except OutOfTime:
        return None
    if cut is None:
        return None
    left = ending(everything, cut)
    late = replace(shrink(left, beginning(left, last.returned), from_anything), cut=cut)
    with suppress(OutOfTime):
        if is_contradiction(with_context(everything, late.core)):
            return shrink(everything, late.core, is_contradiction)
    return late


def from_situations(
    everything: Sequence[Action], found: Sequence[Action], is_contradiction: IsContradiction, tries: Tries
) -> Shrunk | None:
    """Shrinks the history from the states that were possible when the failing operation was invoked."""
    looks = Looks(tries.budget, tries.looks)
    known, end = known_before_the_end(found, _initial_values(found, is_contradiction), looks.budget)

    def from_there(actions: Sequence[Action]) -> bool:
        return tries.run(known.contradicts, actions)

    left = known.rest(everything)
    core = beginning(left, end)
    if not from_there(with_context(left, core)):
        return None
    shrunk = shrink(left, core, from_there)
    return replace(shrunk, known=known.about(shrunk.core, shrunk.context))


def _initial_values(actions: Sequence[Action], is_contradiction: IsContradiction) -> Sequence[Value]:
    """Recovers the initial value by testing which observed values could have been read first."""
    *needed, anything_else = _candidate_values(actions)
    read = [value for value in needed if not is_contradiction([Action(READ, value, None, True, -2, -1)])]
    return read or [anything_else]


def ending(actions: Iterable[Action], cut: int) -> list[Action]:
    """Returns the suffix that starts at event `cut`."""
    found = (a if a.invoked >= cut or not a.certain else weakened(a) for a in actions if a.returned > cut)
    return [action for action in found if action is not None]


def contradicts_from_anything(actions: Sequence[Action], budget: Budget) -> bool:
    """Returns True if the actions are not linearizable from any initial value."""
    return isinstance(search_from(_candidate_values(actions), actions, budget), Contradiction)


def _candidate_values(actions: Sequence[Action]) -> Sequence[Value]:
    """Returns a finite set of initial values that covers the behaviour of every possible one."""
    needed = dict.fromkeys(value for action in actions for value in needs(action))
    texts = {str(action.value) for action in actions if action.kind == APPEND}
    todo = [value for value in needed if isinstance(value, str)] if texts else []
    while todo:
        value = todo.pop()
        shorter = [value.removesuffix(text) for text in texts if text and value.endswith(text)]
        todo += [each for each in shorter if each not in needed]
        needed |= dict.fromkeys(shorter)
    return [*needed, NOBODY_CARES]


def latest_cut(actions: Sequence[Action], end: int, contradicts: IsContradiction) -> int | None:
    """Finds the latest cut that keeps the actions up to event `end` invalid, or returns None.

    Short suffixes are tried first, because most counterexamples are short.
    """
    cuts = [action.invoked for action in actions if action.returned <= end]

    def invalid(size: int) -> bool:
        return contradicts(beginning(ending(actions, cuts[len(cuts) - size]), end))

    size = 1
    while size < len(cuts) and not invalid(size):
        size *= 2
    if size >= len(cuts):
        size = len(cuts)
        if not invalid(size):
            return None
    return cuts[len(cuts) - _least(size // 2, size, invalid)]


def _least(valid: int, invalid: int, is_invalid: Callable[[int], bool]) -> int:
    """Binary-searches for the smallest invalid size, as far as the budget allows."""
    with suppress(OutOfTime):
        while invalid - valid > 1:
            middle = (valid + invalid) // 2
            if is_invalid(middle):
                invalid = middle
            else:
                valid = middle
    return invalid
