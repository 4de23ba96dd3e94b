"""Aggregating nightly results by cell and by failure."""

from __future__ import annotations

from pathlib import Path

from raftstorm.results.nightly.history import cell_histories
from raftstorm.results.nightly.reader import read_results
from tests.results.nightly.fake_results import STALE, write_nightly


def test_cell_histories(tmp_path: Path) -> None:
    write_nightly(tmp_path, 1, {STALE: 1.0}, cells=["old", "reads/clock"], runs=3)
    write_nightly(tmp_path, 2, cells=["reads/clock", "deep"], runs=4)
    first, second, third = cell_histories(read_results(tmp_path.iterdir()))
    assert (first.cell, second.cell, third.cell) == ("reads/clock", "deep", "old")
    assert [result and (result.verdict, result.invalid, result.conclusive) for result in first.results] == [
        ("invalid", 3, 3),
        ("valid", 0, 4),
    ]
    assert second.results[0] is None
