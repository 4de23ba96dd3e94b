"""Weaker versions of a register history that are cheap to check. They can prove a violation, but never its absence.

Each function keeps a linearizable history linearizable, however many indeterminate actions it has.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence

import msgspec

from raftstorm.checkers.history import PENDING
from raftstorm.checkers.linearizability.actions import (
    APPEND,
    READ_ONLY,
    REFUSED,
    WRITE,
    Action,
    Value,
    all_compared_values,
    required_values,
)
from raftstorm.checkers.linearizability.live_values import UNOBSERVED


def weaken(action: Action) -> Action | None:
    """Returns an optional (indeterminate) version of the action, or None if the action can be dropped."""
    if action.kind in READ_ONLY:
        return None
    kind = APPEND if action.kind == APPEND else WRITE
    return Action(kind, action.value, None, False, action.invoked, PENDING)


def observing_unique_values(actions: Sequence[Action], starts: Sequence[Value]) -> list[Action]:
    """Returns a history in which only values with one writer are observed, so that zones.py applies.

    An action that requires any other value becomes a write of the value that it leaves. There must be no appends.
    """
    writers = Counter([*starts, *(action.value for action in actions if action.kind not in READ_ONLY)])
    return [
        msgspec.structs.replace(action, kind=WRITE, expected=None)
        if any(writers[value] > 1 for value in required_values(action))
        else action
        for action in actions
        if action.kind != REFUSED
    ]


def suffix_from(actions: Iterable[Action], cut: int) -> list[Action]:
    """Returns the suffix that starts at event `cut`, to be checked from all of its `possible_starts`.

    Actions that had returned are removed, and those that were open are weakened.
    """
    found = [a if a.invoked >= cut or not a.certain else weaken(a) for a in actions if a.returned > cut]
    return [action for action in found if action is not None]


def possible_starts(actions: Sequence[Action]) -> Sequence[Value]:
    """Returns a finite set of initial values that covers the behaviour of every possible one."""
    needed = dict.fromkeys(all_compared_values(actions))
    texts = {str(action.value) for action in actions if action.kind == APPEND}
    todo = [value for value in needed if isinstance(value, str)] if texts else []
    while todo:
        value = todo.pop()
        shorter = [value.removesuffix(text) for text in texts if text and value.endswith(text)]
        todo += [each for each in shorter if each not in needed]
        needed |= dict.fromkeys(shorter)
    return [*needed, UNOBSERVED]
