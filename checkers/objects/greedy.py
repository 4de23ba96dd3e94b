"""Tries to linearize a short queue or stack history greedily, without backtracking.

Each operation takes effect at its return, just after whatever must precede it. Every step is legal, so success gives a
linearization; failure proves nothing. A queue adds concurrent elements in the order of their removal. A stack first
pushes the elements that must outlive the current one. Among equal elements, a queue removes the oldest and a stack the
newest.

This runs on thousands of short histories, so the cost per operation matters.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Sequence
from itertools import accumulate
from operator import attrgetter
from typing import Final

from raftstorm.checkers.counterexample import Linearizable
from raftstorm.checkers.models import Action
from raftstorm.checkers.models.queues_and_stacks import ADDS, DRAIN, known_elements
from raftstorm.checkers.objects.element_lifetimes import NEVER

NAME: Final = "greedy linearization"
MAX_ACTIONS: Final = 200
"""The maximum number of operations. Longer histories nearly always need backtracking."""
INVOKED: Final = attrgetter("invoked")
RETURNED: Final = attrgetter("returned")


class _Stuck(Exception):
    """Raised when the greedy order cannot be extended."""


class _Greedy:
    def __init__(self, actions: Sequence[Action], *, lifo: bool) -> None:
        self._lifo = lifo
        self._top = -1 if lifo else 0
        self._actions = sorted(actions, key=INVOKED)
        self._returns = sorted([action for action in self._actions if action.certain], key=RETURNED)
        adds = [action for action in self._actions if action.call.f in ADDS]
        takes = [action for action in self._returns if action.call.f not in ADDS]
        self._out = self._taken_out(adds, takes)
        """When the element of an addition is taken out, by the addition's invocation."""
        self._contents: list[object] = []
        self._added_at: list[int] = []
        """The invocation index of the push of each element on the stack."""
        self._adds: dict[int, Action] = {}
        """The open additions, by invocation index."""
        self._takes: dict[object, dict[int, Action]] = {}
        """The open removals, by element (None for an empty response) and invocation index."""
        self._drains: dict[int, Action] = {}
        self.order: list[Action] = []

    def _taken_out(self, adds: Sequence[Action], takes: Sequence[Action]) -> dict[int, int]:
        found: dict[int, int] = {}
        left: dict[object, list[int]] = {}
        """The additions not yet matched with a removal."""
        for add in adds:
            found[add.invoked] = NEVER
            left.setdefault(add.call.input, []).append(add.invoked)
        for take in takes:
            end = take.returned
            moment = end * MAX_ACTIONS
            for element in known_elements(take.call):
                if candidates := left.get(element):
                    at = bisect_left(candidates, end) - 1 if self._lifo and len(candidates) > 1 else 0
                    found[candidates.pop(at)] = moment
                    moment += 1
        return found if self._lifo else _tighten_deadlines(adds, found)

    def run(self) -> None:
        """Builds `order`, or raises _Stuck."""
        adds, takes, drains, actions = self._adds, self._takes, self._drains, self._actions
        at = 0
        for action in self._returns:
            end, call, begin = action.returned, action.call, action.invoked
            while at < len(actions) and (begun := actions[at]).invoked < end:
                if begun.call.f in ADDS:
                    adds[begun.invoked] = begun
                else:
                    self._take_or_wait(begun)
                at += 1
            if drains:
                self._drain_at_once()
            if begin in adds:
                if len(adds) > 1:
                    self._add_what_precedes(begin)
                self._add(begin)
            elif begin in drains:
                self._drained(begin)
            elif call.f not in ADDS and begin in takes.get(call.output, ()):
                self._taken(action)

    def _take_or_wait(self, action: Action) -> None:
        call = action.call
        if call.f == DRAIN:
            self._drains[action.invoked] = action
        elif call.output is None and not self._contents:
            self.order.append(action)
        elif self._lifo and self._contents and self._contents[-1] == call.output:
            self._take(action)
            self._take_at_once()
        else:
            self._takes.setdefault(call.output, {})[action.invoked] = action

    def _add_what_precedes(self, at: int) -> None:
        """Applies the open additions that must precede the given one."""
        adds, out = self._adds, self._out
        deadline = out[at]
        if self._lifo:
            below = [one for one, add in adds.items() if deadline < out[one] and add.returned * MAX_ACTIONS < deadline]
            for one in sorted(below, key=out.__getitem__, reverse=True):
                if one in adds:
                    self._add_what_precedes(one)
                    self._add(one)
        else:
            for one in sorted([one for one in adds if out[one] < deadline], key=out.__getitem__):
                self._add(one)

    def _add(self, at: int) -> None:
        action = self._adds.pop(at, None)
        if action is None:
            return  # It was already applied as a predecessor.
        self._contents.append(action.call.input)
        self.order.append(action)
        if self._lifo:
            self._added_at.append(at)
            if action.call.input in self._takes:
                self._take_at_once()

    def _take_at_once(self) -> None:
        """Applies the open pops that match the top of the stack."""
        contents, takes = self._contents, self._takes
        while contents and (top := contents[-1]) in takes and takes[top]:
            self._take_out(top)

    def _taken(self, action: Action) -> None:
        wanted, contents = action.call.output, self._contents
        if wanted is None:
            while contents:
                self._take_out(contents[self._top])
        elif self._lifo:
            if not self._exchanged(action):
                self._add(self._first_add(wanted))  # And it is taken at once.
        else:
            while contents and contents[0] != wanted:
                self._take_out(contents[0])
            if not contents:
                self._add(self._first_add(wanted))
            self._take_out(wanted)

    def _exchanged(self, action: Action) -> bool:
        """Swaps the pop with an earlier linearized pop of an equal element that could have happened later, if there is
        one.
        """
        wanted = action.call.output
        for at in range(len(self.order) - 1, -1, -1):
            other = self.order[at]
            if other.returned < action.invoked:
                return False
            if other.call.output == wanted and other.returned > action.returned:
                self.order[at] = action
                candidates = self._takes[wanted]
                del candidates[action.invoked]
                candidates[other.invoked] = other
                return True
        return False

    def _drained(self, at: int) -> None:
        """Completes a drain, after other removals have taken the elements that it did not return."""
        while self._contents and at in self._drains:
            self._take_out(self._contents[0])
        if at in self._drains:
            raise _Stuck  # It could have happened before.

    def _drain_at_once(self) -> None:
        """Applies each open drain that matches the whole contents."""
        for drain in list(self._drains.values()):
            wanted, contents = known_elements(drain.call), self._contents
            if wanted[: len(contents)] != tuple(contents):
                continue
            left = wanted[len(contents) :]
            if left and not Counter(left) <= Counter(add.call.input for add in self._adds.values()):
                continue
            for element in left:
                self._add(self._first_add(element))
            contents.clear()
            del self._drains[drain.invoked]
            self.order.append(drain)
            self._observe_empty()

    def _first_add(self, element: object) -> int:
        """Returns the open addition of this element that returns first."""
        found = [add for add in self._adds.values() if add.call.input == element]
        if not found:
            raise _Stuck
        return min(found, key=RETURNED).invoked

    def _take_out(self, element: object) -> None:
        candidates = self._takes.get(element)
        if not candidates:
            raise _Stuck
        self._take(
            candidates.pop(min(candidates, key=lambda at: candidates[at].returned))
            if len(candidates) > 1
            else candidates.popitem()[1]
        )

    def _take(self, action: Action) -> None:
        self.order.append(action)
        self._contents.pop(self._top)
        if self._lifo and self._out[at := self._added_at.pop()] != (end := action.returned * MAX_ACTIONS):
            self._swap_removal_times(at, end)
        if not self._contents:
            self._observe_empty()
        if self._drains:
            self._drain_at_once()

    def _swap_removal_times(self, at: int, end: int) -> None:
        """Swaps the planned removal times of two equal elements, after one was popped in place of the other."""
        out = self._out
        for other, moment in out.items():
            if moment == end:
                out[other], out[at] = out[at], end
                return

    def _observe_empty(self) -> None:
        """Applies the open operations that found the container empty."""
        if observers := self._takes.pop(None, None):
            self.order += observers.values()


def _tighten_deadlines(adds: Sequence[Action], out: dict[int, int]) -> dict[int, int]:
    """Tightens removal times, so that an element leaves the queue before any element added after it."""
    begins = [*out]
    first = [NEVER, *accumulate(reversed(out.values()), min)]
    return {add.invoked: min(out[add.invoked], first[len(begins) - bisect_right(begins, add.returned)]) for add in adds}


def attempt(actions: Sequence[Action], *, lifo: bool) -> Linearizable[Action] | None:
    """Returns a linearization, or None if the attempt fails. `lifo` selects a stack."""
    if len(actions) > MAX_ACTIONS:
        return None
    greedy = _Greedy(actions, lifo=lifo)
    try:
        greedy.run()
    except _Stuck:
        return None
    return Linearizable(greedy.order)
