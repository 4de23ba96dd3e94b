"""Decides linearizability of unordered queues with repeated elements.

Elements interact only when the queue is found empty. Between such observations, every operation can take effect as late
as possible: a removal takes a stored copy if there is one, and otherwise the open addition that returns first.

So the search branches only on when each observation happens, which can be just before some return. At that point the
contents must be absorbed by open removals: completed ones first, in order of return, and indeterminate ones last. The
steps of a drain must precede its own observation, so every way of sharing equal elements with drains is tried.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, product
from typing import Any, Final, NamedTuple, TypeAlias, cast

from raftstorm.checkers.checker import Budget
from raftstorm.checkers.counterexample import Linearizable, Outcome, Violation
from raftstorm.checkers.models import UNKNOWN, Action
from raftstorm.checkers.models.queues_and_stacks import ADDS, DRAIN, known_elements, observes_absence
from raftstorm.checkers.objects.search import Path, unfold

NAME: Final = "search for the moments at which the queue was empty"
CHECK_INTERVAL: Final = 512
"""The number of states between checks of the time limit."""
ADD, REMOVE, OBSERVE = range(3)


class ElementStep(NamedTuple):
    """One addition, removal or empty observation within an action. Steps sort by deadline."""

    returned: int
    invoked: int
    kind: int
    element: int = -1
    position: int = 0


class QueueState(NamedTuple):
    contents: tuple[int, ...]
    pending: frozenset[ElementStep]
    used: int
    """The number of indeterminate dequeues that have taken effect."""
    path: Path


Frontier: TypeAlias = dict[tuple[tuple[int, ...], frozenset[ElementStep]], QueueState]


class _Search:
    def __init__(self, actions: Sequence[Action], budget: Budget) -> None:
        self._actions = {action.invoked: action for action in actions}
        self._elements = list(dict.fromkeys(element for action in actions for element in known_elements(action.call)))
        self._numbers = {element: number for number, element in enumerate(self._elements)}
        self._indeterminate: list[Action] = []
        self._budget = budget
        self._visited = 0

    def run(self) -> Outcome[Action]:
        actions = self._actions.values()
        events = [(a.invoked, False, a) for a in actions] + [(a.returned, True, a) for a in actions if a.certain]
        states = [QueueState((), frozenset(), 0, None)]
        for index, is_return, action in sorted(events, key=lambda event: event[:2]):
            if is_return:
                frontier: Frontier = {}
                for state in self._with_observations(states):
                    steps = sorted(step for step in state.pending if step.invoked == action.invoked)
                    if all(step.kind != OBSERVE for step in steps):
                        self._keep(frontier, self._apply(state, steps))
                if not frontier:
                    return Violation([a for a in actions if a.certain and a.returned <= index])
                states = list(frontier.values())
            elif action.call.output is UNKNOWN:
                self._indeterminate.append(action)
            else:
                steps = list(self._steps(action))
                states = [state._replace(pending=state.pending.union(steps)) for state in states]
        return Linearizable(unfold(states[0].path))

    def _steps(self, action: Action) -> Iterator[ElementStep]:
        kind = ADD if action.call.f in ADDS else REMOVE
        for position, element in enumerate(known_elements(action.call)):
            yield ElementStep(action.returned, action.invoked, kind, self._numbers[element], position)
        if action.certain and observes_absence(action.call):
            yield ElementStep(action.returned, action.invoked, OBSERVE)

    def _keep(self, frontier: Frontier, state: QueueState | None) -> bool:
        """Adds the state and returns True, unless an equal state was already reached with no more indeterminate
        dequeues.
        """
        if self._visited % CHECK_INTERVAL == 0:
            self._budget.spend()
        self._visited += 1
        if state is None or ((known := frontier.get(state[:2])) is not None and known.used <= state.used):
            return False
        frontier[state[:2]] = state
        return True

    def _with_observations(self, states: Iterable[QueueState]) -> Iterable[QueueState]:
        """Returns the states, and all that follow from them by completing open observations."""
        frontier: Frontier = {}
        candidates: list[QueueState | None] = list(states)
        for candidate in candidates:
            state = candidate
            if state is not None and not state.contents:
                busy = {step.invoked for step in state.pending if step.kind != OBSERVE}
                state = self._apply(state, sorted(step for step in state.pending if step.invoked not in busy))
            if not self._keep(frontier, state) or state is None:
                continue
            observers = sorted(step.invoked for step in state.pending if step.kind == OBSERVE)
            if observers:
                for empty in self._emptied(state):
                    remaining = (sorted(s for s in empty.pending if s.invoked == invoked) for invoked in observers)
                    candidates.extend(self._apply(empty, steps) for steps in remaining)
        return frontier.values()

    def _emptied(self, state: QueueState) -> Iterator[QueueState]:
        """Yields each way of removing all elements from the queue."""
        removals: dict[int, list[ElementStep]] = {}
        for step in sorted(state.pending):
            if step.kind == REMOVE:
                removals.setdefault(step.element, []).append(step)
        counts, used, path = Counter(state.contents), state.used, state.path
        surplus = counts - Counter({element: len(steps) for element, steps in removals.items()})
        for element in surplus.elements():
            if used == len(self._indeterminate):
                return
            action = self._indeterminate[used]
            if self._elements[element] in cast(Any, action.call.input or ()):
                return
            used, path = used + (action.call.f != DRAIN), (path, action)
        counts -= surplus
        state = QueueState(tuple(counts.elements()), state.pending, used, path)
        for number, choice in enumerate(product(*(self._shares(removals[e], n) for e, n in counts.items())), 1):
            if number % CHECK_INTERVAL == 0:
                self._budget.spend()
            yield cast(QueueState, self._apply(state, chain.from_iterable(choice)))

    def _shares(self, removals: Sequence[ElementStep], count: int) -> list[Sequence[ElementStep]]:
        """Returns the ways of choosing `count` removals of one element, from the dequeues and from each drain."""
        groups: dict[int | None, list[ElementStep]] = {}
        for step in removals:
            if (action := self._actions[step.invoked]).certain:
                groups.setdefault(step.invoked if action.call.f == DRAIN else None, []).append(step)
        available = sum(map(len, groups.values()))
        if available <= count:
            return [removals[:count]]
        shares: list[Sequence[ElementStep]] = [()]
        for group in groups.values():
            available -= len(group)
            if len(shares) > CHECK_INTERVAL:
                self._budget.spend()
            longer = ((*share, *group[:size]) for share in shares for size in range(len(group) + 1))
            shares = [share for share in longer if count - available <= len(share) <= count]
        return shares

    def _apply(self, state: QueueState, steps: Iterable[ElementStep]) -> QueueState | None:
        """Linearizes the steps, or returns None if a removal's element is neither in the queue nor being added."""
        contents, pending, path = list(state.contents), set(state.pending), state.path
        for step in steps:
            if step.kind == ADD:
                contents.append(step.element)
            elif step.element in contents:
                contents.remove(step.element)
            elif step.kind == REMOVE:
                addition = min((s for s in pending if s.kind == ADD and s.element == step.element), default=None)
                if addition is None:
                    return None
                pending.remove(addition)
                path = (path, self._actions[addition.invoked])
            pending.remove(step)
            path = (path, self._actions[step.invoked])
        return QueueState(tuple(sorted(contents)), frozenset(pending), state.used, path)


def decide(actions: Sequence[Action], budget: Budget) -> Outcome[Action]:
    """Decides linearizability for any history of an unordered queue. Raises OutOfTime."""
    return _Search(actions, budget).run()
