"""Scans server logs for crashes and tracebacks, which fail a run regardless of what the clients saw.

`PATTERNS` covers Python, Go, Rust, the JVM, C and C++ with their sanitizers, Erlang, .NET and Node.js. A system can add
patterns, and list harmless lines to ignore.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import Final

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import Event
from raftstorm.checkers.stack_traces import MAX_LINES, parse_crash
from raftstorm.checkers.verdict import Anomaly, Result, Verdict

PATTERNS: Final[Mapping[str, str]] = MappingProxyType(
    {
        "critical": r"\bCRITICAL\b",
        "traceback": r"^\s*Traceback \(most recent call last\)",
        "go-panic": r"^(?:panic: |fatal error: )|^goroutine \d+ \[running\]|\bpanic\b.*\bruntime error\b",
        "data-race": r"^WARNING: DATA RACE|\bWARNING: ThreadSanitizer: data race\b",
        "rust-panic": r"\bthread '[^']*'(?: \(\d+\))? panicked at\b",
        "java-exception": r"^Exception in thread \"|^# A fatal error has been detected by the Java Runtime Environment"
        r"|\bjava\.lang\.(?:OutOfMemoryError|StackOverflowError|AssertionError)\b",
        "crash": r"\b[Ss]egmentation (?:fault|violation)\b|^terminate called |\(core dumped\)",
        "assertion": r"\b[Aa]ssertion [`'\"].*[`'\"] failed\b|^Assertion failed\b",
        "sanitizer": r"\b(?:Address|Leak|Memory|UndefinedBehavior)Sanitizer\b"
        r"|\bruntime error: .*(?:overflow|null pointer)",
        "erlang-crash": r"=CRASH REPORT====|\bCRASH REPORT Process\b",
        "unhandled-exception": r"^Unhandled exception[.:]|\bUnhandledPromiseRejection\b"
        r"|^Uncaught \w*(?:Error|Exception)\b",
        "out-of-memory": r"\bOut of memory: Kill(?:ed)? process\b|\bmemory allocation of \d+ bytes failed\b",
    }
)
"""Named regular expressions that no log line may match."""
MAX_ANOMALIES: Final = 10


@dataclass(frozen=True)
class NodeLogs:
    """Reports lines that match `patterns` but not `ignored_patterns`. Refusing to start from a disk that the nemesis
    corrupted is correct behavior and is not reported.
    """

    patterns: Mapping[str, str] = field(default_factory=lambda: PATTERNS)
    ignored_patterns: Sequence[str] = ()
    name: str = "node-logs"

    def check(self, recording: Recording, budget: Budget) -> Result:
        if not recording.logs:
            return Result(checker=self.name, verdict=Verdict.UNKNOWN, reason="there are no node logs")
        refusals = refused_starts(recording.history.nemesis)
        anomalies = [
            anomaly
            for node in sorted(recording.logs)
            for anomaly in self._scan(node, recording.logs[node], refusals[node])
        ]
        return Result(
            checker=self.name,
            verdict=Verdict.INVALID if anomalies else Verdict.VALID,
            anomalies=anomalies[:MAX_ANOMALIES],
            operations=sum(log.count("\n") for log in recording.logs.values()),
            details={
                "anomalies": len(anomalies),
                "promise": "No server crashes or logs a traceback.",
            },
        )

    def _scan(self, node: str, log: str, refusals: Set[str]) -> Iterator[Anomaly]:
        patterns = [(name, re.compile(pattern)) for name, pattern in self.patterns.items()]
        any_of = re.compile("|".join(f"(?:{pattern})" for pattern in self.patterns.values()) or r"(?!)")
        ignored = [re.compile(pattern) for pattern in self.ignored_patterns]
        lines, reported_through = log.splitlines(), 0
        for number, line in enumerate(lines, 1):
            if number <= reported_through:
                continue
            if any_of.search(line) and line.strip() not in refusals and not any(p.search(line) for p in ignored):
                name = next(name for name, pattern in patterns if pattern.search(line))
                text = f"{node}, line {number} of its log: {line[:300]}"
                if crash := parse_crash(lines[number - 1 : number + MAX_LINES]):
                    reported_through = number + crash.lines - 1
                    text = f"{node} failed at {crash.location} with {crash.error[:300]} (line {number} of its log)"
                yield Anomaly(
                    kind="node-failed",
                    text=text,
                    details={"node": node, "line": number, "pattern": name},
                )


def refused_starts(nemesis: Iterable[Event]) -> dict[str, set[str]]:
    """Returns, by node, the messages with which servers refused to start after a disk fault."""
    refusals: dict[str, set[str]] = defaultdict(set)
    for event in nemesis:
        for node, evidence in (event.evidence or {}).items():
            if isinstance(evidence, dict) and "refuses" in evidence:
                refusals[node].add(evidence["refuses"])
    return refusals
