"""Loads the results of nightly runs from their directories."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final, TypeVar

import msgspec

from raftstorm.checkers.formatting.plural import plural
from raftstorm.checkers.promises import CATALOGUE, checked_in_any, never_checked
from raftstorm.checkers.raft.catalog import INVARIANTS
from raftstorm.checkers.raft.scenario_log import Ending, Play, best_known, describe_suspicion, suspected_in, tally
from raftstorm.checkers.servers.assertions import describe_uncovered
from raftstorm.results.analysis.change_coverage import ChangeCoverage
from raftstorm.results.bugs.finished_run import Outcome
from raftstorm.results.nightly.journal_entry import Bisection, CellRun, is_checked, run_id
from raftstorm.results.nightly.reproductions import Reproduction, find_reproduction
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.journal_lines import LineFormat
from raftstorm.results.storage.migration import nights

E = TypeVar("E")

JOURNAL: Final = "journal.jsonl"
PAIRS: Final = "pairs.jsonl"
"""Alternating runs of an old and a new commit. Two entries with the same cell and seed form a pair."""
NO_WORKLOAD: Final = "no run has checked a workload"
SHRUNK: Final = "small.jsonl"
"""Entries for shrunk runs, which supersede their entries in the main journal."""
BISECTIONS: Final = "bisect.jsonl"
CHANGE: Final = "change.json"
ENTRY_LINES: Final = LineFormat[CellRun](CellRun, nights.ENTRY_STEPS)
BISECTION_LINES: Final = LineFormat[Bisection](Bisection, nights.BISECTION_STEPS)
ENOUGH_RUNS: Final = 4
"""A cell may plan more runs than a budget allows. It needs more than half of them, or else this many."""


@dataclass(frozen=True)
class NightlyResult:
    folder: Path
    runs: tuple[CellRun, ...]
    """The latest entry for each run other than the canary's, in order of completion."""
    canary: tuple[CellRun, ...] = ()
    pairs: tuple[CellRun, ...] = ()
    bisections: tuple[Bisection, ...] = ()
    planned_cells: tuple[str, ...] = ()
    """The cells that should have run. The journal alone does not reveal a cell that never started."""
    canary_planned: bool = False
    expectations: Mapping[str, str] = field(default_factory=dict)
    """The pattern of each planned cell that must show a failure."""
    skipped: Mapping[str, str] = field(default_factory=dict)
    """The unmet requirement of each cell that was not planned."""
    missing_shards: tuple[str, ...] = ()
    passed_before: frozenset[tuple[str, str]] = frozenset()
    """The cell and the name of each scenario that has passed in an earlier night."""
    unstarted: Mapping[str, int] = field(default_factory=dict)
    """How many planned runs of each cell the journal lacks."""
    is_partial: bool = False
    """True for a shard, or a selection of cells, which says nothing about the configuration's other cells."""
    change: ChangeCoverage | None = None
    """Set if the night has tested a repository's own node."""

    def after(self, earlier: Iterable[NightlyResult]) -> NightlyResult:
        plays = ((run.cell, play) for night in earlier for run in night.runs for play in run.scenarios)
        passed = frozenset((cell, play.name) for cell, play in plays if play.outcome is Ending.PASSED)
        return replace(self, passed_before=passed)

    @property
    def conclusive(self) -> list[CellRun]:
        return [run for run in self.runs if run.has_verdict]

    @property
    def began(self) -> str:
        return min((run.ended for run in (*self.runs, *self.canary)), default="")

    @property
    def canary_found(self) -> bool | None:
        """True once the canary bug has been detected; None if there is no canary."""
        if not self.canary and not self.canary_planned:
            return None
        return any(run.outcome is Outcome.INVALID for run in self.canary)

    def by_cell(self) -> dict[str, list[CellRun]]:
        cells: dict[str, list[CellRun]] = {cell: [] for cell in self.planned_cells}
        for run in self.runs:
            cells.setdefault(run.cell, []).append(run)
        return cells

    def skipped_runs(self) -> dict[str, int]:
        """Counts the runs of each cell that were needed, but for which there was no time."""
        ended_early = {run.cell for run in self.runs if run.expected or run.build_failed}
        return {cell: count for cell, count in self.unstarted.items() if count and cell not in ended_early}

    def skipped_runs_note(self) -> str:
        cells = [f"{plural(count, 'run')} of {cell}" for cell, count in self.skipped_runs().items()]
        return f"Skipped, because the night ended first: {', '.join(cells)}." if cells else ""

    def change_note(self) -> str:
        return " ".join(self.change.sentences()) if self.change else ""

    def thin_cells(self) -> list[str]:
        """Returns the cells that have executed too few of their planned runs to pass."""
        executed = Counter(run.cell for run in self.runs if run.schedule is None and not run.is_repetition)
        skipped = self.skipped_runs()
        return [cell for cell in skipped if executed[cell] <= skipped[cell] and executed[cell] < ENOUGH_RUNS]

    def reproductions(self) -> list[Reproduction]:
        """Covers the cells that ran. The others are among the coverage gaps."""
        cells = {cell: runs for cell, runs in self.by_cell().items() if runs and cell in self.expectations}
        return [find_reproduction(cell, self.expectations[cell], runs) for cell, runs in cells.items()]

    @property
    def assertions(self) -> dict[str, bool]:
        """Whether each of the servers' assertions that should hold at least once did so in any run."""
        held = {label for run in self.runs for label, covered in run.assertions.items() if covered}
        return {label: label in held for run in self.runs for label in run.assertions}

    def uncovered_assertions(self, limit: int | None = None) -> str | None:
        """Returns a sentence about the assertions that held in no run. They do not fail the result."""
        return describe_uncovered(self.assertions, limit)

    def coverage_note(self, limit: int | None = None) -> str:
        """Says which promises no run of a system checked, which assertions held in none, and how scenarios ended."""
        by_system: dict[str, list[dict[str, bool]]] = {}
        has_simulations = any(run.simulated and not run.promises for run in self.runs)  # most record no promises
        for run in self.runs:
            system = run.tested.name or run.tested.system
            if has_simulations:
                system += " in the simulator's scenarios" if run.simulated else " on real nodes"
            by_system.setdefault(system, []).append(run.promises)
        unchecked = {system: ", ".join(never_checked(runs)) for system, runs in by_system.items()}
        notes = [f"No run of {system} checked these promises: {names}." for system, names in unchecked.items() if names]
        for cell, entries in self.by_cell().items():
            if plays := best_known(play for run in entries for play in run.scenarios):
                notes.append(f"Scenarios in the cell {cell}: {tally(plays)}.")
        return " ".join(filter(None, [self.uncovered_assertions(limit), *notes]))

    @property
    def has_checked_no_workload(self) -> bool:
        """A run that ends at an expected failure has a verdict, but may have checked nothing else.

        A scenario that has passed has checked its own history."""
        runs = [run for run in self.runs if run.cell not in self.expectations]
        promises = checked_in_any([run.promises for run in runs])
        own = [is_checked for name, is_checked in promises.items() if name not in (*CATALOGUE, *INVARIANTS)]
        own += [True for run in runs for play in run.scenarios if play.outcome is Ending.PASSED]
        return bool(own) and not any(own) and any(run.is_expected for run in runs)

    def scenario_gaps(self) -> list[str]:
        """Names the scenarios that can no longer be played or left a doubt, and the cells that they did not test."""
        gaps = []
        for cell, runs in self.by_cell().items():
            plays = [play for run in runs for play in run.scenarios]
            lost = [play for play in not_reached(runs, is_unsupported=True) if (cell, play.name) in self.passed_before]
            gaps += [f"the scenario {play.name} of cell {cell} passed before, but now {play.text}" for play in lost]
            best = best_known(plays)
            gaps += [f"cell {cell} has a suspicion ({describe_suspicion(play)})" for play in suspected_in(best)]
            is_requested = plays and cell not in self.expectations and "scenario" in (runs[0].options or ())
            has_failed = any(run.failures and not run.is_expected for run in runs)
            if is_requested and is_checked(runs) and not has_failed and Ending.PASSED not in {p.outcome for p in plays}:
                gaps.append(f"no scenario of cell {cell} passed")
        return gaps

    def coverage_gaps(self) -> list[str]:
        """Lists the reasons why this result cannot pass even if nothing failed."""
        gaps = ["the canary was not found"] if self.canary_found is False else []
        gaps += [f"shard {shard} is missing" for shard in self.missing_shards]
        gaps += self.change.gaps() if self.change else []
        cells = self.by_cell()
        for cell, runs in cells.items():
            if not runs:
                gaps.append(f"cell {cell} did not run")
            elif all(run.build_failed for run in runs):
                gaps.append(f"cell {cell} was not tested, because its system could not be built or started")
            elif any(run.expected for run in runs):
                continue
            elif not is_checked(runs):
                gaps.append(f"too many runs of cell {cell} were inconclusive")
            elif cell in self.thin_cells():
                gaps.append(f"too few of the planned runs of cell {cell} were executed")
            elif cell in self.expectations:
                gaps.append(f"the expected failure did not occur in cell {cell}")
        gaps += [NO_WORKLOAD] if self.has_checked_no_workload else []
        gaps += self.scenario_gaps()
        return gaps if cells else [*gaps, "no runs were executed"]


