"""The counter model: add an integer, which may be negative, or read the sum."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Final, cast

from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import Operation
from raftstorm.checkers.models.model import Action, Call, Model, State, argument_of, unsupported_operation
from raftstorm.checkers.operations.canonical_json import is_integer

MAX_START_STATES: Final = 64


class Counter(Model):
    """The counter model, whose state is the current sum."""

    name: Final = "counter"
    functions: Final = ("add", "read")
    start: Final = 0

    def calls(self, operation: Operation) -> Call | None:
        f = operation.f
        if f == "add" and is_integer(operation.invoke.value):
            return Call(f, argument_of(operation), None)
        if f == "read" and (operation.outcome is EventType.INFO or is_integer(operation.value)):
            return Call(f, None, operation.value) if operation.outcome is EventType.OK else None
        raise unsupported_operation(self, operation)

    def initial_calls(self, value: Any) -> Sequence[Call]:
        if value is None or value == 0:
            return ()
        if not is_integer(value):
            raise ValueError("an integer")
        return (Call("add", value, None),)

    def step(self, state: State, call: Call) -> Iterable[State]:
        if call.f == "add":
            return (cast(int, state) + cast(int, call.input),)
        return (state,) if state == call.output else ()

    def observes(self, call: Call) -> bool:
        return call.f == "read"

    def independent(self, first: Call, second: Call) -> bool:
        return first.f == second.f == "add"

    def possible_starts(self, actions: Sequence[Action]) -> Sequence[State]:
        """Returns the possible starting values: the first read's result minus each subset of the adds that it may
        include.
        """
        reads = [action for action in actions if action.call.f == "read" and action.certain]
        if not reads:
            return (self.start,)
        first = min(reads, key=lambda read: read.returned)
        found = {cast(int, first.call.output)}
        for action in actions:
            if action.call.f == "add" and action.invoked < first.returned:
                found |= {start - cast(int, action.call.input) for start in found}
                if len(found) > MAX_START_STATES:
                    return ()
        return sorted(found)
