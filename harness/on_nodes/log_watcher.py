"""Waits for a line in a server's log, and stops the server with SIGSTOP.

A round trip to the harness takes a millisecond or much more, by which time the server has finished what it logged.
Stopping it here keeps that moment until the fault arrives.

A child process searches the log, because `re` holds the interpreter lock, and a user's pattern can take for ever. The
agent stops the server itself, so that the child can be killed at any moment without leaving a frozen server behind.
"""

from __future__ import annotations

import ctypes
import json
import os
import re
import select
import time
from collections.abc import Callable
from contextlib import closing
from functools import partial
from signal import SIGKILL, SIGSTOP
from typing import NamedTuple, NoReturn

from raftstorm.harness.on_nodes.child_process import detach, die_with_parent
from raftstorm.harness.on_nodes.server_launch import living
from raftstorm.harness.on_nodes.server_processes import list_server

NAME = "raftstorm-watch"
IN_MODIFY = 0x2
IN_CREATE = 0x100
POLL_INTERVAL_S = 0.002
"""Used only if the kernel has no inotify instance left."""
STOP_POLL_INTERVAL_S = 0.05
MAX_LINE_CHARS = 2000
"""The rest of a line is ignored, which bounds the time that most patterns take."""


class Match(NamedTuple):
    line: str
    pids: list[int]
    """The processes that were stopped."""
    after_s: float
    """How long after the line that was."""


class Observation(NamedTuple):
    line: str
    read_at: float
    """On the monotonic clock, which all processes share."""
    age_s: float
    """How long before that the log was last written."""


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
    deadline = time.monotonic() + timeout_s
    search = partial(_find_line, path, offset, compile_pattern(pattern), skip, stop_file, deadline)
    with closing(_ChildSearch(search)) as child:  # its end takes a while, and so comes after the freeze
        observation = child.result(stop_file, deadline)
        if observation is None:
            return None
        while (left_s := observation.read_at + delay_s - time.monotonic()) > 0:
            if os.path.exists(stop_file):
                return None
            time.sleep(min(left_s, STOP_POLL_INTERVAL_S))
        pids, stopped_at = ([], observation.read_at) if server is None else freeze(*server)
    return Match(observation.line, pids, round(observation.age_s + stopped_at - observation.read_at, 4))


def _find_line(
    path: str, offset: int, pattern: re.Pattern[str], skip: int, stop_file: str, deadline: float
) -> Observation | None:
    log = Log(path, offset, stop_file)  # the process's exit closes it, which takes milliseconds
    while (lines := log.next_lines(deadline)) is not None:
        read_at = time.monotonic()
        for line in lines:
            if not pattern.search(line, 0, MAX_LINE_CHARS):
                continue
            if not skip:
                return Observation(line[:MAX_LINE_CHARS], read_at, log.age_s)
            skip -= 1
    return None


class _ChildSearch:
    """Runs a search in a child process, which writes one line of JSON: the result, or the message of an error."""

    def __init__(self, search: Callable[[], Observation | None]) -> None:
        parent = os.getpid()
        reading, writing = os.pipe()
        self._output = os.fdopen(reading, "rb")
        with os.fdopen(writing, "wb"):
            self._pid = os.fork()
            if self._pid == 0:
                _report(search, writing, parent)

    def result(self, stop_file: str, deadline: float) -> Observation | None:
        """A child that is stuck in a pattern notices neither the stop file nor the deadline."""
        while not select.select([self._output], [], [], STOP_POLL_INTERVAL_S)[0]:
            if os.path.exists(stop_file) or time.monotonic() > deadline:
                return None
        line = self._output.readline()
        if not line.endswith(b"\n"):
            raise OSError("the log watcher exited")
        result = json.loads(line)
        if isinstance(result, str):
            raise OSError(result)
        return None if result is None else Observation(*result)

    def close(self) -> None:
        os.kill(self._pid, SIGKILL)
        os.waitpid(self._pid, 0)
        self._output.close()


def _report(search: Callable[[], Observation | None], output: int, parent: int) -> NoReturn:
    result: Observation | str | None
    try:
        try:
            die_with_parent(parent)
            detach(NAME, output)
            result = search()
        except Exception as error:
            result = str(error)
        with os.fdopen(output, "w") as file:
            print(json.dumps(result), file=file)
    finally:
        os._exit(0)
