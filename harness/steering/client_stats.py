"""Per-second throughput and latency of a run's clients, for live displays."""

from __future__ import annotations

from collections import deque
from typing import Final

import msgspec

from raftstorm.checkers.cluster.responses import ResponseClass, WriteEvidence, classify
from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.checkers.operations.operation import is_read_only
from raftstorm.checkers.units import NS

KEPT_S: Final = 60


class SecondStats(msgspec.Struct):
    """The operations completed in one second, and the latency of the successful ones."""

    at_s: int
    ok: int = 0
    failed: int = 0
    """Counts both failed and indeterminate operations, but no redirects."""
    p50_ms: float | None = None
    p99_ms: float | None = None


def _is_write(event: Event) -> bool:
    return not is_read_only(event.f, event.value, event.read)


class ClientStats:
    """Accumulates statistics from the recorder's events."""

    def __init__(self) -> None:
        self._invoked: dict[int | str, Event] = {}
        self._evidence = WriteEvidence()
        self._latencies_ns: list[int] = []
        self._current = SecondStats(0)
        self._past: deque[SecondStats] = deque(maxlen=KEPT_S)
        self.last_served_ns: int | None = None
        """When a write was last served. Reads do not count, since a node without a quorum still serves some."""
        self.unserved_since_ns: int | None = None
        """When the first write after that was sent."""
        self.last_write_ns = -1
        """When the most recently acknowledged write was sent."""
        self.total = 0
        self.ok = 0

    def observe(self, event: Event) -> None:
        if event.process == NEMESIS:
            return
        if event.type is EventType.INVOKE:
            self._invoked[event.process] = event
            if self.unserved_since_ns is None and _is_write(event):
                self.unserved_since_ns = event.time
            return
        self._move_to(event.time)
        invoke = self._invoked.pop(event.process, event)
        began = invoke.time
        if _is_write(invoke) and self._evidence.shows_service(invoke, event):
            self.last_served_ns = event.time
            self.unserved_since_ns = None
        if classify(event) is ResponseClass.REDIRECTED:  # a healthy standby does that all the time
            return
        self.total += 1
        if event.type is EventType.OK:
            self.ok += 1
            if _is_write(event):
                self.last_write_ns = max(self.last_write_ns, began)
            self._current.ok += 1
            self._latencies_ns.append(event.time - began)
        else:
            self._current.failed += 1

    def seconds(self, now_ns: int) -> list[SecondStats]:
        """Returns the complete seconds of the last minute, oldest first."""
        self._move_to(now_ns)
        return list(self._past)

    @property
    def waiting(self) -> int:
        """The number of operations in flight."""
        return len(self._invoked)

    def _move_to(self, now_ns: int) -> None:
        second = now_ns // NS
        if second <= self._current.at_s:  # events come in batches, and so may be a little late
            return
        self._close()
        first = max(self._current.at_s + 1, second - KEPT_S)
        self._past.extend(SecondStats(missed) for missed in range(first, second))
        self._current = SecondStats(second)

    def _close(self) -> None:
        latencies = sorted(self._latencies_ns)
        if latencies:
            self._current.p50_ms = round(latencies[len(latencies) // 2] / 1e6, 2)
            self._current.p99_ms = round(latencies[min(len(latencies) - 1, len(latencies) * 99 // 100)] / 1e6, 2)
        self._latencies_ns = []
        self._past.append(self._current)
