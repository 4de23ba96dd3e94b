"""Waits for a line in a server's log, and stops the server with SIGSTOP.

A round trip to the harness takes a millisecond or much more, by which time the server has finished what it logged.
Stopping it here keeps that moment until the fault arrives.
"""

from __future__ import annotations

import ctypes
import os
import re
import select
import time
from contextlib import closing
from signal import SIGSTOP
from typing import NamedTuple

from raftstorm.harness.on_nodes.server_launch import living
from raftstorm.harness.on_nodes.server_processes import list_server

IN_MODIFY = 0x2
IN_CREATE = 0x100
POLL_INTERVAL_S = 0.002
"""Used only if the kernel has no inotify instance left."""
MAX_LINE_CHARS = 2000
"""The rest of a line is ignored, which bounds the time that a pattern can take."""


class Match(NamedTuple):
    line: str
    pids: list[int]
    """The processes that were stopped."""
    after_s: float
    """How long after the line that was."""


class Log:
    """The complete lines that are appended to a file."""

    def __init__(self, path: str, offset: int, stop_file: str) -> None:
        self._path, self._offset, self._stop_file = path, offset, stop_file
        self.age_s = 0.0
        """How long before the latest read the file was last written."""
        libc = ctypes.CDLL(None)
        self._changes = libc.inotify_init1(os.O_CLOEXEC)
        watched = {os.path.dirname(stop_file): IN_CREATE, os.path.dirname(path): IN_CREATE, path: IN_MODIFY}
        self._notified = all(
            libc.inotify_add_watch(self._changes, os.fsencode(name), mask) >= 0 for name, mask in watched.items()
        )

    def close(self) -> None:
        if self._changes >= 0:
            os.close(self._changes)

    def next_lines(self, deadline: float) -> list[str] | None:
        """Waits for new lines. Returns None at the deadline, or once the stop file exists."""
        while not os.path.exists(self._stop_file) and time.monotonic() < deadline:
            if lines := self._read():
                return lines
            if not self._notified:
                time.sleep(POLL_INTERVAL_S)
            elif select.select([self._changes], [], [], 0.1)[0]:  # the timeout covers a log that has been rotated
                os.read(self._changes, 1 << 16)
        return None

    def _read(self) -> list[str]:
        try:
            with open(self._path, "rb") as file:
                stat = os.fstat(file.fileno())
                self.age_s = max(0.0, time.time() - stat.st_mtime)
                if stat.st_size < self._offset:
                    self._offset = 0
                file.seek(self._offset)
                text, newline, _ = file.read().rpartition(b"\n")
        except FileNotFoundError:
            return []
        self._offset += len(text) + len(newline)
        return [line.rstrip("\r") for line in text.decode(errors="replace").split("\n")] if newline else []


def stop_all(pids: list[int]) -> list[int]:
    """Returns those that still existed."""
    stopped = []
    for pid in pids:
        try:
            os.kill(pid, SIGSTOP)
        except ProcessLookupError:
            continue
        stopped.append(pid)
    return stopped


def freeze(state: str, holder_mount: str | None) -> tuple[list[int], float]:
    """Stops the server's processes. Returns them, and the time at which the last one got its signal."""
    main = living(f"{state}/server.pid")
    stopped = stop_all([main] if main else [])
    stopped_at = time.monotonic()
    # The main process may be only an entrypoint script.
    if others := stop_all([pid for pid in list_server(state, holder_mount) if pid not in stopped]):
        return stopped + others, time.monotonic()
    return stopped, stopped_at


def compile_pattern(pattern: str) -> re.Pattern[str]:
    """Keeps a search's pattern, such as "sent.*to.*bytes", from trying every way to divide a repetitive line."""
    if re.fullmatch(r"[\w -]+(?:\.\*[\w -]+)+", pattern):
        # A lookahead and a backreference stand for an atomic group, which a node's Python may lack.
        parts = enumerate(pattern.split(".*"))
        pattern = "^" + "".join(f"(?=(?P<p{n}>.*?{words}))(?P=p{n})" for n, words in parts)
    return re.compile(pattern)


def size_of(path: str) -> int:
    return os.path.getsize(path) if os.path.exists(path) else 0


def watch(
    path: str,
    offset: int,
    pattern: str,
    skip: int,
    delay_s: float,
    stop_file: str,
    timeout_s: float,
    server: tuple[str, str | None] | None,
) -> Match | None:
    """Returns None if the stop file appears first. It stops the `server`, if any, which is as for `list_server`."""
    search = compile_pattern(pattern).search
    deadline = time.monotonic() + timeout_s
    with closing(Log(path, offset, stop_file)) as log:
        while (lines := log.next_lines(deadline)) is not None:
            read_at = time.monotonic()
            matches = [line for line in lines if search(line, 0, MAX_LINE_CHARS)]
            if len(matches) <= skip:
                skip -= len(matches)
                continue
            while (left_s := read_at + delay_s - time.monotonic()) > 0:
                if os.path.exists(stop_file):
                    return None
                time.sleep(min(left_s, 0.05))
            pids, stopped_at = ([], read_at) if server is None else freeze(*server)
            return Match(matches[skip][:MAX_LINE_CHARS], pids, round(log.age_s + stopped_at - read_at, 4))
    return None
