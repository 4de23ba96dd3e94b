"""Adapts the general search, whose operations are atomic, to drains, which are loops of dequeues.

A drain becomes one optional step per element, and a final action that removes its remaining elements and finds the
queue empty. The state records what each drain still has to remove.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Any, Final, cast

from raftstorm.checkers.checker import Budget
from raftstorm.checkers.history import PENDING, Operation
from raftstorm.checkers.models import UNKNOWN, Action, Call, Model, State
from raftstorm.checkers.models.containers import ADDS, DRAIN, FifoQueue, UnorderedQueue, asks_for_absence, mentioned
from raftstorm.checkers.objects.outcome import Contradiction, Linearizable, Outcome
from raftstorm.checkers.objects.search import search

STEP: Final = "drain-step"
FINISH: Final = "drain-finish"


class _DrainingQueue(Model):
    """The state is the queue's state and each drain's remaining elements. STEP and FINISH take the drain's number."""

    name: Final = "draining-queue"
    functions: Final = ("enqueue", "dequeue", DRAIN, STEP, FINISH)

    def __init__(self, queue: Model, drains: Sequence[Action], atomic_drains: Sequence[Action]) -> None:
        self._atomic = [mentioned(drain.call) for drain in atomic_drains]
        self._queue = queue
        self._elements = tuple(drain.call.output for drain in drains)

    @property
    def start(self) -> State:
        return self._queue.start, self._elements

    def calls(self, operation: Operation) -> Call | None:
        return self._queue.calls(operation)

    def given(self, value: Any) -> Sequence[Call]:
        return self._queue.given(value)

    def step(self, state: State, call: Call) -> Iterable[State]:
        queue, drains = cast("tuple[State, tuple[tuple[Any, ...], ...]]", state)
        if call.output is UNKNOWN and isinstance(self._queue, UnorderedQueue):
            calls = [Call("dequeue", None, element) for element in self._surplus(queue, drains, call)]
            return [(after, drains) for each in calls for after in self._queue.step(queue, each)]
        if call.f not in (STEP, FINISH):
            return [(after, drains) for after in self._queue.step(queue, call)]
        number = cast(int, call.input)
        elements = drains[number]
        moves: list[tuple[Call, tuple[Any, ...]]] = [(Call(DRAIN, None, elements), ())]
        if call.f == STEP:
            choices = enumerate(elements[:1] if isinstance(self._queue, FifoQueue) else elements)
            moves = [(Call("dequeue", None, element), elements[:at] + elements[at + 1 :]) for at, element in choices]
        return [
            (after, (*drains[:number], rest, *drains[number + 1 :]))
            for move, rest in moves
            for after in self._queue.step(queue, move)
        ]

    def _surplus(self, queue: State, drains: Sequence[Sequence[Any]], call: Call) -> Iterable[Any]:
        """Returns the elements worth trying for an indeterminate dequeue from an unordered queue.

        Such dequeues are needed only just before an operation finds the queue empty. They then remove everything that
        the operation does not return, in any order, so one order is enough."""
        contents = Counter[Any](dict(cast(Any, queue)))
        returned = (Counter(each) for each in ((), *drains, *self._atomic) if len(each) < contents.total())
        surplus = (contents - each for each in returned if each <= contents)
        excluded = cast("frozenset[Any]", call.input or frozenset())
        return dict.fromkeys(min(each, key=repr) for each in surplus if excluded.isdisjoint(each))

    def observes(self, call: Call) -> bool:
        return self._queue.observes(call)

    def independent(self, first: Call, second: Call) -> bool:
        if second.output is UNKNOWN:
            return False
        return {first.f, second.f}.isdisjoint((STEP, FINISH)) and self._queue.independent(first, second)


def search_queue(queue: Model, actions: Sequence[Action], budget: Budget) -> Outcome:
    """Runs the general search on a queue or stack. Raises OutOfTime."""
    drains = [action for action in actions if action.call.f == DRAIN]
    if not actions or not (drains or isinstance(queue, UnorderedQueue)):
        return search(queue, actions, budget)
    interleaved = [drain for drain in drains if _may_interleave(queue, drain, actions)]
    atomic = [drain for drain in drains if drain.certain and drain not in interleaved]
    additions = sum(action.call.f in ADDS for action in actions)
    # The search identifies actions by invocation index, so indexes are spread out to make room for the steps.
    scale = 1 + max(additions, *(len(mentioned(action.call)) for action in actions))
    expanded = []
    for action in actions:
        call, invoked = action.call, action.invoked * scale
        steps: list[Call] = []
        if action in interleaved:
            number = interleaved.index(action)
            steps, call = [Call(STEP, number, None)] * len(mentioned(call)), Call(FINISH, number, None)
        elif not action.certain:
            outputs = [UNKNOWN] * additions if call.output is UNKNOWN else mentioned(call)
            steps = [Call("dequeue", call.input, output) for output in outputs] if call.f == DRAIN else [call]
        if action.certain:
            expanded.append(Action(call, True, invoked, action.returned * scale))
        expanded += [Action(step, False, invoked + at, PENDING) for at, step in enumerate(steps, action.certain)]
    original = {action.invoked: action for action in actions}
    outcome = search(_DrainingQueue(queue, interleaved, atomic), expanded, budget)
    if isinstance(outcome, Linearizable):
        return Linearizable([original[step.invoked // scale] for step in outcome.witness])
    return Contradiction([original[step.invoked // scale] for step in outcome.actions])


def _may_interleave(queue: Model, drain: Action, actions: Sequence[Action]) -> bool:
    """Returns False for a drain whose dequeues can all be delayed until its end without anything noticing."""
    if not drain.certain or not drain.call.output:
        return False
    return any(
        other.call.f not in ADDS if isinstance(queue, FifoQueue) else other.certain and asks_for_absence(other.call)
        for other in actions
        if other is not drain and other.invoked < drain.returned and drain.invoked < other.returned
    )
