"""Interrupts a user's coroutine that keeps the event loop to itself, as with `time.sleep` or an endless loop.

No timeout of the loop can fire meanwhile, so this takes a signal. Only the main thread can handle one.
"""

from __future__ import annotations

import signal
import threading
import types
from collections.abc import Coroutine, Generator, Iterator
from contextlib import contextmanager
from typing import Any, TypeVar

T = TypeVar("T")


class Blocked(BaseException):
    """It is raised inside the code that blocks, and `except Exception` there does not catch it."""


def _raise_blocked(number: int, frame: object) -> None:
    raise Blocked


@contextmanager
def _alarm_after(seconds: float) -> Iterator[None]:
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    other_handler = signal.signal(signal.SIGALRM, _raise_blocked)
    other_timer = signal.setitimer(signal.ITIMER_REAL, seconds, seconds)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, other_handler)
        signal.setitimer(signal.ITIMER_REAL, *other_timer)


@types.coroutine
def interrupt_if_blocking(coroutine: Coroutine[Any, Any, T], limit_s: float) -> Generator[Any, Any, T]:
    """Awaits a coroutine, and raises Blocked in it if it runs for `limit_s` without yielding to the loop."""
    resume: Any = coroutine.send
    argument: Any = None
    while True:
        try:
            with _alarm_after(limit_s):
                awaited = resume(argument)
        except StopIteration as stop:
            result: T = stop.value
            return result
        try:
            argument = yield awaited
            resume = coroutine.send
        except BaseException as error:  # such as a cancellation, which the coroutine must see
            argument = error
            resume = coroutine.throw
