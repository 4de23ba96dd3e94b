"""Measures the CPU overhead and display latency of `raftstorm live`.

    python -m benchmarks.live_screen [--seconds 60]

Uses five local nodes at the default load, in an 80x24 terminal. The targets are under 5 % of a core for the screen, and
under one second from pressing F2 until the leader is shown as down.
"""

from __future__ import annotations

import argparse
import fcntl
import os
import pty
import struct
import subprocess
import sys
import tempfile
import termios
import time
from contextlib import suppress
from pathlib import Path
from select import select

from tabulate import tabulate

DEADLINE_S = 120.0
ROUNDS = 5
SIZE = struct.pack("4H", 24, 80, 0, 0)


def shown_after_s(terminal: int, wanted: str) -> float:
    began, seen = time.monotonic(), b""
    while wanted.encode() not in seen:
        if time.monotonic() - began > DEADLINE_S:
            raise SystemExit(f"the screen never showed {wanted!r}")
        if select([terminal], [], [], 1)[0]:
            seen += os.read(terminal, 1 << 16)
    return time.monotonic() - began


def watch(terminal: int, seconds: float) -> None:
    """Drains the screen's output, as a terminal would."""
    ends = time.monotonic() + seconds
    while (left := ends - time.monotonic()) > 0:
        if select([terminal], [], [], left)[0]:
            os.read(terminal, 1 << 16)


def cpu_s(pid: int) -> float:
    times = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(times[11]) + int(times[12])) / os.sysconf("SC_CLK_TCK")


def find_checker_process(folder: str) -> int:
    """Finds the background checker process of the session in this directory."""
    for command in Path("/proc").glob("[0-9]*/cmdline"):
        with suppress(OSError):
            words = command.read_bytes().decode(errors="replace").split("\0")
            if "raftstorm.harness.checking.online_checker" in words and words[-2].startswith(folder):
                return int(command.parent.name)
    raise SystemExit("the online checker is not running")


def measure(folder: str, seconds: float) -> list[tuple[str, str]]:
    terminal, theirs = pty.openpty()
    fcntl.ioctl(theirs, termios.TIOCSWINSZ, SIZE)
    command = [sys.executable, "-c", "from raftstorm.harness.cli import main; main()", "live", "--cluster", "local"]
    environment = {**os.environ, "PYTHONPATH": str(Path(__file__).parents[1]), "TERM": "xterm-256color"}
    results = str(Path(folder, "results"))
    with subprocess.Popen(
        [*command, "--results", results], env=environment, stdin=theirs, stdout=theirs, stderr=theirs
    ) as process:
        shown_after_s(terminal, "leads term")
        watch(terminal, 5)
        both = (process.pid, find_checker_process(results))
        before = [cpu_s(pid) for pid in both]
        watch(terminal, seconds)
        screen, checker = (cpu_s(pid) - spent for pid, spent in zip(both, before, strict=True))
        shown = []
        for _ in range(ROUNDS):
            os.write(terminal, b"\x1bOQ")  # F2
            shown.append(shown_after_s(terminal, "✗ no response"))
            os.write(terminal, b"heal\r")
            watch(terminal, 4)
        os.write(terminal, b"\x1b[21~")  # F10
        shown_after_s(terminal, "scroll")  # the verdict screen
        os.write(terminal, b"q")
        while process.poll() is None:
            watch(terminal, 0.1)
    return [
        ("screen CPU", f"{screen / seconds:.1%}"),
        ("online checker CPU", f"{checker / seconds:.1%}"),
        ("worst latency from key to display", f"{max(shown):.2f} s"),
    ]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else None)
    parser.add_argument("--seconds", type=float, default=60.0)
    with tempfile.TemporaryDirectory(prefix="raftstorm-benchmark-") as folder:
        rows = measure(folder, parser.parse_args().seconds)
    print(tabulate(rows))
    print(f"load average: {os.getloadavg()[0]:.1f} on {os.cpu_count()} CPUs")


if __name__ == "__main__":
    main()
