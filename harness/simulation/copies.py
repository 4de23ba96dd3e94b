"""Process helpers for checkpointing a simulation by forking, since coroutines cannot be copied."""

from __future__ import annotations

import ctypes
import os
import signal
from typing import Final

_PR_SET_PDEATHSIG: Final = 1
_LIBC: Final = ctypes.CDLL(None)


def fork() -> int:
    """Like `os.fork`, but the child dies with its parent."""
    parent = os.getpid()
    child = os.fork()
    if child == 0:
        die_with_parent(parent)
    return child


def die_with_parent(parent: int) -> None:
    """Asks the kernel to kill this process when its parent exits."""
    _LIBC.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
    if os.getppid() != parent:  # the parent exited before the call
        os._exit(1)


def current_cpu() -> int:
    return int(_LIBC.sched_getcpu())
