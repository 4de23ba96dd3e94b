"""A minimized counterexample for one object, and helpers for describing it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Final, Generic, Protocol, TypeVar

from raftstorm.checkers.history import Operation

MAX_DESCRIBED: Final = 12
"""The maximum number of operations that a description lists."""

Description = tuple[str, str, Sequence[Operation]]
"""An anomaly's kind and text, and any operations outside the counterexample that the text mentions."""


class HasInvocation(Protocol):
    @property
    def invoked(self) -> int:
        """The event index of the invocation."""


Action = TypeVar("Action", bound=HasInvocation, covariant=True)


class HasCore(Protocol[Action]):
    @property
    def core(self) -> Sequence[Action]:
        """The operations that have no valid order."""


@dataclass(frozen=True)
class Case(Generic[Action]):
    counterexample: HasCore[Action]
    operations: Sequence[Operation]

    @cached_property
    def core(self) -> Sequence[Action]:
        return self.counterexample.core

    @cached_property
    def by_index(self) -> Mapping[int, Operation]:
        return {operation.invoked: operation for operation in self.operations}

    def op(self, action: HasInvocation) -> Operation:
        return self.by_index[action.invoked]


def join_limited(descriptions: Sequence[str]) -> str:
    """Joins the first few descriptions into a list, followed by the number omitted."""
    more = len(descriptions) - MAX_DESCRIBED
    return "; ".join(descriptions[:MAX_DESCRIBED]) + (f"; and {more} more" if more > 0 else "")


def join_and(descriptions: Sequence[str]) -> str:
    """Joins descriptions as 'one, two and three'."""
    return ", ".join(descriptions[:-1]) + " and " + descriptions[-1]


def at_most(times: int) -> str:
    return "once" if times == 1 else f"at most {times} times"
