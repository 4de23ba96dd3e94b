"""The order of the tests: what waits stands at one end, what computes for long at the other."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

from tests.order import COMPUTING, WAITING, FromBothEnds, arrange
from tests.paths import ROOT


def test_the_long_files_are_there() -> None:
    assert [name for name in WAITING + COMPUTING if not (ROOT / name).exists()] == []


def test_arrange() -> None:
    files = [*WAITING[:2], "small.py", "large.py", "large.py", *COMPUTING[1::-1]]
    wanted = [f"{file}::{number}" for number, file in enumerate(files)]
    items: list[Any] = [SimpleNamespace(nodeid=nodeid) for nodeid in (*wanted[3:], *wanted[2::-1])]
    arrange(items)
    assert [item.nodeid for item in items] == wanted


def test_workers_get_their_end_whichever_reports_first() -> None:
    scheduler = FromBothEnds(Mock(getvalue=lambda name: ["2*popen"], option=Mock(loadscopereorder=False)))
    nodes = {name: Mock(gateway=Mock(id=name), shutting_down=False) for name in ("gw1", "gw0")}
    tests = [f"{file}::{number}" for file in ("waits.py", "computes.py") for number in range(5)]
    for node in nodes.values():
        scheduler.add_node(node)
        scheduler.add_node_collection(node, tests)
    scheduler.schedule()
    given = {name: [*scheduler.assigned_work[node]] for name, node in nodes.items()}
    assert given == {"gw0": ["waits.py"], "gw1": ["computes.py"]}
