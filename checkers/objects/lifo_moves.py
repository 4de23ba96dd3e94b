"""Generates the moves of the stack search.

A `Progress` is a set of linearized operations, regardless of the stack's contents. `first` and `last` are the earliest
invocation and the latest return of an element's pops; an element that may stay has no `last`. Four rules prune moves:

1. Open pushes of one element are taken in order of return, and so are pops.
2. The top element is popped immediately, unless the pop could belong to a remaining push.
3. Pushes are delayed as long as possible. If a pop is due, only a push of its element can help.
4. An element is not pushed if another would have to be pushed above it and outlive it.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from typing import Final

from raftstorm.checkers.counterexample import NotApplicable
from raftstorm.checkers.models import UNKNOWN, Action
from raftstorm.checkers.models.queues_and_stacks import ADDS, found_empty
from raftstorm.checkers.objects.element_lifetimes import NEVER

ANY: Final = -1
"""The element of an indeterminate pop."""
EMPTY: Final = -2
"""The element of a pop that found the stack empty."""


class Progress:
    __slots__ = ("after", "certain", "end", "left", "moves", "next", "open", "pops", "pushes", "spent", "unseen")

    def __init__(self, next_: int, open_: tuple[int, ...], end: int, left: int, spent: int) -> None:
        self.next = next_
        """The index from which all operations remain."""
        self.open = open_
        """The remaining operations before `next`."""
        self.end = end
        """The earliest return of a remaining operation."""
        self.left = left
        """Remaining certain pops."""
        self.spent = spent
        """The uncertain operations that are done, as bits."""
        self.certain = 0
        """An identifier of the set of linearized certain operations."""
        self.pushes: dict[int, int] = {}
        self.pops: dict[int, int] = {}
        """The open pop of each element that returns first."""
        self.unseen = -1
        """The first open indeterminate pop."""
        self.after: dict[int, Progress] = {}
        self.moves: dict[int, Sequence[int]] = {}
        """The cached moves for each top element."""


class MoveGenerator:
    def __init__(self, actions: Sequence[Action]) -> None:
        self.actions = sorted(actions, key=lambda action: action.invoked)
        self.begin = [action.invoked for action in self.actions]
        self.end = [action.returned if action.certain else NEVER for action in self.actions]
        self.pushes = [action.call.f in ADDS for action in self.actions]
        numbers: dict[object, int] = {}
        self.element = [self._taken(action, numbers) for action in self.actions]
        unknown = {action.call.input for action in self.actions if action.call.output is UNKNOWN} or {None}
        if len(unknown) > 1:
            raise NotApplicable("indeterminate pops exclude different elements")
        self._by_element: dict[tuple[bool, int], list[int]] = {}
        for at, element in enumerate(self.element):
            self._by_element.setdefault((self.pushes[at], element), []).append(at)
        others = {numbers.get(element, EMPTY) for element in (unknown.pop() or ())}  # type: ignore[attr-defined]
        self.kept = others.union(element for element in range(len(numbers)) if self._all_seen(element))
        """The elements that no indeterminate pop can have removed."""
        self.first, self.last = self._times(len(numbers))
        self._known: dict[tuple[int, tuple[int, ...]], Progress] = {}
        self._certain_ids: dict[tuple[int, tuple[int, ...]], int] = {}

    @staticmethod
    def _taken(action: Action, numbers: dict[object, int]) -> int:
        if action.call.output is UNKNOWN:
            return ANY
        if found_empty(action.call):
            return EMPTY
        element = action.call.input if action.call.f in ADDS else action.call.output
        return numbers.setdefault(element, len(numbers))

    def _all_seen(self, element: int) -> bool:
        """Returns True if successful pops account for every push of the element."""
        certain = [at for at in self._by_element.get((False, element), ()) if self.end[at] < NEVER]
        return len(certain) >= len(self._by_element.get((True, element), ()))

    def _times(self, elements: int) -> tuple[list[int], list[int]]:
        """Returns the earliest invocation and the latest return of each element's pops."""
        unseen = [self.begin[at] for at in self._by_element.get((False, ANY), ())[:1]]
        first, last = [], []
        for element in range(elements):
            pops = self._by_element.get((False, element), ())
            unknown = [] if element in self.kept else unseen
            first.append(min([*(self.begin[at] for at in pops[:1]), *unknown], default=NEVER))
            last.append(max((self.end[at] for at in pops), default=NEVER) if self._all_seen(element) else NEVER)
        return first, last

    def start(self) -> Progress:
        certain_pops = [at for at, push in enumerate(self.pushes) if not push and self.end[at] < NEVER]
        return self._progress(0, (), len(certain_pops), 0)

    def after(self, current: Progress, at: int) -> Progress:
        """Returns the search state after linearizing the open operation at index `at`."""
        successor = current.after.get(at)
        if successor is None:
            certain = self.end[at] < NEVER
            left = current.left - (certain and not self.pushes[at])
            spent = current.spent if certain else current.spent | 1 << at
            successor = current.after[at] = self._progress(
                current.next, tuple(one for one in current.open if one != at), left, spent
            )
        return successor

    def _progress(self, next_: int, open_: tuple[int, ...], left: int, spent: int) -> Progress:
        begin, ends = self.begin, self.end
        end = min([ends[at] for at in open_], default=NEVER)
        start = next_
        while next_ < len(begin) and begin[next_] < end:
            if ends[next_] < end:
                end = ends[next_]
            next_ += 1
        if next_ > start:
            open_ += tuple(range(start, next_))
        found = self._known.get((next_, open_))
        if found is None:
            found = self._known[next_, open_] = Progress(next_, open_, end, left, spent)
            self._index_open_operations(found)
        return found

    def _index_open_operations(self, current: Progress) -> None:
        element, ends = self.element, self.end
        uncertain = False
        for at in current.open:
            what, end = element[at], ends[at]
            uncertain = uncertain or end == NEVER
            if what == ANY:
                current.unseen = at if current.unseen < 0 else current.unseen
                continue
            first = current.pushes if self.pushes[at] else current.pops
            if what not in first or end < ends[first[what]]:
                first[what] = at
        certain = tuple(at for at in current.open if ends[at] < NEVER) if uncertain else current.open
        current.certain = self._certain_ids.setdefault((current.next, certain), len(self._certain_ids))

    def moves(self, current: Progress, top: int) -> Sequence[int]:
        """Returns one forced move, or all candidates with the most promising last. Indeterminate pops are excluded."""
        found = current.moves.get(top)
        if found is None:
            found = current.moves[top] = self._moves(current, top)
        return found

    def _moves(self, current: Progress, top: int) -> Sequence[int]:
        pop = current.pops.get(top, -1)
        if pop >= 0 and (top == EMPTY or self.pops_current_top(current, pop)):
            return (pop,)
        urgent = next(at for at in current.open if self.end[at] == current.end)
        if self.pushes[urgent]:
            found = self._next_pushes(current, urgent)
        else:
            push = current.pushes.get(self.element[urgent])
            found = [] if push is None else [push]
        return found if pop < 0 else [*found, pop]

    def pops_current_top(self, current: Progress, pop: int) -> bool:
        """Returns True if this pop takes the element that is on top now, or an equal one."""
        element, end = self.element[pop], self.end[pop]
        pushes, pops = self._by_element.get((True, element), ()), self._by_element[False, element]
        if len(pushes) == len(pops) == 1:
            return True
        later = bisect_left(pushes, current.next)
        if element in current.pushes or (later < len(pushes) and self.begin[pushes[later]] < end):
            return False
        return all(self.end[at] >= end for at in pops[bisect_left(pops, current.next) :])

    def _next_pushes(self, current: Progress, urgent: int) -> list[int]:
        first, last, end, pushes = self.first, self.last, self.end, current.pushes
        found = []
        for element, at in pushes.items():
            begin, gone = first[element], last[element]
            if gone == NEVER or not any(
                gone <= first[other] and end[one] <= begin for other, one in pushes.items() if other != element
            ):
                found.append(at)
        found.sort(key=lambda at: (at == urgent, last[self.element[at]]))
        return found
