"""Scans server logs for crashes and tracebacks, which fail a run regardless of what the clients saw.

`PATTERNS` covers Python, Go, Rust, the JVM, C and C++ with their sanitizers, Erlang, .NET and Node.js. Many servers log
errors that they have handled, so unless the check is strict, only the report of a process's death is an anomaly.
"""

from __future__ import annotations

import re
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field
from itertools import accumulate
from types import MappingProxyType
from typing import Any, Final

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import Event
from raftstorm.checkers.fault_effects import Effect
from raftstorm.checkers.servers.server_exits import MAKES_SERVERS_QUIT, downtimes
from raftstorm.checkers.servers.stack_traces import MAX_LINES, Crash, bounded, last_crash, logged_error, parse_crash
from raftstorm.checkers.verdict import Anomaly, Result, Verdict

_CRASH_SIGNAL: Final = r"(?:4|6|7|8|11)\b"
FATAL: Final = {
    "go-panic": r"^(?:panic: |fatal error: )",
    "crash": r"\b[Ss]egmentation (?:fault|violation)\b|^terminate called |\(core dumped\)"
    r"|^# A fatal error has been detected by the Java Runtime Environment",
    "fatal-signal": rf"\b(?:[Gg]ot|crashed by|terminated by|[Ff]atal) signal:? {_CRASH_SIGNAL}",
    "fatal-message": r'"s":"F",|\bPANIC:  ',  # the highest severities of MongoDB and PostgreSQL, which then abort
    "assertion": r"\b[Aa]ssertion [`'\"].*[`'\"] failed\b|^Assertion failed\b",
    "sanitizer": r"\b(?:Address|Leak|Memory)Sanitizer\b",
}
"""Lines that a process writes as it dies, or that its parent writes about it."""
SUSPICIOUS: Final = {
    "critical": r"\bCRITICAL\b",
    "traceback": r"^\s*Traceback \(most recent call last\)",
    "go-stack": r"^goroutine \d+ \[running\]|\bpanic\b.*\bruntime error\b",
    "data-race": r"^WARNING: DATA RACE|\bWARNING: ThreadSanitizer: data race\b",
    "rust-panic": r"\bthread '[^']*'(?: \(\d+\))? panicked at\b",
    "java-exception": r"^Exception in thread \"|\bjava\.lang\.(?:OutOfMemoryError|StackOverflowError|AssertionError)\b",
    "undefined-behavior": r"\bUndefinedBehaviorSanitizer\b|\bruntime error: .*(?:overflow|null pointer)",
    "erlang-crash": r"=CRASH REPORT====|\bCRASH REPORT Process\b",
    "unhandled-exception": r"^Unhandled exception[.:]|\bUnhandledPromiseRejection\b"
    r"|^Uncaught \w*(?:Error|Exception)\b",
    "out-of-memory": r"\bOut of memory: Kill(?:ed)? process\b|\bmemory allocation of \d+ bytes failed\b",
}
"""Lines after which a process may well keep running."""
PATTERNS: Final[Mapping[str, str]] = MappingProxyType(FATAL | SUSPICIOUS)
"""Named regular expressions that no log line should match."""
KEYWORDS: Final = (
    "panic", "atal error", "egmentation ", "terminate called ", "(core dumped)", " signal", '"s":"F",', "PANIC:  ",
    "ssertion", "Sanitizer", "CRITICAL", "Traceback (most", " [running]", "WARNING: DATA RACE", "Exception in thread",
    "java.lang.", "runtime error: ", "CRASH REPORT", "Unhandled", "Uncaught ", "Out of memory: ", " bytes failed",
)  # fmt: skip
"""Every line that matches `PATTERNS` contains one of these. Searching for plain text is far faster than matching."""
DECLARED: Final = "declared"
"""The name of every pattern in `NodeLogs.failure_patterns`."""
MAX_ANOMALIES: Final = 10
_EXCUSES: Final = MAKES_SERVERS_QUIT | {Effect.LOSES_UNSYNCED_DATA}
"""These effects give a server a reason to abort."""
_FAILS_IO: Final = frozenset({Effect.LOSES_UNSYNCED_DATA, Effect.IMPAIRS_DISK})
"""A disk returns errors under these effects. In a power failure, it does so briefly, until the server is killed."""
_IO_ERROR: Final = re.compile(r"input/output error|\bEIO\b", re.IGNORECASE)
_ABORT_LINES: Final = 10
"""How many lines after an error may still be about the abort that it caused."""


