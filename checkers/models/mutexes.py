"""The four lock models.

| model | who may release | acquired again by its holder | tokens |
|---|---|---|---|
| mutex | anyone | no | ignored |
| owner-mutex | the process that acquired it | no | ignored |
| reentrant-mutex | the process that acquired it | yes, and released as often | ignored |
| fenced-mutex | whoever has its token; without one, the process that acquired it | no | grow with every acquire |

The owner is the process (docs/internals/history-format.md): after an unknown outcome a client continues as a new
process, and any lock stays with the old one, as if it had crashed.

After an acquire without a response, a fenced mutex has an unknown token above all earlier ones. The state stores the
lowest possible one, which permits everything that a higher one would. So a state with a lower token covers an otherwise
equal state. The first token may be any integer, unless --initial gives the previous one.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterable, Sequence
from typing import Any, Final, NamedTuple, cast

from raftstorm.checkers.events import EventType
from raftstorm.checkers.history import Operation
from raftstorm.checkers.models.model import (
    UNKNOWN,
    Action,
    Call,
    Model,
    State,
    argument_of,
    response_of,
    unsupported_operation,
)
from raftstorm.checkers.operations.canonical_json import is_integer

NO_TOKEN: Final = float("-inf")
"""Below every token, and so is its successor: the token of an unknown first acquire can be any number."""
OTHER_PROCESS: Final = -1
"""A process to which none of these calls belongs."""


def _processes(actions: Sequence[Action]) -> set[int]:
    return {action.call.process for action in actions if action.call.process is not None}


class _Lock(Model):
    functions: Final = ("acquire", "release")

    def calls(self, operation: Operation) -> Call | None:
        if operation.f not in self.functions:
            raise unsupported_operation(self, operation)
        return Call(operation.f, None, None, operation.process)

    def initial_calls(self, value: Any) -> Sequence[Call]:
        if value is None:
            return ()
        if not is_integer(value):
            raise ValueError("null, or the number of the process that holds it")
        return (Call("acquire", None, None, value),)


class Mutex(_Lock):
    """The plain mutex model, whose state is whether the lock is held."""

    name: Final = "mutex"
    start: Final = False

    def calls(self, operation: Operation) -> Call | None:
        call = super().calls(operation)
        return call and call._replace(process=None)

    def step(self, state: State, call: Call) -> Iterable[State]:
        if call.f == "acquire":
            return () if state else (True,)
        return (False,) if state else ()

    def possible_starts(self, actions: Sequence[Action]) -> Sequence[State]:
        return False, True


class OwnerMutex(_Lock):
    """The model of a mutex with an owner, whose state is the current holder or None."""

    name: Final = "owner-mutex"
    start: Final = None

    def step(self, state: State, call: Call) -> Iterable[State]:
        if call.f == "acquire":
            return (call.process,) if state is None else ()
        return (None,) if state == call.process else ()

    def possible_starts(self, actions: Sequence[Action]) -> Sequence[State]:
        return None, *_processes(actions), OTHER_PROCESS


class ReentrantMutex(_Lock):
    """The reentrant mutex model, whose state is (holder, acquire count), or None if the lock is free."""

    name: Final = "reentrant-mutex"
    start: Final = None

    def step(self, state: State, call: Call) -> Iterable[State]:
        owner, times = cast("tuple[int | None, int]", state or (None, 0))
        if call.f == "acquire":
            return ((call.process, times + 1),) if owner in (None, call.process) else ()
        if owner != call.process or owner is None:
            return ()
        return ((owner, times - 1) if times > 1 else None,)

    def possible_starts(self, actions: Sequence[Action]) -> Sequence[State]:
        """Returns the possible starting states.

        Acquire counts are capped at one more than the number of releases, since higher counts behave the same.
        """
        releases = Counter(action.call.process for action in actions if action.call.f == "release")
        held = [(process, times) for process in _processes(actions) for times in range(1, releases[process] + 2)]
        return None, *held, (OTHER_PROCESS, 1)


class Fence(NamedTuple):
    """A fenced mutex's state. `token` is None if free or unknown; `last` is a lower bound on the highest token."""

    owner: int | None
    token: int | None
    last: float


class FencedMutex(_Lock):
    name: Final = "fenced-mutex"
    start: Final = Fence(None, None, NO_TOKEN)

    def calls(self, operation: Operation) -> Call | None:
        f, process = operation.f, operation.process
        if f == "acquire" and (operation.outcome is EventType.INFO or is_integer(operation.value)):
            return Call(f, None, response_of(operation), process)
        if f == "release" and (argument_of(operation) is None or is_integer(argument_of(operation))):
            return Call(f, argument_of(operation), None, process)
        raise unsupported_operation(self, operation)

    def initial_calls(self, value: Any) -> Sequence[Call]:
        """Returns the calls that set the highest token issued so far to the initial value, leaving the lock free."""
        if value is None:
            return ()
        if not is_integer(value):
            raise ValueError("null, or the highest token so far")
        return (Call("acquire", None, value, None), Call("release", value, None, None))

    def step(self, state: State, call: Call) -> Iterable[State]:
        fence = cast(Fence, state)
        if call.f == "acquire":
            return self._acquire(fence, call)
        if fence.owner is None:
            return ()
        token = call.input
        if token is None:
            return (Fence(None, None, fence.last),) if fence.owner == call.process else ()
        assert isinstance(token, int)
        fits = token == fence.token if fence.token is not None else token >= fence.last
        return (Fence(None, None, token),) if fits else ()

    @staticmethod
    def _acquire(fence: Fence, call: Call) -> Iterable[State]:
        owner = call.process if call.process is not None else OTHER_PROCESS
        if fence.owner is not None:
            return ()
        if call.output is UNKNOWN:
            return (Fence(owner, None, fence.last + 1),)
        assert isinstance(call.output, int)
        return (Fence(owner, call.output, call.output),) if call.output > fence.last else ()

    def possible_starts(self, actions: Sequence[Action]) -> Sequence[State]:
        held = [Fence(process, None, NO_TOKEN) for process in _processes(actions)]
        return Fence(None, None, NO_TOKEN), *held, Fence(OTHER_PROCESS, None, NO_TOKEN)

    def group(self, state: State) -> Hashable:
        return cast(Fence, state)[:2]

    def covers(self, one: State, other: State) -> bool:
        return cast(Fence, one).last <= cast(Fence, other).last
