"""Identifies the process that created a cluster, to tell leftovers from active clusters.

An owner id is `scope/pid/start`. The scope is the boot id and PID namespace; owners from another scope count as alive.
The start time guards against pid reuse.
"""

from __future__ import annotations

import getpass
import os
import platform
from contextlib import suppress
from pathlib import Path

import psutil


def owner() -> str:
    """Returns the id that identifies this process as the owner of a cluster."""
    return f"{_scope()}/{os.getpid()}/{_start_time(psutil.Process())}"


def user() -> str:
    """Returns the name and the id of this process's user. Whoever uses sudo to become root stays the same user."""
    if os.getuid() == 0 and "SUDO_USER" in os.environ and "SUDO_UID" in os.environ:
        return f"{os.environ['SUDO_USER']} ({os.environ['SUDO_UID']})"
    try:
        name = getpass.getuser()
    except (KeyError, OSError):  # an id without a name
        name = "unknown"
    return f"{name} ({os.getuid()})"


def alive(owner_id: str) -> bool:
    """Returns whether the owning process may still be running. The result is False only if it has certainly exited."""
    scope, _, rest = owner_id.rpartition("/")[0].rpartition("/")
    start = owner_id.rpartition("/")[2]
    if scope != _scope() or not rest.isdecimal():
        return True
    try:
        process = psutil.Process(int(rest))
        has_ended = process.status() in (psutil.STATUS_ZOMBIE, psutil.STATUS_DEAD)
        return not has_ended and start in ("", _start_time(process))
    except psutil.NoSuchProcess:
        return False
    except psutil.AccessDenied:
        return True


def _scope() -> str:
    with suppress(OSError):
        boot = Path("/proc/sys/kernel/random/boot_id").read_text("ascii").strip()
        return f"{boot[:13]}.{os.readlink('/proc/self/ns/pid').strip('pid:[]')}"
    return platform.node()


def _start_time(process: psutil.Process) -> str:
    """Returns the clock ticks from boot to the start, which setting the clock does not change. Only Linux has them."""
    if not psutil.LINUX:
        return ""
    return str(round((process.create_time() - psutil.boot_time()) * os.sysconf("SC_CLK_TCK")))
