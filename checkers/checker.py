"""What every checker is: a function from a recording to a result, without side effects.

Checkers never look at a clock or start a process by themselves. The caller provides a `Budget`, which says when to give
up and how to process independent parts in parallel.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Protocol, TypeVar

from raftstorm.checkers.verdict import Result

if TYPE_CHECKING:
    from raftstorm.checkers.history import History

A = TypeVar("A")
B = TypeVar("B")


class OutOfTime(Exception):
    """The budget is used up: the answer is unknown."""


class NotOfModel(ValueError):
    """An operation that the judged object does not have. `event`: the index of its invocation."""

    def __init__(self, event: int, why: str) -> None:
        super().__init__(event, why)  # both, so that it pickles: checkers run in other processes too
        self.event = event
        self.why = why

    def __str__(self) -> str:
        return f"event {self.event}: {self.why}"


def serial_map(function: Callable[[A], B], items: Iterable[A]) -> Iterator[B]:
    return map(function, items)


@dataclass(frozen=True)
class Budget:
    """How long a checker may take, and how it may run in parallel."""

    seconds_left: Callable[[], float] = lambda: float("inf")
    map: Callable[[Callable[[Any], Any], Iterable[Any]], Iterator[Any]] = serial_map
    """Order-preserving map over independent items; function and items must pickle."""

    tell: Callable[[int, int], None] = lambda done, of: None
    """Called with the number of independent parts judged so far and their total, if many are judged without `map`."""

    def spend(self) -> None:
        """Raises OutOfTime when no time is left. Call it every few thousand steps."""
        if self.seconds_left() <= 0:
            raise OutOfTime


@dataclass(frozen=True)
class Recording:
    """Everything in a run that checkers judge."""

    history: History
    traces: Mapping[str, Sequence[Mapping[str, Any]]] = field(default_factory=dict)
    """Node name -> the records of its trace.jsonl, in the order written (docs/reference/trace-format.md)."""
    logs: Mapping[str, str] = field(default_factory=dict)
    """Node name -> its server's log."""
    asked_faults: Sequence[str] = ()
    """Kinds of fault that the experiment asked for."""
    statuses: Sequence[Mapping[str, Any]] = ()
    """The status polls from status.jsonl. They are used for measurements and never affect a verdict."""


class Checker(Protocol):
    @property
    def name(self) -> str: ...

    def check(self, recording: Recording, budget: Budget) -> Result:
        """May raise OutOfTime; the caller turns that into unknown."""
