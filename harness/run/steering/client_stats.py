"""What clients feel, second by second: how much is answered, and how long it takes."""

from __future__ import annotations

from collections import deque
from typing import Final

import msgspec

from raftstorm.checkers.events import NEMESIS, Event, EventType
from raftstorm.harness.generator.base import NS

KEPT_S: Final = 60


class Second(msgspec.Struct):
    """Of one second: what completed, and how long what was answered took (ms)."""

    at_s: int
    ok: int = 0
    failed: int = 0
    """Certainly did not happen, or nobody knows."""
    p50_ms: float | None = None
    p99_ms: float | None = None


class Effects:
    """Observes a recorder (`observe`). `gap_s`: how long nobody has had an answer."""

    def __init__(self) -> None:
        self._began: dict[int | str, int] = {}
        self._taken_ns: list[int] = []
        self._current = Second(0)
        self._past: deque[Second] = deque(maxlen=KEPT_S)
        self.answered_ns: int | None = None
        """When the last answer came."""
        self.total = 0
        self.ok = 0

    def observe(self, event: Event) -> None:
        if event.process == NEMESIS:
            return
        if event.type is EventType.INVOKE:
            self._began[event.process] = event.time
            return
        self._move_to(event.time)
        self.total += 1
        began = self._began.pop(event.process, event.time)
        if event.type is EventType.OK:
            self.ok += 1
            self.answered_ns = event.time
            self._current.ok += 1
            self._taken_ns.append(event.time - began)
        else:
            self._current.failed += 1

    def seconds(self, now_ns: int) -> list[Second]:
        """The last minute's whole seconds, the newest last."""
        self._move_to(now_ns)
        return list(self._past)

    @property
    def waiting(self) -> int:
        """How many operations wait for an answer."""
        return len(self._began)

    def _move_to(self, now_ns: int) -> None:
        second = now_ns // NS
        if second == self._current.at_s:
            return
        self._close()
        first = max(self._current.at_s + 1, second - KEPT_S)
        self._past.extend(Second(missed) for missed in range(first, second))
        self._current = Second(second)

    def _close(self) -> None:
        taken = sorted(self._taken_ns)
        if taken:
            self._current.p50_ms = round(taken[len(taken) // 2] / 1e6, 2)
            self._current.p99_ms = round(taken[min(len(taken) - 1, len(taken) * 99 // 100)] / 1e6, 2)
        self._taken_ns = []
        self._past.append(self._current)
