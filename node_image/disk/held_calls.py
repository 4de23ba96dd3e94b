"""Holds a server at one call until a fault has been injected, and stalls or fails single calls.

The file system passes changes and syncs to `HeldCalls.admit`, where two things can happen to a call, in this order:

1. If it matches a `watch`, it is *held*. All other changes and syncs wait too, so that a fault finds the disk exactly
   as it was at that call, however long the harness takes.
2. If `disturb` asks for it, the call fails or is *stalled*. A stalled call blocks no others, and ends at `end_stalls`.
"""

from __future__ import annotations

import errno
import os
import signal
import time
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final

from .crash_points import Call, Point
from .event_loop import Event

MAX_HOLD_S: Final = 20.0
"""A held call is released after this time, in case the harness has died."""
POLL_INTERVAL_S: Final = 0.03
IDLE_POLL_INTERVAL_S: Final = 0.1
STALL: Final = "stall"
ERRORS: Final = {"eio": errno.EIO, "enospc": errno.ENOSPC}
_KILL_OR_STOP: Final = (1 << (signal.SIGKILL - 1)) | (1 << (signal.SIGSTOP - 1))
"""The bits of these two signals in the mask of pending signals that /proc shows."""


@dataclass(eq=False, kw_only=True)
class Watch:
    """A trigger that waits for a call. Creating `stop_file` disarms it, or releases the call that it holds."""

    call: str | None
    path: str | None
    """A glob pattern for the call's path or its last parts. None, here or in `call`, matches anything."""
    points: list[Point]
    """If there are any, the call must be at one of them."""
    other_than: set[Point]
    skip: int
    """The number of matching calls to let pass first."""
    hold: bool
    stop_file: str
    pid_file: str
    found: Call | None = None
    fired: Event = field(default_factory=Event)

    def matches(self, call: Call) -> bool:
        if self.call not in (None, call.name) or call.point in self.other_than:
            return False
        if self.points and not any(map(call.point.is_at, self.points)):
            return False
        return self.path is None or fnmatchcase(call.path, self.path) or fnmatchcase(call.path, f"*/{self.path}")

    @property
    def is_stopped(self) -> bool:
        return os.path.exists(self.stop_file)


@dataclass
class _Disturbance:
    """A request to stall or fail one call."""

    outcome: str
    """`STALL`, or a key of `ERRORS`."""
    call: Call | None = None
    begun: Event = field(default_factory=Event)


class HeldCalls:
    def __init__(self) -> None:
        self.held: Call | None = None
        self.stalled = 0
        """The number of calls that are stalled."""
        self._watches: list[Watch] = []
        self._disturbance: _Disturbance | None = None
        self._release_requested = Event()
        """Set to ask the held call to continue."""
        self._hold_ended = Event()
        """Set once the held call has continued, which lets the other calls follow."""
        self._stall_ended = Event()

    async def watch(self, watch: Watch, within_s: float) -> Call | None:
        """Waits for a matching call. Returns None if the watch is stopped first."""
        self._watches.append(watch)
        deadline = time.monotonic() + within_s
        while watch.found is None and not watch.is_stopped and time.monotonic() < deadline:
            await watch.fired.wait(IDLE_POLL_INTERVAL_S)
        if watch.found is None:
            self._watches.remove(watch)
        return watch.found

    async def disturb(self, outcome: str, within_s: float) -> Call | None:
        """Stalls or fails the call that is held, or else the next one. Returns None if there is none in time."""
        if outcome != STALL and outcome not in ERRORS:
            raise ValueError(f"unknown outcome {outcome!r}")
        self._disturbance = disturbance = _Disturbance(outcome)
        self._release_requested.set()
        await disturbance.begun.wait(within_s)
        self._disturbance = None
        return disturbance.call

    def end_stalls(self) -> None:
        self._stall_ended.set()
        self._stall_ended = Event()

    def release_all(self) -> None:
        self._release_requested.set()
        self.end_stalls()

    @property
    def is_armed(self) -> bool:
        """Whether a trigger or a fault is waiting for a call."""
        return bool(self._watches) or self._disturbance is not None

    async def wait_for_turn(self) -> None:
        """Waits until no call is held."""
        while self.held is not None:
            await self._hold_ended.wait()

    async def admit(self, call: Call) -> int | None:
        """Holds or stalls a call for as long as required. Returns the errno with which it must fail, if any."""
        if self._disturbance is None:
            watch = self._fire_watch(call)
            if watch is not None and watch.hold:
                await self._hold(call, watch)
        if self._disturbance is None:  # `disturb` may have set it during the hold
            return None
        disturbance, self._disturbance = self._disturbance, None
        disturbance.call = call
        disturbance.begun.set()
        if disturbance.outcome == STALL:
            self.stalled += 1
            await self._stall_ended.wait()
            self.stalled -= 1
            await self.wait_for_turn()
        return ERRORS.get(disturbance.outcome)

    def _fire_watch(self, call: Call) -> Watch | None:
        for watch in self._watches:
            if not watch.matches(call) or watch.is_stopped:
                continue
            if watch.skip:
                watch.skip -= 1
                continue
            self._watches.remove(watch)
            watch.found = call
            watch.fired.set()
            return watch
        return None

    async def _hold(self, call: Call, watch: Watch) -> None:
        self.held, self._release_requested, self._hold_ended = call, Event(), Event()
        deadline, was_running = time.monotonic() + MAX_HOLD_S, False
        while not (self._release_requested.is_set or watch.is_stopped or time.monotonic() > deadline):
            # End the hold when the server is killed or paused, which takes effect only once its call has returned.
            running = _is_running(watch.pid_file)
            if was_running and not running:
                break
            was_running = running
            await self._release_requested.wait(POLL_INTERVAL_S)
        self.held = None
        self._hold_ended.set()


def _is_running(pid_file: str) -> bool:
    """Returns whether the server exists, and has been neither killed nor paused."""
    try:
        pid = int(Path(pid_file).read_text().split()[0])
        statuses = [_read_status(task) for task in Path(f"/proc/{pid}/task").iterdir()]
    except (OSError, ValueError, IndexError):
        return False
    statuses = [status for status in statuses if status]
    return bool(statuses) and not any(map(_is_killed_or_stopped, statuses))


def _is_killed_or_stopped(status: dict[str, str]) -> bool:
    is_stopped_or_zombie = status["State"].startswith(("T", "Z"))
    pending_signals = int(status["ShdPnd"], 16)
    return is_stopped_or_zombie or bool(pending_signals & _KILL_OR_STOP)


def _read_status(task: Path) -> dict[str, str]:
    """Returns the fields of a thread's status in /proc, or none if the thread has just ended."""
    try:
        lines = (task / "status").read_text(errors="replace").splitlines()
    except OSError:
        return {}
    return {name: value.strip() for name, _, value in (line.partition(":") for line in lines)}
