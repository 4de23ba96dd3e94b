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
from raftstorm.checkers.counterexample import Linearizable, Outcome, Violation
from raftstorm.checkers.models import Action
from raftstorm.checkers.objects.element_lifetimes import NEVER
from raftstorm.checkers.objects.lifo_moves import EMPTY, MoveGenerator, Progress

NAME: Final = "depth-first search with stack summaries"
CHECK_INTERVAL: Final = 512
"""The number of steps between checks of the time limit."""
PERMANENT: Final = -3
"""The element on top of a stack from which nothing more can be popped."""

Path: TypeAlias = "tuple[Path, int, Path, int] | None"
"""A linked list within a layer: the previous path, an operation and, for a push, the path above it and its pop."""
Seen: TypeAlias = dict[int, list[int]]
"""The sets of indeterminate operations used, keyed by `Progress.certain` (complemented if a pop must follow)."""


class Layer:
    """All stacks whose top element was pushed after the same set of operations."""

    __slots__ = ("below", "element", "exits", "seen", "until")

    def __init__(self, element: int, until: int, seen: Seen) -> None:
        self.element = element
        self.until = until
        """The latest time by which something in the stack must have been popped."""
        self.below: list[tuple[Layer, Path, int]] = []
        """The entries into this layer: the layer below, the path within it, and the push."""
        self.exits: list[tuple[Progress, Path, int, bool]] = []
        """The exits: the resulting progress, the path, the pop, and whether another pop must follow."""
        self.seen = seen


class SearchState(NamedTuple):
    layer: Layer
    progress: Progress
    path: Path
    must_pop: bool
    """The next operation has to be a pop, or find the stack empty."""


class StackSearch:
    def __init__(self, actions: Sequence[Action], budget: Budget) -> None:
        self._generator = MoveGenerator(actions)
        self._budget = budget
        self._layers: dict[tuple[Progress, int, int], Layer] = {}
        self._permanent: Seen = {}
        self._todo: list[SearchState] = []

    def decide(self) -> Outcome[Action]:
        todo, generator = self._todo, self._generator
        todo.append(SearchState(Layer(EMPTY, NEVER, {}), generator.start(), None, False))
        steps, latest = 0, -NEVER
        while todo:
            state = todo.pop()
            if not _is_new(state):
                continue
            if steps % CHECK_INTERVAL == 0:
                self._budget.spend()
            steps += 1
            if not state.progress.left:
                return Linearizable(self._witness(state))
            before = len(todo)
            self._expand(state)
            if len(todo) == before:
                latest = max(latest, state.progress.end)
        return Violation([action for action in generator.actions if action.certain and action.returned <= latest])

    def _expand(self, state: SearchState) -> None:
        """Adds the successor states to the search stack, with the most promising last."""
        generator, progress, top = self._generator, state.progress, state.layer.element
        moves = generator.moves(progress, top)
        pop = progress.pops.get(top, -1)
        if progress.unseen >= 0 and top >= 0 and top not in generator.kept and moves != (pop,):
            self._pop(state, progress.unseen, must_pop=True)
        if state.must_pop:
            moves = () if pop < 0 else (pop,)
        for at in moves:
            if generator.pushes[at]:
                self._push(state, at)
            elif top == EMPTY:
                path = (state.path, at, None, -1)
                self._todo.append(SearchState(state.layer, generator.after(progress, at), path, False))
            else:
                self._pop(state, at, must_pop=False)

    def _push(self, state: SearchState, at: int) -> None:
        generator, below = self._generator, state.layer
        element = generator.element[at]
        if generator.first[element] > below.until:
            return
        successor = generator.after(state.progress, at)
        if generator.first[element] == NEVER:
            layer = Layer(PERMANENT, NEVER, self._permanent)
        else:
            until = min(below.until, generator.last[element])
            known = self._layers.get((successor, element, until))
            if known is not None:
                known.below.append((below, state.path, at))
                for progress, path, pop, must_pop in known.exits:
                    self._todo.append(SearchState(below, progress, (state.path, at, path, pop), must_pop))
                return
            layer = self._layers[successor, element, until] = Layer(element, until, {})
        layer.below.append((below, state.path, at))
        self._todo.append(SearchState(layer, successor, None, False))

    def _pop(self, state: SearchState, at: int, *, must_pop: bool) -> None:
        successor = self._generator.after(state.progress, at)
        state.layer.exits.append((successor, state.path, at, must_pop))
        for below, path, push in state.layer.below:
            self._todo.append(SearchState(below, successor, (path, push, state.path, at), must_pop))

    def _witness(self, state: SearchState) -> list[Action]:
        actions = self._generator.actions
        order = [*_backwards(state.layer, state.path)]
        order.reverse()
        done = set(order)
        rest = [at for at, action in enumerate(actions) if action.certain and at not in done]
        return [actions[at] for at in (*order, *rest)]


def _is_new(state: SearchState) -> bool:
    """Records the state and returns True, unless a dominating state was already visited."""
    seen, certain, spent = state.layer.seen, state.progress.certain, state.progress.spent
    for known in (certain, ~certain) if state.must_pop else (certain,):
        for cheaper in seen.get(known, ()):
            if not cheaper & ~spent:
                return False
    seen.setdefault(~certain if state.must_pop else certain, []).append(spent)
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


def decide(actions: Sequence[Action], budget: Budget) -> Outcome[Action]:
    """Decides linearizability. Raises OutOfTime, and NotApplicable if this algorithm does not apply."""
    return StackSearch(actions, budget).decide()
