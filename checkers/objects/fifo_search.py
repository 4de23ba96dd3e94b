"""Decides linearizability of FIFO queues with repeated elements, by pairing additions with removals.

A linearization is a sequence of (addition, removal) pairs, with empty dequeues between them and unremoved additions
last. The remaining operations determine the search state, so queue contents are never stored. `added` and `taken` are
the earliest moments for the next addition and removal. The sequence can continue while each is before the first return
of the remaining operations of its kind. A drain is split into dequeues that must stay in order.

Three rules leave few choices:

1. Of two additions of one element, the one that was invoked and returned earlier goes first; likewise for removals
   outside drains. So the first addition and the first removal of an element are a pair, unless intervals are nested.
2. A forced pair that can come next is taken immediately, since moving it forward violates no return. Only an empty
   dequeue can be hurt by the later `taken`. So the rule requires that none could come first, or that the pair has the
   earliest `taken`, or that it precedes all remaining returns.
3. An empty dequeue is taken as soon as possible.

Remaining choices are searched depth-first with memoization. An indeterminate removal may take any element, and they are
used in invocation order.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence
from itertools import accumulate
from typing import Final, NamedTuple, TypeAlias

from raftstorm.checkers.checker import Budget
from raftstorm.checkers.counterexample import Linearizable, Outcome, Violation
from raftstorm.checkers.models import UNKNOWN, Action
from raftstorm.checkers.models.queues_and_stacks import ADDS, DRAIN, known_elements, observes_absence
from raftstorm.checkers.objects.element_lifetimes import NEVER

NAME: Final = "pairing of additions and removals"
CHECK_INTERVAL: Final = 512
"""The number of steps between checks of the time limit."""
EMPTY: Final = -2
"""The element number of a dequeue that found the queue empty."""

Path: TypeAlias = "tuple[Path, int, Sequence[int], Action] | None"
"""A linked list of steps: the previous path, the moment of a removal, its addition (if any), and the removal."""


class ActionList:
    """The additions or the removals, in invocation order and indexed by element."""

    def __init__(self, actions: Sequence[Action], elements: Sequence[int]) -> None:
        self.actions = actions
        self.begin = [action.invoked for action in actions]
        self.end = [action.returned if action.certain else NEVER for action in actions]
        self.element = elements
        self.positions: dict[int, list[int]] = {}
        for at, element in enumerate(elements):
            self.positions.setdefault(element, []).append(at)
        self._first_end = {
            element: list(accumulate((self.end[at] for at in reversed(positions)), min))[::-1]
            for element, positions in self.positions.items()
            if len(positions) > 1
        }

    def opened(self, at: int, open_: tuple[int, ...], limit: int) -> tuple[int, tuple[int, ...], int]:
        """Opens every action invoked before `limit` and before the earliest remaining return.

        Returns the next unopened index, the open indexes, and the earliest return among them.
        """
        begin, end = self.begin, self.end
        first = min([end[one] for one in open_], default=NEVER)
        start = at
        while at < len(begin) and begin[at] < first and begin[at] < limit:
            if end[at] < first:
                first = end[at]
            at += 1
        return (at, open_ + tuple(range(start, at)), first) if at > start else (at, open_, first)

    def firsts(self, open_: Sequence[int], now: int, next_: int, element: int) -> tuple[list[int], bool]:
        """Returns the open actions on an element that may have to come first, and whether the choice is forced."""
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
        """Returns the earliest return among the element's actions from index `at` on."""
        ends = self._first_end.get(element)
        if ends is None:
            return NEVER
        position = bisect_left(self.positions[element], at)
        return ends[position] if position < len(ends) else NEVER


class SearchState(NamedTuple):
    """A search state. The remaining actions are the open ones, and all from the `next_` indexes on."""

    next_add: int
    adds: tuple[int, ...]
    next_take: int
    takes: tuple[int, ...]
    unknown: int
    """How many indeterminate removals have been used."""
    added: int
    taken: int
    add_end: int
    """The earliest return of a remaining addition."""
    take_end: int
    """The earliest return of a remaining removal."""
    left: int
    """Remaining certain removals."""
    path: Path


class Move(NamedTuple):
    taken: int
    """The earliest moment of the removal."""
    is_forced: bool
    """True if the pairing is forced."""
    end: int
    """The earlier return of the pair. An empty dequeue invoked after it must follow the pair."""
    after: SearchState


