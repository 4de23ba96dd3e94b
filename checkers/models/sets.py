"""The set model: add, remove, contains, and read all elements.

If nothing reads the whole set, each element is an independent boolean register (Herlihy and Wing, 1990, section 3.1).
Whole reads prevent this split: two reads can be right for every element and still need different orders.

An indeterminate add can be dropped if its element was never seen, and a remove if it was never missed.

An update may report whether it changed the set. If it did not, it is a lookup. If it did, its call has the output
CHANGED, and is legal only where a lookup would have given the opposite answer.

A read that returns an element twice matches no state.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final, cast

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
    unsupported_operation,
)
from raftstorm.checkers.operations.canonical_json import canonical

Elements = frozenset[Value]
CHANGED: Final = "changed"
MAX_UNKNOWN_ELEMENTS: Final = 7
"""The maximum number of elements whose presence may be unknown where a history is cut."""


class Set(Model):
    """The set model, whose state is the elements that are present."""

    name: Final = "set"
    functions: Final = ("add", "remove", "contains", "read")
    start: Final = frozenset[Value]()

    def calls(self, operation: Operation) -> Call | None:
        f, value = operation.f, operation.value
        certain = operation.outcome is EventType.OK
        if f in ("add", "remove"):
            return _update(operation)
        if f == "contains":
            return self._contains(operation) if certain else None
        if f == "read" and (not certain or isinstance(value, list | tuple)):
            return Call(f, None, _read(value)) if certain else None
        raise unsupported_operation(self, operation)

    def _contains(self, operation: Operation) -> Call:
        value = operation.value
        if not isinstance(value, list | tuple) or len(value) != 2 or not isinstance(value[1], bool):
            raise unsupported_operation(self, operation)
        return Call("contains", canonical(value[0]), value[1])

    def initial_calls(self, value: Any) -> Sequence[Call]:
        return [Call("add", element, None) for element in elements_of(value)]

    def step(self, state: State, call: Call) -> Iterable[State]:
        elements = cast(Elements, state)
        if call.output == CHANGED and (call.input in elements) == (call.f == "add"):
            return ()
        if call.f == "add":
            return (elements | {call.input},)
        if call.f == "remove":
            return (elements - {call.input},)
        if call.f == "contains":
            return (state,) if (call.input in elements) == call.output else ()
        return (state,) if call.output == elements else ()

    def observes(self, call: Call) -> bool:
        return call.f in ("contains", "read")

    def independent(self, first: Call, second: Call) -> bool:
        return "read" not in (first.f, second.f) and (first.input != second.input or first == second)

    def has_condition(self, update: Call) -> bool:
        return update.output == CHANGED

    def updates_before(self, state: State, observation: Call) -> Iterator[Call]:
        """Yields the additions and removals after which the observation is legal."""
        elements = cast(Elements, state)
        if lookup := _lookup(observation):
            if (lookup.input in elements) != lookup.output:
                yield Call("add" if lookup.output else "remove", lookup.input, None)
        elif isinstance(observation.output, frozenset):
            for element in elements ^ observation.output:
                yield Call("remove" if element in elements else "add", element, None)

    def possible_starts(self, actions: Sequence[Action]) -> Sequence[State]:
        """Returns the first read's result, with each element that changed before it either present or absent. If there
        is no read, the same applies to the elements that `contains` asked about.
        """
        reads = [a for a in actions if a.certain and a.call.f == "read"]
        if reads:
            first = min(reads, key=lambda read: read.returned)
            changes = [a for a in actions if a.call.f in ("add", "remove") and a.invoked < first.returned]
            open_ = {action.call.input for action in changes}
            shown = frozenset(cast("Iterable[Value]", first.call.output)) - open_
        else:
            open_, shown = {a.call.input for a in actions if a.certain and _lookup(a.call)}, frozenset()
        if len(open_) > MAX_UNKNOWN_ELEMENTS:
            return ()
        found = [shown]
        for element in open_:
            found += [each | {element} for each in found]
        return found

    def relevant(self, actions: Sequence[Action]) -> Sequence[Action]:
        seen, missed, snapshots = _observations(actions)
        everywhere = frozenset.intersection(*snapshots) if snapshots else None

        def matters(action: Action) -> bool:
            element = action.call.input
            if action.certain or action.call.f == "add":
                return action.certain or element in seen
            return element in missed or (everywhere is not None and element not in everywhere)

        return [action for action in actions if matters(action)]

    def parts(self, actions: Sequence[Action]) -> Sequence[Sequence[Action]]:
        if any(action.call.f == "read" for action in actions):
            return (actions,)
        parts: dict[Value, list[Action]] = {}
        for action in actions:
            parts.setdefault(action.call.input, []).append(action)
        return tuple(parts.values())


def _update(operation: Operation) -> Call:
    element = argument_of(operation)
    if not operation.reports_effect:
        return Call(operation.f, element, None)
    return Call(operation.f, element, CHANGED) if operation.value else Call("contains", element, operation.f == "add")


def _lookup(call: Call) -> Call | None:
    """Returns what the call shows about its element just before it, if anything."""
    if call.output == CHANGED:
        return Call("contains", call.input, call.f == "remove")
    return call if call.f == "contains" else None


def _observations(actions: Sequence[Action]) -> tuple[set[Value], set[Value], list[Elements]]:
    """Returns the elements that were seen, those that `contains` missed, and the results of whole reads."""
    seen: set[Value] = set()
    missed: set[Value] = set()
    snapshots: list[Elements] = []
    for action in actions:
        call = action.call
        if action.certain and (lookup := _lookup(call)):
            (seen if lookup.output else missed).add(call.input)
        elif action.certain and call.f == "read" and call.output is not UNKNOWN:
            snapshots.append(frozenset(cast("Iterable[Value]", call.output)))
            seen |= snapshots[-1]
    return seen, missed, snapshots


def _read(elements: Sequence[Any]) -> Value:
    """Converts a read's result to a set. A result with duplicates becomes a tuple, which matches no state."""
    names = tuple(map(canonical, elements))
    found = frozenset(names)
    return found if len(found) == len(names) else names


def duplicate_element(call: Call) -> Value | None:
    """Returns the first element that a read contains more than once."""
    if call.f != "read" or not isinstance(call.output, tuple):
        return None
    elements: tuple[Value, ...] = call.output
    return next(element for at, element in enumerate(elements) if element in elements[:at])
