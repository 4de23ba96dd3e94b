"""Shows where a history stops being linearizable, as Porcupine does: a valid order, its state, and what cannot follow.

Every prefix of a linearizable history is linearizable, so a binary search finds the first response that no order
explains. The order covers everything that was acknowledged before it. It is then extended by those of the operations
in progress that can follow, so that none of the others can.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Collection, Hashable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Generic, NamedTuple, TypeVar

import msgspec

from raftstorm.checkers.checker import Budget
from raftstorm.checkers.counterexample import Linearizable, Outcome
from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import PENDING, Operation
from raftstorm.checkers.linearizability import actions as registers
from raftstorm.checkers.linearizability import register
from raftstorm.checkers.linearizability.shortest_prefix import prefix_until
from raftstorm.checkers.models import model as objects
from raftstorm.checkers.objects import algorithm_selection
from raftstorm.checkers.operations.canonical_json import canonical

A = TypeVar("A", registers.Action, objects.Action)
States = Sequence[Hashable]
"""The possible states. There are several only after an operation whose result is unknown."""


class OrderedStep(NamedTuple):
    operation: Operation
    """If it was still in progress at the response that no order explains, it may lack its own response."""
    states: States
    """Those after the operation."""


@dataclass(frozen=True)
class LongestOrder:
    initial: States
    steps: Sequence[OrderedStep]
    blocked: Sequence[Operation]
    """The acknowledged operations of which one must come next. The first had the response that no order explains."""

    @property
    def final(self) -> States:
        return self.steps[-1].states if self.steps else self.initial


@dataclass(frozen=True)
class _Problem(Generic[A]):
    actions: Sequence[A]
    start: Hashable
    step: Callable[[Hashable, A], Iterable[Hashable]]
    decide_until: Callable[[int], Outcome[A]]
    """Decides the prefix up to an event, in which the operations in progress are indeterminate."""

    def after(self, states: States, action: A) -> States:
        return [*dict.fromkeys(result for state in states for result in self.step(state, action))]


def of_register(operations: Sequence[Operation], initial: Any, budget: Budget) -> LongestOrder | None:
    """Returns None if the operations of this one key are linearizable. Raises OutOfTime and ModelMismatch."""
    actions, start = registers.actions(operations), canonical(initial)

    def decide_until(end: int) -> Outcome[registers.Action]:
        return register.decide(prefix_until(actions, end), start, budget)[0]

    return _longest(_Problem(actions, start, _register_step, decide_until), operations, budget)


def _register_step(state: Hashable, action: registers.Action) -> Collection[Hashable]:
    if action.kind == registers.APPEND:
        return [f"{state or ''}{action.value}"]
    if action.kind == registers.REFUSED:
        return [] if state == action.expected else [state]
    is_possible = action.kind != registers.IMPOSSIBLE and registers.required_values(action) in ((), (state,))
    return [action.value] if is_possible else []


def of_object(
    model: objects.Model, operations: Sequence[Operation], initial: Any, budget: Budget
) -> LongestOrder | None:
    """Like `of_register`, for any other model."""
    setup = objects.initial_actions(model, initial)

    def decide_until(end: int) -> Outcome[objects.Action]:
        prefix = [_as_of(operation, end) for operation in operations if operation.invoked <= end]
        return algorithm_selection.decide(model, [*setup, *objects.read_actions(model, prefix)], budget).outcome

    def step(state: Hashable, action: objects.Action) -> Iterable[Hashable]:
        return model.step(state, action.call)

    problem = _Problem(objects.read_actions(model, operations), model.start, step, decide_until)
    return _longest(problem, operations, budget)


def _as_of(operation: Operation, end: int) -> Operation:
    """Removes a response that came after this event. An operation that failed later has never happened."""
    if operation.returned <= end or operation.outcome is not EventType.OK:
        return operation
    argument = operation.invoke.value
    return msgspec.structs.replace(operation, value=argument, completion=None, outcome=EventType.INFO, returned=PENDING)


def _longest(problem: _Problem[A], operations: Sequence[Operation], budget: Budget) -> LongestOrder | None:
    def is_invalid(action: A) -> bool:
        budget.spend()
        return not isinstance(problem.decide_until(action.returned), Linearizable)

    acknowledged = sorted((each for each in problem.actions if each.certain), key=lambda each: each.returned)
    position = bisect_left(acknowledged, True, key=is_invalid)
    if position == len(acknowledged):
        return None
    end = acknowledged[position].returned
    valid = problem.decide_until(end - 1)
    assert isinstance(valid, Linearizable), "only a response can make a prefix invalid"

    by_index = {operation.invoked: operation for operation in operations}
    initial: States = [problem.start]
    states = initial
    steps = []
    for action in valid.witness:
        states = problem.after(states, action)
        if action.invoked in by_index:
            steps.append(OrderedStep(_as_of(by_index[action.invoked], end - 1), states))
        else:  # it sets up the initial value
            initial = states

    ordered = {action.invoked for action in valid.witness}
    waiting = [each for each in acknowledged[position:] if each.invoked < end and each.invoked not in ordered]
    while following := next((each for each in waiting if problem.after(states, each)), None):
        waiting.remove(following)
        states = problem.after(states, following)
        steps.append(OrderedStep(by_index[following.invoked], states))
    return LongestOrder(initial, steps, [by_index[each.invoked] for each in waiting])
