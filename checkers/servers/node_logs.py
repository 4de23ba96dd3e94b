"""Scans server logs for crashes and tracebacks, which fail a run regardless of what the clients saw.

`PATTERNS` covers Python, Go, Rust, the JVM, C and C++ with their sanitizers, Erlang, .NET and Node.js. Many servers log
errors that they have handled, so unless the check is strict, only the report of a process's death is an anomaly.

Each log is read in three steps: find the lines that match a pattern, decide whether each is a failure or a warning, and
drop those that belong to the stack trace of an earlier match or are to be ignored.
"""

from __future__ import annotations

import re
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field
from itertools import accumulate
from math import inf
from operator import attrgetter
from types import MappingProxyType
from typing import Any, Final

import msgspec

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.cluster.fault_intervals import KILLED
from raftstorm.checkers.events import Event
from raftstorm.checkers.faults.effects import Effect
from raftstorm.checkers.promises import NO_CRASHES
from raftstorm.checkers.servers.server_exits import (
    Downtime,
    ServerExit,
    downtimes,
    first_of_each_node,
    split_logs,
)
from raftstorm.checkers.servers.stack_traces import MAX_LINES, Crash, bounded, last_crash, logged_error, parse_crash
from raftstorm.checkers.verdict import Anomaly, Result, Verdict

