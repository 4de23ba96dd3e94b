"""From a contradiction to a minimal one: actions that contradict each other, each of them needed.

Shrinking must not invent contradictions. So actions are only ever weakened, such that whatever explains the whole
history explains the weaker one:

- what changes nothing (a read, a dequeue that found nothing) is left out;
- anything else becomes uncertain: it happened some time after its invocation, or never; what it is known to have
  answered stays known; so of an element that was added once and that somebody took, it stays known that no unknown
  taking took it;
- what is then not relevant (Model.relevant), like elements of which nobody is certain, goes;
- what was invoked after all of the core had returned is too late to matter;
- the beginning of a history may be cut off (cuts.py).

What the object began with is a fact and stays. The more is weakened, the more is possible, so an action that was needed
once is needed for good, and one pass over the actions ends with a minimal set. It starts with halves, because most
actions of a long history are not needed; a cut is found by halving too, since a later one leaves less.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Sequence
from dataclasses import dataclass
from typing import Final

import msgspec

from raftstorm.checkers.checker import Budget, OutOfTime
from raftstorm.checkers.models import UNKNOWN, Action, Model
from raftstorm.checkers.models.containers import ADDS, DRAIN, TAKES, mentioned
from raftstorm.checkers.models.model import Value
from raftstorm.checkers.objects.cuts import after, beginnings, can_be_cut, weakened
from raftstorm.checkers.objects.decide import decide
from raftstorm.checkers.objects.outcome import Contradiction

MOST_TRIES: Final = 1_000
MOST_TIMES: Final = 3
FREE_LOOKS: Final = 20
"""How much an explanation may cost, as a multiple of the verdict's cost, and in addition to it."""


@dataclass(frozen=True)
class Shrunk:
    """`core` contradict each other, given the weakened `context`. `minimal` is False if that took too long to be sure.
    `cut`: the event before which everything was left out."""

    core: Sequence[Action]
    context: Sequence[Action]
    minimal: bool
    cut: int | None = None


def with_context(
    model: Model, everything: Sequence[Action], core: Sequence[Action], once: Container[Value]
) -> list[Action]:
    """The core unchanged and, of everything else, what remains and is relevant, in order of invocation. `once`:
    elements that were added once in the whole history."""
    kept = {action.invoked: action for action in core}
    found = (kept.get(action.invoked) or weakened(model, action) for action in everything)
    return list(model.relevant(_kept_from_others([action for action in found if action is not None], once)))


def _kept_from_others(actions: Sequence[Action], once: Container[Value]) -> Sequence[Action]:
    """Marks unknown takings with the elements that they did not take."""
    unknown = [action for action in actions if action.call.f in (*TAKES, DRAIN) and action.call.output is UNKNOWN]
    if not unknown:
        return actions
    named = [element for a in actions if a.call.f not in ADDS and not a.certain for element in mentioned(a.call)]
    others = frozenset(element for element in named if element in once)
    told = {a.invoked: msgspec.structs.replace(a, call=a.call._replace(input=others)) for a in unknown}
    return [told.get(action.invoked, action) for action in actions]


def shrink(model: Model, everything: Sequence[Action], found: Contradiction, effort: Effort) -> Shrunk:
    """`found` is a contradiction among `everything`."""
    whole = _without_beginning(model, everything, found, effort) or _start(model, everything, found, effort)
    whole.run()
    left = {action.invoked for action in whole.core}
    context = [action for action in whole.all if action.invoked not in left and action.invoked >= 0]
    return Shrunk(whole.core, context, whole.sure, whole.cut)


def _without_beginning(
    model: Model, everything: Sequence[Action], found: Contradiction, effort: Effort
) -> _Shrinking | None:
    """If a contradiction remains after some cut. That is tried first: it is short, and quick to judge."""
    if not can_be_cut(model, found.actions):
        return None
    end = max(action.returned for action in found.actions)
    some = [action for action in everything if action.returned <= end and action.invoked >= 0]
    once = _added_once(everything)
    start = _Shrinking(model, _until(everything, end, once), some, once, effort)
    return start if start.cut_off_beginning(everything) else None


def _start(model: Model, everything: Sequence[Action], found: Contradiction, effort: Effort) -> _Shrinking:
    """With the actions that the algorithm named, if they contradict each other when everything else is weakened; they
    may not, if the algorithm used what a drain did not return. Otherwise with the drains, otherwise with everything."""
    certain = [action for action in everything if action.certain and action.invoked >= 0]
    once = _added_once(everything)
    blamed = {action.invoked for action in found.actions}
    core = [action for action in certain if action.invoked in blamed]
    with_drains = [action for action in certain if action.invoked in blamed or action.call.f == DRAIN]
    for some in (core, with_drains):
        end = max(action.returned for action in some)
        start = _Shrinking(model, _until(everything, end, once), some, once, effort)
        if start.is_contradiction():
            return start
    return _Shrinking(model, everything, certain, once, effort)


