"""Tunes the Python runtime in raftstorm's own processes. Programs that import raftstorm are not affected."""

from __future__ import annotations

import atexit
import gc
import os


def tune_process() -> None:
    """Reduces garbage collection and BLAS threads. Must be called before numpy is imported."""
    gc.set_threshold(50_000, 20, 100)  # scanning imported modules for garbage takes a tenth of the run time
    atexit.register(gc.freeze)  # skips the collection at exit
    # We do no matrix arithmetic, and when numpy is imported its BLAS threads spin for a tenth of a second
    # on cores that nodes need. Child processes inherit this.
    os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")
