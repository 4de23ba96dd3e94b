"""Tests the scheduling of test files."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

from tests.paths import ROOT
from tests.scheduling import CPU_BOUND, IO_BOUND, TwoEndedScheduling, sort_tests


def test_listed_files_exist() -> None:
    assert [name for name in IO_BOUND + CPU_BOUND if not (ROOT / name).exists()] == []


def test_sort_order() -> None:
    files = [*IO_BOUND[:2], "small.py", "large.py", "large.py", *CPU_BOUND[1::-1]]
    expected = [f"{file}::{number}" for number, file in enumerate(files)]
    items: list[Any] = [SimpleNamespace(nodeid=nodeid) for nodeid in (*expected[3:], *expected[2::-1])]
    sort_tests(items)
    assert [item.nodeid for item in items] == expected


def test_assignment_does_not_depend_on_registration_order() -> None:
    scheduler = TwoEndedScheduling(Mock(getvalue=lambda name: ["2*popen"], option=Mock(loadscopereorder=False)))
    nodes = {name: Mock(gateway=Mock(id=name), shutting_down=False) for name in ("gw1", "gw0")}
    tests = [f"{file}::{number}" for file in ("waits.py", "computes.py") for number in range(5)]
    for node in nodes.values():
        scheduler.add_node(node)
        scheduler.add_node_collection(node, tests)
    scheduler.schedule()
    assigned = {name: [*scheduler.assigned_work[node]] for name, node in nodes.items()}
    assert assigned == {"gw0": ["waits.py"], "gw1": ["computes.py"]}
