"""Aggregates a series of nightly results by cell."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from raftstorm.results.bugs.finished_run import Outcome, is_conclusive
from raftstorm.results.nightly.journal_entry import CONCLUSIVE_SHARE, CellRun, count_covered
from raftstorm.results.nightly.reader import NightlyResult


class CellResult(NamedTuple):
    """The outcomes of one test matrix cell in one nightly run."""

    outcomes: Counter[Outcome]
    expected: int = 0
    """How many of the invalid runs showed only expected failures."""
    covered: int = 0
    """How many inconclusive runs lacked only faults that the others had."""

    @property
    def invalid(self) -> int:
        return self.outcomes[Outcome.INVALID]

    @property
    def conclusive(self) -> int:
        return self.invalid + self.outcomes[Outcome.VALID]

    @property
    def verdict(self) -> str:
        if self.invalid:
            return "invalid" if self.invalid > self.expected else "expected"
        is_checked = is_conclusive(self.conclusive + self.covered, self.outcomes.total(), CONCLUSIVE_SHARE)
        return "valid" if is_checked else "unknown"


class CellHistory(NamedTuple):
    cell: str
    results: list[CellResult | None]
    """One item per nightly run; None if the cell was not part of it."""


def cell_histories(results: Sequence[NightlyResult]) -> list[CellHistory]:
    """Returns the result history of every test matrix cell, starting with the cells of the newest result."""
    columns = [{cell: _cell_result(runs) for cell, runs in result.by_cell().items()} for result in results]
    cells = dict.fromkeys(cell for column in reversed(columns) for cell in column)
    return [CellHistory(cell, [column.get(cell) for column in columns]) for cell in cells]


def _cell_result(runs: Sequence[CellRun]) -> CellResult:
    return CellResult(Counter(run.outcome for run in runs), sum(run.is_expected for run in runs), count_covered(runs))
