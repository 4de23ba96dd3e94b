"""Ctrl-C, SIGTERM and SIGHUP: the first one ends the work in an orderly way, and the second one at once.

There is one count of these *interrupts* for the process. So an interrupt that a run has handled also stops the batch
around it, and one that arrives between two steps of a run is not lost. A worker process gets no signals from the
terminal: the pool tells it how many to count (batch/mailbox.py).
"""

from __future__ import annotations

import errno
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

SIGNALS: Final = (signal.SIGINT, signal.SIGTERM)
TO_STOP: Final = 1
TO_ABORT: Final = 2
STOPPING: Final = "stopping once the current work is done (interrupt again to stop at once)"
Echo = Callable[[str], object]


@dataclass
class _State:
    count: int = 0
    """The interrupts since the outermost `on_interrupt` began."""
    depth: int = 0
    relayed: int = 0
    """The count that the latest call of `relay` was to bring about."""


_STATE: Final = _State()


def _is_main_thread() -> bool:
    """Only that thread can handle signals."""
    return threading.current_thread() is threading.main_thread()


def interrupt_count() -> int:
    return _STATE.count if _STATE.depth and _is_main_thread() else 0


def is_handling_interrupts() -> bool:
    return _STATE.depth > 0


@contextmanager
def on_interrupt(react: Callable[[], object]) -> Iterator[None]:
    """Counts each interrupt, and then calls `react`. Of nested blocks, only the innermost one reacts."""
    if not _is_main_thread():
        yield
        return

    def handle(number: int, frame: object) -> None:
        _STATE.count += 1
        react()

    if not _STATE.depth:
        _STATE.count = _STATE.relayed = 0
    before = {number: signal.signal(number, handle) for number in SIGNALS}
    _STATE.depth += 1
    try:
        yield
    finally:
        _STATE.depth -= 1
        for number, handler in before.items():
            signal.signal(number, handler)


@contextmanager
def interruptible(echo: Echo) -> Iterator[Callable[[], bool]]:
    """Yields a function that returns whether the work is to stop. The second interrupt raises KeyboardInterrupt."""

    def react() -> None:
        if interrupt_count() >= TO_ABORT:
            raise KeyboardInterrupt
        announce(echo, STOPPING)

    final_count: int | None = None

    def is_interrupted() -> bool:
        return (interrupt_count() if final_count is None else final_count) >= TO_STOP

    with on_interrupt(react):
        try:
            yield is_interrupted
        finally:
            final_count = interrupt_count()


@contextmanager
def cleaning_up(echo: Echo) -> Iterator[None]:
    """Surrounds work that must follow even an abort. It takes two further interrupts to end it."""
    earlier = interrupt_count()

    def react() -> None:
        if interrupt_count() - earlier >= TO_ABORT:
            raise KeyboardInterrupt
        announce(echo, STOPPING)

    with on_interrupt(react):
        yield


def announce(echo: Echo, text: str) -> None:
    """Says how an interrupt is handled, unless it was relayed by a process that says so itself."""
    if not _STATE.relayed:
        echo(text)


def relay(count: int) -> None:
    """Sends the main thread one interrupt, if it has had fewer than `count`. Another thread calls this repeatedly."""
    is_on_its_way = _STATE.relayed > _STATE.count  # a second signal would merge with it
    main = threading.main_thread().ident
    if _STATE.depth and _STATE.count < count and not is_on_its_way and main is not None:
        _STATE.relayed = _STATE.count + 1
        signal.pthread_kill(main, signal.SIGTERM)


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

    if _is_main_thread() and signal.getsignal(signal.SIGHUP) == signal.SIG_DFL:
        signal.signal(signal.SIGHUP, forward)
        for stream in filter(None, (sys.__stdout__, sys.__stderr__)):
            file: Any = getattr(stream.buffer, "raw", stream.buffer)
            file.write = partial(write_or_discard, file.write, file.isatty())
