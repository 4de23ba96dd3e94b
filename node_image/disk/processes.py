"""Kills a server with all its processes, for a power failure."""

from __future__ import annotations

import os
import signal
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path


def kill_server(leader: int, while_stopped: Callable[[], None]) -> None:
    """Kills the session that a process leads, and all descendants. Raises ProcessLookupError if the leader is gone.

    A survivor would serve clients from files that have just lost data. PostgreSQL starts a session for each connection.
    All are stopped first, because a dead parent no longer leads to its children, and a running one makes new ones."""
    os.kill(leader, signal.SIGSTOP)
    stopped = {leader}
    while found := _relatives(stopped, leader) - stopped:
        _signal_all(found, signal.SIGSTOP)
        stopped |= found
    while_stopped()
    _signal_all(stopped, signal.SIGKILL)


def _relatives(parents: set[int], session: int) -> set[int]:
    found = set()
    for pid in filter(str.isdecimal, os.listdir("/proc")):
        with suppress(OSError):  # it has just ended
            _state, parent, _group, own_session, *_ = (
                Path("/proc", pid, "stat").read_bytes().rpartition(b")")[2].split()
            )
            if int(parent) in parents or int(own_session) == session:
                found.add(int(pid))
    return found


def _signal_all(pids: set[int], number: int) -> None:
    for pid in pids:
        with suppress(ProcessLookupError, PermissionError):
            os.kill(pid, number)
