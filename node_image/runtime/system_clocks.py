"""The process's clocks. Timers use CLOCK_MONOTONIC, because faults may change the wall clock.

libfaketime may skew either clock by replacing C library functions. Calling libc directly gives the true time.
"""

from __future__ import annotations

import ctypes
import time
from typing import Final

from ..driver.effects import Clocks


def read_clocks() -> Clocks:
    return Clocks(time.monotonic(), time.time())


class _Timespec(ctypes.Structure):
    _fields_ = (("seconds", ctypes.c_long), ("nanoseconds", ctypes.c_long))


_LIBC: Final = ctypes.CDLL("libc.so.6")


def true_monotonic_ns() -> int:
    """Returns the kernel's CLOCK_MONOTONIC, bypassing libfaketime."""
    timespec = _Timespec()
    _LIBC.clock_gettime(time.CLOCK_MONOTONIC, ctypes.byref(timespec))
    return int(timespec.seconds) * 1_000_000_000 + int(timespec.nanoseconds)
