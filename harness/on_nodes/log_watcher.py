"""Waits for a line in a server's log, and stops the server with SIGSTOP. It runs on the node.

The arguments are OFFSET, where in the log to start, and the keyword arguments of `watch` as JSON. It prints one JSON
object for a matching line, and nothing if the stop file appears first.

A round trip to the harness takes tens of milliseconds or more, by which time the server has finished what it logged.
Stopping it here keeps that moment until the fault arrives.
"""

from __future__ import annotations

import ctypes
import json
import os
import re
import select
import sys
import time
from _signal import SIGSTOP  # type: ignore[import-not-found]  # `signal` takes longer to import

IN_MODIFY = 0x2
IN_CREATE = 0x100
POLL_INTERVAL_S = 0.002
"""Used only if the kernel has no inotify instance left."""
MAX_LINE_CHARS = 2000
"""The rest of a line is ignored, which bounds the time that a pattern can take."""


class Log:
    """The complete lines that are appended to a file."""

    def __init__(self, path: str, offset: int, stop_file: str) -> None:
        self._path, self._offset, self._stop_file = path, offset, stop_file
        self.age_s = 0.0
        """How long before the latest read the file was last written."""
        libc = ctypes.CDLL(None)
        self._changes = libc.inotify_init()
        watched = {os.path.dirname(stop_file): IN_CREATE, os.path.dirname(path): IN_CREATE, path: IN_MODIFY}
        self._notified = all(
            libc.inotify_add_watch(self._changes, os.fsencode(name), mask) >= 0 for name, mask in watched.items()
        )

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


def main_pid(pid_file: str) -> list[int]:
    """Returns the pid that node-start recorded, unless another process has it by now."""
    try:
        with open(pid_file) as file:
            pid, started = file.read().split()
        with open(f"/proc/{pid}/stat") as file:
            fields = file.read().rpartition(") ")[2].split()
    except (OSError, ValueError):
        return []
    return [int(pid)] if fields[19] == started else []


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


def freeze(pid_file: str, list_pids: str | None) -> tuple[list[int], float]:
    """Stops the server's processes. Returns them, and the time at which the last one got its signal."""
    stopped, stopped_at = stop_all(main_pid(pid_file)), time.monotonic()
    if list_pids is not None:  # the main process may be only an entrypoint script
        with os.popen(list_pids) as listing:
            others = stop_all([pid for pid in map(int, listing) if pid not in stopped])
        if others:
            stopped, stopped_at = stopped + others, time.monotonic()
    return stopped, stopped_at


def compile_pattern(pattern: str) -> re.Pattern[str]:
    """Keeps a search's pattern, such as "sent.*to.*bytes", from trying every way to divide a repetitive line."""
    if re.fullmatch(r"[\w -]+(?:\.\*[\w -]+)+", pattern):
        # A lookahead and a backreference stand for an atomic group, which a node's Python may lack.
        parts = enumerate(pattern.split(".*"))
        pattern = "^" + "".join(f"(?=(?P<p{n}>.*?{words}))(?P=p{n})" for n, words in parts)
    return re.compile(pattern)


def watch(
    offset: int,
    *,
    path: str,
    pattern: str,
    skip: int,
    delay_s: float,
    stop_file: str,
    timeout_s: float,
    pid_file: str | None,
    list_pids: str | None,
) -> dict[str, object] | None:
    """Returns the line and the processes that were stopped, which are none without a `pid_file`."""
    search, log, deadline = compile_pattern(pattern).search, Log(path, offset, stop_file), time.monotonic() + timeout_s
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
        pids, stopped_at = ([], read_at) if pid_file is None else freeze(pid_file, list_pids)
        after_s = round(log.age_s + stopped_at - read_at, 4)
        return {"line": matches[skip][:MAX_LINE_CHARS], "pids": pids, "after_s": after_s}
    return None


if __name__ == "__main__":
    if found := watch(int(sys.argv[1]), **json.loads(sys.argv[2])):
        print(json.dumps(found))