class PairingSearch:
    def __init__(self, actions: Sequence[Action], budget: Budget) -> None:
        numbers: dict[object, int] = {}
        ordered = sorted(actions, key=lambda action: action.invoked)
        adds = [action for action in ordered if action.call.f in ADDS]
        self._adds = ActionList(adds, [numbers.setdefault(action.call.input, len(numbers)) for action in adds])
        steps = [(action, *step) for action in ordered for step in _removals(action, numbers)]
        self._takes = ActionList([action for action, _, _ in steps], [element for _, element, _ in steps])
        self._follows = [follows for _, _, follows in steps]
        """True for a step of a drain that has to wait for the step before it."""
        self._in_drain = [action.certain and action.call.f == DRAIN for action, _, _ in steps]
        self._empties = [at for at, element in enumerate(self._takes.element) if element == EMPTY]
        self._drain_steps = _grouped([at for at, drain in enumerate(self._in_drain) if drain], self._takes.element)
        self._unknown = [a for a in ordered if a.call.output is UNKNOWN]
        kept = {a.call.input for a in self._unknown} or {None}
        assert len(kept) == 1, "shrinking excludes the same elements from every indeterminate removal"
        self._kept = frozenset(numbers.get(element, -1) for element in (kept.pop() or ()))  # type: ignore[attr-defined]
        self._budget = budget
        self._latest = -NEVER
        """The latest return that prevented a step."""

    def decide(self) -> Outcome[Action]:
        left = sum(action.certain for action in self._takes.actions)
        todo = [self._make_state(0, (), 0, (), 0, -NEVER, -NEVER, left, None)]
        tried: set[tuple[int, tuple[int, ...], int, tuple[int, ...], int]] = set()
        steps = 0
        while todo:
            state = todo.pop()
            if steps % CHECK_INTERVAL == 0:
                self._budget.spend()
            steps += 1
            if not state.left:
                return Linearizable(self._witness(state))
            moves = self._moves(state)
            if len(moves) == 1:
                todo.append(moves[0].after)
            elif not moves:
                self._latest = max([self._latest, *(end for end in (state.add_end, state.take_end) if end < NEVER)])
            elif state[:5] not in tried:
                tried.add(state[:5])
                moves.sort(key=lambda move: -move.taken)
                todo += [move.after for move in moves]
        rows = self._adds.actions, self._takes.actions
        return Violation([a for row in rows for a in row if a.certain and a.returned <= self._latest])

    def _make_state(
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
    ) -> SearchState:
        next_take, takes, take_end = self._takes.opened(next_take, takes, NEVER)
        next_add, adds, add_end = self._adds.opened(next_add, adds, take_end)
        return SearchState(next_add, adds, next_take, takes, unknown, added, taken, add_end, take_end, left, path)

    def _moves(self, state: SearchState) -> list[Move]:
        """Returns one forced move, or else all possible moves."""
        ready = [
            at
            for before, at in zip((-1, *state.takes), state.takes, strict=False)
            if before != at - 1 or not self._follows[at]
        ]
        for at in ready:
            taken = max(state.taken, self._takes.begin[at])
            if self._takes.element[at] == EMPTY and taken < min(state.add_end, state.take_end):
                return [Move(taken, True, NEVER, self._after(state, state.adds, at, (taken, taken), ()))]
        moves = self._pairs(state, ready)
        first_empty = self._first_empty_invocation(state)
        earliest = min([move.taken for move in moves], default=NEVER)
        if state.unknown < len(self._unknown):
            earliest = min(earliest, max(state.taken, self._unknown[state.unknown].invoked))
        for move in moves:
            after = move.after
            if move.is_forced and (
                move.end <= first_empty or move.taken <= earliest or move.taken < min(after.add_end, after.take_end)
            ):
                return [move]
        return [*moves, *self._indeterminate_moves(state)]

    def _first_empty_invocation(self, state: SearchState) -> int:
        """Returns the first invocation among the remaining operations that found the queue empty."""
        if not self._empties:
            return NEVER
        begin, element = self._takes.begin, self._takes.element
        position = bisect_left(self._empties, state.next_take)
        later = begin[self._empties[position]] if position < len(self._empties) else NEVER
        return min([later, *(begin[at] for at in state.takes if element[at] == EMPTY)])

    def _after(
        self, state: SearchState, adds: tuple[int, ...], take: int, moment: tuple[int, int], chosen: tuple[int, ...]
    ) -> SearchState:
        action = self._takes.actions[take]
        takes = tuple(at for at in state.takes if at != take)
        path = (state.path, moment[1], chosen, action)
        left = state.left - action.certain
        return self._make_state(state.next_add, adds, state.next_take, takes, state.unknown, *moment, left, path)

    def _pairs(self, state: SearchState, ready: Sequence[int]) -> list[Move]:
        adds, takes = _grouped(state.adds, self._adds.element), _grouped(ready, self._takes.element)
        found = []
        for element, candidates in takes.items():
            if element in adds:
                first_adds, one_add = self._adds.firsts(adds[element], state.added, state.next_add, element)
                first_takes, one_take = self._first_takes(state, candidates, element)
                is_forced = one_add and one_take
                found += [
                    move
                    for add in first_adds
                    for take in first_takes
                    if (move := self._pair(state, add, take, is_forced)) is not None
                ]
        return found

    def _first_takes(self, state: SearchState, ready: Sequence[int], element: int) -> tuple[list[int], bool]:
        """Returns the candidate first removals like `ActionList.firsts`, except that a step of a drain cannot swap with
        another removal of the same element.
        """
        takes = self._takes
        plain = [at for at in ready if not self._in_drain[at]]
        firsts, forced = takes.firsts(plain, state.taken, state.next_take, element) if plain else ([], True)
        firsts += [at for at in ready if self._in_drain[at]]
        if not forced or len(firsts) > 1:
            return firsts, False
        rivals = self._drain_steps.get(element, ()) if plain else takes.positions[element]
        for index in range(bisect_left(rivals, state.takes[0]), len(rivals)):
            at = rivals[index]
            if takes.begin[at] >= takes.end[firsts[0]]:
                break
            if takes.actions[at] is not takes.actions[firsts[0]] and (at >= state.next_take or at in state.takes):
                return firsts, False
        return firsts, True

    def _pair(self, state: SearchState, add: int, take: int, is_forced: bool) -> Move | None:
        added = max(state.added, self._adds.begin[add])
        taken = max(state.taken, added, self._takes.begin[take])
        if taken >= state.take_end:
            return None
        end = min(self._adds.end[add], self._takes.end[take])
        rest = tuple(at for at in state.adds if at != add)
        return Move(taken, is_forced, end, self._after(state, rest, take, (added, taken), (add,)))

    def _indeterminate_moves(self, state: SearchState) -> Iterator[Move]:
        """Yields the moves in which the next indeterminate removal takes an element."""
        if state.unknown == len(self._unknown):
            return
        action = self._unknown[state.unknown]
        used = state.unknown + (action.call.f != DRAIN)  # a drain can remove any number of elements
        for element, candidates in _grouped(state.adds, self._adds.element).items():
            for add in self._adds.firsts(candidates, state.added, state.next_add, element)[0]:
                added = max(state.added, self._adds.begin[add])
                taken = max(state.taken, added, action.invoked)
                if element in self._kept or self._adds.end[add] == NEVER or taken >= state.take_end:
                    continue
                rest = tuple(at for at in state.adds if at != add)
                path = (state.path, taken, (add,), action)
                after = (state.next_take, state.takes, used, added, taken, state.left, path)
                yield Move(taken, False, NEVER, self._make_state(state.next_add, rest, *after))

    def _witness(self, end: SearchState) -> list[Action]:
        """Builds the linearization from the path to a final state."""
        path, steps = end.path, list[tuple[int, Sequence[int], Action]]()
        while path is not None:
            path, taken, adds, take = path
            steps.append((taken, adds, take))
        found: list[tuple[int, int, int, Action]] = []
        removed: set[int] = set()
        now = -NEVER
        for at, (taken, adds, take) in enumerate(reversed(steps)):
            for position, add in enumerate(adds):
                now = max(now, self._adds.begin[add])
                found.append((now, at, position, self._adds.actions[add]))
            found.append((taken, at, len(adds), take))
            now = now if adds else taken
            removed.update(adds)
        for add, action in enumerate(self._adds.actions):
            if add not in removed and action.certain:
                found.append((max(end.added, action.invoked), len(steps), add, action))
        found.sort(key=lambda each: each[:3])
        return [action for *_, action in found]


def _removals(action: Action, numbers: Mapping[object, int]) -> list[tuple[int, bool]]:
    """Splits an action into single dequeues.

    Each has an element id (or EMPTY) and a flag for whether it must follow the previous dequeue.
    """
    if action.call.f in ADDS:
        return []
    elements = [numbers.get(element, -1) for element in known_elements(action.call)]
    if action.certain and observes_absence(action.call):
        elements.append(EMPTY)
    return [(element, action.certain and at > 0) for at, element in enumerate(elements)]


def _grouped(open_: Sequence[int], element: Sequence[int]) -> dict[int, list[int]]:
    found: dict[int, list[int]] = {}
    for at in open_:
        found.setdefault(element[at], []).append(at)
    return found


def decide(actions: Sequence[Action], budget: Budget) -> Outcome[Action]:
    """Decides linearizability for any history of a FIFO queue. Raises OutOfTime."""
    return PairingSearch(actions, budget).decide()
