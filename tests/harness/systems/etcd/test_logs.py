"""A panic is an anomaly unless the server had been removed."""

from __future__ import annotations

import pytest

from raftstorm.checkers.checker import Budget, Recording
from raftstorm.checkers.history import History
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
