"""The result of a linearizability algorithm for one register or object, and its minimized counterexample."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Final, Generic, Protocol, TypeAlias, TypeVar

from raftstorm.checkers.history import Operation
from raftstorm.checkers.verdict import Anomaly

NOT_LINEARIZABLE: Final = "not-linearizable"
MAX_DESCRIBED: Final = 12
"""The maximum number of operations that a description lists."""

Description = tuple[str, str, Sequence[Operation]]
"""An anomaly's kind and text, and any operations outside the counterexample that the text mentions."""


# The result of a linearizability algorithm for one register or object, or for part of one.


class HasInvocation(Protocol):
    @property
    def invoked(self) -> int:
        """The event index of the invocation."""


A = TypeVar("A", bound=HasInvocation)
"""An action: an operation as one of the algorithms represents it."""


@dataclass(frozen=True)
class Linearizable(Generic[A]):
    """A successful result. `witness` orders all certain actions and the indeterminate ones that took effect."""

    witness: Sequence[A]


@dataclass(frozen=True)
class Violation(Generic[A]):
    """A set of actions that is not linearizable even if all other actions are made optional.

    It is the starting point for shrinking.
    """

    actions: Sequence[A]


Outcome: TypeAlias = Linearizable[A] | Violation[A]


class NotApplicable(Exception):
    """Raised if an algorithm does not apply to the history. The message gives the reason."""


def with_earliest_moments(order: Sequence[A]) -> list[tuple[int, A]]:
    """Pairs each action of a linearization with the earliest moment at which it can take effect."""
    moment = order[0].invoked if order else 0
    found: list[tuple[int, A]] = []
    for action in order:
        moment = max(moment, action.invoked)
        found.append((moment, action))
    return found


def merge_orders(orders: Sequence[Sequence[A]]) -> list[A]:
    """Merges the linearizations of independent parts."""
    if len(orders) == 1:
        return list(orders[0])
    timed = [each for order in orders for each in with_earliest_moments(order)]
    timed.sort(key=lambda each: each[0])  # stable: the order within a part stays
    return [action for _, action in timed]


def deduplicate(actions: Iterable[A]) -> list[A]:
    """Removes duplicate actions, keeping the first position of each."""
    return list({action.invoked: action for action in actions}.values())


@dataclass(frozen=True)
class Counterexample(Generic[A]):
    """`core` is not linearizable even with the optional actions in `context`.

    `minimal` is False if shrinking stopped early. Events before `cut` were replaced by an arbitrary state.
    """

    core: Sequence[A]
    context: Sequence[A]
    minimal: bool = True
    cut: int | None = None


@dataclass(frozen=True)
class Case(Generic[A]):
    counterexample: Counterexample[A]
    operations: Sequence[Operation]

    def to_anomaly(self, description: Description, context_name: str, **details: Any) -> Anomaly:
        """Builds the anomaly. In its details, `also_told_of` has the other operations that the text mentions."""
        kind, text, also = description
        return Anomaly(
            kind=kind,
            text=text,
            operations=[action.invoked for action in self.core],
            key=self.operations[0].key,
            details={
                "minimal": self.counterexample.minimal,
                "also_told_of": [op.invoked for op in also],
                context_name: [action.invoked for action in self.counterexample.context[:MAX_DESCRIBED]],
                "cut": self.counterexample.cut,
                **details,
            },
        )

    @property
    def core(self) -> Sequence[A]:
        return self.counterexample.core

    @cached_property
    def by_index(self) -> Mapping[int, Operation]:
        return {operation.invoked: operation for operation in self.operations}

    def op(self, action: HasInvocation) -> Operation:
        return self.by_index[action.invoked]


def join_limited(descriptions: Sequence[str], most: int = MAX_DESCRIBED) -> str:
    """Joins the first few descriptions into a list, followed by the number omitted."""
    more = len(descriptions) - most
    return "; ".join(descriptions[:most]) + (f"; and {more} more" if more > 0 else "")


def join_and(descriptions: Sequence[str]) -> str:
    """Joins descriptions as 'one, two and three'."""
    return " and ".join(filter(None, [", ".join(descriptions[:-1]), descriptions[-1]]))


def at_most(times: int) -> str:
    return "once" if times == 1 else f"at most {times} times"
