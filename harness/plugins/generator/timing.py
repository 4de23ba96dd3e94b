"""Combinators for rates, delays, time limits and phases.

A rate applies to all processes together. Late operations catch up by at most CATCH_UP_NS, so there is no burst after
the cluster has been unavailable.
"""

from __future__ import annotations

from collections.abc import Callable
from math import log
from typing import Final, TypeAlias

import msgspec
from msgspec.structs import replace

from raftstorm.checkers.cluster.responses import is_answer
from raftstorm.checkers.events import LOAD, MAX_TIME_NS, NEMESIS, Event, EventType
from raftstorm.checkers.units import NS
from raftstorm.harness.plugins.client import is_read_only
from raftstorm.harness.plugins.generator.base import PENDING, Context, Generator, Pending, Step, with_time
from raftstorm.harness.plugins.generator.from_values import Source, lift, sequence

CATCH_UP_NS: Final = 50_000_000
GROUP_SIZE: Final = 10
GROUPED_SHARE: Final = 2 / 3
"""The other operations arrive singly, since what goes wrong only briefly must still meet a request."""
OUTAGE_NS: Final = NS // 10
AFTER_OUTAGE_NS: Final = NS // 2
"""Once no update has been answered for OUTAGE_NS, all arrive singly until this long afterwards. Leaders change then."""

Interval: TypeAlias = "Callable[[float, Context], float]"
"""Returns the seconds until the next operation, given their mean."""


def delay(seconds: float, source: Source) -> Generator:
    """Spaces operations exactly `seconds` apart."""
    return Paced(_constant, seconds, lift(source))


def stagger(seconds: float, source: Source) -> Generator:
    """Spaces operations uniformly between zero and twice `seconds` apart."""
    return Paced(_uniform, seconds, lift(source))


def rate(per_second: float, source: Source) -> Generator:
    """Emits operations as a Poisson process with this mean rate."""
    assert per_second > 0
    return Paced(_exponential, 1 / per_second, lift(source))


def load(per_second: float | None, source: Source) -> Generator:
    """Emits operations at a rate that the nemesis's load events can change.

    A rate of 0 pauses operations, and None removes the limit."""
    generator = lift(source)
    if per_second is None:
        return Load(_constant, 0.0, generator)
    return Load(_exponential, 1 / per_second, generator) if per_second else Idle(generator)


def time_limit(seconds: float, source: Source) -> Generator:
    """Emits operations for `seconds`, counted from the first operation or nemesis event."""
    assert seconds >= 0
    return TimeLimit(round(seconds * NS), lift(source))


def _constant(mean: float, context: Context) -> float:
    return mean


def _uniform(mean: float, context: Context) -> float:
    return 2 * mean * context.rng.fraction()


def _exponential(mean: float, context: Context) -> float:
    return -mean * log(1.0 - context.rng.fraction())


class Paced(msgspec.Struct, frozen=True):
    """A generator that spaces operations out in time.

    `due` is the earliest time of the next operation, or None before the first."""

    interval: Interval
    mean: float
    generator: Generator
    due: int | None = None

    def next(self, context: Context) -> Step:
        step = self.generator.next(context)
        if not isinstance(step, tuple):
            return step
        invocation, generator = step
        due = invocation.time if self.due is None else self.due
        base = max(due, invocation.time - CATCH_UP_NS)
        following = base + round(self.interval(self.mean, context) * NS)
        if invocation.time < due:
            invocation = with_time(invocation, due)
        return invocation, self._with(generator, following)

    def update(self, context: Context, event: Event) -> Generator:
        generator = self.generator.update(context, event)
        return self if generator is self.generator else self._with(generator, self.due)

    def _with(self, generator: Generator, due: int | None) -> Paced:
        return Paced(self.interval, self.mean, generator, due)


class Load(Paced, frozen=True):
    """A generator whose rate the nemesis can change."""

    def update(self, context: Context, event: Event) -> Generator:
        if event.process == NEMESIS and event.f == LOAD:
            return load(event.value["per_second"], self.generator)
        return Paced.update(self, context, event)

    def _with(self, generator: Generator, due: int | None) -> Paced:
        return Load(self.interval, self.mean, generator, due)


