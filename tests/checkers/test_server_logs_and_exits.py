"""Which log lines and which exits count against a system that raftstorm does not ship."""

from __future__ import annotations

import re

import msgspec
import pytest

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.events import Event, EventType
from raftstorm.checkers.history import History
from raftstorm.checkers.servers.node_logs import KEYWORDS, PATTERNS, NodeLogs
from raftstorm.checkers.servers.server_exits import ServerExit, check_exits

S = 10**9
TRACEBACK = 'Traceback (most recent call last):\n  File "a/b.py", line 3, in f\n    g()\nRetryFailedError: deadline\n'
FATAL = [
    '{"s":"I",  "msg":"Writing fatal message","attr":{"message":"Got signal: 6 (Aborted)."}}',
    '{"t":{},"s":"F",  "c":"ASSERT","msg":"Invariant failure"}',
    "LOG:  server process (PID 71) was terminated by signal 11",
    "PANIC:  could not locate a valid checkpoint record",
    "Redis 7.0.15 crashed by signal: 7, si_code: 1",
    "[ERROR] mysqld got signal 6 ;",
    "Fatal signal 8",
    "panic: tocommit(9) is out of range",
    "fatal error: concurrent map writes",
    "Segmentation fault",
    "segmentation violation",
    "Aborted (core dumped)",
    "terminate called without an active exception",
    "# A fatal error has been detected by the Java Runtime Environment:",
    "log.c:80: append: Assertion `index > last' failed.",
    "Assertion failed: index > last",
    "==7==ERROR: AddressSanitizer: heap-use-after-free",
]
SUSPICIOUS = [
    "CRITICAL: lost the lock",
    "Traceback (most recent call last):",
    "goroutine 7 [running]:",
    "http: panic serving 10.0.0.1: runtime error",
    "WARNING: DATA RACE",
    "WARNING: ThreadSanitizer: data race",
    "thread 'worker' panicked at src/a.rs:1:1:",
    'Exception in thread "pool-1" Oops',
    "java.lang.OutOfMemoryError",
    "SUMMARY: UndefinedBehaviorSanitizer",
    "a.c:1: runtime error: signed integer overflow",
    "=CRASH REPORT====",
    "CRASH REPORT Process <0.1.0>",
    "Unhandled exception. Oops",
    "UnhandledPromiseRejection",
    "Uncaught TypeError",
    "Out of memory: Killed process 7",
    "memory allocation of 8 bytes failed",
]


def fault(kind, begin, healing, end, *, outcome=EventType.OK, targets=("n1",)):
    steps = [(begin, "begin", EventType.INVOKE), (begin, "begin", EventType.OK)]
    steps += [(healing, "end", EventType.INVOKE), (end, "end", outcome)]
    return [
        Event(
            index=index,
            time=time * S,
            process="nemesis",
            type=type,
            f=kind,
            fault="f1",
            value={"action": action, "targets": list(targets)},
        )
        for index, (time, action, type) in enumerate(steps)
    ]


def scan(log, nemesis=(), **rules):
    recording = Recording(History(list(nemesis)), logs={"n1": f"started\x0c\n{log}\n"})
    result = NodeLogs(strict=False, **rules).check(recording, Budget())
    return [anomaly.details["line"] for anomaly in result.anomalies], len(result.details["warnings"])


@pytest.mark.parametrize("line", FATAL)
def test_a_fatal_line_is_an_anomaly_unless_a_disk_fault_explains_it(line):
    assert scan(line) == scan(line, fault("kill", 1, 2, 3)) == ([3], 0)
    assert scan(line, fault("disk", 1, 2, 3)) == ([], 1)
    assert scan(line, fault("disk", 1, 2, 3, targets=["n2"])) == ([3], 0)


