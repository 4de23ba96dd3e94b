"""The interface of a built-in model: a sequential specification, plus optional hints that speed up the search.

A `Call` is an operation as a model sees it, with canonical values. Its output is UNKNOWN if no response arrived; `step`
then returns every state that some response could have led to.

An `Action` is a call with its position in the history. A `certain` action happened between `invoked` and `returned`;
any other happened at some time after `invoked`, or never. An action that shrinking made uncertain keeps its output.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Sequence
from typing import Any, Final, NamedTuple, Protocol, TypeAlias

import msgspec

from raftstorm.checkers.checker import ModelMismatch
from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import PENDING, Operation
from raftstorm.checkers.operations.canonical_json import canonical

State: TypeAlias = Hashable
Value: TypeAlias = Hashable
"""A canonical value."""


class _Unknown:
    def __repr__(self) -> str:
        return "UNKNOWN"

    def __reduce__(self) -> str:
        return "UNKNOWN"


UNKNOWN: Final = _Unknown()
"""The output of an operation without a response. It equals no canonical value."""


class Call(NamedTuple):
    f: str
    input: Value
    output: Value
    process: int | None = None
    """None if the object does not depend on the caller."""


class Action(msgspec.Struct, frozen=True, gc=False):
    """A model call with the event indexes of its invocation and return.

    `returned` is PENDING if and only if the outcome is not `certain`.
    """

    call: Call
    certain: bool
    invoked: int
    returned: int


class Model(Protocol):
    @property
    def name(self) -> str: ...

    @property
    def functions(self) -> Sequence[str]:
        """The names of the model's operations."""

    def calls(self, operation: Operation) -> Call | None:
        """Converts an operation that did not fail to model calls, or returns None if it imposes no constraint.

        Raises ModelMismatch.
        """

    @property
    def start(self) -> State:
        """The state of a new object."""

    def initial_calls(self, value: Any) -> Sequence[Call]:
        """Returns the calls that give a new object this value. Raises ValueError, describing the valid values."""

    def step(self, state: State, call: Call) -> Iterable[State]:
        """Returns the possible states after the call, or nothing if the call is illegal."""

    def observes(self, call: Call) -> bool:
        """Returns True if the call never changes the state, so it can be linearized as soon as it is legal."""
        return False

    def independent(self, first: Call, second: Call) -> bool:
        """Returns True if `first` followed by `second` can always be swapped, with the same final state."""
        return False

    def covers(self, one: State, other: State) -> bool:
        """Returns True if state `one` permits everything that state `other` does.

        Both states must be in the same `group`.
        """
        return one == other

    def group(self, state: State) -> Hashable:
        """Returns a grouping key for the state. Only states with equal keys are compared by `covers`."""
        return state

    def relevant(self, actions: Sequence[Action]) -> Sequence[Action]:
        """Drops the actions that cannot affect linearizability."""
        return actions

    def possible_starts(self, actions: Sequence[Action]) -> Sequence[State]:
        """Returns a few start states that together cover every possible one for these actions, or nothing if too many
        are needed. Shrinking uses them to cut off the beginning of a history.
        """
        return ()

    def parts(self, actions: Sequence[Action]) -> Sequence[Sequence[Action]]:
        """Splits the actions into parts that can be checked independently."""
        return (actions,)


def read_actions(model: Model, operations: Iterable[Operation]) -> list[Action]:
    """Converts one object's operations to actions, dropping those that constrain nothing. Raises ModelMismatch."""
    found: list[Action] = []
    for operation in operations:
        outcome = operation.outcome
        if outcome is not EventType.FAIL:
            call = model.calls(operation)
            if call is not None:
                certain = outcome is EventType.OK
                found.append(Action(call, certain, operation.invoked, operation.returned if certain else PENDING))
    return found


def argument_of(operation: Operation) -> Value:
    """Returns the operation's argument in canonical form."""
    return canonical(operation.invoke.value)


def response_of(operation: Operation) -> Value:
    """Returns the operation's response in canonical form, or UNKNOWN if none arrived."""
    return canonical(operation.value) if operation.outcome is EventType.OK else UNKNOWN


def unsupported_operation(model: Model, operation: Operation) -> ModelMismatch:
    """Creates the error for an operation or value that the model does not support."""
    return ModelMismatch(operation.invoked, f"a {model.name} does not support {operation.f} of {operation.value!r}")


def initial_actions(model: Model, value: Any) -> list[Action]:
    """Returns actions that set up the initial value before the first event."""
    calls = model.initial_calls(value)
    first = -2 * len(calls)
    return [Action(call, True, first + 2 * at, first + 2 * at + 1) for at, call in enumerate(calls)]


def elements_of(value: Any) -> Sequence[Value]:
    """Returns the elements of a container's initial value. Raises ValueError."""
    if value is None:
        return ()
    if not isinstance(value, list | tuple) or None in value:
        raise ValueError("a list of elements, none of them null")
    return tuple(map(canonical, value))
