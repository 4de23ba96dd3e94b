"""Nights beside each other: what became of each cell, night after night, and every failure that was ever seen."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import NamedTuple

import msgspec

from raftstorm.results.failure import Failure
from raftstorm.results.nightly.journal_entry import JournalEntry, Outcome
from raftstorm.results.nightly.reader import NightlyResult
from raftstorm.results.nightly.versions import version_label

SAYS: tuple[Outcome, ...] = (Outcome.VALID, Outcome.INVALID)


class CellResult(NamedTuple):
    """A cell in a night."""

    came: Counter[Outcome]

    @property
    def invalid(self) -> int:
        return self.came[Outcome.INVALID]

    @property
    def judged(self) -> int:
        return sum(self.came[kind] for kind in SAYS)

    @property
    def tone(self) -> str:
        """What is worth telling first: a failure, that most runs say nothing, that all is well."""
        if self.invalid:
            return "invalid"
        return "valid" if 2 * self.judged >= self.came.total() else "unknown"


class CellHistory(NamedTuple):
    cell: str
    squares: list[CellResult | None]
    """One for each night; None where the cell had no run."""


def cell_histories(nights: Sequence[NightlyResult]) -> list[CellHistory]:
    """The cells of the last night come first, in its order."""
    counted = [_count(night.runs) for night in nights]
    cells = dict.fromkeys(cell for counts in reversed(counted) for cell in counts)
    return [
        CellHistory(cell, [CellResult(counts[cell]) if cell in counts else None for counts in counted])
        for cell in cells
    ]


def _count(runs: Iterable[JournalEntry]) -> dict[str, Counter[Outcome]]:
    counts: dict[str, Counter[Outcome]] = {}
    for run in runs:
        counts.setdefault(run.cell, Counter())[run.came] += 1
    return counts


class FailureHistory(msgspec.Struct, frozen=True, kw_only=True):
    """A failure, over all nights."""

    failure: Failure
    text: str
    """The words of its first anomaly, when it was last seen."""
    first_seen: str
    last_seen: str
    seen: int
    of: int
    """Valid and invalid runs of the cells in which it was seen."""
    cells: tuple[str, ...]
    seeds: tuple[int, ...]
    versions: tuple[str, ...]
    runs: tuple[tuple[str, str], ...]
    """Those whose folders were kept, oldest first: the night's name, and the folder from there."""
    command: str
    """What makes the last one again."""


def failure_histories(nights: Sequence[NightlyResult]) -> list[FailureHistory]:
    """The most recently seen first. `nights`: oldest first."""
    judged = Counter(run.cell for night in nights for run in night.judged)
    found: dict[Failure, list[tuple[NightlyResult, JournalEntry, str]]] = {}
    for night in nights:
        for run in night.judged:
            for seen in run.failures:
                found.setdefault(seen.failure, []).append((night, run, seen.text))
    told = [_told(failure, rows, judged) for failure, rows in found.items()]
    return sorted(told, key=lambda one: one.last_seen, reverse=True)


def _told(
    failure: Failure, rows: Sequence[tuple[NightlyResult, JournalEntry, str]], judged: Counter[str]
) -> FailureHistory:
    runs = [run for _, run, _ in rows]
    cells = tuple(dict.fromkeys(run.cell for run in runs))
    return FailureHistory(
        failure=failure,
        text=rows[-1][2],
        first_seen=min(run.ended for run in runs),
        last_seen=max(run.ended for run in runs),
        seen=len(runs),
        of=sum(judged[cell] for cell in cells),
        cells=cells,
        seeds=tuple(dict.fromkeys(run.seed for run in runs)),
        versions=tuple(dict.fromkeys(version for run in runs if (version := version_label(run.tested)) is not None)),
        runs=tuple((night.folder.name, run.run) for night, run, _ in rows if run.run is not None),
        command=runs[-1].command,
    )
