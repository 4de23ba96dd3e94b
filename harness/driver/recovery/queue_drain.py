"""Empties the queues before their final reads, one message at a time and through every node.

A single drain proves little. If it times out, it may have removed anything; its node may have no working replica; and
a message stays hidden while another consumer holds it. The workload's own drain follows these steps.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Hashable, Iterable, Mapping, Sequence
from typing import Final

import msgspec

from raftstorm.checkers.cluster.responses import ResponseClass, classify
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.operations.canonical_json import canonical
from raftstorm.checkers.units import NS
from raftstorm.harness.driver.load.interpreter import Interpreter
from raftstorm.harness.driver.load.workload_mix import WorkloadMix
from raftstorm.harness.driver.recorder import Recorder
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.plugins.generator import PENDING, Context, Generator, Step, fill
from raftstorm.harness.plugins.system import Traits
from raftstorm.harness.world import World

ROUND_PAUSE_S: Final = 0.5
ROUND_TIMEOUT_S: Final = 30.0


class QueueDrain:
    """Tracks the acknowledged messages that have not been dequeued, and looks for them."""

    def __init__(self, world: World, recorder: Recorder, interpreter: Interpreter, mix: WorkloadMix) -> None:
        self._world = world
        self._interpreter = interpreter
        self._mix = mix
        self._enqueued: dict[str | None, set[Hashable]] = defaultdict(set)
        self._dequeued: dict[str | None, set[Hashable]] = defaultdict(set)
        self._progress_ns = 0
        """When a message was last dequeued for the first time."""
        self._unsettled_ns = 0
        """When a dequeue last failed or returned a message."""
        recorder.subscribe(self._observe)

    async def run(self, nodes: Sequence[str], declared: Traits, checked: Collection[str] = ()) -> None:
        """Dequeues until no message is missing, or all nodes have stayed empty for long enough to redeliver it."""
        timeout_ns = declared.convergence_timeout_s * NS
        quiet_ns = timeout_ns if declared.at_least_once else 0
        keys = [key for key in self._enqueued if key not in checked]
        rounds = self._rounds(keys, nodes)
        if rounds and declared.at_least_once:
            await self._interpreter.replace_processes()  # closing a consumer releases the messages that it holds
        self._progress_ns = self._unsettled_ns = self._world.now()
        while rounds:
            began = self._world.now()
            await self._interpreter.run(self._mix.combine(ROUND_TIMEOUT_S, rounds))
            incomplete = [key for key in keys if not self._enqueued[key] <= self._dequeued[key]]
            rounds = self._rounds(incomplete, nodes)
            stayed_empty = began >= self._unsettled_ns + quiet_ns
            is_stuck = began >= self._progress_ns + quiet_ns + timeout_ns
            if not rounds or stayed_empty or is_stuck:
                return
            await self._world.sleep(ROUND_PAUSE_S)

    def _rounds(self, keys: Iterable[str | None], nodes: Sequence[str]) -> Mapping[int, Generator]:
        """Returns the dequeues of one round, by the index of their workload."""
        dequeues: dict[int, list[Invocation]] = defaultdict(list)
        for key in keys:
            owner = self._mix.owner(Invocation(f="dequeue", key=key))
            if owner is not None and self._mix.drains_in_steps(owner):
                dequeues[owner] += [Invocation(f="dequeue", key=key, node=node) for node in nodes]
        return {owner: UntilEmpty(tuple(own)) for owner, own in dequeues.items()}

    def _observe(self, event: Event) -> None:
        if event.f == "enqueue" and event.type is EventType.OK:
            self._enqueued[event.key].add(canonical(event.value))
        elif event.f == "drain" and event.type is EventType.OK and isinstance(event.value, list):
            self._dequeued[event.key].update(map(canonical, event.value))
        elif event.f == "dequeue" and event.type is not EventType.INVOKE:
            failed = classify(event) not in (ResponseClass.TOOK_EFFECT, ResponseClass.REDIRECTED)
            if failed or event.value is not None:
                self._unsettled_ns = event.time
            if event.value is not None and canonical(event.value) not in self._dequeued[event.key]:
                self._dequeued[event.key].add(canonical(event.value))
                self._progress_ns = event.time


class UntilEmpty(msgspec.Struct, frozen=True):
    """Repeats each dequeue until it fails or finds its queue empty."""

    waiting: tuple[Invocation, ...]
    in_flight: Mapping[int | str, Invocation] = {}

    def next(self, context: Context) -> Step:
        if self.waiting and context.free:
            dequeue = fill(self.waiting[0], context)
            return dequeue, UntilEmpty(self.waiting[1:], {**self.in_flight, dequeue.process: dequeue})
        return PENDING if self.in_flight or self.waiting else None

    def update(self, context: Context, event: Event) -> Generator:
        if event.type is EventType.INVOKE or event.process not in self.in_flight:
            return self
        others = dict(self.in_flight)
        dequeue = others.pop(event.process)
        return UntilEmpty(self.waiting if event.value is None else (*self.waiting, dequeue), others)