def _until(everything: Sequence[Action], end: int, once: Container[Value]) -> list[Action]:
    """What was invoked by then. Later takings remain if they show what unknown ones did not take."""
    found = [action for action in everything if action.invoked <= end]
    if any(action.call.f in (*TAKES, DRAIN) and action.call.output is UNKNOWN for action in found):
        inside = {action.call.input for action in found if action.call.f in ADDS and action.call.input in once}
        late = (action for action in everything if action.invoked > end and action.call.f not in ADDS)
        found += [action for action in late if inside.intersection(mentioned(action.call))]
    return found


def _added_once(actions: Sequence[Action]) -> Container[Value]:
    added = Counter(action.call.input for action in actions if action.call.f in ADDS)
    return frozenset(element for element, times in added.items() if times == 1)


class _Shrinking:
    def __init__(
        self,
        model: Model,
        everything: Sequence[Action],
        core: Sequence[Action],
        once: Container[Value],
        effort: Effort,
    ) -> None:
        self.core = sorted(core, key=lambda action: action.invoked)
        self._once = once
        self.all = with_context(model, everything, self.core, once)
        self.sure = True
        self.cut: int | None = None
        self._model = model
        self._effort = effort
        self._tries = 0

    def is_contradiction(self) -> bool:
        return self._contradicts(self.all, self.cut)

    def cut_off_beginning(self, everything: Sequence[Action]) -> bool:
        """Before the latest event that leaves a contradiction, if there is one: searched from the end, in steps that
        double, then between the last two."""
        events = [action.invoked for action in self.core]
        fine, wrong = len(events), len(events) - 1
        while wrong > 0 and not self._is_wrong_after(events[wrong]):
            fine, wrong = wrong, max(0, wrong - 2 * (len(events) - wrong))
        if wrong <= 0 and not (events and self._is_wrong_after(events[0])):
            return False
        while fine - wrong > 1:
            middle = (fine + wrong) // 2
            if self._is_wrong_after(events[middle]):
                wrong = middle
            else:
                fine = middle
        self.cut = events[wrong]
        self.core = self.core[wrong:]
        self.all = after(self._model, self.all, self.cut)
        self._once = _added_once(after(self._model, everything, self.cut))
        self.sure, self._tries = True, 0
        return True

    def _is_wrong_after(self, cut: int) -> bool:
        return self._contradicts(after(self._model, self.all, cut), cut)

    def run(self) -> None:
        size = len(self.core)
        while size > 1:
            size = min((size + 1) // 2, len(self.core))
            self._drop_pieces(size)

    def _drop_pieces(self, size: int) -> None:
        """Tries to leave out each piece of this size, oldest first."""
        at = 0
        while at < len(self.core) and len(self.core) > 1:
            if self._tries > MOST_TRIES or self._effort.is_over:
                self.sure = False
                return
            smaller = self.core[:at] + self.core[at + size :]
            if not self._drop(smaller):
                at += size

    def _drop(self, smaller: list[Action]) -> bool:
        rest = with_context(self._model, self.all, smaller, self._once)
        if not self._contradicts(rest, self.cut):
            return False
        self.core, self.all = smaller, rest
        return True

    def _contradicts(self, actions: Sequence[Action], cut: int | None) -> bool:
        self._tries += 1
        starts = () if cut is None else beginnings(self._model, actions)
        if starts is None:
            return False
        try:
            decision = decide(self._model, actions, self._effort.one_try(), starts)
        except OutOfTime:
            self.sure = False
            return False
        return isinstance(decision.outcome, Contradiction)


class Effort:
    """The cost of a verdict, in checks of the budget, and then how much more may be spent on explaining it."""

    def __init__(self, budget: Budget) -> None:
        self._budget = budget
        self._looks = 0

    @property
    def verdicts(self) -> Budget:
        return Budget(seconds_left=self._seconds_left)

    def explaining(self) -> None:
        self._looks = -MOST_TIMES * self._looks - FREE_LOOKS

    def one_try(self) -> Budget:
        """The first check is free, since every attempt has one, however short. No single attempt may use up the
        rest."""
        looks, most = -1, max(2, -self._looks // 3)

        def seconds_left() -> float:
            nonlocal looks
            looks += 1
            if looks == 0:
                return self._budget.seconds_left()
            return self._seconds_left() if looks <= most and not self.is_over else 0.0

        return Budget(seconds_left=seconds_left)

    @property
    def is_over(self) -> bool:
        return self._looks >= 0 or self._budget.seconds_left() <= 0

    def _seconds_left(self) -> float:
        self._looks += 1
        return self._budget.seconds_left()