_CRASH_SIGNAL: Final = r"(?:4|6|7|8|11)\b"
FATAL: Final = {
    "go-panic": r"^(?:panic: |fatal error: )",
    "crash": r"\b[Ss]egmentation (?:fault|violation)\b|^terminate called |\(core dumped\)"
    r"|^# A fatal error has been detected by the Java Runtime Environment",
    "fatal-signal": rf"\b(?:[Gg]ot|crashed by|terminated by|[Ff]atal) signal:? {_CRASH_SIGNAL}",
    "fatal-message": r'"s":"F",|\bPANIC:  ',  # the highest severities of MongoDB and PostgreSQL, which then abort
    "assertion": r"\b[Aa]ssertion [`'\"].{,500}[`'\"] failed\b|^Assertion failed\b",
    "sanitizer": r"\b(?:Address|Leak|Memory)Sanitizer\b",
}
"""Lines that a process writes as it dies, or that its parent writes about it."""
SUSPICIOUS: Final = {
    "critical": r"\bCRITICAL\b",
    "traceback": r"^\s*Traceback \(most recent call last\)",
    "go-stack": r"^goroutine \d+ \[running\]|\bpanic\b.{,200}\bruntime error\b",
    "data-race": r"^WARNING: DATA RACE|\bWARNING: ThreadSanitizer: data race\b",
    "rust-panic": r"\bthread '[^']*'(?: \(\d+\))? panicked at\b",
    "java-exception": r"^Exception in thread \"|\bjava\.lang\.(?:OutOfMemoryError|StackOverflowError|AssertionError)\b",
    "undefined-behavior": r"\bUndefinedBehaviorSanitizer\b|\bruntime error: .{,200}(?:overflow|null pointer)",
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
MAX_QUOTED_ERRORS: Final = 3
_FAILS_IO: Final = frozenset({Effect.LOSES_UNSYNCED_DATA, Effect.IMPAIRS_DISK})
"""A disk returns errors under these effects. In a power failure, it does so briefly, until the server is killed."""
_IO_ERROR: Final = re.compile(r"input/output error|\bEIO\b", re.IGNORECASE)
_ABORT_LINES: Final = 10
"""How many lines after an error may still be about the abort that it caused."""
_LAST_LINES: Final = 100
"""How many lines a server may log between the loss of its disk's power and its own end."""
_DYING_LINES: Final = 3
"""A server that was killed may have been about to abort with its very last lines."""
_FAILED_CALL: Final = re.compile(r"input/output error|I/O error|\bEIO\b|bus error|\bSIGBUS\b", re.IGNORECASE)


@dataclass(frozen=True)
class _Excuses:
    """The lines of one node's log, counted from 1, at which a fault had given its server a reason to abort."""

    lines: Sequence[range]
    has_io_errors: bool
    """True if a fault has failed calls on the node at some time."""

    @classmethod
    def find(cls, node: str, log: str, periods: Sequence[Downtime], exits: Sequence[ServerExit]) -> _Excuses:
        """A line has no time, so a fault covers all lines of the processes that it has affected."""
        affecting = [period for period in periods if period.may_make_quit(node)]
        power_losses = [period for period in periods if Effect.LOSES_UNSYNCED_DATA in period.effects]
        has_io_errors = any(period.effects & _FAILS_IO for period in (*affecting, *power_losses))
        whole_log = range(1, len(log.splitlines()) + 1)
        if all(exited.had_failed_call is None for exited in exits):  # nothing says which processes were affected
            return cls([whole_log] if affecting or power_losses else [], has_io_errors)
        excused, since_ns, end = [], -inf, 0
        for exited, lines, before in split_logs(exits, {node: log}):
            end = before + len(lines)
            if any(_overlaps(period, since_ns, exited.time) for period in affecting):
                excused.append(range(before + 1, end + 1))
            elif any(period.covers(exited) and not period.was_healing_at_start(exited) for period in power_losses):
                excused.append(range(end - _lines_after_power_loss(exited, lines) + 1, end + 1))
            if lines:  # otherwise its end was not found, and its lines count for the next process
                since_ns = exited.earliest
        if any(_overlaps(period, since_ns, inf) for period in affecting):
            excused.append(whole_log[end:])
        return cls(excused, has_io_errors)

    def covers(self, line_number: int) -> bool:
        return any(line_number in each for each in self.lines)


def _lines_after_power_loss(exited: ServerExit, lines: Sequence[str]) -> int:
    """Returns how many of a process's last lines may be about the loss of its disk."""
    last = lines[-_LAST_LINES:]
    if exited.code not in (None, KILLED):  # it aborted by itself
        return len(last)
    first_error = next((at for at, line in enumerate(last) if _FAILED_CALL.search(line)), None)
    return min(len(last), _DYING_LINES if first_error is None else len(last) - first_error + _ABORT_LINES)


def _overlaps(period: Downtime, since_ns: float, until_ns: float) -> bool:
    return period.begin <= until_ns and (period.end is None or since_ns <= period.end)


@dataclass(frozen=True)
class _Match:
    """A log line that matches a pattern."""

    number: int
    line: str
    pattern_name: str
    is_failure: bool
    """False if the line is only a warning."""
    crash: Crash | None
    """The stack trace that begins at the line, if any."""

    @property
    def error(self) -> str:
        return self.crash.error if self.crash else self.line


@dataclass(frozen=True)
class NodeLogs:
    """Reports lines that match `patterns` or `failure_patterns`, but not `ignored_patterns`.

    If `strict` is set, every such line is a failure. Otherwise:

    - A `SUSPICIOUS` line is a warning.
    - A `FATAL` line is a failure, or a warning if a fault gave that process a reason to abort.
    - A warning is dropped if it names an I/O error, and a fault injected such errors on its node.

    Refusing to start from a disk that the nemesis corrupted is correct, and is never reported.
    """

    patterns: Mapping[str, str] = field(default_factory=lambda: PATTERNS)
    ignored_patterns: Sequence[str] = ()
    name: str = "node-logs"
    judges = (NO_CRASHES,)
    failure_patterns: Sequence[str] = ()
    strict: bool = True

    def check(self, recording: Recording, budget: Budget) -> Result:
        if not recording.logs:
            return Result(
                checker=self.name, verdict=Verdict.UNKNOWN, reason="there are no node logs", promises=self.judges
            )
        refusals = refused_starts(recording.history.nemesis)
        periods = () if self.strict else downtimes(recording.history.nemesis)
        exits = sorted(msgspec.convert(recording.exits, list[ServerExit]), key=attrgetter("time"))
        anomalies, suspicious = [], []
        for node, log in sorted(recording.logs.items()):
            own_periods = [period for period in periods if node in period.targets]
            excuses = _Excuses.find(node, log, own_periods, [each for each in exits if each.node == node])
            for match in self._scan(log, refusals[node], excuses):
                if match.is_failure:
                    anomalies.append(_anomaly(node, match))
                else:
                    suspicious.append((node, match))
        return Result(
            checker=self.name,
            verdict=Verdict.INVALID if anomalies else Verdict.VALID,
            anomalies=first_of_each_node(anomalies, MAX_ANOMALIES),
            operations=sum(log.count("\n") for log in recording.logs.values()),
            details={
                "anomalies": len(anomalies),
                "unit": "log line",
                "promise": "No server crashes or logs a traceback." if self.strict else "No server logs a fatal error.",
                "warnings": [_warning(suspicious)] if suspicious else [],
            },
            promises=self.judges,  # also for a system's own checker that filters the logs and then calls this one
        )

    def _matching_lines(self, log: str, lines: Sequence[str]) -> Iterator[tuple[int, str]]:
        """Yields the number of each matching line, counted from 1, and the name of the first pattern that matches."""
        patterns = [(DECLARED, re.compile(pattern)) for pattern in self.failure_patterns]
        patterns += [(name, re.compile(pattern)) for name, pattern in self.patterns.items()]
        for number in _candidates(log, lines, [pattern for _, pattern in patterns]):
            for name, pattern in patterns:
                if pattern.search(lines[number - 1]):
                    yield number, name
                    break

    def _is_failure(self, pattern_name: str, *, is_excused: bool) -> bool:
        if self.strict or pattern_name not in PATTERNS:  # a match of the user's own pattern is always a failure
            return True
        return pattern_name in FATAL and not is_excused

    def _scan(self, log: str, refusals: Set[str], excuses: _Excuses) -> Iterator[_Match]:
        """Yields one match for each error in a node's log."""
        lines = log.splitlines()
        ignored = [re.compile(pattern) for pattern in self.ignored_patterns]
        previous_end = 0  # the last line of the previous error
        previous_is_failure = False
        for number, pattern_name in self._matching_lines(log, lines):
            line = lines[number - 1]
            if line.strip() in refusals:
                continue
            is_failure = self._is_failure(pattern_name, is_excused=excuses.covers(number))
            is_more_severe = is_failure and not previous_is_failure
            if number <= previous_end and not is_more_severe:
                continue  # the line belongs to the previous error's stack trace

            match = _Match(number, line, pattern_name, is_failure, parse_crash(lines[number - 1 : number + MAX_LINES]))
            last_line = number + match.crash.lines - 1 if match.crash else number
            previous_end = max(previous_end, last_line)
            previous_is_failure = is_failure
            if any(pattern.search(line) or pattern.search(match.error) for pattern in ignored):
                continue
            if excuses.has_io_errors and not is_failure and _IO_ERROR.search(f"{line} {match.error}"):
                previous_end = max(previous_end, number + _ABORT_LINES)  # drop the injected error and the abort
            else:
                yield match


def _candidates(log: str, lines: Sequence[str], patterns: Iterable[re.Pattern[str]]) -> list[int]:
    """Returns the numbers of the lines that may match a pattern, in order."""
    offsets = []
    for keyword in KEYWORDS:
        offset = -1
        while (offset := log.find(keyword, offset + 1)) >= 0:
            offsets.append(offset)
    line_starts = [0, *accumulate(map(len, log.splitlines(keepends=True)))] if offsets else []
    numbers = {bisect_right(line_starts, offset) for offset in offsets}
    for pattern in patterns:
        if pattern.pattern not in PATTERNS.values():  # a custom pattern has no keyword, so try it on every line
            numbers.update(number for number, line in enumerate(lines, start=1) if pattern.search(line))
    return sorted(numbers)


def _anomaly(node: str, match: _Match) -> Anomaly:
    if match.crash and match.crash.location:
        # The file and the line identify the place. A Go function's name is long, and `details` has it.
        location = re.sub(r"(\.go:\d+) in .*", r"\1", match.crash.location)
        text = f"{node} failed at {location} with {bounded(match.error)} (line {match.number} of its log)"
    else:
        text = f"{node}, line {match.number} of its log: {bounded(match.line)}"
    details: dict[str, Any] = {"node": node, "line": match.number, "pattern": match.pattern_name}
    if match.pattern_name != DECLARED:
        crash = match.crash or last_crash([match.line]) or logged_error(match.line)
        details |= crash.details if crash else {"site": match.pattern_name, "frames": []}
    return Anomaly(kind="node-failed", text=text, details=details)


def _warning(suspicious: Sequence[tuple[str, _Match]]) -> str:
    nodes = ", ".join(dict.fromkeys(node for node, _ in suspicious))
    amount = "a suspicious error, at" if len(suspicious) == 1 else f"{len(suspicious)} suspicious errors, the first at"
    first_node, first = suspicious[0]
    error = bounded(first.error.strip()).rstrip(".")
    text = f"{nodes} logged {amount} line {first.number} of {first_node}'s log, with {error}."
    distinct = {re.sub(r"\d+", "", bounded(match.error)): (node, match) for node, match in suspicious}
    for node, other in [*distinct.values()][1:MAX_QUOTED_ERRORS]:  # a routine error would hide the one that matters
        text += f" Line {other.number} of {node}'s log has {bounded(other.error.strip()).rstrip('.')}."
    return text


def refused_starts(nemesis: Iterable[Event]) -> dict[str, set[str]]:
    """Returns, by node, the messages with which servers refused to start after a disk fault."""
    refusals: dict[str, set[str]] = defaultdict(set)
    for event in nemesis:
        for node, evidence in (event.evidence or {}).items():
            if isinstance(evidence, dict) and "refuses" in evidence:
                refusals[node].add(evidence["refuses"])
    return refusals
