"""A panic is an anomaly unless the server had been removed."""

from __future__ import annotations

import pytest

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.coverage.promise_records import without_withdrawn
from raftstorm.checkers.history import History
from raftstorm.checkers.runner import run_checker
from raftstorm.harness.systems.etcd.system import EtcdLogs

BEGINS = '{"level":"info","msg":"starting an etcd server"}'
REMOVED = '{"level":"warn","msg":"data-dir used by this member must be removed"}'
PANIC = "panic: runtime error: invalid memory address or nil pointer dereference"


@pytest.mark.parametrize(
    ("log", "lines"),
    [
        ([BEGINS, PANIC], [2]),
        ([BEGINS, REMOVED, PANIC], []),
        ([BEGINS, REMOVED, PANIC, BEGINS, PANIC], [5]),
    ],
)
def test_panics(log: list[str], lines: list[int]) -> None:
    recording = Recording(History([]), logs={"n1": "\n".join(log)})
    found = EtcdLogs().check(recording, Budget())
    assert [anomaly.details["line"] for anomaly in found.anomalies] == lines


def test_a_panic_violates_no_crashes() -> None:
    recording = Recording(History([]), logs={"n1": PANIC})
    # A user's own wrapper of the log checker declares no promise, so the result itself must carry it.
    for found in (run_checker(EtcdLogs(), recording, Budget(), lambda: 0), EtcdLogs().check(recording, Budget())):
        assert found.promises == ("no-crashes",)
        assert not without_withdrawn(found, ["no-crashes@n1"]).anomalies
