"""Combinators that assign threads to generators. Each generator sees only its own threads and their events."""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache
from itertools import chain
from typing import cast

import msgspec

from raftstorm.checkers.events import Event
from raftstorm.harness.plugins.generator.base import PENDING, Context, Generator, Step, bits, soonest
from raftstorm.harness.plugins.generator.choice import any_of
from raftstorm.harness.plugins.generator.from_values import Source, lift


def clients(source: Source, nemesis_source: Source = None) -> Generator:
    """Runs `source` on the client threads, and `nemesis_source` on the nemesis."""
    generator = OnRole(False, lift(source))
    return generator if nemesis_source is None else any_of(generator, nemesis(nemesis_source))


def nemesis(source: Source, client_source: Source = None) -> Generator:
    """Runs `source` on the nemesis, and `client_source` on the client threads."""
    generator = OnRole(True, lift(source))
    return generator if client_source is None else any_of(generator, clients(client_source))


def reserve(*parts: tuple[int, Source] | Source) -> Generator:
    """Divides the threads among sources.

    `reserve((5, writes), (2, cas), reads)` gives five threads to writes, two to cas and the rest to reads.
    """
    *ranges, default = parts
    counted = [cast("tuple[int, Source]", part) for part in ranges]
    assert all(count >= 0 for count, _ in counted)
    generators = (*(lift(source) for _, source in counted), lift(cast(Source, default)))
    return Reserve(tuple(count for count, _ in counted), generators)


def each_process(source: Source) -> Generator:
    """Gives every process its own copy of the source. A successor process starts from the beginning."""
    return EachProcess(lift(source), {})


def each_node(source: Source, nodes: int) -> Generator:
    """Gives the processes of each of this many nodes one copy of the source to share. With 0, each has its own."""
    return EachProcess(lift(source), {}, nodes)


class OnRole(msgspec.Struct, frozen=True):
    is_nemesis: bool
    generator: Generator

    def next(self, context: Context) -> Step:
        narrow = context.narrow(self._threads(context))
        if not narrow.all:
            return None
        step = self.generator.next(narrow)
        return (step[0], OnRole(self.is_nemesis, step[1])) if isinstance(step, tuple) else step

    def update(self, context: Context, event: Event) -> Generator:
        threads = self._threads(context)
        if not threads >> context.thread_of(event.process) & 1:
            return self
        generator = self.generator.update(context.narrow(threads), event)
        return self if generator is self.generator else OnRole(self.is_nemesis, generator)

    def _threads(self, context: Context) -> int:
        clients = (1 << context.concurrency) - 1
        return 1 << context.concurrency if self.is_nemesis else clients


@lru_cache(maxsize=256)
def ranges(threads: int, counts: tuple[int, ...]) -> tuple[int, ...]:
    """Splits a thread mask into parts of these sizes, plus the remainder."""
    masks: list[int] = []
    remaining = list(bits(threads))
    for count in (*counts, len(remaining)):
        masks.append(sum(1 << thread for thread in remaining[:count]))
        remaining = remaining[count:]
    return tuple(masks)


class Reserve(msgspec.Struct, frozen=True):
    """A generator that divides threads among several sources.

    When several sources have an operation due, each is chosen in proportion to its free threads."""

    counts: tuple[int, ...]
    generators: tuple[Generator, ...]

    def next(self, context: Context) -> Step:
        masks = ranges(context.all, self.counts)
        start = _owner(masks, context.some_free_thread()) if context.free else 0
        order = (*range(start, len(masks)), *range(start))
        return soonest((self._next_from(index, context.narrow(masks[index])) for index in order), context.time)

    def update(self, context: Context, event: Event) -> Generator:
        masks = ranges(context.all, self.counts)
        index = _owner(masks, context.thread_of(event.process))
        generator = self.generators[index].update(context.narrow(masks[index]), event)
        return self if generator is self.generators[index] else self._with(index, generator)

    def _next_from(self, index: int, narrow: Context) -> Step:
        if not narrow.all:
            return None
        if not narrow.free:
            return PENDING
        step = self.generators[index].next(narrow)
        return (step[0], self._with(index, step[1])) if isinstance(step, tuple) else step

    def _with(self, index: int, generator: Generator) -> Reserve:
        return Reserve(self.counts, (*self.generators[:index], generator, *self.generators[index + 1 :]))


@lru_cache(maxsize=4096)
def _owner(masks: tuple[int, ...], thread: int) -> int:
    """Returns the index of the mask that contains the thread, or else the last index."""
    return next((index for index, mask in enumerate(masks) if mask >> thread & 1), len(masks) - 1)


class EachProcess(msgspec.Struct, frozen=True):
    """A generator that gives each process its own copy of a source.

    `started` holds the remaining copy of each process that has started, or with `nodes`, of each node."""

    fresh: Generator
    started: Mapping[int | str, Generator]
    nodes: int = 0

    def next(self, context: Context) -> Step:
        start = context.rng.below(len(context.processes))
        steps = (self._next_from(context, thread) for thread in _rotated_threads(context.free, start))
        busy = [PENDING] if context.free != context.all else []
        return soonest(chain(steps, busy), context.time)

    def update(self, context: Context, event: Event) -> Generator:
        narrow = context.narrow(1 << context.thread_of(event.process))
        before = self.started.get(self._holder(event.process), self.fresh)
        after = before.update(narrow, event)
        return self if after is before else self._with(event.process, after)

    def _next_from(self, context: Context, thread: int) -> Step:
        process = context.processes[thread]
        step = self.started.get(self._holder(process), self.fresh).next(context.narrow(1 << thread))
        return (step[0], self._with(process, step[1])) if isinstance(step, tuple) else step

    def _with(self, process: int | str, generator: Generator) -> EachProcess:
        return EachProcess(self.fresh, {**self.started, self._holder(process): generator}, self.nodes)

    def _holder(self, process: int | str) -> int | str:
        return process % self.nodes if self.nodes and isinstance(process, int) else process


def _rotated_threads(mask: int, start: int) -> list[int]:
    return [*bits(mask >> start << start), *bits(mask & ((1 << start) - 1))]