@dataclass(frozen=True)
class NodeLogs:
    """Reports lines that match `patterns` or `failure_patterns`, but not `ignored_patterns`.

    If `strict` is set, every such line is a failure. Otherwise:

    - A `SUSPICIOUS` line is a warning.
    - A `FATAL` line is a failure, or a warning if a fault gave its node a reason to abort.
    - A warning is dropped if it names an I/O error, and a fault injected such errors on its node.

    Refusing to start from a disk that the nemesis corrupted is correct, and is never reported.
    """

    patterns: Mapping[str, str] = field(default_factory=lambda: PATTERNS)
    ignored_patterns: Sequence[str] = ()
    name: str = "node-logs"
    failure_patterns: Sequence[str] = ()
    strict: bool = True

    def check(self, recording: Recording, budget: Budget) -> Result:
        if not recording.logs:
            return Result(checker=self.name, verdict=Verdict.UNKNOWN, reason="there are no node logs")
        refusals = refused_starts(recording.history.nemesis)
        periods = () if self.strict else downtimes(recording.history.nemesis)
        excused = {node for period in periods if period.effects & _EXCUSES for node in period.targets}
        io_failed = {node for period in periods if period.effects & _FAILS_IO for node in period.targets}
        anomalies, suspicious = list[Anomaly](), list[Anomaly]()
        for node, log in sorted(recording.logs.items()):
            tolerated: Container[str] = ()
            if not self.strict:
                tolerated = PATTERNS if node in excused else SUSPICIOUS
            for finding, fails in self._scan(node, log, refusals[node], tolerated, node in io_failed):
                (anomalies if fails else suspicious).append(finding)
        return Result(
            checker=self.name,
            verdict=Verdict.INVALID if anomalies else Verdict.VALID,
            anomalies=anomalies[:MAX_ANOMALIES],
            operations=sum(log.count("\n") for log in recording.logs.values()),
            details={
                "anomalies": len(anomalies),
                "promise": "No server crashes or logs a traceback." if self.strict else "No server logs a fatal error.",
                "warnings": [_warning(suspicious)] if suspicious else [],
            },
        )

    def _scan(
        self, node: str, log: str, refusals: Set[str], tolerated: Container[str], io_failed: bool
    ) -> Iterator[tuple[Anomaly, bool]]:
        """Yields each finding, and whether it is a failure. It is only a warning if its pattern's name is `tolerated`.

        `refusals` are lines to skip. `io_failed` is true if a fault made this node's disk return errors."""
        named = [*((DECLARED, pattern) for pattern in self.failure_patterns), *self.patterns.items()]
        patterns = [(name, re.compile(pattern)) for name, pattern in named]
        ignored = [re.compile(pattern) for pattern in self.ignored_patterns]
        lines = log.splitlines()
        covered_through, previous_fails = 0, False  # the last line of the previous finding, and its severity
        for number in _candidates(log, lines, [pattern for _, pattern in patterns]):
            line = lines[number - 1]
            name = next((name for name, pattern in patterns if pattern.search(line)), None)
            if name is None or line.strip() in refusals:
                continue
            fails = name not in tolerated
            # A stack trace is one finding, unless a failure follows within one that began as a warning.
            escalates = fails and not previous_fails
            if number <= covered_through and not escalates:
                continue
            crash = parse_crash(lines[number - 1 : number + MAX_LINES])
            quoted = crash.error if crash else line
            last_line = number + crash.lines - 1 if crash else number
            covered_through = max(covered_through, last_line)
            previous_fails = fails
            if any(pattern.search(line) or pattern.search(quoted) for pattern in ignored):
                continue
            if io_failed and not fails and _IO_ERROR.search(f"{line} {quoted}"):
                covered_through = max(covered_through, number + _ABORT_LINES)
                continue
            yield _finding(node, number, line, name, crash, fails), fails


def _finding(node: str, number: int, line: str, pattern: str, crash: Crash | None, fails: bool) -> Anomaly:
    """Describes a log line that matched the named pattern. `crash` is the stack trace that begins there, if any."""
    quoted = crash.error if crash else line
    if not fails:
        text = f"line {number} of {node}'s log, with {bounded(quoted.strip())}"
    elif crash and crash.location:
        # Users' --expected patterns match this text. Earlier releases named no Go function in it, so leave that out.
        location = re.sub(r"(\.go:\d+) in .*", r"\1", crash.location)
        text = f"{node} failed at {location} with {bounded(quoted)} (line {number} of its log)"
    else:
        text = f"{node}, line {number} of its log: {bounded(line)}"
    details: dict[str, Any] = {"node": node, "line": number, "pattern": pattern}
    if pattern != DECLARED:
        crash = crash or last_crash([line]) or logged_error(line)
        details |= crash.details if crash else {"site": pattern, "frames": []}
    return Anomaly(kind="node-failed", text=text, details=details)


def _candidates(log: str, lines: Sequence[str], patterns: Iterable[re.Pattern[str]]) -> list[int]:
    """Returns the numbers of the lines that may match a pattern, in order."""
    offsets = []
    for keyword in KEYWORDS:
        offset = -1
        while (offset := log.find(keyword, offset + 1)) >= 0:
            offsets.append(offset)
    starts = [0, *accumulate(map(len, log.splitlines(keepends=True)))] if offsets else []
    numbers = {bisect_right(starts, offset) for offset in offsets}
    for pattern in patterns:
        if pattern.pattern not in PATTERNS.values():  # a custom pattern has no keyword, so try it on every line
            numbers.update(number for number, line in enumerate(lines, start=1) if pattern.search(line))
    return sorted(numbers)


def _warning(findings: Sequence[Anomaly]) -> str:
    nodes = ", ".join(dict.fromkeys(finding.details["node"] for finding in findings))
    amount = "a suspicious error, at" if len(findings) == 1 else f"{len(findings)} suspicious errors, the first at"
    return f"{nodes} logged {amount} {findings[0].text.rstrip('.')}."


def refused_starts(nemesis: Iterable[Event]) -> dict[str, set[str]]:
    """Returns, by node, the messages with which servers refused to start after a disk fault."""
    refusals: dict[str, set[str]] = defaultdict(set)
    for event in nemesis:
        for node, evidence in (event.evidence or {}).items():
            if isinstance(evidence, dict) and "refuses" in evidence:
                refusals[node].add(evidence["refuses"])
    return refusals
