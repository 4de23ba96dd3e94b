"""First in first out, elements may repeat, and drains may overlap other operations: exact, by pairs.

A linearization of a queue is a row of pairs, each an addition and what took that element out, with the looks that found
the queue empty between them; additions that nobody took come last. The two halves of a pair need not be neighbours, so
nothing has to be known of what else is inside meanwhile: what is left to do says all. `added` and `taken` are the
earliest moments for what comes next (moments are those of lives.py): the latest invocation of the additions so far,
and that of everything so far. A row can go on as long as `added` is before the first return of the additions that are
left, and `taken` before the first return of the takings that are left.

What makes it quick is that there is hardly ever a choice:

1. Twins. Of two additions of one element that could as well change places, one order is enough: the one that was
   invoked earlier (or as early: nothing can happen before `added` any more) and returned earlier comes first. The same
   for two takings of it. So the first addition of an element and the first taking of it are a pair, unless one of
   several lies within another.
2. A pair whose partners are known, and that can come next, can as well come next at once. Whatever explains the rest
   still does if the pair is moved to its beginning: no return is in the way, or it could not come next. Only who finds
   the queue empty in between may mind that `taken` is later then; so either nobody does who could have come first, or
   the pair must be the one with the earliest `taken`, or one that is earlier than every return that is left.
3. Who found the queue empty, and a drain that can take out everything up to it, can do so as soon as possible: all that
   is left can still happen afterwards, and then nothing that was before is in anybody's way.

Where that leaves choices they are tried one after another, and no situation twice. An unknown taking can take out any
element that would otherwise be in the way; of several the first invoked can do what the others can.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence
from itertools import accumulate
from typing import Final, NamedTuple, TypeAlias

from raftstorm.checkers.checker import Budget
from raftstorm.checkers.models import UNKNOWN, Action
from raftstorm.checkers.models.containers import ADDS, DRAIN, asks_for_absence, mentioned
from raftstorm.checkers.objects.lives import NEVER
from raftstorm.checkers.objects.outcome import Contradiction, Linearizable, Outcome, OutOfReach

NAME: Final = "pairs of additions and takings"
STEPS_BETWEEN_LOOKS: Final = 512
"""Between checks of the time budget."""
EMPTY: Final = -2
"""The element number of a dequeue that found the queue empty."""

Path: TypeAlias = "tuple[Path, int, Sequence[int], Action] | None"
"""The path before, then the moment of a taking, the additions that it takes, and the taking itself."""


class Row:
    """Additions or takings, in order of invocation, also separately for each element."""

    def __init__(self, actions: Sequence[Action], elements: Sequence[int]) -> None:
        self.actions = actions
        self.begin = [action.invoked for action in actions]
        self.end = [action.returned if action.certain else NEVER for action in actions]
        self.element = elements
        self.positions: dict[int, list[int]] = {}
        for at, element in enumerate(elements):
            self.positions.setdefault(element, []).append(at)
        self._first_end = {
            element: list(accumulate((self.end[at] for at in reversed(places)), min))[::-1]
            for element, places in self.positions.items()
            if len(places) > 1
        }

    def opened(self, at: int, open_: tuple[int, ...], limit: int) -> tuple[int, tuple[int, ...], int]:
        """With every candidate for the next step: what was invoked before the limit, and before the first return of the
        remaining operations. Also returns that return, if it is before the limit."""
        begin, end = self.begin, self.end
        first = min([end[one] for one in open_], default=NEVER)
        start = at
        while at < len(begin) and begin[at] < first and begin[at] < limit:
            if end[at] < first:
                first = end[at]
            at += 1
        return (at, open_ + tuple(range(start, at)), first) if at > start else (at, open_, first)

    def firsts(self, open_: Sequence[int], now: int, next_: int, element: int) -> tuple[list[int], bool]:
        """Of open ones of one element, by invocation, those that may have to be the first; and whether that is one, and
        none that is invoked later may have to come before it."""
        begin, end = self.begin, self.end
        found = [open_[0]]
        for at in open_[1:]:
            if end[at] < end[found[-1]]:
                if begin[at] <= now:
                    found[-1] = at
                else:
                    found.append(at)
        return found, len(found) == 1 and end[found[0]] <= self._first_end_from(next_, element)

    def _first_end_from(self, at: int, element: int) -> int:
        """The first return of those of this element that are at this place or later."""
        ends = self._first_end.get(element)
        if ends is None:
            return NEVER
        place = bisect_left(self.positions[element], at)
        return ends[place] if place < len(ends) else NEVER


class Situation(NamedTuple):
    """What is left: everything from a place on, and what is still open before it. The rest follows from that."""

    next_add: int
    adds: tuple[int, ...]
    next_take: int
    takes: tuple[int, ...]
    unknown: int
    """How many unknown takings have been used."""
    added: int
    taken: int
    add_end: int
    """The first return of a remaining addition,"""
    take_end: int
    """and of a taking."""
    left: int
    """Remaining certain takings."""
    path: Path


class Move(NamedTuple):
    taken: int
    """The moment at which it can be done."""
    sure: bool
    """Whether its partners are known, and nothing else can be at their place."""
    end: int
    """The first return of its partners: who has to find the queue empty after that does so after the pair."""
    after: Situation


class Pairs:
    def __init__(self, actions: Sequence[Action], budget: Budget) -> None:
        """Raises OutOfReach."""
        numbers: dict[object, int] = {}
        ordered = sorted(actions, key=lambda action: action.invoked)
        adds = [action for action in ordered if action.call.f in ADDS]
        self._adds = Row(adds, [numbers.setdefault(action.call.input, len(numbers)) for action in adds])
        steps = [(action, *step) for action in ordered for step in _removals(action, numbers)]
        self._takes = Row([action for action, _, _ in steps], [element for _, element, _ in steps])
        self._follows = [follows for _, _, follows in steps]
        """True for a step of a drain that has to wait for the step before it."""
        self._in_drain = [action.certain and action.call.f == DRAIN for action, _, _ in steps]
        self._closings = [at for at, element in enumerate(self._takes.element) if element == EMPTY]
        self._drain_steps = _grouped([at for at, drain in enumerate(self._in_drain) if drain], self._takes.element)
        self._unknown = [a for a in ordered if a.call.output is UNKNOWN]
        kept = {a.call.input for a in self._unknown} or {None}
        if len(kept) > 1:
            raise OutOfReach("unknown dequeues that are known not to have taken different elements")
        self._kept = frozenset(numbers.get(element, -1) for element in (kept.pop() or ()))  # type: ignore[attr-defined]
        self._budget = budget
        self._latest = -NEVER
        """The latest return that prevented a step."""

    def decide(self) -> Outcome:
        left = sum(action.certain for action in self._takes.actions)
        todo = [self._situated(0, (), 0, (), 0, -NEVER, -NEVER, left, None)]
        tried: set[tuple[int, tuple[int, ...], int, tuple[int, ...], int]] = set()
        steps = 0
        while todo:
            here = todo.pop()
            if steps % STEPS_BETWEEN_LOOKS == 0:
                self._budget.spend()
            steps += 1
            if not here.left:
                return Linearizable(self._witness(here))
            moves = self._moves(here)
            if len(moves) == 1:
                todo.append(moves[0].after)
            elif not moves:
                self._latest = max([self._latest, *(end for end in (here.add_end, here.take_end) if end < NEVER)])
            elif here[:5] not in tried:
                tried.add(here[:5])
                moves.sort(key=lambda move: -move.taken)
                todo += [move.after for move in moves]
        rows = self._adds.actions, self._takes.actions
        return Contradiction([a for row in rows for a in row if a.certain and a.returned <= self._latest])

    def _situated(
        self,
        next_add: int,
        adds: tuple[int, ...],
        next_take: int,
        takes: tuple[int, ...],
        unknown: int,
        added: int,
        taken: int,
        left: int,
        path: Path,
    ) -> Situation:
        next_take, takes, take_end = self._takes.opened(next_take, takes, NEVER)
        next_add, adds, add_end = self._adds.opened(next_add, adds, take_end)
        return Situation(next_add, adds, next_take, takes, unknown, added, taken, add_end, take_end, left, path)

    # What can come next.

    def _moves(self, here: Situation) -> list[Move]:
        """One pair that can be made at once, or all possible ones."""
        ready = [
            at
            for before, at in zip((-1, *here.takes), here.takes, strict=False)
            if before != at - 1 or not self._follows[at]
        ]
        for at in ready:
            taken = max(here.taken, self._takes.begin[at])
            if self._takes.element[at] == EMPTY and taken < min(here.add_end, here.take_end):
                return [Move(taken, True, NEVER, self._after(here, here.adds, at, (taken, taken), ()))]
        moves = self._pairs(here, ready)
        looked_from = self._looked_from(here)
        earliest = min([move.taken for move in moves], default=NEVER)
        if here.unknown < len(self._unknown):
            earliest = min(earliest, max(here.taken, self._unknown[here.unknown].invoked))
        for move in moves:
            after = move.after
            if move.sure and (
                move.end <= looked_from or move.taken <= earliest or move.taken < min(after.add_end, after.take_end)
            ):
                return [move]
        return [*moves, *self._taken_unseen(here)]

    def _looked_from(self, here: Situation) -> int:
        """The first invocation among the remaining operations that found the queue empty."""
        if not self._closings:
            return NEVER
        begin, element = self._takes.begin, self._takes.element
        place = bisect_left(self._closings, here.next_take)
        later = begin[self._closings[place]] if place < len(self._closings) else NEVER
        return min([later, *(begin[at] for at in here.takes if element[at] == EMPTY)])

    def _after(
        self, here: Situation, adds: tuple[int, ...], take: int, moment: tuple[int, int], chosen: tuple[int, ...]
    ) -> Situation:
        action = self._takes.actions[take]
        takes = tuple(at for at in here.takes if at != take)
        path = (here.path, moment[1], chosen, action)
        left = here.left - action.certain
        return self._situated(here.next_add, adds, here.next_take, takes, here.unknown, *moment, left, path)

    def _pairs(self, here: Situation, ready: Sequence[int]) -> list[Move]:
        adds, takes = _grouped(here.adds, self._adds.element), _grouped(ready, self._takes.element)
        found = []
        for element, own in takes.items():
            if element in adds:
                first_adds, one_add = self._adds.firsts(adds[element], here.added, here.next_add, element)
                first_takes, one_take = self._first_takes(here, own, element)
                sure = one_add and one_take
                found += [
                    move
                    for add in first_adds
                    for take in first_takes
                    if (move := self._pair(here, add, take, sure)) is not None
                ]
        return found

    def _first_takes(self, here: Situation, ready: Sequence[int], element: int) -> tuple[list[int], bool]:
        """Like Row.firsts, except that a step of a drain cannot swap with another removal of the same element."""
        takes = self._takes
        plain = [at for at in ready if not self._in_drain[at]]
        firsts, forced = takes.firsts(plain, here.taken, here.next_take, element) if plain else ([], True)
        firsts += [at for at in ready if self._in_drain[at]]
        if not forced or len(firsts) > 1:
            return firsts, False
        rivals = self._drain_steps.get(element, ()) if plain else takes.positions[element]
        for index in range(bisect_left(rivals, here.takes[0]), len(rivals)):
            at = rivals[index]
            if takes.begin[at] >= takes.end[firsts[0]]:
                break
            if takes.actions[at] is not takes.actions[firsts[0]] and (at >= here.next_take or at in here.takes):
                return firsts, False
        return firsts, True

    def _pair(self, here: Situation, add: int, take: int, sure: bool) -> Move | None:
        added = max(here.added, self._adds.begin[add])
        taken = max(here.taken, added, self._takes.begin[take])
        if taken >= here.take_end:
            return None
        end = min(self._adds.end[add], self._takes.end[take])
        rest = tuple(at for at in here.adds if at != add)
        return Move(taken, sure, end, self._after(here, rest, take, (added, taken), (add,)))

    def _taken_unseen(self, here: Situation) -> Iterator[Move]:
        """By the next unknown taking."""
        if here.unknown == len(self._unknown):
            return
        action = self._unknown[here.unknown]
        used = here.unknown + (action.call.f != DRAIN)  # a drain can remove any number of elements
        for element, own in _grouped(here.adds, self._adds.element).items():
            for add in self._adds.firsts(own, here.added, here.next_add, element)[0]:
                added = max(here.added, self._adds.begin[add])
                taken = max(here.taken, added, action.invoked)
                if element in self._kept or self._adds.end[add] == NEVER or taken >= here.take_end:
                    continue
                rest = tuple(at for at in here.adds if at != add)
                path = (here.path, taken, (add,), action)
                after = (here.next_take, here.takes, used, added, taken, here.left, path)
                yield Move(taken, False, NEVER, self._situated(here.next_add, rest, *after))

    def _witness(self, end: Situation) -> list[Action]:
        """Everything with its moment, in order."""
        path, steps = end.path, list[tuple[int, Sequence[int], Action]]()
        while path is not None:
            path, taken, adds, take = path
            steps.append((taken, adds, take))
        found: list[tuple[int, int, int, Action]] = []
        gone: set[int] = set()
        now = -NEVER
        for at, (taken, adds, take) in enumerate(reversed(steps)):
            for place, add in enumerate(adds):
                now = max(now, self._adds.begin[add])
                found.append((now, at, place, self._adds.actions[add]))
            found.append((taken, at, len(adds), take))
            now = now if adds else taken
            gone.update(adds)
        for add, action in enumerate(self._adds.actions):
            if add not in gone and action.certain:
                found.append((max(end.added, action.invoked), len(steps), add, action))
        found.sort(key=lambda each: each[:3])
        return [action for *_, action in found]


def _removals(action: Action, numbers: Mapping[object, int]) -> list[tuple[int, bool]]:
    """Splits an action into dequeues: each one's element number or EMPTY, and whether it follows the previous one."""
    if action.call.f in ADDS:
        return []
    elements = [numbers.get(element, -1) for element in mentioned(action.call)]
    if action.certain and asks_for_absence(action.call):
        elements.append(EMPTY)
    return [(element, action.certain and at > 0) for at, element in enumerate(elements)]


def _grouped(open_: Sequence[int], element: Sequence[int]) -> dict[int, list[int]]:
    found: dict[int, list[int]] = {}
    for at in open_:
        found.setdefault(element[at], []).append(at)
    return found


def decide(actions: Sequence[Action], budget: Budget) -> Outcome:
    """Raises OutOfReach, and OutOfTime when the budget is used up."""
    return Pairs(actions, budget).decide()
