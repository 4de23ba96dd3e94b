"""Process helpers for checkpointing a simulation by forking, since coroutines cannot be copied."""

from __future__ import annotations

import ctypes
import os
import signal
from contextlib import suppress
from typing import Final

_PR_SET_PDEATHSIG: Final = 1
_PARENT_POLL_S: Final = 0.1
_LIBC: Final = ctypes.CDLL(None)


def fork() -> int:
    """Like `os.fork`, but the child dies with its parent."""
    parent = os.getpid()
    child = os.fork()
    if child == 0:
        die_with_parent(parent)
        if not hasattr(_LIBC, "prctl"):
            # Polls from a timer signal, since a process with a watchdog thread could not safely fork again.
            signal.signal(signal.SIGALRM, lambda number, frame: die_with_parent(parent))
            signal.setitimer(signal.ITIMER_REAL, _PARENT_POLL_S, _PARENT_POLL_S)
    return child


def die_with_parent(parent: int) -> None:
    """Exits if the parent is gone. On Linux, also asks the kernel to kill this process when the parent exits."""
    if hasattr(_LIBC, "prctl"):
        _LIBC.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
    if os.getppid() != parent:  # the parent exited before the call
        os._exit(1)


def allowed_cpus() -> set[int]:
    """Returns this process's CPU affinity, or an empty set on platforms without one."""
    return os.sched_getaffinity(0) if hasattr(os, "sched_getaffinity") else set()


def pin_to_cpus(cpus: set[int] | None = None) -> None:
    """Restricts this process to `cpus`, by default the current one, where the platform allows it."""
    if hasattr(os, "sched_setaffinity"):
        with suppress(OSError, ValueError):
            os.sched_setaffinity(0, cpus or {current_cpu()})


def current_cpu() -> int:
    return int(_LIBC.sched_getcpu())
