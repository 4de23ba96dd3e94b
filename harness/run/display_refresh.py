"""Keeps the display up to date while judging keeps the main thread busy."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager

from raftstorm.harness.run.checking.budgets import KEY_PROGRESS
from raftstorm.harness.run.progress import REFRESH_S, Display, Progress


@contextmanager
def redrawn(progress: Progress, shown: Display) -> Iterator[None]:
    """Nothing else may use the display meanwhile."""
    ended = threading.Event()

    def redraw() -> None:
        while not ended.wait(REFRESH_S):
            progress.note(KEY_PROGRESS.words())
            shown.refresh()

    thread = threading.Thread(target=redraw, daemon=True)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()
