"""Prepares a fork of the agent, for work that must not share its interpreter lock."""

from __future__ import annotations

import ctypes
import gc
import os
from signal import SIGKILL

PR_SET_PDEATHSIG = 1


def detach(name: str, kept_descriptor: int) -> None:
    """Names this process, and closes the agent's descriptors: with a copy, its channel would outlive it."""
    gc.freeze()  # an old socket's finalizer would close a descriptor whose number has been reused
    os.closerange(3, kept_descriptor)
    os.closerange(kept_descriptor + 1, os.sysconf("SC_OPEN_MAX"))
    with open("/proc/self/comm", "w") as file:
        file.write(name)


def die_with_parent(parent: int) -> None:
    """Has the kernel kill this process when the thread that forked it ends, even if this one is busy by then."""
    ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, ctypes.c_ulong(SIGKILL))
    if os.getppid() != parent:  # it has ended already
        os._exit(0)
