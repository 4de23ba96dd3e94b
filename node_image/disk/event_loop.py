"""A minimal event loop, which runs a new coroutine at once and schedules it only if it has to wait.

Most FUSE requests never wait, and a task of asyncio or trio costs more than handling one. An exception in any coroutine
ends the loop.
"""

from __future__ import annotations

import math
import os
import select
import threading
import time
from collections.abc import Callable, Coroutine, Generator
from dataclasses import dataclass
from typing import Any

Task = Coroutine[Any, None, None]


class Event:
    is_set = False

    def set(self) -> None:
        self.is_set = True

    def wait(self, timeout_s: float = math.inf) -> _Wait:
        """Returns an awaitable that completes when the event is set or the timeout expires."""
        return _Wait(self, time.monotonic() + timeout_s)


@dataclass(slots=True)
class _Wait:
    event: Event
    deadline: float

    def __await__(self) -> Generator[_Wait, None, None]:
        yield self


def sleep(duration_s: float) -> _Wait:
    return Event().wait(duration_s)


class EventLoop:
    def __init__(self) -> None:
        self._poll = select.poll()
        self._callbacks: dict[int, Callable[[], None]] = {}
        self._waiting: dict[Task, _Wait] = {}

    def start(self, task: Task) -> None:
        """Runs a coroutine until it ends or has to wait."""
        try:
            self._waiting[task] = task.send(None)
        except StopIteration:
            return

    def on_ready(self, descriptor: int, callback: Callable[[], None], events: int = select.POLLIN) -> None:
        self._callbacks[descriptor] = callback
        self._poll.register(descriptor, events)

    def every(self, interval_s: float, callback: Callable[[], None]) -> None:
        """Calls back regularly. A thread keeps the time, because a task that always waits would slow every request."""
        reader, writer = os.pipe()

        def tick() -> None:
            while True:
                time.sleep(interval_s)
                os.write(writer, b".")

        def on_tick() -> None:
            os.read(reader, 1)
            callback()

        self.on_ready(reader, on_tick)
        threading.Thread(target=tick, daemon=True).start()

    async def wait_ready(self, descriptor: int, events: int) -> None:
        ready = Event()
        self.on_ready(descriptor, ready.set, events)
        await ready.wait()
        self._poll.unregister(descriptor)

    def run(self) -> None:
        while True:
            timeout_ms = self._resume_tasks() if self._waiting else None
            for descriptor, _ in self._poll.poll(timeout_ms):
                self._callbacks[descriptor]()

    def _resume_tasks(self) -> float | None:
        """Resumes tasks until all have to wait, and returns the milliseconds until the first timeout, if any."""
        while True:
            now, earliest = time.monotonic(), math.inf
            for task, wait in self._waiting.items():
                if wait.event.is_set or wait.deadline <= now:
                    del self._waiting[task]
                    self.start(task)
                    break
                earliest = min(earliest, wait.deadline)
            else:
                return None if earliest == math.inf else (earliest - now) * 1000
