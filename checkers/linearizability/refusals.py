"""Shortcuts for histories with refusals: compare-and-sets that returned false without the value that they saw.

A refusal proves only that some other value was there, so any indeterminate update may be its reason, even one that
nobody observed. zones.py does not apply, and the search has many more actions to consider. Two facts about a value with
a single writer keep it short:

- The register holds such a value for one unbroken period. A refusal within that period is a violation.
- If the value was observed, its writer took effect before the observer returned, and so it is not indeterminate.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Sequence
from operator import attrgetter

import msgspec

from raftstorm.checkers.counterexample import Violation
from raftstorm.checkers.linearizability.actions import CAS, READ, REFUSED, WRITE, Action, Value, required_values

_INVOKED, _RETURNED = attrgetter("invoked"), attrgetter("returned")


def without_refusals(actions: Sequence[Action]) -> list[Action]:
    """A refusal changes nothing, so a violation among the other actions is one of the whole history."""
    return [action for action in actions if action.kind != REFUSED]


def refusal_of_held_value(actions: Sequence[Action], initial: Value) -> Violation[Action] | None:
    """Finds the first refusal whose expected value has one writer, and was there both before and after it."""
    proven = with_proven_updates(actions, (initial,))
    returns = {action.returned for action in _around_held_value(proven, initial)}
    # A proven update shares its return with the actions that prove it, which the violation needs too.
    involved = [action for action, as_proven in zip(actions, proven, strict=True) if as_proven.returned in returns]
    return Violation(involved) if involved else None


def _around_held_value(actions: Sequence[Action], initial: Value) -> list[Action]:
    """Returns such a refusal with the actions that show its value before and after it, or nothing."""
    unique = _written_once(actions, (initial,))
    leaving: dict[Value, list[Action]] = defaultdict(list)
    requiring: dict[Value, list[Action]] = defaultdict(list)
    for action in actions:
        if action.certain and action.kind in (READ, WRITE, CAS):
            leaving[action.value].append(action)
            for value in required_values(action):
                requiring[value].append(action)
    first = {value: min(found, key=_RETURNED) for value, found in leaving.items()}
    last = {value: max(found, key=_INVOKED) for value, found in requiring.items()}
    for refusal in sorted((action for action in actions if action.kind == REFUSED), key=_RETURNED):
        value = refusal.expected
        if value not in unique or value not in last or last[value].invoked < refusal.returned:
            continue
        if value == initial:
            return [refusal, last[value]]
        if value in first and first[value].returned < refusal.invoked:
            return [first[value], refusal, last[value]]
    return []


def with_proven_updates(actions: Sequence[Action], starts: Sequence[Value]) -> list[Action]:
    """Makes each indeterminate update certain that is the only writer of an observed value.

    It returns together with its first observer. Each prefix of the result is linearizable exactly if that of `actions`
    is."""
    unique = _written_once(actions, starts)
    unproven = {action.value: action for action in actions if not action.certain and action.value in unique}
    proven: dict[int, Action] = {}
    for observer in sorted((action for action in actions if action.certain), key=_RETURNED):
        values = [*required_values(observer)]
        while values and (writer := unproven.pop(values.pop(), None)):
            if writer.invoked < observer.returned:  # otherwise the observer is a violation, as the search will find
                proven[writer.invoked] = msgspec.structs.replace(writer, certain=True, returned=observer.returned)
                values += required_values(writer)
    return [proven.get(action.invoked, action) for action in actions]


def _written_once(actions: Sequence[Action], starts: Sequence[Value]) -> Collection[Value]:
    writers = Counter([*starts, *(action.value for action in actions if action.kind in (WRITE, CAS))])
    return {value for value, count in writers.items() if count == 1}
