"""Converts plain values to generators.

- An `Invocation`, or a dict of its fields, is emitted once by any free process.
- A function of the context is called for each operation until it returns None. It may be called more than once per
  operation, so it must not count its calls.
- A sequence emits its items in order.
- None emits nothing.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, TypeAlias

import msgspec

from raftstorm.checkers.events import Event
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.plugins.generator.base import EXHAUSTED, PENDING, Context, Generator, Step

Recipe: TypeAlias = "Invocation | Mapping[str, Any]"
Source: TypeAlias = "Generator | Recipe | Callable[[Context], Recipe | None] | Sequence[Source] | None"


def lift(source: Source) -> Generator:
    """Converts an operation, function or sequence to a generator."""
    if source is None:
        return EXHAUSTED
    if isinstance(source, (Invocation, Mapping)):
        return Once(_invocation(source))
    if isinstance(source, Sequence):
        return sequence([lift(part) for part in source])
    if isinstance(source, Generator):
        return source
    assert callable(source), f"{source!r} is not a generator, and cannot be converted to one"
    return Function(source)


def once(source: Recipe) -> Generator:
    """Emits a single operation."""
    return lift(source)


def sequence(generators: Sequence[Generator]) -> Generator:
    """Runs generators in order, without waiting for the operations of one to complete before starting the next."""
    return Chain(generators[0], tuple(generators), 0) if generators else EXHAUSTED


def fill(invocation: Invocation, context: Context) -> Invocation:
    """Assigns the current time and a free process to an invocation."""
    return Invocation(
        f=invocation.f,
        key=invocation.key,
        value=invocation.value,
        read=invocation.read,
        time=context.time,
        process=context.processes[context.some_free_thread()],
        node=invocation.node,
        final=invocation.final,
        timeout_s=invocation.timeout_s,
    )


def _invocation(recipe: Recipe) -> Invocation:
    return recipe if isinstance(recipe, Invocation) else Invocation(**recipe)


class Once(msgspec.Struct, frozen=True):
    invocation: Invocation

    def next(self, context: Context) -> Step:
        return (fill(self.invocation, context), EXHAUSTED) if context.free else PENDING

    def update(self, context: Context, event: Event) -> Generator:
        return self


class Function(msgspec.Struct, frozen=True):
    function: Callable[[Context], Recipe | None]

    def next(self, context: Context) -> Step:
        if not context.free:
            return PENDING
        recipe = self.function(context)
        return None if recipe is None else (fill(_invocation(recipe), context), self)

    def update(self, context: Context, event: Event) -> Generator:
        return self


def numbered(function: Callable[[int, Context], Recipe | None]) -> Generator:
    """Calls `function` with a counter (0, 1, 2, ...) and the context, for example to write unique values."""
    return Numbered(function, 0)


class Numbered(msgspec.Struct, frozen=True):
    function: Callable[[int, Context], Recipe | None]
    number: int

    def next(self, context: Context) -> Step:
        if not context.free:
            return PENDING
        recipe = self.function(self.number, context)
        return (
            None if recipe is None else (fill(_invocation(recipe), context), Numbered(self.function, self.number + 1))
        )

    def update(self, context: Context, event: Event) -> Generator:
        return self


class Chain(msgspec.Struct, frozen=True):
    """A generator that runs other generators in order.

    Only the current one receives events, since the others have not started."""

    current: Generator
    parts: tuple[Generator, ...]
    position: int

    def next(self, context: Context) -> Step:
        for position in range(self.position, len(self.parts)):
            step = (self.current if position == self.position else self.parts[position]).next(context)
            if isinstance(step, tuple):
                return step[0], Chain(step[1], self.parts, position)
            if step is not None:
                return step
        return None

    def update(self, context: Context, event: Event) -> Generator:
        return Chain(self.current.update(context, event), self.parts, self.position)
