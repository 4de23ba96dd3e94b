"""The generator protocol.

`next(context)` has no side effects, and returns one of:

- `(invocation, successor)`: the invocation's process should perform it, no earlier than `invocation.time`. The
  successor replaces the generator only if the invocation is issued.
- `Pending`: nothing yet; call again when an operation completes, or at `until`.
- `None`: the generator is exhausted.

`update(context, event)` receives every invocation and completion, and returns the generator's replacement.

Randomness is derived from the seed and the number of operations issued so far. A run's choices therefore do not depend
on how often `next` is called.

A run has `concurrency` threads, and optionally a nemesis. Thread p starts as process p, becomes process p + concurrency
after an indeterminate outcome, and so on. Combinators assign threads rather than processes, so assignments survive
this. Sets of threads are bit masks, so that a single `&` narrows a context.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from random import Random
from typing import Any, Final, NamedTuple, Protocol, TypeAlias, runtime_checkable

import msgspec

from raftstorm.checkers.events import NEMESIS, Event
from raftstorm.harness.plugins.client import Invocation

MASK64: Final = (1 << 64) - 1


class Pending(msgspec.Struct, frozen=True, gc=False):
    """A generator's signal that no operation is ready.

    `until` is the run time, in nanoseconds, at which to retry even if nothing completes."""

    until: int | None = None


PENDING: Final = Pending()


class Rng:
    """The deterministic source of randomness for one operation.

    `below` and `fraction` use a splitmix64 stream, which is free to set up. All methods of `random.Random` work too,
    but the first call seeds one, which costs more than running the whole generator.
    """

    __slots__ = ("_random", "_seed", "_state", "_step", "group")

    def __init__(self, seed: int, step: int) -> None:
        self._seed = seed
        self._step = step
        self._state = seed ^ step * 0xD1342543DE82EF95
        self._random: Random | None = None
        self.group: int | None = None
        """A random number that all operations of a group share, if the load arrives in groups."""

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        return getattr(self._full(), name)

    def _full(self) -> Random:
        if self._random is None:
            self._random = Random(self._seed << 64 | self._step)
        return self._random

    def below(self, bound: int) -> int:
        """Returns a uniform integer in [0, bound)."""
        return self._next() % bound

    def choose_key(self, keys: int) -> int:
        """Like `below`, but all operations of a group get the same result."""
        return self.below(keys) if self.group is None else self.group % keys

    def fraction(self) -> float:
        """Returns a uniform float in [0, 1)."""
        return (self._next() >> 11) * 2.0**-53

    def _next(self) -> int:
        self._state = (self._state + 0x9E3779B97F4A7C15) & MASK64
        mixed = (self._state ^ self._state >> 30) * 0xBF58476D1CE4E5B9 & MASK64
        mixed = (mixed ^ mixed >> 27) * 0x94D049BB133111EB & MASK64
        return mixed ^ mixed >> 31


class Context(NamedTuple):
    """The state that a generator sees. `free` and `all` are bit masks of threads, and `free` is a subset of `all`."""

    time: int
    """Nanoseconds since the run began."""
    free: int
    all: int
    processes: Sequence[int | str]
    """The current process of each thread. The nemesis, if any, comes last."""
    concurrency: int
    """The number of client threads."""
    rng: Rng

    @property
    def free_processes(self) -> list[int | str]:
        return [self.processes[thread] for thread in bits(self.free)]

    @property
    def all_processes(self) -> list[int | str]:
        return [self.processes[thread] for thread in bits(self.all)]

    def narrow(self, threads: int) -> Context:
        """Restricts the context to the threads in a mask."""
        time, free, every, processes, concurrency, rng = self
        if not every & ~threads:
            return self
        return new_context((time, free & threads, every & threads, processes, concurrency, rng))

    def thread_of(self, process: int | str) -> int:
        return self.concurrency if process == NEMESIS else int(process) % self.concurrency

    def some_free_thread(self) -> int:
        """Returns a random free thread: the first one after a random position among this context's threads.

        Choosing the position among all of the run's threads would bias a small workload towards its first thread."""
        assert self.free, "some thread is free"
        first = lowest_bit(self.all)
        start = first + self.rng.below(self.all.bit_length() - first)
        return lowest_bit(self.free >> start << start or self.free)


new_context: Final = partial(tuple.__new__, Context)
"""Creates a context from a tuple of its fields, several times as fast. An operation needs about ten."""

Step: TypeAlias = "tuple[Invocation, Generator] | Pending | None"


@runtime_checkable
class Generator(Protocol):
    def next(self, context: Context) -> Step: ...

    def update(self, context: Context, event: Event) -> Generator: ...


class Exhausted(msgspec.Struct, frozen=True):
    def next(self, context: Context) -> Step:
        return None

    def update(self, context: Context, event: Event) -> Generator:
        return self


EXHAUSTED: Final = Exhausted()


def lowest_bit(mask: int) -> int:
    """Returns the index of the lowest set bit."""
    return (mask & -mask).bit_length() - 1


def bits(mask: int) -> Iterator[int]:
    """Yields the indexes of the set bits in ascending order."""
    while mask:
        yield lowest_bit(mask)
        mask &= mask - 1


def with_time(invocation: Invocation, time: int) -> Invocation:
    return Invocation(
        f=invocation.f,
        key=invocation.key,
        value=invocation.value,
        read=invocation.read,
        time=time,
        process=invocation.process,
        timeout_s=invocation.timeout_s,
    )


def soonest(steps: Iterable[Step], time: int) -> Step:
    """Returns the first step that is due at `time`, or else the earliest step.

    Later steps are not consumed, so the caller's order decides fairness. If no step has an operation, returns the
    earliest `Pending`, or None if all generators are exhausted."""
    best: Step = None
    for step in steps:
        if isinstance(step, tuple):
            if step[0].time <= time:
                return step
            if not isinstance(best, tuple) or step[0].time < best[0].time:
                best = step
        elif step is not None and not isinstance(best, tuple):
            best = earlier(best, step)
    return best


def random_rotation(count: int, rng: Rng) -> Iterable[int]:
    """Returns range(count), rotated to a random start."""
    if count < 2:
        return range(count)
    start = rng.below(count)
    return (*range(start, count), *range(start))


def earlier(one: Pending | None, other: Pending) -> Pending:
    """Returns whichever of two `Pending` results ends first."""
    if one is None or one.until is None:
        return other
    return one if other.until is None or one.until <= other.until else other
