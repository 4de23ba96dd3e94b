"""Ctrl-C and SIGTERM: the first one ends the run in an orderly way, the second one at once."""

from __future__ import annotations

import signal
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Final

SIGNALS: Final = (signal.SIGINT, signal.SIGTERM)
ABORTS_S: Final[list[float]] = []
"""When a batch got its second signal, on the monotonic clock. Executors then kill the workers that do not end."""


def catchable_signals() -> tuple[signal.Signals, ...]:
    """Returns the interrupt signals that this thread can handle. Only the main thread can handle any."""
    return SIGNALS if threading.current_thread() is threading.main_thread() else ()


@contextmanager
def interruptible(echo: Callable[[str], Any]) -> Iterator[Callable[[], bool]]:
    """Yields a function that returns whether Ctrl-C or SIGTERM has been received.

    A second signal raises KeyboardInterrupt."""
    stopping = False

    def stop(number: int, frame: Any) -> None:
        nonlocal stopping
        if stopping:
            ABORTS_S.append(time.monotonic())
            raise KeyboardInterrupt
        stopping = True
        echo("stopping once the current work is done (interrupt again to stop at once)")

    with _with_handler(stop):
        yield lambda: stopping


@contextmanager
def abort_on_signal() -> Iterator[None]:
    """Turns SIGINT and SIGTERM into KeyboardInterrupt, so that cleanup code runs."""

    def stop(number: int, frame: Any) -> None:
        raise KeyboardInterrupt

    with _with_handler(stop):
        yield


@contextmanager
def _with_handler(handler: Callable[[int, Any], None]) -> Iterator[None]:
    before = {number: signal.signal(number, handler) for number in catchable_signals()}
    try:
        yield
    finally:
        for number, old in before.items():
            signal.signal(number, old)
