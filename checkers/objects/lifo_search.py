"""Decides linearizability of stacks with repeated elements, in polynomial time for a fixed number of clients.

This is Wing and Gong's search with summaries, as for pushdown systems (Reps, Horwitz and Sagiv, 1995). The possible
moves depend only on the completed operations and the top element (lifo_moves.py). So everything between a push and its
pop is explored once, as a `Layer`, and reused for every stack below it. Without this, a wrong choice deep in the stack
would repeat all the work above it.

1. The search is depth-first, so a valid history usually succeeds on the first path.
2. An indeterminate pop is delayed until directly before another pop.
3. With the same certain operations done, a state that used fewer indeterminate ones dominates.
4. An element is never pushed onto one that must be popped first.
5. Nothing below an element that is never popped is observable, so all such stacks share one layer.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple, TypeAlias

from raftstorm.checkers.checker import Budget
from raftstorm.checkers.models import Action
from raftstorm.checkers.objects.lifetimes import NEVER
from raftstorm.checkers.objects.lifo_moves import NOTHING, Place, Places
from raftstorm.checkers.objects.outcome import Contradiction, Linearizable, Outcome

NAME: Final = "depth-first search with stack summaries"
STEPS_BETWEEN_LOOKS: Final = 512
"""The number of steps between checks of the time limit."""
FOR_GOOD: Final = -3
"""The element on top of a stack from which nothing more can be popped."""

Path: TypeAlias = "tuple[Path, int, Path, int] | None"
"""A linked list within a layer: the previous path, an operation and, for a push, the path above it and its pop."""
Seen: TypeAlias = dict[int, list[int]]
"""The sets of indeterminate operations used, keyed by `Place.certain` (complemented if a pop must follow)."""


class Layer:
    """All stacks whose top element was pushed after the same set of operations."""

    __slots__ = ("below", "element", "seen", "until", "ways_out")

    def __init__(self, element: int, until: int, seen: Seen) -> None:
        self.element = element
        self.until = until
        """The latest time by which something in the stack must have been popped."""
        self.below: list[tuple[Layer, Path, int]] = []
        """The entries into this layer: the layer below, the path within it, and the push."""
        self.ways_out: list[tuple[Place, Path, int, bool]] = []
        """The exits: the resulting progress, the path, the pop, and whether another pop must follow."""
        self.seen = seen


class Situation(NamedTuple):
    layer: Layer
    place: Place
    path: Path
    hurried: bool
    """The next operation has to be a pop, or find the stack empty."""


class Depth:
    def __init__(self, actions: Sequence[Action], budget: Budget) -> None:
        self._places = Places(actions)
        self._budget = budget
        self._layers: dict[tuple[Place, int, int], Layer] = {}
        self._permanent: Seen = {}
        self._todo: list[Situation] = []

    def decide(self) -> Outcome:
        todo, places = self._todo, self._places
        todo.append(Situation(Layer(NOTHING, NEVER, {}), places.start(), None, False))
        steps, latest = 0, -NEVER
        while todo:
            state = todo.pop()
            if not _is_new(state):
                continue
            if steps % STEPS_BETWEEN_LOOKS == 0:
                self._budget.spend()
            steps += 1
            if not state.place.left:
                return Linearizable(self._witness(state))
            before = len(todo)
            self._expand(state)
            if len(todo) == before:
                latest = max(latest, state.place.end)
        return Contradiction([action for action in places.actions if action.certain and action.returned <= latest])

    def _expand(self, state: Situation) -> None:
        """Pushes the successor states, with the most promising last."""
        places, place, top = self._places, state.place, state.layer.element
        moves = places.moves(place, top)
        pop = place.pops.get(top, -1)
        if place.unseen >= 0 and top >= 0 and top not in places.kept and moves != (pop,):
            self._pop(state, place.unseen, hurried=True)
        if state.hurried:
            moves = () if pop < 0 else (pop,)
        for at in moves:
            if places.pushes[at]:
                self._push(state, at)
            elif top == NOTHING:
                path = (state.path, at, None, -1)
                self._todo.append(Situation(state.layer, places.after(place, at), path, False))
            else:
                self._pop(state, at, hurried=False)

    def _push(self, state: Situation, at: int) -> None:
        places, below = self._places, state.layer
        element = places.element[at]
        if places.first[element] > below.until:
            return
        successor = places.after(state.place, at)
        if places.first[element] == NEVER:
            layer = Layer(FOR_GOOD, NEVER, self._permanent)
        else:
            until = min(below.until, places.last[element])
            known = self._layers.get((successor, element, until))
            if known is not None:
                known.below.append((below, state.path, at))
                for place, path, pop, hurried in known.ways_out:
                    self._todo.append(Situation(below, place, (state.path, at, path, pop), hurried))
                return
            layer = self._layers[successor, element, until] = Layer(element, until, {})
        layer.below.append((below, state.path, at))
        self._todo.append(Situation(layer, successor, None, False))

    def _pop(self, state: Situation, at: int, *, hurried: bool) -> None:
        successor = self._places.after(state.place, at)
        state.layer.ways_out.append((successor, state.path, at, hurried))
        for below, path, push in state.layer.below:
            self._todo.append(Situation(below, successor, (path, push, state.path, at), hurried))

    def _witness(self, state: Situation) -> list[Action]:
        actions = self._places.actions
        order = [*_backwards(state.layer, state.path)]
        order.reverse()
        done = set(order)
        rest = [at for at, action in enumerate(actions) if action.certain and at not in done]
        return [actions[at] for at in (*order, *rest)]


def _is_new(state: Situation) -> bool:
    """Records the state and returns True, unless a dominating state was already visited."""
    seen, certain, spent = state.layer.seen, state.place.certain, state.place.spent
    for known in (certain, ~certain) if state.hurried else (certain,):
        for cheaper in seen.get(known, ()):
            if not cheaper & ~spent:
                return False
    seen.setdefault(~certain if state.hurried else certain, []).append(spent)
    return True


def _backwards(layer: Layer, path: Path) -> Iterator[int]:
    """Yields all linearized operations in reverse order."""
    while True:
        yield from _within(path)
        if not layer.below:
            return
        layer, path, push = layer.below[0]
        yield push


def _within(path: Path) -> Iterator[int]:
    todo: list[Path | int] = [path]
    while todo:
        one = todo.pop()
        if isinstance(one, int):
            yield one
        elif one is not None:
            before, at, above, pop = one
            todo += [before, at, above]
            if pop >= 0:
                yield pop


def decide(actions: Sequence[Action], budget: Budget) -> Outcome:
    """Decides linearizability, or raises OutOfReach if this algorithm does not apply. and OutOfTime when the budget is
    used up."""
    return Depth(actions, budget).decide()
