"""Reads a workload's keys again: the newest writes during an outage, and older keys at other times.

A new leader may serve an old state for a few milliseconds. A workload's own processes rarely see that, since they are
waiting for the old leader or backing off, and most of their keys have no recent write. So each node gets one more
process, whose reads give up early. Its timeout grows with the outage, which limits the requests that it leaves behind.

The reads are copies of the workload's own, so plug-in workloads need no code for this.
"""

from __future__ import annotations

from collections import deque
from typing import Final

import msgspec

from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.operations.key_access import Key, read_keys, written_keys
from raftstorm.checkers.units import NS
from raftstorm.harness.plugins.client import Invocation, is_read_only
from raftstorm.harness.plugins.generator.base import Context, Generator, Pending, Step, earlier
from raftstorm.harness.plugins.generator.from_values import fill
from raftstorm.harness.plugins.generator.thread_routing import ranges

OLD_KEY_SHARE: Final = 0.05
OUTAGE_SHARE: Final = 0.75
"""The share of the rate that rereads may take during an outage. The rest is for the writes that will end it."""
RECENT_WRITES: Final = 3
MIN_WAIT_NS: Final = 20_000_000
MIN_TIMEOUT_NS: Final = 60_000_000
"""A new leader may respond only after it has synced its first entry."""
LATENCY_FACTOR: Final = 4
"""A request is overdue after this multiple of the median latency."""
OUTAGE_FRACTION: Final = 16
"""A read waits for at least the length of the outage so far, divided by this."""
OLD_KEY_TIMEOUT_FACTOR: Final = 10
MEDIAN_STEP: Final = 1.05


def read_of(key: Key, example: Event) -> Invocation:
    """Returns a read like the example, but of this key."""
    if example.f == "txn":
        return Invocation(f="txn", value=[["r", key, None]], read=example.read)
    return Invocation(f=example.f, key=key, value=example.value, read=example.read)


class Traffic:
    """What one workload has written, and how quickly it is being served."""

    def __init__(self) -> None:
        self.written: list[Key] = []
        self.recent: deque[Key] = deque(maxlen=RECENT_WRITES)
        """The keys of the latest acknowledged writes, newest last."""
        self.example: Event | None = None
        """The latest read of a written key."""
        self.unserved_since: int | None = None
        """When the first write after the latest acknowledged one was invoked."""
        self._known: set[Key] = set()
        self._invocations: dict[int | str, Event] = {}
        self._median_ns: dict[bool, float] = {}
        """Running estimates of the median latency, for reads (True) and writes (False)."""

    def observe(self, event: Event) -> None:
        if event.type is EventType.INVOKE:
            self._invoked(event)
        elif (invocation := self._invocations.pop(event.process, None)) and event.type is EventType.OK:
            self._succeeded(invocation, event)

    def overdue_ns(self, *, read: bool) -> int:
        return max(MIN_WAIT_NS, round(LATENCY_FACTOR * self._median_ns.get(read, NS)))

    def _invoked(self, event: Event) -> None:
        self._invocations[event.process] = event
        if not is_read_only(event.f, event.value, event.read):
            if self.unserved_since is None:
                self.unserved_since = event.time
        elif not self._known.isdisjoint(read_keys(event)):
            self.example = event

    def _succeeded(self, invocation: Event, completion: Event) -> None:
        read = is_read_only(invocation.f, invocation.value, invocation.read)
        latency_ns = max(1, completion.time - invocation.time)
        slower = latency_ns > self._median_ns.setdefault(read, latency_ns)
        self._median_ns[read] *= MEDIAN_STEP if slower else 1 / MEDIAN_STEP
        if read:
            return
        self.unserved_since = None
        for key in written_keys(completion):
            self.recent.append(key)
            if key not in self._known:
                self._known.add(key)
                self.written.append(key)


class Rereads(msgspec.Struct, frozen=True):
    """Runs a workload's generator on the first `processes` threads, and rereads on the others.

    All successors share `traffic`. Only `update` changes it, so `next` still has no side effects."""

    generator: Generator
    processes: int
    call_timeout_s: float
    traffic: Traffic

    def next(self, context: Context) -> Step:
        own, readers = ranges(context.all, (self.processes,))
        if not readers & context.free or self.traffic.example is None:
            return self._own_step(context.narrow(own))
        outage_from = self._outage_from()
        in_outage = outage_from is not None and outage_from <= context.time
        if context.rng.fraction() >= (OUTAGE_SHARE if in_outage else OLD_KEY_SHARE):
            step = self._own_step(context.narrow(own))
            if not isinstance(step, Pending):
                return step
            if not in_outage:
                return earlier(step, Pending(outage_from))
        read = self._recent_read(context) if in_outage else self._old_read(context)
        return fill(read, context.narrow(readers)), self

    def update(self, context: Context, event: Event) -> Generator:
        self.traffic.observe(event)
        own, _ = ranges(context.all, (self.processes,))
        if not own >> context.thread_of(event.process) & 1:
            return self
        generator = self.generator.update(context.narrow(own), event)
        return self if generator is self.generator else self._with(generator)

    def _own_step(self, context: Context) -> Step:
        step = self.generator.next(context) if context.free else Pending()
        return (step[0], self._with(step[1])) if isinstance(step, tuple) else step

    def _with(self, generator: Generator) -> Rereads:
        return Rereads(generator, self.processes, self.call_timeout_s, self.traffic)

    def _outage_from(self) -> int | None:
        since = self.traffic.unserved_since
        return None if since is None else since + self.traffic.overdue_ns(read=False)

    def _recent_read(self, context: Context) -> Invocation:
        traffic = self.traffic
        assert traffic.unserved_since is not None
        # The newest write is the one that a new leader is most likely to lack.
        position = max(context.rng.below(len(traffic.recent)), context.rng.below(len(traffic.recent)))
        timeout_ns = max(traffic.overdue_ns(read=True), (context.time - traffic.unserved_since) // OUTAGE_FRACTION)
        return self._read(traffic.recent[position], timeout_ns)

    def _old_read(self, context: Context) -> Invocation:
        key = self.traffic.written[context.rng.below(len(self.traffic.written))]
        return self._read(key, OLD_KEY_TIMEOUT_FACTOR * self.traffic.overdue_ns(read=True))

    def _read(self, key: Key, timeout_ns: int) -> Invocation:
        assert self.traffic.example is not None
        timeout_s = min(self.call_timeout_s, max(timeout_ns, MIN_TIMEOUT_NS) / NS)
        return msgspec.structs.replace(read_of(key, self.traffic.example), timeout_s=timeout_s)
