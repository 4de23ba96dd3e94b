"""Settings of the interpreter for raftstorm's own processes. A program that only imports raftstorm keeps its own."""

from __future__ import annotations

import atexit
import gc
import os


def tune_process() -> None:
    """Call it early, before numpy is imported."""
    gc.set_threshold(50_000, 20, 100)  # what is imported stays, and to look for garbage in it takes a tenth of the time
    atexit.register(gc.freeze)  # nor is it worth taking apart when the process ends
    # numpy's threads are for matrices, of which we have none. Wherever it is imported they spin for a tenth of a second
    # on cores that nodes need. Child processes inherit this.
    os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")
