"""Ctrl-C, SIGTERM and SIGHUP: the first one ends the run in an orderly way, the second one at once."""

from __future__ import annotations

import errno
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any, Final

SIGNALS: Final = (signal.SIGINT, signal.SIGTERM)
ABORTS_S: Final[list[float]] = []
"""When a batch got its second signal, on the monotonic clock. Executors then kill the workers that do not end."""


def catchable_signals() -> tuple[signal.Signals, ...]:
    """Returns the interrupt signals that this thread can handle. Only the main thread can handle any."""
    return SIGNALS if threading.current_thread() is threading.main_thread() else ()


def treat_hangup_as_sigterm() -> None:
    """Lets the process clean up after its terminal has closed. It changes nothing under `nohup`."""
    has_hung_up = False

    def forward(number: int, frame: Any) -> None:
        nonlocal has_hung_up
        if not has_hung_up:  # the shell and the kernel each send one, and a second signal would abort
            has_hung_up = True
            signal.raise_signal(signal.SIGTERM)

    def write_or_discard(write: Callable[[bytes], int], is_terminal: bool, data: bytes) -> int:
        try:
            return write(data)
        except OSError as error:
            if has_hung_up or (is_terminal and error.errno == errno.EIO):  # that may precede the signal
                return len(data)
            raise

    if catchable_signals() and signal.getsignal(signal.SIGHUP) == signal.SIG_DFL:
        signal.signal(signal.SIGHUP, forward)
        for stream in filter(None, (sys.__stdout__, sys.__stderr__)):
            file: Any = getattr(stream.buffer, "raw", stream.buffer)
            file.write = partial(write_or_discard, file.write, file.isatty())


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
