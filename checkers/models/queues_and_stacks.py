"""Queues and stacks: FIFO, unordered, and last in first out.

Null is not an element: a dequeue or pop that returns null found the object empty. A drain is a loop of dequeues that
ends by finding the queue empty; `step` covers an uninterrupted one, and checkers/objects handles interleaving.
An indeterminate dequeue or pop removed whichever element was next, or had no effect. During shrinking
(checkers/objects/shrink.py), its input may list elements that it cannot have removed because other operations did.

Three reductions preserve the verdict:

- An element that no certain operation mentions is dropped with all its operations. None of them has to happen, and
  removing them from a linearization keeps the other elements in order and empty states empty. The elements of an
  indeterminate drain are kept or dropped together.
- If an element has a single, indeterminate addition and a known removal, the addition happened before that returned.
- An unordered queue that was never found empty is one independent object per element, because no operation observes an
  absence and indeterminate dequeues need not happen. This is P-compositionality (Horn and Kroening, "Faster
  Linearizability Checking via P-Compositionality", 2015; Herlihy and Wing, 1990, section 3.1).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Any, Final, cast

import msgspec

from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import Operation
from raftstorm.checkers.models.model import (
    UNKNOWN,
    Action,
    Call,
    Model,
    State,
    Value,
    argument_of,
    elements_of,
    response_of,
    unsupported_operation,
)
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.operations.operation import REMOVALS

ADDS: Final = ("enqueue", "push")
DRAIN: Final = "drain"


class Container(Model):
    def calls(self, operation: Operation) -> Call | None:
        f = operation.f
        if f in self.functions:
            if f in ADDS and argument_of(operation) is not None:
                return Call(f, argument_of(operation), None)
            if f in REMOVALS:
                return Call(f, None, response_of(operation))
            if f == DRAIN:
                return self._drain(operation)
        raise unsupported_operation(self, operation)

    def _drain(self, operation: Operation) -> Call:
        if operation.outcome is EventType.INFO:
            return Call(DRAIN, None, UNKNOWN)
        if not isinstance(operation.value, list | tuple) or None in operation.value:
            raise unsupported_operation(self, operation)
        return Call(DRAIN, None, tuple(map(canonical, operation.value)))

    def initial_calls(self, value: Any) -> Sequence[Call]:
        return [Call(self.functions[0], element, None) for element in elements_of(value)]

    def observes(self, call: Call) -> bool:
        return found_empty(call)

    def relevant(self, actions: Sequence[Action]) -> Sequence[Action]:
        return actions if all(action.certain for action in actions) else confirm_additions(drop_unobserved(actions))


class FifoQueue(Container):
    """The FIFO queue model, whose state is the queued elements, oldest first."""

    name: Final = "fifo-queue"
    functions: Final = ("enqueue", "dequeue", "drain")
    start: Final = ()

    def step(self, state: State, call: Call) -> Iterable[State]:
        queue = cast("tuple[Value, ...]", state)
        if call.f == "enqueue":
            return ((*queue, call.input),)
        if call.f == DRAIN:
            return ((),) if call.output in (UNKNOWN, queue) else ()
        if call.output is None:
            return () if queue else (queue,)
        return (queue[1:],) if queue and _may_take(call, queue[0]) else ()

    def independent(self, first: Call, second: Call) -> bool:
        """Returns True for an enqueue and a dequeue, unless the dequeue may depend on the enqueued element."""
        if (first.f, second.f) == ("enqueue", "dequeue"):
            return second.output not in (UNKNOWN, None, first.input)
        return (first.f, second.f) == ("dequeue", "enqueue") and first.output is not None


class UnorderedQueue(Container):
    """The unordered queue model, whose state is an (element, count) pair for each element present."""

    name: Final = "unordered-queue"
    functions: Final = ("enqueue", "dequeue", "drain")
    start: Final = frozenset[tuple[Value, int]]()

    def step(self, state: State, call: Call) -> Iterable[State]:
        copies = dict(cast("frozenset[tuple[Value, int]]", state))
        if call.f == "enqueue":
            return (_add_copies(copies, call.input, 1),)
        if call.f == DRAIN:
            return (self.start,) if call.output is UNKNOWN or Counter(cast(Any, call.output)) == copies else ()
        if call.output is None:
            return () if copies else (state,)
        return [_add_copies(copies, element, -1) for element in copies if _may_take(call, element)]

    def independent(self, first: Call, second: Call) -> bool:
        """Returns True unless a call is a drain, found the queue empty, or is a dequeue that may depend on
        the enqueue.
        """
        if DRAIN in (first.f, second.f) or found_empty(first) or found_empty(second):
            return False
        if (first.f, second.f) == ("enqueue", "dequeue"):
            return second.output not in (UNKNOWN, first.input)
        return True

    def relevant(self, actions: Sequence[Action]) -> Sequence[Action]:
        if not any(action.certain and observes_absence(action.call) for action in actions):
            actions = [a for a in actions if a.call.output is not UNKNOWN and a.call.f != DRAIN]
        return super().relevant(actions)

    def parts(self, actions: Sequence[Action]) -> Sequence[Sequence[Action]]:
        parts: dict[Value, list[Action]] = {}
        for action in actions:
            call = action.call
            if call.f == DRAIN or call.output is UNKNOWN or found_empty(call):
                return (actions,)
            parts.setdefault(call.input if call.f == "enqueue" else call.output, []).append(action)
        return tuple(parts.values())


class Stack(Container):
    """The stack model, whose state is the elements from bottom to top."""

    name: Final = "stack"
    functions: Final = ("push", "pop")
    start: Final = ()

    def step(self, state: State, call: Call) -> Iterable[State]:
        stack = cast("tuple[Value, ...]", state)
        if call.f == "push":
            return ((*stack, call.input),)
        if call.output is None:
            return () if stack else (stack,)
        return (stack[:-1],) if stack and _may_take(call, stack[-1]) else ()


def _may_take(call: Call, element: Value) -> bool:
    if call.output is UNKNOWN:
        return call.input is None or element not in cast("frozenset[Value]", call.input)
    return call.output == element


def found_empty(call: Call) -> bool:
    return (call.f in REMOVALS and call.output is None) or (call.f == DRAIN and call.output == ())


def observes_absence(call: Call) -> bool:
    """Returns True if the call shows that the elements it does not return were absent."""
    return found_empty(call) or (call.f == DRAIN and call.output is not UNKNOWN)


def known_elements(call: Call) -> Sequence[Value]:
    """Returns the elements that a call is known to have added or removed."""
    f, output = call.f, call.output
    if f in ADDS:
        return (call.input,)
    if output is None or output is UNKNOWN:
        return ()
    if f == DRAIN:
        return cast("tuple[Value, ...]", output)
    return (output,) if f in REMOVALS else ()


def drop_unobserved(actions: Sequence[Action]) -> list[Action]:
    """Drops the operations on elements that appear in no successful operation."""
    known = {element for action in actions if action.certain for element in known_elements(action.call)}
    drains = [frozenset(known_elements(a.call)) for a in actions if a.call.f == DRAIN and not a.certain]
    while (more := known.union(*(taken for taken in drains if taken & known))) != known:
        known = more
    return [action for action in actions if action.certain or not _is_unobserved(action.call, known)]


def _is_unobserved(call: Call, known: set[Value]) -> bool:
    elements = known_elements(call)
    return bool(elements) and elements[0] not in known


def confirm_additions(actions: Sequence[Action]) -> list[Action]:
    """Marks an indeterminate addition as successful if its element was removed and has no other addition."""
    added = Counter(action.call.input for action in actions if action.call.f in ADDS)
    taken: dict[Value, int] = {}
    for action in actions:
        if action.certain and action.call.f not in ADDS:
            for element in known_elements(action.call):
                taken[element] = min(action.returned, taken.get(element, action.returned))

    def settle(action: Action) -> Action:
        element = action.call.input
        if action.certain or action.call.f not in ADDS or added[element] > 1 or element not in taken:
            return action
        # A removal before the addition is a violation that an interval cannot express.
        return action if taken[element] <= action.invoked else _certain_until(action, taken[element])

    return [settle(action) for action in actions]


def _certain_until(action: Action, end: int) -> Action:
    return msgspec.structs.replace(action, certain=True, returned=end)


def _add_copies(copies: dict[Value, int], element: Value, more: int) -> frozenset[tuple[Value, int]]:
    now = {**copies, element: copies.get(element, 0) + more}
    return frozenset((each, count) for each, count in now.items() if count)
