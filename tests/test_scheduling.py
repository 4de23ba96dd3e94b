"""Tests the scheduling of test files."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from tests.paths import ROOT
from tests.scheduling import CPU_BOUND, IO_BOUND, sort_tests


def test_listed_files_exist() -> None:
    assert [name for name in IO_BOUND + CPU_BOUND if not (ROOT / name).exists()] == []


def test_sort_order() -> None:
    real = [*IO_BOUND[:2], "servers.py"]
    files = [*real, *CPU_BOUND[:2], "large.py", "large.py", "small.py"]
    items: list[Any] = [
        SimpleNamespace(nodeid=f"{file}::test", get_closest_marker={"processes": file in real}.get) for file in files
    ]
    shuffled = items[::-1]
    sort_tests(shuffled)
    assert [item.nodeid for item in shuffled] == [item.nodeid for item in items]
