"""The grid of nights: one for each configuration file, with a column for each night and its commit.

A failure has a row of its own, because a night in which it merely did not recur must not look like its fix.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from enum import StrEnum
from pathlib import Path
from typing import NamedTuple, TypeVar

import msgspec

from raftstorm.results.analysis.failure_signature import Failure
from raftstorm.results.analysis.likeness import is_same
from raftstorm.results.nightly.comparison import AbsentFailure, CurrentFailure, UntestedFailure
from raftstorm.results.nightly.history import CellHistory, cell_histories
from raftstorm.results.nightly.reader import NightlyResult
from raftstorm.results.nightly.versions import commit_link, version_label
from raftstorm.results.storage.stored_verdict import convert

T = TypeVar("T")


class _Plan(msgspec.Struct):
    """What the grid needs of plan.json."""

    file: str = ""
    merged: tuple[str, ...] = ()


class Summary(msgspec.Struct):
    """The failures in night.json."""

    found: list[CurrentFailure] = []
    missing: list[AbsentFailure] = []
    untested: list[UntestedFailure] = []


class State(StrEnum):
    """What a night says about a failure, the most urgent first."""

    FAILS = "fails"
    UNCONFIRMED = "not confirmed"
    UNTESTED = "not tested"
    GONE = "gone"


class Mark(NamedTuple):
    state: State
    detail: str


class Column(NamedTuple):
    night: NightlyResult
    versions: dict[str, str | None]
    """The commits or versions that it tested, each with its web address."""


@dataclass
class FailureRow:
    latest: CurrentFailure
    marks: dict[int, Mark] = field(default_factory=dict)
    """By the position of the night."""
    cells: dict[str, int] = field(default_factory=dict)
    """Each cell that has shown it, with the position of the first such night."""

    @property
    def state(self) -> State:
        return self.marks[max(self.marks)].state


@dataclass
class Grid:
    name: str
    columns: list[Column]
    failures: list[FailureRow]
    cells: list[CellHistory]

    def is_unconfirmed(self, cell: str, position: int) -> bool:
        """Returns True if a night has not confirmed the fix of a failure that this cell showed before."""
        marks = (row.marks.get(position) for row in self.failures if row.cells.get(cell, position) < position)
        return any(mark and mark.state is not State.GONE for mark in marks)


def grids(nights: Sequence[NightlyResult], max_columns: int) -> list[Grid]:
    """Takes the nights in order of time. The configuration that ran last comes first."""
    plans = {night.folder.name: _read(night.folder / "plan.json", _Plan) for night in nights}
    shards = {name for plan in plans.values() for name in plan.merged}
    by_file: dict[str, list[NightlyResult]] = {}
    for night in reversed(nights):
        if night.folder.name not in shards:
            by_file.setdefault(Path(plans[night.folder.name].file).name, []).insert(0, night)
    return [_grid(name, own[-max_columns:]) for name, own in by_file.items()]


def summary_of(night: NightlyResult) -> Summary:
    """It is empty while the night is running."""
    return _read(night.folder / "night.json", Summary)


def _read(path: Path, kind: type[T]) -> T:
    with suppress(OSError, msgspec.MsgspecError):
        return convert(msgspec.json.decode(path.read_bytes()), kind)
    return kind()


def _grid(name: str, nights: Sequence[NightlyResult]) -> Grid:
    rows: list[FailureRow] = []
    for position, summary in enumerate(map(summary_of, nights)):
        for failure in summary.found:
            row = _row_of(failure.failure, rows, position)
            if row is None:
                rows.append(row := FailureRow(failure))
            row.latest = failure
            row.cells = dict.fromkeys(failure.cells, position) | row.cells
            row.marks[position] = Mark(State.FAILS, f"{failure.seen} of {failure.of}")
        for signature, mark in _absences(summary):
            if row := _row_of(signature, rows, position):
                row.marks[position] = mark
    rows.sort(key=lambda row: (row.latest.expected, [*State].index(row.state)))
    return Grid(name, [*map(_column, nights)], rows, cell_histories(nights))


def _absences(summary: Summary) -> list[tuple[Failure, Mark]]:
    untested = [(each.failure, Mark(State.UNTESTED, "")) for each in summary.untested]
    return untested + [(each.failure, _mark_of(each)) for each in summary.missing]


def _mark_of(absent: AbsentFailure) -> Mark:
    return Mark(State.UNCONFIRMED if absent.more else State.GONE, f"0 of {absent.clean}")


def _row_of(failure: Failure, rows: Sequence[FailureRow], position: int) -> FailureRow | None:
    """What one night lists twice stays in two rows."""
    free = [row for row in rows if position not in row.marks and row.latest.failure.pattern == failure.pattern]
    free.sort(key=lambda row: row.latest.failure != failure)
    return next((row for row in free if is_same(row.latest.failure, failure)), None)


def _column(night: NightlyResult) -> Column:
    versions = {}
    for tested in (run.tested for run in night.runs):
        if label := version_label(tested):
            versions[label] = commit_link(tested.repository, tested.commit)
    return Column(night, versions)
