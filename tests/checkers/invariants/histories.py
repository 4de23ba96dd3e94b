"""Builds histories for tests, either call by call or by simulating concurrent clients of an object."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from random import Random
from typing import Any, NamedTuple, Protocol

from raftstorm.checkers.checker import Budget, Checker, Recording
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import History
from raftstorm.checkers.verdict import Result


class Call(NamedTuple):
    process: int
    f: str
    value: Any = None
    key: str | None = None


class Completion(NamedTuple):
    """The completion of a process's open call. A `value` of None repeats the argument."""

    process: int
    type: EventType
    value: Any = None
    fields: dict[str, Any] = {}  # noqa: RUF012 (never changed)


Step = Call | Completion


def call(process: int, f: str, value: Any = None, key: str | None = None) -> Call:
    return Call(process, f, value, key)


def ok(process: int, value: Any = None, **fields: Any) -> Completion:
    return Completion(process, EventType.OK, value, fields)


def fail(process: int, error: str = "refused") -> Completion:
    return Completion(process, EventType.FAIL, None, {"error": error})


def info(process: int, error: str = "timeout") -> Completion:
    return Completion(process, EventType.INFO, None, {"error": error})


def completed(process: int, f: str, value: Any = None, response: Any = None, key: str | None = None) -> list[Step]:
    """Returns a call that is immediately followed by its response."""
    return [call(process, f, value, key), ok(process, response)]


def lost(process: int, f: str, value: Any = None, key: str | None = None) -> list[Step]:
    """A call without a response."""
    return [call(process, f, value, key), info(process)]


def history(*steps: Step | Sequence[Step], step_ns: int = 1_000_000) -> History:
    """Calls and responses, or lists of them, in the order in which they were recorded."""
    events: list[Event] = []
    open_calls: dict[int, Call] = {}
    for step in _flat(steps):
        position = {"index": len(events), "time": len(events) * step_ns, "process": step.process}
        if isinstance(step, Call):
            open_calls[step.process] = step
            events.append(Event(**position, type=EventType.INVOKE, f=step.f, key=step.key, value=step.value))
        else:
            of = open_calls.pop(step.process)
            value = of.value if step.value is None else step.value
            events.append(Event(**position, type=step.type, f=of.f, key=of.key, value=value, **step.fields))
    return History(events)


def _flat(steps: Iterable[Step | Sequence[Step]]) -> Iterable[Step]:
    for step in steps:
        if isinstance(step, Call | Completion):
            yield step
        else:
            yield from step


def check(checker: Checker, recorded: History) -> Result:
    return checker.check(Recording(recorded), Budget())


def kinds(result: Result) -> list[str]:
    return sorted(result.details["findings"])


class Failed(Exception):
    """Raised when the object rejects an operation."""


class SimulatedObject(Protocol):
    """A sequential object for `simulate`."""

    def propose(self, rng: Random, process: int) -> Call:
        """Chooses the process's next operation."""

    def apply(self, call: Call) -> Any:
        """Applies an operation and returns its response. Raises Failed."""


class _Open(NamedTuple):
    call: Call
    effect: list[Any]
    """Empty until it took effect; then one response, or a Failed."""


def simulate(
    make: Callable[[], SimulatedObject], rng: Random, *, steps: int, processes: int = 3, unknown: float = 0.2
) -> History:
    """Simulates a linearizable history. Operations whose response is lost take effect on time, late or never."""
    played, recorded = make(), list[Step]()
    open_calls: dict[int, _Open] = {}
    late: list[_Open] = []
    names = list(range(processes))
    for _ in range(steps):
        thread = rng.randrange(processes)
        process = names[thread]
        if late and rng.random() < 0.2:
            _take_effect(played, late.pop(rng.randrange(len(late))))
        elif process not in open_calls:
            open_calls[process] = _Open(played.propose(rng, process), [])
            recorded.append(open_calls[process].call)
        elif not open_calls[process].effect and rng.random() < 0.6:
            _take_effect(played, open_calls[process])
        elif rng.random() < unknown:
            late += [open_calls[process]] if not open_calls[process].effect else []
            recorded.append(info(process))
            del open_calls[process]
            names[thread] += processes
        elif open_calls[process].effect:
            recorded.append(_complete(process, open_calls.pop(process).effect[0]))
    return history(recorded)


def _take_effect(played: SimulatedObject, one: _Open) -> None:
    try:
        one.effect.append(played.apply(one.call))
    except Failed as refused:
        one.effect.append(refused)


def _complete(process: int, effect: Any) -> Completion:
    return fail(process, str(effect)) if isinstance(effect, Failed) else ok(process, effect)
