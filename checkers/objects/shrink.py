"""Shrinks an object's counterexample until every action in it is needed.

Actions are only weakened, in ways that preserve linearizability:

- read-only actions are dropped;
- others become indeterminate but keep their response, so an element with one addition and a known removal still cannot
  go to another removal;
- actions that become irrelevant (Model.relevant) are dropped;
- actions invoked after the whole core has returned are dropped;
- the start of the history may be cut off (prefix_removal.py).

The initial value is never weakened. Weakening is monotonic, so one pass gives a minimal set. It starts with halves,
because most actions are not needed. The cut is found by binary search.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Sequence
from dataclasses import dataclass
from typing import Final

import msgspec

from raftstorm.checkers.checker import Budget, OutOfTime
from raftstorm.checkers.models import UNKNOWN, Action, Model
from raftstorm.checkers.models.model import Value
from raftstorm.checkers.models.queues_and_stacks import ADDS, DRAIN, REMOVALS, known_elements
from raftstorm.checkers.objects.algorithm_selection import decide
from raftstorm.checkers.objects.outcome import Violation
from raftstorm.checkers.objects.prefix_removal import can_be_cut, start_states, suffix_from, weaken

MAX_ATTEMPTS: Final = 1_000
VERDICT_MULTIPLE: Final = 3
EXTRA_CHECKS: Final = 20
"""Shrinking gets this many budget checks, plus VERDICT_MULTIPLE as many as the verdict used."""


@dataclass(frozen=True)
class Counterexample:
    """A shrunk counterexample.

    `core` is not linearizable even with the optional actions in `context`. `minimal` is False if shrinking stopped
    early. Events before `cut` were dropped.
    """

    core: Sequence[Action]
    context: Sequence[Action]
    minimal: bool
    cut: int | None = None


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
    model: Model, all_actions: Sequence[Action], found: Violation, shrink_budget: ShrinkBudget
) -> Counterexample:
    """Shrinks the violation `found` within the actions `all_actions`."""
    shrinker = _from_suffix(model, all_actions, found, shrink_budget) or _start(
        model, all_actions, found, shrink_budget
    )
    shrinker.run()
    left = {action.invoked for action in shrinker.core}
    context = [action for action in shrinker.all if action.invoked not in left and action.invoked >= 0]
    return Counterexample(shrinker.core, context, shrinker.minimal, shrinker.cut)


def _from_suffix(
    model: Model, all_actions: Sequence[Action], found: Violation, shrink_budget: ShrinkBudget
) -> _Shrinker | None:
    """Starts from an invalid suffix, if there is one. This is tried first, because a suffix is quick to check."""
    if not can_be_cut(model, found.actions):
        return None
    end = max(action.returned for action in found.actions)
    candidate = [action for action in all_actions if action.returned <= end and action.invoked >= 0]
    once = _added_once(all_actions)
    start = _Shrinker(model, _until(all_actions, end, once), candidate, once, shrink_budget)
    return start if start.truncate(all_actions) else None


def _start(model: Model, all_actions: Sequence[Action], found: Violation, shrink_budget: ShrinkBudget) -> _Shrinker:
    """Picks the first invalid candidate to shrink: the actions that the algorithm reported, the same plus all drains,
    or all actions.
    """
    certain = [action for action in all_actions if action.certain and action.invoked >= 0]
    once = _added_once(all_actions)
    blamed = {action.invoked for action in found.actions}
    core = [action for action in certain if action.invoked in blamed]
    with_drains = [action for action in certain if action.invoked in blamed or action.call.f == DRAIN]
    for candidate in (core, with_drains):
        end = max(action.returned for action in candidate)
        start = _Shrinker(model, _until(all_actions, end, once), candidate, once, shrink_budget)
        if start.is_violation():
            return start
    return _Shrinker(model, all_actions, certain, once, shrink_budget)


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


class _Shrinker:
    def __init__(
        self,
        model: Model,
        all_actions: Sequence[Action],
        core: Sequence[Action],
        once: Container[Value],
        shrink_budget: ShrinkBudget,
    ) -> None:
        self.core = sorted(core, key=lambda action: action.invoked)
        self._once = once
        self.all = with_context(model, all_actions, self.core, once)
        self.minimal = True
        self.cut: int | None = None
        self._model = model
        self._shrink_budget = shrink_budget
        self._attempts = 0

    def is_violation(self) -> bool:
        return self._violates(self.all, self.cut)

    def truncate(self, all_actions: Sequence[Action]) -> bool:
        """Drops the longest prefix whose removal still leaves a violation, found by exponential search from the end."""
        events = [action.invoked for action in self.core]
        valid, invalid = len(events), len(events) - 1
        while invalid > 0 and not self._is_invalid_after(events[invalid]):
            valid, invalid = invalid, max(0, invalid - 2 * (len(events) - invalid))
        if invalid <= 0 and not (events and self._is_invalid_after(events[0])):
            return False
        while valid - invalid > 1:
            middle = (valid + invalid) // 2
            if self._is_invalid_after(events[middle]):
                invalid = middle
            else:
                valid = middle
        self.cut = events[invalid]
        self.core = self.core[invalid:]
        self.all = suffix_from(self._model, self.all, self.cut)
        self._once = _added_once(suffix_from(self._model, all_actions, self.cut))
        self.minimal, self._attempts = True, 0
        return True

    def _is_invalid_after(self, cut: int) -> bool:
        return self._violates(suffix_from(self._model, self.all, cut), cut)

    def run(self) -> None:
        size = len(self.core)
        while size > 1:
            size = min((size + 1) // 2, len(self.core))
            self._drop_chunks(size)

    def _drop_chunks(self, size: int) -> None:
        """Tries dropping each chunk of actions of the given size, oldest first."""
        at = 0
        while at < len(self.core) and len(self.core) > 1:
            if self._attempts > MAX_ATTEMPTS or self._shrink_budget.exhausted:
                self.minimal = False
                return
            smaller = self.core[:at] + self.core[at + size :]
            if not self._drop(smaller):
                at += size

    def _drop(self, smaller: list[Action]) -> bool:
        rest = with_context(self._model, self.all, smaller, self._once)
        if not self._violates(rest, self.cut):
            return False
        self.core, self.all = smaller, rest
        return True

    def _violates(self, actions: Sequence[Action], cut: int | None) -> bool:
        self._attempts += 1
        starts = () if cut is None else start_states(self._model, actions)
        if starts is None:
            return False
        try:
            decision = decide(self._model, actions, self._shrink_budget.attempt_budget(), starts)
        except OutOfTime:
            self.minimal = False
            return False
        return isinstance(decision.outcome, Violation)


class ShrinkBudget:
    """A budget that measures the cost of the original check, and then limits shrinking in proportion to it."""

    def __init__(self, budget: Budget) -> None:
        self._budget = budget
        self._checks = 0

    @property
    def verdict_budget(self) -> Budget:
        return Budget(seconds_left=self._seconds_left)

    def start_shrinking(self) -> None:
        self._checks = -VERDICT_MULTIPLE * self._checks - EXTRA_CHECKS

    def attempt_budget(self) -> Budget:
        """Returns the budget for one shrinking attempt: a third of the remaining budget checks, plus one."""
        checks, limit = -1, max(2, -self._checks // 3)

        def seconds_left() -> float:
            nonlocal checks
            checks += 1
            if checks == 0:
                return self._budget.seconds_left()
            return self._seconds_left() if checks <= limit and not self.exhausted else 0.0

        return Budget(seconds_left=seconds_left)

    @property
    def exhausted(self) -> bool:
        return self._checks >= 0 or self._budget.seconds_left() <= 0

    def _seconds_left(self) -> float:
        self._checks += 1
        return self._budget.seconds_left()
