"""Aggregates a series of nightly results by cell and by failure signature."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

import msgspec

from raftstorm.results.analysis.failure_signature import Failure
from raftstorm.results.nightly.journal_entry import (
    CONCLUSIVE_SHARE,
    JournalEntry,
    Outcome,
    count_covered,
    is_conclusive,
)
from raftstorm.results.nightly.reader import NightlyResult
from raftstorm.results.nightly.versions import version_label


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


def _cell_result(runs: Sequence[JournalEntry]) -> CellResult:
    return CellResult(Counter(run.outcome for run in runs), sum(run.is_expected for run in runs), count_covered(runs))


class FailureHistory(msgspec.Struct, frozen=True, kw_only=True):
    """All occurrences of one failure signature. `text` and `command` describe the latest."""

    failure: Failure
    text: str
    first_seen: str
    last_seen: str
    seen: int
    of: int
    """The number of conclusive runs in the cells where the failure occurred."""
    cells: tuple[str, ...]
    seeds: tuple[int, ...]
    versions: tuple[str, ...]
    runs: tuple[tuple[str, str], ...]
    """The stored runs as (nightly directory name, relative run directory), oldest first."""
    command: str


def failure_histories(results: Sequence[NightlyResult]) -> list[FailureHistory]:
    """Returns the history of every signature in a chronological series of results, most recently seen first."""
    run_counts = Counter(run.cell for result in results for run in result.conclusive)
    occurrences: dict[Failure, list[tuple[NightlyResult, JournalEntry, str]]] = {}
    for result in results:
        for run in result.conclusive:
            for failure, text in {observed.failure: observed.text for observed in run.failures}.items():
                occurrences.setdefault(failure, []).append((result, run, text))
    histories = [_failure_history(failure, rows, run_counts) for failure, rows in occurrences.items()]
    return sorted(histories, key=lambda history: history.last_seen, reverse=True)


def _failure_history(
    failure: Failure, rows: Sequence[tuple[NightlyResult, JournalEntry, str]], run_counts: Counter[str]
) -> FailureHistory:
    runs = [run for _, run, _ in rows]
    cells = tuple(dict.fromkeys(run.cell for run in runs))
    return FailureHistory(
        failure=failure,
        text=rows[-1][2],
        first_seen=min(run.ended for run in runs),
        last_seen=max(run.ended for run in runs),
        seen=len(runs),
        of=sum(run_counts[cell] for cell in cells),
        cells=cells,
        seeds=tuple(dict.fromkeys(run.seed for run in runs)),
        versions=tuple(dict.fromkeys(label for run in runs if (label := version_label(run.tested)) is not None)),
        runs=tuple((result.folder.name, run.run) for result, run, _ in rows if run.run is not None),
        command=runs[-1].command,
    )