class Arrivals(msgspec.Struct, frozen=True):
    """Like `load`, but it consults its generator only once an operation is due, and can send operations `in_groups`.

    The operations of a group are due together and prefer the same keys (`Rng.group`). Those that find no free process
    follow as soon as they can, which does not delay later arrivals."""

    per_second: float | None
    generator: Generator
    in_groups: bool = False
    due: int = 0
    """The time of the next arrival, or 0 before the first."""
    remaining: int = 0
    """How many operations of the current group are still to come."""
    unanswered_since: int = MAX_TIME_NS
    single_until: int = 0

    def next(self, context: Context) -> Step:
        if self.per_second == 0 or (context.time < self.due and not self.remaining):
            return Pending(min(self.due if self.per_second else MAX_TIME_NS, context.time + NS // 4))  # for time limits
        due, remaining = (self.due, self.remaining) if self.remaining else self._arrival(context)
        if remaining > 1 or self.remaining:
            context.rng.group = due
        step = self.generator.next(context)
        if not isinstance(step, tuple):
            return step
        return step[0], replace(self, generator=step[1], due=due, remaining=remaining - 1)

    def _arrival(self, context: Context) -> tuple[int, int]:
        """Returns the time of the arrival after the one that is due now, and the number of operations of this one."""
        if not self.per_second:
            return 0, 1
        size, mean_size, catch_up_ns = 1, 1.0, CATCH_UP_NS
        if self.in_groups and self.single_until <= context.time < self.unanswered_since + OUTAGE_NS:
            mean_size = 1 / (1 - GROUPED_SHARE + GROUPED_SHARE / GROUP_SIZE)
            size = GROUP_SIZE if context.rng.fraction() < mean_size * GROUPED_SHARE / GROUP_SIZE else 1
            catch_up_ns = max(CATCH_UP_NS, round(GROUP_SIZE / self.per_second * NS))
        interval_ns = round(_exponential(mean_size / self.per_second, context) * NS)
        return max(self.due or context.time, context.time - catch_up_ns) + interval_ns, size

    def update(self, context: Context, event: Event) -> Generator:
        if event.process == NEMESIS and event.f == LOAD:
            return Arrivals(event.value["per_second"], self.generator, self.in_groups)
        generator = self.generator.update(context, event)
        after = self if generator is self.generator else replace(self, generator=generator)
        if not self.in_groups or is_read_only(event.f, event.value, event.read):
            return after
        if event.type is EventType.INVOKE:
            return replace(after, unanswered_since=min(self.unanswered_since, event.time))
        if not is_answer(event):
            return after
        was_outage = event.time >= self.unanswered_since + OUTAGE_NS
        single_until = event.time + AFTER_OUTAGE_NS if was_outage else self.single_until
        return replace(after, unanswered_since=MAX_TIME_NS, single_until=single_until)


class Idle(msgspec.Struct, frozen=True):
    """Emits nothing until the nemesis changes the load."""

    generator: Generator

    def next(self, context: Context) -> Step:
        return Pending(context.time + NS)

    def update(self, context: Context, event: Event) -> Generator:
        if event.process == NEMESIS and event.f == LOAD:
            return load(event.value["per_second"], self.generator)
        generator = self.generator.update(context, event)
        return self if generator is self.generator else Idle(generator)


class TimeLimit(msgspec.Struct, frozen=True):
    """A generator that stops at a deadline. `end` is exclusive, and None until the first operation or nemesis event."""

    duration: int
    generator: Generator
    end: int | None = None

    def next(self, context: Context) -> Step:
        if self.end is not None and context.time >= self.end:
            return None
        step = self.generator.next(context)
        if not isinstance(step, tuple):
            return step
        end = step[0].time + self.duration if self.end is None else self.end
        return (step[0], TimeLimit(self.duration, step[1], end)) if step[0].time < end else None

    def update(self, context: Context, event: Event) -> Generator:
        generator = self.generator.update(context, event)
        if self.end is None and event.process == NEMESIS:  # a zero load may precede the first operation
            return TimeLimit(self.duration, generator, context.time + self.duration)
        return self if generator is self.generator else TimeLimit(self.duration, generator, self.end)


# Combinators that wait for running operations between phases.


def synchronize(source: Source) -> Generator:
    """Starts the source once every process is free."""
    return Synchronize(lift(source))


def phases(*sources: Source) -> Generator:
    """Runs sources in order, each after all operations of the previous one have completed."""
    return sequence([synchronize(source) for source in sources])


def then(first: Source, second: Source) -> Generator:
    """Runs `second` after all operations of `first` have completed."""
    return sequence([lift(first), synchronize(second)])


class Synchronize(msgspec.Struct, frozen=True):
    generator: Generator

    def next(self, context: Context) -> Step:
        return self.generator.next(context) if context.free == context.all else PENDING

    def update(self, context: Context, event: Event) -> Generator:
        return self
