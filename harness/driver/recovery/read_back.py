"""Reads every written key that a workload's own final reads missed, so that no lost write goes unnoticed.

A workload may skip retired keys, or send its only read of a key to a node that rejects it. The remaining keys are read
in rounds. Within a round, a failed read passes to another process, and hence to another node, while the process that
failed sits out. Each round has new processes, with new connections and, if there are few, other nodes.

The reads are copies of the workload's own, so plug-in workloads need no code for this.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from raftstorm.checkers.cluster.responses import ResponseClass, classify
from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.checkers.operations.key_access import Key, read_keys, written_keys
from raftstorm.checkers.units import NS
from raftstorm.harness.driver.load.interpreter import Interpreter
from raftstorm.harness.driver.load.rereads import read_of
from raftstorm.harness.driver.load.workload_mix import WorkloadMix
from raftstorm.harness.driver.recorder import Recorder
from raftstorm.harness.driver.recovery.convergence import Convergence
from raftstorm.harness.plugins.client import Invocation
from raftstorm.harness.plugins.generator import PENDING, Context, Generator, Step, fill
from raftstorm.harness.world import World

ROUND_PAUSE_S: Final = 0.5
MAX_REDIRECTS: Final = 2


class ReadBack:
    """Tracks which keys have acknowledged writes, and which of them remain to be read."""

    def __init__(self, world: World, recorder: Recorder, interpreter: Interpreter, mix: WorkloadMix) -> None:
        self._world = world
        self._interpreter = interpreter
        self._mix = mix
        self._written: dict[Key, None] = {}
        self._unread: dict[Key, None] = {}
        self._last_reads: dict[Key, Event] = {}
        """The latest attempt to read each key, oldest first. A final read may use a stronger mode than earlier ones."""
        self._reading: dict[int | str, Sequence[Key]] = {}
        """The keys that the current operation of each process reads."""
        self._last_read_ns = 0
        recorder.subscribe(self._observe, in_batches=True)

    async def run(
        self,
        final_reads: Generator,
        timeout_s: float,
        convergence: Convergence | None = None,
        checked: Collection[Key] = (),
    ) -> None:
        """Runs the workloads' final reads, then reads what they missed until no read has succeeded for `timeout_s`.

        Only the `checked` keys are left out: a write that was read before a heal or a restart can still be lost."""
        keys = [key for key in self._written if key not in checked]
        self._unread = dict.fromkeys(keys)
        await self._interpreter.run(final_reads)
        if convergence is not None:
            await convergence.run(self._reads(keys))
        await self.read_remaining(timeout_s)

    async def read_remaining(self, timeout_s: float) -> None:
        self._last_read_ns = self._world.now()
        while reads := self._reads(self._unread):
            rounds = {number: Round(tuple(own)) for number, own in reads.items()}
            await self._interpreter.run(self._mix.combine(timeout_s, rounds))
            if not self._reads(self._unread) or self._world.now() > self._last_read_ns + timeout_s * NS:
                return
            await self._interpreter.replace_processes()
            await self._world.sleep(ROUND_PAUSE_S)

    def reads_of_all_keys(self) -> Mapping[int, Sequence[Invocation]]:
        return self._reads(self._written)

    def _observe(self, event: Event) -> None:
        if event.process == NEMESIS:
            return
        if event.type is EventType.INVOKE:
            keys = self._reading[event.process] = read_keys(event)
            for key in keys:
                self._last_reads.pop(key, None)
                self._last_reads[key] = event
            if event.probe:  # a checker may need a read of every key, even of one on which all probes failed
                self._written.update(dict.fromkeys([*keys, *written_keys(event)]))
        elif event.type is EventType.OK:
            for key in self._reading.pop(event.process, ()):
                self._unread.pop(key, None)
                self._last_read_ns = event.time
            for key in written_keys(event):
                self._written[key] = self._unread[key] = None

    def _reads(self, keys: Collection[Key]) -> Mapping[int, Sequence[Invocation]]:
        """Returns a read of each key, by the index of their workload.

        A workload that never reads a key that it writes, such as that of locks, has no read to copy."""
        examples = ((key, read) for key, read in self._last_reads.items() if key in self._written)
        latest = {self._mix.owner(read_of(key, read)): read for key, read in examples}
        reads: dict[int, list[Invocation]] = {}
        for number, example in latest.items():
            for key in keys:
                read = read_of(key, self._last_reads.get(key, example))
                if number is not None and self._mix.owner(read) == number:
                    reads.setdefault(number, []).append(read)
        return reads


class Round(msgspec.Struct, frozen=True):
    """Issues reads until all have succeeded or every thread has failed. `failed` is a mask of threads.

    A few redirects are no failure, because the client then asks the leader. Otherwise only the leader's own clients
    would be left to read."""

    waiting: tuple[Invocation, ...]
    in_flight: Mapping[int | str, Invocation] = {}
    failed: int = 0
    redirects: Mapping[int, int] = {}
    """How often in a row each thread has been redirected."""

    def next(self, context: Context) -> Step:
        usable = context.narrow(~self.failed)
        if self.waiting and usable.free:
            read = fill(self.waiting[0], usable)
            return read, replace(self, waiting=self.waiting[1:], in_flight={**self.in_flight, read.process: read})
        return PENDING if self.in_flight or (self.waiting and usable.all) else None

    def update(self, context: Context, event: Event) -> Generator:
        if event.type is EventType.INVOKE or event.process not in self.in_flight:
            return self
        others = dict(self.in_flight)
        read = others.pop(event.process)
        thread = context.thread_of(event.process)
        if event.type is EventType.OK:
            return Round(self.waiting, others, self.failed, {**self.redirects, thread: 0})
        redirects = self.redirects.get(thread, 0) + 1
        may_go_on = classify(event) is ResponseClass.REDIRECTED and redirects <= MAX_REDIRECTS
        failed = self.failed if may_go_on else self.failed | 1 << thread
        return Round((*self.waiting, read), others, failed, {**self.redirects, thread: redirects})
