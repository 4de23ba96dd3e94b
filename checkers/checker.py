"""The checker interface: a pure function from a recording to a result.

Checkers never read a clock or start a process. The caller's `Budget` provides the time limit and parallelism.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property, wraps
from typing import TYPE_CHECKING, Any, Concatenate, Final, ParamSpec, Protocol, TypeVar

from raftstorm.checkers.verdict import Result

if TYPE_CHECKING:
    from raftstorm.checkers.history import History

A = TypeVar("A")
B = TypeVar("B")
P = ParamSpec("P")
CHECK_TIME_LIMIT_S: Final = 300.0
"""How long each checker may take by default."""


class OutOfTime(Exception):
    """The time limit was reached, so the verdict is unknown."""


class ModelMismatch(ValueError):
    """An operation does not fit the model. `event` is the index of its invocation."""

    def __init__(self, event: int, reason: str) -> None:
        super().__init__(event, reason)  # both, so that it pickles: checkers run in other processes too
        self.event = event
        self.reason = reason

    def __str__(self) -> str:
        return f"event {self.event}: {self.reason}"


def serial_map(function: Callable[[A], B], items: Iterable[A]) -> Iterator[B]:
    return map(function, items)


@dataclass(frozen=True)
class Budget:
    """A checker's time limit, together with the map function that it uses to run work in parallel."""

    seconds_left: Callable[[], float] = lambda: float("inf")
    map: Callable[[Callable[[Any], Any], Iterable[Any]], Iterator[Any]] = serial_map
    """Order-preserving map over independent items; function and items must pickle."""

    report_progress: Callable[[int, int], None] = lambda done, of: None
    """Progress callback for work done without `map`. It receives the number of finished parts and their total."""

    def spend(self) -> None:
        """Raises OutOfTime if the time limit has been reached. Checkers should call this every few thousand steps."""
        if self.seconds_left() <= 0:
            raise OutOfTime


@dataclass(frozen=True)
class Recording:
    """The data from a run that checkers examine."""

    history: History
    traces: Mapping[str, Sequence[Mapping[str, Any]]] = field(default_factory=dict)
    """Node name -> the records of its trace.jsonl, in the order written (docs/internals/trace-format.md)."""
    logs: Mapping[str, str] = field(default_factory=dict)
    """Node name -> its server's log."""
    requested_faults: Sequence[str] = ()
    """The kinds of fault that the experiment requested."""
    statuses: Sequence[Mapping[str, Any]] = ()
    """The status polls from status.jsonl."""
    exits: Sequence[Mapping[str, Any]] = ()
    """The ends of server processes, as in run.json."""

    @cached_property
    def _derived(self) -> list[tuple[object, Any]]:
        return []


def derived_once(derive: Callable[Concatenate[Recording, P], B]) -> Callable[Concatenate[Recording, P], B]:
    """Keeps a function's result with its recording, for the checkers that share it. They must not change it."""

    @wraps(derive)
    def cached(recording: Recording, /, *args: P.args, **kwargs: P.kwargs) -> B:
        call = derive, args, kwargs  # these need not be hashable
        if all(earlier != call for earlier, _ in recording._derived):
            recording._derived.append((call, derive(recording, *args, **kwargs)))
        result: B = next(result for earlier, result in recording._derived if earlier == call)
        return result

    return cached


class Checker(Protocol):
    @property
    def name(self) -> str: ...

    def check(self, recording: Recording, budget: Budget) -> Result:
        """Checks the recording and returns the result.

        May raise OutOfTime, which the caller reports as an unknown verdict.
        """
