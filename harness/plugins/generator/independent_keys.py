"""Spreads operations over independent keys.

The cost of checking a history grows faster than its length, so a run uses many keys, each for a limited time. Each slot
has one key and a group of threads, and gets a new key when the old one is exhausted. By default the slots partition the
threads. With `keys_at_once`, neighbouring slots may share threads, so that a few processes can work on many keys with
several on each.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache
from typing import TypeAlias

import msgspec

from raftstorm.checkers.events import Event, EventType
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.plugins.generator.base import PENDING, Context, Generator, Step, bits, soonest
from raftstorm.harness.plugins.generator.from_values import Source, lift

KeyFactory: TypeAlias = "Callable[[int], str | None]"
"""Maps 0, 1, 2, ... to keys, and to None when there are no more."""


def independent(
    keys: Iterable[str] | KeyFactory,
    generator_of_key: Callable[[str], Source],
    *,
    processes_per_key: int,
    ops_per_key: int | None = None,
    keys_at_once: int | None = None,
    count_failures: bool = True,
) -> Generator:
    """Runs `generator_of_key(key)` for each key, several at a time. The key is added to invocations that have none.

    Without `count_failures`, an operation that fails does not count towards `ops_per_key`, so keys outlive an outage.
    """
    assert processes_per_key >= 1
    assert ops_per_key is None or ops_per_key >= 1
    assert keys_at_once is None or keys_at_once >= 1
    factory = keys if callable(keys) else _factory(tuple(keys))
    settings = KeySettings(factory, generator_of_key, processes_per_key, ops_per_key, keys_at_once, count_failures)
    return Independent(settings, None, 0)


def _factory(keys: tuple[str, ...]) -> KeyFactory:
    return lambda number: keys[number] if number < len(keys) else None


class KeySettings(msgspec.Struct, frozen=True):
    factory: KeyFactory
    generator_of_key: Callable[[str], Source]
    processes_per_key: int
    ops_per_key: int | None
    keys_at_once: int | None
    count_failures: bool = True


class Slot(msgspec.Struct, frozen=True):
    """A group of threads that works on one key at a time.

    `remaining` is the number of operations left for the key, or None for no limit."""

    threads: int
    key: str
    generator: Generator
    remaining: int | None


@lru_cache(maxsize=64)
def slot_masks(threads: int, per_key: int, at_once: int | None) -> tuple[int, ...]:
    """Returns the thread mask of each slot."""
    numbers = list(bits(threads))
    per_key = min(per_key, len(numbers))
    count = -(-len(numbers) // per_key) if at_once is None else at_once
    groups = [
        [numbers[position % len(numbers)] for position in range(slot * per_key, (slot + 1) * per_key)]
        for slot in range(count)
    ]
    if at_once is None:
        groups[-1] = numbers[(count - 1) * per_key :]
    return tuple(sum(1 << thread for thread in group) for group in groups)


class Independent(msgspec.Struct, frozen=True):
    """A generator that spreads operations over independent keys.

    `slots` is None before the first call, and `used` counts the keys created so far."""

    settings: KeySettings
    slots: tuple[Slot, ...] | None
    used: int

    def next(self, context: Context) -> Step:
        if self.slots is None:
            return self._start(context).next(context)
        if not context.free:
            return PENDING if self.slots else None
        return soonest(self._slot_steps(context, self.slots), context.time)

    def update(self, context: Context, event: Event) -> Generator:
        for index, slot in enumerate(self.slots or ()):
            if slot.key == event.key:
                generator = slot.generator.update(context.narrow(slot.threads), event)
                remaining = slot.remaining
                if event.type is EventType.FAIL and remaining is not None and not self.settings.count_failures:
                    remaining += 1
                elif generator is slot.generator:
                    return self
                return self._with(index, Slot(slot.threads, slot.key, generator, remaining))
        return self

    def _start(self, context: Context) -> Independent:
        started = Independent(self.settings, (), 0)
        for threads in slot_masks(context.all, self.settings.processes_per_key, self.settings.keys_at_once):
            started = started._add_slot(threads)
        return started

    def _add_slot(self, threads: int) -> Independent:
        """Adds a slot for these threads, unless the keys have run out."""
        assert self.slots is not None
        key = self.settings.factory(self.used)
        if key is None:
            return self
        slot = Slot(threads, key, lift(self.settings.generator_of_key(key)), self.settings.ops_per_key)
        return Independent(self.settings, (*self.slots, slot), self.used + 1)

    def _slot_steps(self, context: Context, slots: tuple[Slot, ...]) -> Iterator[Step]:
        """Yields each slot's next step.

        If a slot is exhausted, it gets a new key, and the step of the updated generator is yielded last."""
        start = context.rng.choose_key(len(slots)) if len(slots) > 1 else 0
        for index in (*range(start, len(slots)), *range(start)):
            slot = slots[index]
            if not slot.threads & context.free:
                yield PENDING
                continue
            step = self._slot_step(context, index, slot)
            if step is None:
                yield self._replace(index).next(context)
                return
            yield step

    def _slot_step(self, context: Context, index: int, slot: Slot) -> Step:
        if slot.remaining == 0:
            return None
        step = slot.generator.next(context.narrow(slot.threads))
        if not isinstance(step, tuple):
            return step
        remaining = None if slot.remaining is None else slot.remaining - 1
        after = self._with(index, Slot(slot.threads, slot.key, step[1], remaining))
        return _with_key(step[0], slot.key), after

    def _with(self, index: int, slot: Slot) -> Independent:
        assert self.slots is not None
        return Independent(self.settings, (*self.slots[:index], slot, *self.slots[index + 1 :]), self.used)

    def _replace(self, index: int) -> Independent:
        """Gives a slot a new key, or removes it if the keys have run out."""
        assert self.slots is not None
        key = self.settings.factory(self.used)
        threads = self.slots[index].threads
        if key is None:
            return Independent(self.settings, self.slots[:index] + self.slots[index + 1 :], self.used)
        slot = Slot(threads, key, lift(self.settings.generator_of_key(key)), self.settings.ops_per_key)
        return Independent(self.settings, (*self.slots[:index], slot, *self.slots[index + 1 :]), self.used + 1)


def _with_key(invocation: Invocation, key: str) -> Invocation:
    if invocation.key is not None:
        return invocation
    return msgspec.structs.replace(invocation, key=key)
