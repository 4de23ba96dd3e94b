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
from raftstorm.checkers.models.model import Value
from raftstorm.checkers.models.queues_and_stacks import ADDS, Container, known_elements
from raftstorm.checkers.models.sets import Set

MAX_UNCUT: Final = 6
"""A container or set counterexample with at most this many operations is clearer without a cut."""


def can_be_cut(model: Model, blamed: Sequence[Action]) -> bool:
    few = isinstance(model, Container | Set) and len(blamed) <= MAX_UNCUT
    return not few and start_states(model, ()) is not None


def start_states(model: Model, actions: Sequence[Action]) -> Sequence[State] | None:
    """Returns the object's possible states at the start of a suffix.

    The result is empty for a new object, and None if there are too many.
    """
    return () if isinstance(model, Container) else model.possible_starts(actions) or None


def weaken(model: Model, action: Action) -> Action | None:
    """Makes an action indeterminate, or returns None if it only observes."""
    if action.invoked < 0 or not action.certain:
        return action
    if isinstance(model, Set):  # its indeterminate updates have no conditions
        action = msgspec.structs.replace(action, call=action.call._replace(output=None))
    return None if model.observes(action.call) else _uncertain(action)


def suffix_from(model: Model, all_actions: Sequence[Action], cut: int) -> list[Action]:
    """Returns the suffix that starts at event `cut`."""
    if isinstance(model, Container):
        all_actions = _cancel_removed(all_actions, cut)
    else:
        all_actions = [action for action in all_actions if action.returned > cut and action.invoked >= 0]
    found = (action if action.invoked >= cut else weaken(model, action) for action in all_actions)
    return [action for action in found if action is not None]


def _cancel_removed(all_actions: Sequence[Action], cut: int) -> list[Action]:
    removed: Counter[Value] = Counter()
    for action in all_actions:
        if action.returned <= cut and action.call.f not in ADDS:
            removed.update(known_elements(action.call))
    found = []
    for action in all_actions:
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