def test_the_io_error_of_a_power_cut_is_not_suspicious():
    panic = 'PANIC:  could not fdatasync file "0001": Input/output error'
    log = f"{panic}\nLOG:  WAL writer process (PID 71) was terminated by signal 6: Aborted"
    assert scan(log, fault("power", 1, 2, 3)) == ([], 0)
    assert scan(log + "\nfine" * 20 + "\nPANIC:  invalid checkpoint record", fault("power", 1, 2, 3)) == ([], 1)
    assert scan(panic, fault("power", 1, 2, 3, targets=["n2"])) == scan(panic, fault("kill", 1, 2, 3)) == ([3], 0)
    assert scan(panic, fault("power", 1, 2, 3), failure_patterns=["fdatasync"]) == ([3], 0)


@pytest.mark.parametrize("line", SUSPICIOUS)
def test_a_suspicious_line_is_a_warning(line):
    assert scan(line) == ([], 1)


@pytest.mark.parametrize("line", ["Got signal: 15 (Terminated)", "was terminated by signal 9: Killed", "got signal 64"])
def test_other_signals_are_not_crashes(line):
    assert scan(line) == ([], 0)


def test_the_examples_cover_every_pattern_and_keyword():
    lines = FATAL + SUSPICIOUS
    assert all(any(re.search(pattern, line) for line in lines) for pattern in PATTERNS.values())
    assert all(any(keyword in line for line in lines) for keyword in KEYWORDS)


@pytest.mark.parametrize(
    ("log", "rules", "expected"),
    [
        (TRACEBACK, {}, ([], 1)),
        (TRACEBACK, {"ignored_patterns": ["RetryFailed"]}, ([], 0)),
        (TRACEBACK, {"failure_patterns": ["^Traceback"]}, ([3], 0)),
        (TRACEBACK, {"failure_patterns": ["^RetryFailed"]}, ([6], 1)),
        ("SPLIT brain\nsplit brain test", {"failure_patterns": ["(?i)split"], "ignored_patterns": ["test$"]}, ([3], 0)),
        ("Segmentation fault", {"ignored_patterns": ["fault"]}, ([], 0)),
    ],
)
def test_declared_patterns(log, rules, expected):
    assert scan(log, **rules) == expected


def terminated(*, forced):
    evidence = {"n1": {"forced": forced}}
    return [msgspec.structs.replace(event, evidence=evidence) for event in fault("kill", 10, 20, 30)]


UNHEALED = fault("kill", 10, 20, 30, outcome=EventType.FAIL)


REPAIRED_DISK = [
    msgspec.structs.replace(event, fault="f0", effects=["impairs-disk"]) for event in fault("disk", 1, 5, 15)
]


CHILD_KILL = [
    msgspec.structs.replace(event, value=event.value | {"child": True}) for event in fault("kill", 10, 20, 30)
]


def after_failed_healing(*effects):
    return [msgspec.structs.replace(event, effects=list(effects)) for event in UNHEALED]


