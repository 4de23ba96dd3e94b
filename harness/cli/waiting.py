"""Progress in one line on stderr: how long it has taken, and how many keys are judged."""

from __future__ import annotations

import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, TextIO

from raftstorm.harness.run.checking.budgets import KEY_PROGRESS

ON_TERMINAL_S: Final = (1.0, 0.2)
"""Seconds until the line appears, and between updates."""
ELSEWHERE_S: Final = (60.0, 60.0)
"""The same where every update is another line of a log."""


@contextmanager
def waiting(what: str, stream: TextIO | None = None) -> Iterator[None]:
    """Shows progress while something is done that may take long."""
    stream = stream or sys.stderr
    ended = threading.Event()
    teller = threading.Thread(target=_tell, args=(what, stream, ended), daemon=True)
    teller.start()
    try:
        yield
    finally:
        ended.set()
        teller.join()


def _tell(what: str, stream: TextIO, ended: threading.Event) -> None:
    began, on_terminal = time.monotonic(), stream.isatty()
    first_s, every_s = ON_TERMINAL_S if on_terminal else ELSEWHERE_S
    if ended.wait(first_s):
        return
    while True:
        line = ", ".join(filter(None, [f"{what}: {time.monotonic() - began:.0f} s", KEY_PROGRESS.words()]))
        print(f"\r{line}\x1b[K" if on_terminal else line, end="" if on_terminal else "\n", file=stream, flush=True)
        if ended.wait(every_s):
            break
    if on_terminal:
        print("\r\x1b[K", end="", file=stream, flush=True)
