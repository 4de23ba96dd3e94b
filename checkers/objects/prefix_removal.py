"""Drops the start of a history without creating a violation.

Operations that returned before the cut are removed, and those open at the cut become indeterminate. The state at the
cut is over-approximated:

- A lock, counter or set may be in any state (Model.anything).
- For a queue or stack, each completed removal cancels one addition of its element, and the other additions become
  indeterminate. These suffice to rebuild the contents at the cut in any order, and to supply the additions that take
  effect later.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Final

import msgspec

from raftstorm.checkers.history import PENDING
from raftstorm.checkers.models import Action, Model, State
from raftstorm.checkers.models.containers import ADDS, Container, mentioned
from raftstorm.checkers.models.model import Value
from raftstorm.checkers.models.sets import Set

FEW: Final = 6
"""A container or set counterexample with at most this many operations is clearer without a cut."""


def can_be_cut(model: Model, blamed: Sequence[Action]) -> bool:
    few = isinstance(model, Container | Set) and len(blamed) <= FEW
    return not few and beginnings(model, ()) is not None


def beginnings(model: Model, actions: Sequence[Action]) -> Sequence[State] | None:
    """Returns the possible states of the object at the cut: empty for a new object, None if there are too many."""
    return () if isinstance(model, Container) else model.anything(actions) or None


def weakened(model: Model, action: Action) -> Action | None:
    """Makes an action indeterminate, or returns None if it only observes."""
    if action.invoked < 0 or not action.certain:
        return action
    return None if model.observes(action.call) else _uncertain(action)


def after(model: Model, everything: Sequence[Action], cut: int) -> list[Action]:
    """Returns the suffix that starts at event `cut`."""
    if isinstance(model, Container):
        everything = _cancel_removed(everything, cut)
    else:
        everything = [action for action in everything if action.returned > cut and action.invoked >= 0]
    found = (action if action.invoked >= cut else weakened(model, action) for action in everything)
    return [action for action in found if action is not None]


def _cancel_removed(everything: Sequence[Action], cut: int) -> list[Action]:
    removed: Counter[Value] = Counter()
    for action in everything:
        if action.returned <= cut and action.call.f not in ADDS:
            removed.update(mentioned(action.call))
    found = []
    for action in everything:
        if action.call.f not in ADDS or action.invoked >= cut:
            if action.returned > cut:
                found.append(action)
        elif removed[action.call.input] > 0:
            removed[action.call.input] -= 1
        else:
            found.append(_uncertain(action))
    return found


def _uncertain(action: Action) -> Action:
    return msgspec.structs.replace(action, certain=False, returned=PENDING) if action.certain else action
