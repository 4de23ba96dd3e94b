"""Shrinks an object's counterexample until every action in it is needed.

Actions are only weakened, in ways that preserve linearizability:

- read-only actions are dropped;
- others become indeterminate but keep their response, so an element with one addition and a known removal still cannot
  go to another removal;
- actions that become irrelevant (Model.relevant) are dropped;
- actions invoked after the whole core has returned are dropped;
- the start of the history may be cut off (prefix_removal.py).

The initial value is never weakened.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final

import msgspec

from raftstorm.checkers.checker import Budget, OutOfTime
from raftstorm.checkers.counterexample import Counterexample, Violation
from raftstorm.checkers.models import UNKNOWN, Action, Model
from raftstorm.checkers.models.model import Value
from raftstorm.checkers.models.queues_and_stacks import ADDS, DRAIN, known_elements
from raftstorm.checkers.objects.algorithm_selection import decide
from raftstorm.checkers.objects.prefix_removal import can_be_cut, start_states, suffix_from, weaken
from raftstorm.checkers.operations.operation import REMOVALS
from raftstorm.checkers.shrinking import CheckCounter, ShrinkBudget, Shrinker, last_invalid_cut

EFFORT: Final = 25
"""Shrinking may examine this many times more actions than for a register, whose context is much smaller."""


def with_context(
    model: Model, all_actions: Sequence[Action], core: Sequence[Action], once: Container[Value]
) -> list[Action]:
    """Returns the core actions together with the relevant optional actions.

    `once` holds the elements added exactly once.
    """
    kept = {action.invoked: action for action in core}
    found = (kept.get(action.invoked) or weaken(model, action) for action in all_actions)
    return list(model.relevant(_exclude_claimed_elements([action for action in found if action is not None], once)))


def _exclude_claimed_elements(actions: Sequence[Action], once: Container[Value]) -> Sequence[Action]:
    """Records which elements each indeterminate removal cannot have taken."""
    unknown = [action for action in actions if action.call.f in (*REMOVALS, DRAIN) and action.call.output is UNKNOWN]
    if not unknown:
        return actions
    named = [element for a in actions if a.call.f not in ADDS and not a.certain for element in known_elements(a.call)]
    others = frozenset(element for element in named if element in once)
    marked = {a.invoked: msgspec.structs.replace(a, call=a.call._replace(input=others)) for a in unknown}
    return [marked.get(action.invoked, action) for action in actions]


def shrink(
    model: Model, all_actions: Sequence[Action], found: Violation[Action], verdict_cost: CheckCounter, budget: Budget
) -> Counterexample[Action]:
    """Shrinks the violation `found` within the actions `all_actions`."""
    search = _Search(model, all_actions, ShrinkBudget.after(verdict_cost, EFFORT * len(all_actions), budget))
    started: tuple[Shrinker[Action], int | None] | None = None
    for start in (search.from_suffix, search.from_blamed):
        with suppress(OutOfTime):
            started = started or start(found)
        search.budget.reset()
    shrinker, cut = started or (search.shrinker(all_actions, search.certain), None)
    counterexample = shrinker.run(cut)
    return replace(counterexample, minimal=counterexample.minimal and search.budget.complete)


class _Search:
    """Finds an invalid set of actions from which to start shrinking, and its cut if it has one."""

    def __init__(self, model: Model, all_actions: Sequence[Action], budget: ShrinkBudget) -> None:
        self.budget = budget
        self.certain = [action for action in all_actions if action.certain and action.invoked >= 0]
        self._model = model
        self._all = all_actions
        self._once = _added_once(all_actions)

    def from_suffix(self, found: Violation[Action]) -> tuple[Shrinker[Action], int] | None:
        """Tries the suffixes before the violation's end. They come first, because a suffix is quick to check."""
        model = self._model
        if not can_be_cut(model, found.actions):
            return None
        end = max(action.returned for action in found.actions)
        whole = self.shrinker(_until(self._all, end, self._once), [a for a in self.certain if a.returned <= end])
        cuts = [action.invoked for action in whole.core]
        cut = last_invalid_cut(cuts, lambda cut: self._violates(suffix_from(model, whole.actions, cut), cut))
        if cut is None:
            return None
        core = [action for action in whole.core if action.invoked >= cut]
        return self.shrinker(suffix_from(model, whole.actions, cut), core, cut), cut

    def from_blamed(self, found: Violation[Action]) -> tuple[Shrinker[Action], None] | None:
        """Tries the actions that the algorithm reported, and then the same with all drains."""
        blamed = {action.invoked for action in found.actions}
        for drains in (False, True):
            core = [a for a in self.certain if a.invoked in blamed or (drains and a.call.f == DRAIN)]
            shrinker = self.shrinker(_until(self._all, max(action.returned for action in core), self._once), core)
            if self._violates(shrinker.actions, None):
                return shrinker, None
        return None

    def shrinker(self, actions: Sequence[Action], core: Sequence[Action], cut: int | None = None) -> Shrinker[Action]:
        once = self._once if cut is None else _added_once(suffix_from(self._model, self._all, cut))
        return Shrinker(actions, core, partial(with_context, self._model, once=once), partial(self._violates, cut=cut))

    def _violates(self, actions: Sequence[Action], cut: int | None) -> bool:
        starts = () if cut is None else start_states(self._model, actions)
        return starts is not None and self.budget.run(
            lambda actions, budget: isinstance(decide(self._model, actions, budget, starts).outcome, Violation), actions
        )


def _until(all_actions: Sequence[Action], end: int, once: Container[Value]) -> list[Action]:
    """Returns the actions invoked by `end`, and later removals that constrain the indeterminate ones."""
    found = [action for action in all_actions if action.invoked <= end]
    if any(action.call.f in (*REMOVALS, DRAIN) and action.call.output is UNKNOWN for action in found):
        inside = {action.call.input for action in found if action.call.f in ADDS and action.call.input in once}
        late = (action for action in all_actions if action.invoked > end and action.call.f not in ADDS)
        found += [action for action in late if inside.intersection(known_elements(action.call))]
    return found


def _added_once(actions: Sequence[Action]) -> Container[Value]:
    added = Counter(action.call.input for action in actions if action.call.f in ADDS)
    return frozenset(element for element, times in added.items() if times == 1)
