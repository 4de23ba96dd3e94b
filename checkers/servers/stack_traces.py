"""Extracts the error and its source location from a stack trace in a server's log."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final, NamedTuple

MAX_LINES: Final = 400
"""How far a stack trace is followed."""
_TRACEBACK: Final = "Traceback (most recent call last)"
_CHAINED: Final = ("The above exception was the direct cause", "During handling of the above exception")
_PYTHON_FRAME: Final = re.compile(r'\s+File "(.+)", line (\d+), in (.+)')
_GO_PANIC: Final = ("panic: ", "fatal error: ")
_GO_FRAME: Final = re.compile(r"\t(\S+\.go):(\d+)")
_RUST_PANIC: Final = re.compile(r"panicked at (\S+\.rs):(\d+):\d+:$")
_JAVA_THREAD: Final = re.compile(r'Exception in thread "[^"]*" (.+)')
_JAVA_FRAME: Final = re.compile(r"\s+at (?:\S+/)?(\S+)\((\S+):(\d+)\)")
_REASONS: Final = (
    re.compile(r"^(?:panic: |fatal error: ).*"),
    re.compile(r"(?:Guru Meditation: |\bPANIC:  |==> '.*' is not true|\b[Aa]ssertion .*\bfailed\b|^what\(\): ).*"),
    re.compile(r"ERROR: \w+Sanitizer\b.*|\bcrashed by signal\b.*"),
)
"""What processes write only as they die, most telling first. Long reports follow these lines."""
MAX_REPORT_LINES: Final = 5000
MAX_TRAILING_LINES: Final = 40
"""An exception that is logged earlier than this before the end of a log was probably handled."""


class Crash(NamedTuple):
    error: str
    location: str
    lines: int = 1
    """The number of log lines that belong to this crash and need no report of their own."""


def parse_crash(lines: Sequence[str]) -> Crash | None:
    """Parses the Python, Go, Rust or JVM stack trace that the first line starts or announces."""
    return _python(lines) or _go(lines) or _rust(lines) or _java(lines)


def crash_reason(lines: Sequence[str]) -> str | None:
    """Returns the message that says why a process died, given its log."""
    lines = lines[-MAX_REPORT_LINES:]
    for pattern in _REASONS:
        if found := next(filter(None, map(pattern.search, reversed(lines))), None):
            return found[0].strip()
    for start in range(len(lines) - 1, max(0, len(lines) - MAX_TRAILING_LINES) - 1, -1):
        if crash := _rust(lines[start:]):
            return crash.error.strip()
        if thread := _JAVA_THREAD.match(lines[start]):
            return thread[1].strip()
    return None


def _python(lines: Sequence[str]) -> Crash | None:
    """Returns the last exception of a chain, with its innermost frame."""
    start = next((number for number, line in enumerate(lines[:2]) if line.startswith(_TRACEBACK)), None)
    if start is None:
        return None
    crash, location = None, None
    for number, line in enumerate(lines[start:], start + 1):
        if frame := _PYTHON_FRAME.fullmatch(line):
            location = f"{_short_path(frame[1])}:{frame[2]} in {frame[3]}"
        elif location is not None and line[:1].strip():
            crash, location = Crash(line, location, number), None
            if not any(following.startswith(_CHAINED) for following in lines[number : number + 2]):
                break
    return crash


def _go(lines: Sequence[str]) -> Crash | None:
    if not lines[0].startswith(_GO_PANIC):
        return None
    for number, line in enumerate(lines, 1):
        frame = _GO_FRAME.match(line)
        if frame and not re.search(r"(?:^|/)runtime/|go\.uber\.org/zap|(?:^|/)log/log\.go", frame[1]):
            return Crash(lines[0], f"{_short_path(frame[1])}:{frame[2]}", number)
    return None


def _rust(lines: Sequence[str]) -> Crash | None:
    panic = _RUST_PANIC.search(lines[0])
    if panic is None or len(lines) < 2:
        return None
    return Crash(f"panic: {lines[1]}", f"{_short_path(panic[1])}:{panic[2]}", 2)


def _java(lines: Sequence[str]) -> Crash | None:
    thread = _JAVA_THREAD.match(lines[0])
    frame = _JAVA_FRAME.match(lines[1]) if len(lines) > 1 else None
    return Crash(thread[1], f"{frame[2]}:{frame[3]} in {frame[1]}") if thread and frame else None


def _short_path(path: str) -> str:
    """Keeps the file and its directory, so that the location does not depend on where the server is installed."""
    return "/".join(path.split("/")[-2:])
