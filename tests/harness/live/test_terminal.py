"""Detaching, rejoining and exit codes of `raftstorm live` in a pseudo-terminal."""

from __future__ import annotations

import fcntl
import os
import pty
import signal
import struct
import subprocess
import sys
import termios
import time
from collections.abc import Iterator
from pathlib import Path
from select import select

import pytest

from tests.end_to_end.cleanup.machine import processes_of
from tests.end_to_end.processes import DEADLINE_S, ROOT, wait

pytestmark = pytest.mark.processes

F10 = b"\x1b[21~"


class Terminal:
    """Runs a command in an 80x24 pseudo-terminal."""

    def __init__(self, folder: Path, *arguments: str) -> None:
        self._ours, theirs = pty.openpty()
        fcntl.ioctl(theirs, termios.TIOCSWINSZ, struct.pack("4H", 24, 80, 0, 0))
        self.process = subprocess.Popen(
            [sys.executable, "-c", "from raftstorm.harness.cli import main; main()", *arguments],
            cwd=folder,
            env={**os.environ, "PYTHONPATH": str(ROOT), "TERM": "xterm-256color"},
            stdin=theirs,
            stdout=theirs,
            stderr=theirs,
        )
        os.close(theirs)
        self._seen = b""

    def press(self, keys: bytes) -> None:
        os.write(self._ours, keys)

    def until(self, wanted: str) -> None:
        """Consumes output up to and including the text."""
        ends_s = time.monotonic() + DEADLINE_S
        while wanted.encode() not in self._seen:
            assert time.monotonic() < ends_s, f"{wanted!r} never appeared: {self._seen[-2000:]!r}"
            if select([self._ours], [], [], 1)[0]:
                self._seen += os.read(self._ours, 1 << 16)
        self._seen = self._seen.partition(wanted.encode())[2]

    def close(self) -> None:
        self.process.kill()
        self.process.wait()
        os.close(self._ours)


@pytest.fixture
def session(tmp_path: Path, name: str) -> Iterator[Terminal]:
    terminal = Terminal(tmp_path, "live", "--cluster", "sim", "--nodes", "3", "--seed", "1", "--name", name)
    terminal.until("paused at")
    yield terminal
    terminal.close()


def test_detach_rejoin_and_stop(tmp_path: Path, name: str, session: Terminal) -> None:
    session.press(b"quit\r")
    session.until(f"{name} is still running. To reconnect: raftstorm live --join {name}")
    assert session.process.wait(DEADLINE_S) == 0

    again = Terminal(tmp_path, "live", "--join", name)
    try:
        again.until("run 1s")
        again.press(b"run 1s\r")
        again.until("main 1.")
        again.press(F10)
        again.until("Too few workload operations")
        again.until("UNKNOWN")
        again.press(b"q")
        again.until(f"Report: results/runs/{name}/report.html")
        assert again.process.wait(DEADLINE_S) in (0, 2)
    finally:
        again.close()
    late = Terminal(tmp_path, "live", "--join", name)
    try:
        late.until(f"{name} is not running")
        assert late.process.wait(DEADLINE_S) == 3
    finally:
        late.close()


def test_the_screen_reports_a_killed_run(name: str, session: Terminal) -> None:
    [pid] = [pid for pid, command in processes_of(name).items() if " run " in command]
    os.kill(pid, signal.SIGKILL)
    session.until(f"{name} ended without a verdict")
    assert session.process.wait(DEADLINE_S) == 3
    wait(lambda: processes_of(name) == {}, "the end of all")
