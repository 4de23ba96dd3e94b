"""Crashes in node logs are reported once each, with the error and its location."""

from __future__ import annotations

import pytest

from raftstorm.checkers.checker import Recording
from raftstorm.checkers.history import History
from raftstorm.checkers.servers.node_logs import NodeLogs
from raftstorm.checkers.servers.stack_traces import Crash, innermost, short_error

PYTHON = """\
CRITICAL the node failed
Traceback (most recent call last):
  File "/opt/node/driver/node.py", line 12, in settle
    self.apply()
  File "/opt/node/raft/log.py", line 57, in term
    return self.entries[index]
           ~~~~~~~~~~~~^^^^^^^
IndexError: list index out of range
"""
CHAINED = f"""{PYTHON}
The above exception was the direct cause of the following exception:

Traceback (most recent call last):
  File "/opt/node/raft/raft.py", line 9, in ready
ValueError: no such entry
"""
GO = """\
panic: tocommit(9) is out of range

goroutine 1 [running]:
panic({0x1, 0x2})
\t/usr/lib/go/src/runtime/panic.go:884 +0x212
main.(*raftLog).commitTo(0xc0)
\t/src/raft/log.go:237 +0x131
"""
RUST = "thread 'main' panicked at src/log.rs:41:9:\nconflict with a committed entry\n"
JAVA = 'Exception in thread "main" java.lang.IllegalStateException: gap\n\tat app.Log.append(Log.java:8)\n'


@pytest.mark.parametrize(
    ("log", "expected"),
    [
        (PYTHON, "raft/log.py:57 in term with IndexError: list index out of range"),
        (CHAINED, "raft/raft.py:9 in ready with ValueError: no such entry"),
        (GO, "raft/log.go:237 with panic: tocommit(9) is out of range"),
        (RUST, "src/log.rs:41 with panic: conflict with a committed entry"),
        (JAVA, "Log.java:8 in app.Log.append with java.lang.IllegalStateException: gap"),
    ],
)
def test_error_and_location(log: str, expected: str) -> None:
    result = NodeLogs().check(Recording(History([]), logs={"n1": f"INFO started\n{log}" * 2}), None)
    first, second = result.anomalies
    assert first.text == f"n1 failed at {expected} (line 2 of its log)"
    assert second.details["line"] == log.count("\n") + 3


def test_truncated_traceback_is_still_reported() -> None:
    result = NodeLogs().check(Recording(History([]), logs={"n1": "Traceback (most recent call last):\n"}), None)
    assert [anomaly.text for anomaly in result.anomalies] == [
        "n1, line 1 of its log: Traceback (most recent call last):"
    ]


STORAGE = "StorageError(IO { source: StorageIOError { subject: Store, verb: Write, source: std::io::error::Error: "
GAP = "Log id is not consecutive when append"


@pytest.mark.parametrize(
    ("error", "title"),
    [
        (f"kv: raft has stopped: Err({STORAGE}{GAP}: last Some(Coded(LogId {{ leader_id: 1, index: 7 }}", GAP),
        (f"core_call fatal error error={STORAGE}{GAP}, backtrace: None }} }})", GAP),
        (
            'called `Result::unwrap()` on an `Err` value: Os { code: 2, kind: NotFound, message: "No such file" }',
            "No such file",
        ),
        ('Error: Storage(Corruption("open wal: bad checksum"))', "open wal: bad checksum"),
        ('Fatal(AnyError { typ: None, msg: "vote is older", source: None })', "vote is older"),
        ("a.BeanException: cannot create store; nested exception is java.io.IOException: bad epoch", "bad epoch"),
        (
            "failed to start the server on its configured address: could not open the store in its data directory: "
            "failed to read the last snapshot: checksum mismatch",
            "failed to read the last snapshot: checksum mismatch",
        ),
        ("giving up, reason: the log is short", "giving up, reason: the log is short"),
        ("KeyError('some key')", "KeyError('some key')"),
        ("Fatal(Io { source: None })", "Fatal(Io { source: None })"),
    ],
)
def test_a_title_keeps_the_innermost_message(error, title):
    assert short_error(error) == title
    assert innermost(innermost(error)) == innermost(error)


def test_one_error_in_two_wrappers_is_one_crash():
    assert Crash(f"raft has stopped: Err({STORAGE}{GAP}: last Some(7").site == Crash(f"fatal error={STORAGE}{GAP}").site