def not_reached(runs: Iterable[CellRun], *, is_unsupported: bool) -> list[Play]:
    """Returns the scenarios that none of these runs reached, because they lacked something or else by chance."""
    plays = sorted((play for run in runs for play in run.scenarios), key=lambda play: not play.is_unsupported)
    missed = (play for play in best_known(plays) if play.outcome is Ending.NOT_REACHED)
    return [play for play in missed if play.is_unsupported == is_unsupported]


def read_result(folder: Path) -> NightlyResult:
    """Reads the journals in one nightly directory. Raises StoreError."""
    entries = [*read_entries(folder / JOURNAL, ENTRY_LINES), *_read_optional(folder / SHRUNK, ENTRY_LINES)]
    latest = {run_id(entry): entry for entry in entries}.values()
    return NightlyResult(
        folder,
        tuple(run for run in latest if not run.canary),
        tuple(run for run in latest if run.canary),
        _read_optional(folder / PAIRS, ENTRY_LINES),
        _read_optional(folder / BISECTIONS, BISECTION_LINES),
        change=_read_change(folder / CHANGE),
    )


def _read_change(path: Path) -> ChangeCoverage | None:
    try:
        return msgspec.json.decode(path.read_bytes(), type=ChangeCoverage) if path.is_file() else None
    except OSError as error:
        raise StoreError(f"{path} cannot be read: {error.strerror}.") from error
    except msgspec.MsgspecError as error:
        raise StoreError(f"{path} is corrupt: {error}.") from error


def read_results(folders: Iterable[Path]) -> list[NightlyResult]:
    """Reads several results, oldest first, skipping those that are empty or unreadable."""
    results = []
    for folder in folders:
        with suppress(StoreError):
            results.append(read_result(folder))
    return sorted((result for result in results if result.runs), key=lambda result: result.began)


def read_entries(path: Path, line_format: LineFormat[E]) -> list[E]:
    """Reads the complete lines of a journal that may still be growing. Raises StoreError."""
    try:
        *lines, _incomplete = path.read_bytes().split(b"\n")
        return [line_format.decode(line, path) for line in lines if line.strip()]
    except OSError as error:
        raise StoreError(f"{path} cannot be read: {error.strerror}.") from error
    except msgspec.MsgspecError as error:
        raise StoreError(f"{path} is corrupt: {error}.") from error


def _read_optional(path: Path, line_format: LineFormat[E]) -> tuple[E, ...]:
    return tuple(read_entries(path, line_format)) if path.exists() else ()
