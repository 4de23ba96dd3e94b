"""The event loop of a run. It executes one step at a time, and turns interrupts into a stop or an abort."""

from __future__ import annotations

import asyncio
import contextvars
import time
from collections.abc import Callable, Coroutine
from typing import Any, Final

from raftstorm.harness.interrupts import TO_ABORT, Echo, announce, cleaning_up, interrupt_count, on_interrupt

BLOCKED_LOOP_S: Final = 1.0
STOPPING: Final = "stopping: healing faults and checking the history so far (interrupt again to abort)"
Work = Coroutine[Any, Any, None]


class StepLoop:
    """Tasks that a step has started go on during the later steps."""

    def __init__(self, echo: Echo) -> None:
        self._echo = echo
        self._runner = asyncio.Runner()
        self._loop = self._runner.get_loop()
        self._context = contextvars.copy_context()
        self._task: asyncio.Task[None] | None = None
        self._unhandled_since_s: float | None = None
        """The time of an interrupt on which the event loop has not acted yet."""

    def run(self, work: Work, stop: Callable[[], bool] = bool) -> None:
        """Executes a step. An interrupt calls `stop`, which returns True if the step will end in an orderly way.

        Otherwise, and at the second interrupt, it cancels the step and raises KeyboardInterrupt."""

        def react() -> None:
            self._abort_if_blocked()
            self._loop.call_soon_threadsafe(self._stop_or_cancel, task, stop)

        task = self._start(work)
        with on_interrupt(react):
            if interrupt_count():
                self._loop.call_soon(self._stop_or_cancel, task, stop)
            self._complete(task)

    def clean_up(self, work: Work) -> None:
        """Executes a step that follows even an abort."""
        with cleaning_up(self._echo):
            self._complete(self._start(work))

    def cancel(self) -> None:
        """Cancels the current step. Any thread may call this."""
        if self._task is not None:
            self._loop.call_soon_threadsafe(self._task.cancel)

    def close(self) -> None:
        self._runner.close()

    def _start(self, work: Work) -> asyncio.Task[None]:
        self._task = self._loop.create_task(work, context=self._context)
        return self._task

    def _complete(self, task: asyncio.Task[None]) -> None:
        try:
            self._loop.run_until_complete(task)
        except asyncio.CancelledError:
            raise KeyboardInterrupt from None
        except KeyboardInterrupt:
            if task.cancel():  # the signal has interrupted something else than this task
                self._loop.run_until_complete(asyncio.wait([task]))
            raise

    def _stop_or_cancel(self, task: asyncio.Task[None], stop: Callable[[], bool]) -> None:
        self._unhandled_since_s = None
        if interrupt_count() < TO_ABORT and stop():
            announce(self._echo, STOPPING)
        else:
            task.cancel()

    def _abort_if_blocked(self) -> None:
        """Unlike a callback of the loop, this runs even while a client's code blocks it."""
        now_s = time.monotonic()
        if self._unhandled_since_s is None:
            self._unhandled_since_s = now_s
        if now_s - self._unhandled_since_s > BLOCKED_LOOP_S or interrupt_count() > TO_ABORT:
            raise KeyboardInterrupt
