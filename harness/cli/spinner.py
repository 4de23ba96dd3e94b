"""A one-line progress indicator on stderr, with the elapsed time and the number of keys checked."""

from __future__ import annotations

import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, TextIO

from raftstorm.harness.checking.time_budgets import KEY_PROGRESS

ON_TERMINAL_S: Final = (1.0, 0.2)
"""Seconds until the line appears, and between updates."""
ELSEWHERE_S: Final = (60.0, 60.0)
"""The delay and interval when stderr is not a terminal, so that every update adds a line."""


@contextmanager
def spinner(label: str, stream: TextIO | None = None) -> Iterator[None]:
    """Shows the status line while the block runs."""
    stream = stream or sys.stderr
    ended = threading.Event()
    thread = threading.Thread(target=_update, args=(label, stream, ended), daemon=True)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()


def _update(label: str, stream: TextIO, ended: threading.Event) -> None:
    began, on_terminal = time.monotonic(), stream.isatty()
    first_s, every_s = ON_TERMINAL_S if on_terminal else ELSEWHERE_S
    if ended.wait(first_s):
        return
    while True:
        line = ", ".join(filter(None, [f"{label}: {time.monotonic() - began:.0f} s", KEY_PROGRESS.words()]))
        print(f"\r{line}\x1b[K" if on_terminal else line, end="" if on_terminal else "\n", file=stream, flush=True)
        if ended.wait(every_s):
            break
    if on_terminal:
        print("\r\x1b[K", end="", file=stream, flush=True)
