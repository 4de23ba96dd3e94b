"""The event loop of a run, which turns interrupts into a stop or an abort.

A run is one task. Until it begins to clean up, the first interrupt asks it to stop, and the second one cancels it.
What it does while `cleaning_up` follows even an abort.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Coroutine, Iterator
from contextlib import ExitStack, closing, contextmanager
from typing import Any, Final, TypeVar

from raftstorm.harness.run.interrupts import TO_ABORT, Echo, announce, cleaning_up, interrupt_count, on_interrupt

BLOCKED_LOOP_S: Final = 1.0
STOPPING: Final = "stopping: healing faults and checking the history so far (interrupt again to abort)"
T = TypeVar("T")


class RunLoop:
    def __init__(self, echo: Echo) -> None:
        self.stop: Callable[[], bool] = lambda: False
        """The first interrupt calls it. It returns True if the work will end by itself, and need not be cancelled."""
        self._echo = echo
        self._task: asyncio.Task[Any] | None = None
        """The work, for as long as it may be cancelled."""
        self._interrupt_handler = ExitStack()
        self._unhandled_since_s: float | None = None
        """The time of an interrupt on which the event loop has not acted yet."""
        self._blocking_call: asyncio.Future[Callable[[], None]] | None = None
        """Receives what the work wants to have called while the loop is stopped."""

    def run(self, work: Coroutine[Any, Any, T]) -> T:
        """Executes the work on a new event loop. Raises KeyboardInterrupt if it is aborted."""
        with closing(asyncio.Runner()) as runner, self._interrupt_handler:
            loop = runner.get_loop()
            task = loop.create_task(work)
            self._task = task
            self._interrupt_handler.enter_context(on_interrupt(lambda: self._react(loop)))
            if interrupt_count():
                loop.call_soon(self._stop_or_cancel)
            try:
                return self._complete(task)
            finally:
                self._task = None

    async def call_outside(self, function: Callable[[], T]) -> T:
        """Stops the loop while it calls the function, which may therefore run an event loop of its own.

        A thread would allow that too, but an interrupt could not end it."""
        outcome: asyncio.Future[T] = asyncio.get_running_loop().create_future()

        def call() -> None:
            if outcome.cancelled():
                return
            try:
                outcome.set_result(function())
            except BaseException as error:  # the work must clean up after a KeyboardInterrupt too
                outcome.set_exception(error)

        assert self._blocking_call is not None
        self._blocking_call.set_result(call)
        return await outcome

    def abort(self) -> None:
        """Cancels the work, unless it is cleaning up. Any thread may call this."""
        if (task := self._task) is not None:
            task.get_loop().call_soon_threadsafe(self._cancel)

    @contextmanager
    def cleaning_up(self) -> Iterator[None]:
        """From here on, the work is not cancelled. It takes two further interrupts to end the block."""
        self._task = None
        self._interrupt_handler.close()
        task = asyncio.current_task()
        while task is not None and task.cancelling():  # a timeout in the block would mistake an abort for a new one
            task.uncancel()
        with cleaning_up(self._echo):
            yield

    def _react(self, loop: asyncio.AbstractEventLoop) -> None:
        """Unlike a callback of the loop, this runs even while a client's code blocks it."""
        now_s = time.monotonic()
        if self._unhandled_since_s is None:
            self._unhandled_since_s = now_s
        if now_s - self._unhandled_since_s > BLOCKED_LOOP_S or interrupt_count() > TO_ABORT:
            raise KeyboardInterrupt
        loop.call_soon_threadsafe(self._stop_or_cancel)

    def _stop_or_cancel(self) -> None:
        self._unhandled_since_s = None
        if self._task is not None and interrupt_count() < TO_ABORT and self.stop():
            announce(self._echo, STOPPING)
        else:
            self._cancel()

    def _cancel(self) -> None:
        if self._task is not None:
            self._task.cancel()

    def _complete(self, task: asyncio.Task[T]) -> T:
        loop = task.get_loop()
        try:
            while not task.done():
                self._blocking_call = loop.create_future()
                reasons_to_stop: list[asyncio.Future[Any]] = [task, self._blocking_call]
                loop.run_until_complete(asyncio.wait(reasons_to_stop, return_when=asyncio.FIRST_COMPLETED))
                if self._blocking_call.done():
                    call = self._blocking_call.result()
                    call()
            return task.result()
        except asyncio.CancelledError:
            raise KeyboardInterrupt from None
        except KeyboardInterrupt:
            if task.cancel():  # the signal has interrupted something else than this task
                loop.run_until_complete(asyncio.wait([task]))
            raise
        finally:
            if task.done() and not task.cancelled():
                task.exception()  # or else asyncio would log that nobody has received it