@pytest.mark.parametrize(
    ("nemesis", "code", "started", "time", "expected"),
    [
        ([], 0, 0, 5, "invalid"),
        ([], 137, 0, 5, "invalid"),
        ([], None, 0, 5, "invalid"),
        (fault("partition", 10, 20, 30), 1, 0, 15, "invalid"),
        (fault("pause", 10, 20, 30), 134, 0, 25, "invalid"),
        (fault("kill", 10, 20, 30), 137, 0, 11, "valid"),
        (fault("kill", 10, 20, 30), 139, 0, 9, "invalid"),  # just before the kill
        (fault("kill", 10, 20, 30), 137, 21, 32, "invalid"),
        (fault("kill", 10, 20, 30, targets=["n2"]), 137, 0, 11, "invalid"),
        (fault("kill", 10, 20, 30), 1, 21, 22, "invalid"),  # although a later attempt succeeded
        (fault("kill", 10, 20, 30), 139, 21, 22, "invalid"),
        (terminated(forced=False), 143, 0, 11, "valid"),
        (terminated(forced=False), 139, 0, 11, "invalid"),  # the shutdown code crashed
        (terminated(forced=True), 137, 0, 11, "warning"),
        (UNHEALED, 1, 21, 22, "invalid"),
        (UNHEALED, 137, 0, 11, "valid"),
        (fault("restart", 10, 20, 30), 1, 14, 15, "valid"),  # an entrypoint script whose child died first
        (CHILD_KILL, 1, 0, 32, "valid"),  # the parent first shut down its other children
        (CHILD_KILL, 1, 0, 50, "invalid"),
        (fault("kill", 10, 20, 30), 1, 0, 32, "invalid"),
        (fault("power", 10, 20, 30), 134, 0, 11, "valid"),
        (fault("memory", 10, 20, 30), 137, 0, 11, "valid"),
        (fault("disk", 10, 20, 30), 74, 12, 13, "valid"),
        (fault("disk", 10, 20, 30), 134, 0, 32, "valid"),
        (fault("disk", 10, 20, 30), 134, 0, 50, "invalid"),
        (after_failed_healing("impairs-disk"), 74, 0, 13, "valid"),
        (after_failed_healing("impairs-disk"), 1, 21, 22, "invalid"),  # it cannot start on the healthy disk
        (after_failed_healing("impairs-disk", "damages-files"), 1, 21, 22, "valid"),
        ([*REPAIRED_DISK, *UNHEALED], 1, 21, 22, "invalid"),
        ([*REPAIRED_DISK, *fault("kill", 10, 20, 30)], 134, 21, 22, "invalid"),
        (REPAIRED_DISK, 134, 6, 16, "valid"),  # it started while the disk was being repaired
        (fault("membership", 10, 20, 30), 0, 21, 22, "valid"),
        (fault("failpoint", 10, 20, 30), 2, 0, 15, "warning"),  # a plug-in that declares no effects
    ],
)
def test_exits(nemesis, code, started, time, expected):
    exited = ServerExit(node="n1", code=code, started=started * S, earliest=time * S - 1, time=time * S)
    result = check_exits([exited], nemesis)
    assert ("warning" if result.details["warnings"] else result.verdict) == expected


def test_a_server_that_had_to_be_killed_after_a_disk_fault_is_a_warning():
    *events, repaired = fault("disk", 10, 20, 31)
    repaired = msgspec.structs.replace(repaired, evidence={"n1": {"killed": 7, "silent_for_s": 10}})
    exited = ServerExit(node="n1", code=137, started=0, earliest=30 * S - 1, time=30 * S)
    result = check_exits([exited], [*events, repaired])
    assert result.verdict == "valid"
    assert result.details["warnings"] == [
        "n1 neither exited at a disk error nor responded within 10 s of the repair, so it was killed."
    ]


def test_a_crash_is_described_and_a_full_disk_is_not_blamed_on_the_server():
    def check(*log):
        return check_exits([ServerExit(node="n2", code=134, started=0, earliest=S, time=S, log=list(log))], [])

    [anomaly] = check("a", "b", "", "c", "d").anomalies
    assert anomaly.text == "at 1.000 s: n2 was terminated by signal 6 (SIGABRT). Its log ends with: b / c / d"
    assert check("a" * 300, "b").anomalies[0].text.endswith("ends with: b")
    assert check("write: No space left on device").verdict == "unknown"


@pytest.mark.parametrize(
    ("kind", "healed", "crashes"),
    [("kill", EventType.FAIL, 1), ("kill", EventType.OK, 0), ("disk", EventType.FAIL, 0)],
)
def test_a_failed_kill_does_not_excuse_a_server_that_never_starts_again(kind, healed, crashes):
    request, begun, *_ = fault(kind, 10, 0, 0)
    failed = msgspec.structs.replace(begun, type=EventType.FAIL, time=25 * S)
    heal = Event(index=2, time=90 * S, process="nemesis", type=healed, f="heal", value={"action": "heal"})
    exited = ServerExit(node="n1", code=1, started=12 * S, earliest=13 * S, time=13 * S, log=["Bad file format"])
    assert len(check_exits([exited], [request, failed, heal]).anomalies) == crashes
