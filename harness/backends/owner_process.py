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
from typing import Final

_STATE_FIELD: Final = 0
_START_FIELD: Final = 19
"""The index of the start time in /proc/PID/stat, counted after the command name."""
_ENDED: Final = ("Z", "X")
"""The states of zombie and dead processes."""


def owner() -> str:
    """Returns the id that identifies this process as the owner of a cluster."""
    return f"{_scope()}/{os.getpid()}/{_start_time(os.getpid()) or ''}"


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
    return _is_running(int(rest)) and start in ("", _start_time(int(rest)) or "")


def _scope() -> str:
    with suppress(OSError):
        boot = Path("/proc/sys/kernel/random/boot_id").read_text("ascii").strip()
        return f"{boot[:13]}.{os.readlink('/proc/self/ns/pid').strip('pid:[]')}"
    return platform.node()


def _start_time(pid: int) -> str | None:
    return _stat(pid, _START_FIELD)


def _stat(pid: int, field: int) -> str | None:
    with suppress(OSError):
        return Path(f"/proc/{pid}/stat").read_text("utf-8", "replace").rpartition(")")[2].split()[field]
    return None


def _is_running(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    except PermissionError:
        pass
    return _stat(pid, _STATE_FIELD) not in _ENDED
