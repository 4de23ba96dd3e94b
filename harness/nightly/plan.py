"""Expands cells into seeded runs.

Every cell gets its first run before any gets its second, so a session that ends early has still covered all cells.
"""

from __future__ import annotations

import re
import secrets
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Final, Self

import msgspec

from raftstorm.harness.errors import BadInput
from raftstorm.harness.nightly.matrix import Cell, Search
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.provenance.git_history import ownership_problem
from raftstorm.harness.provenance.run_description import (
    executable_of,
    identify_system,
    source_directory,
    with_git_state,
)
from raftstorm.harness.run.naming import MAX_SEED
from raftstorm.harness.schedules import Script
from raftstorm.harness.search.search_store import JOURNAL
from raftstorm.harness.world.random_streams import stream
from raftstorm.results.analysis.failure_signature import BugKey
from raftstorm.results.bugs.short_schedule import ShortSchedule
from raftstorm.results.nightly.journal_entry import Revision
from raftstorm.results.nightly.reproductions import Expectation

MAX_CELL_NAME: Final = 50
"""Run names are limited to 80 characters, so the cell name in them is truncated."""


@dataclass(frozen=True)
class PlannedRun:
    """One run of a cell. Its experiment has a seed, a name and a results directory."""

    cell: str
    number: int
    experiment: Experiment
    script: Script | None = None
    canary: bool = False
    tested: Revision = field(default_factory=Revision)
    source: Path | None = None
    """The directory whose commits change the system. The cell's build command runs there."""
    source_error: str | None = None
    search: Search | None = None
    schedule: ShortSchedule | None = None
    """The short schedule that the run replays."""
    expectation: Expectation | None = None
    retry_reason: str | None = None
    """Why the first attempt was inconclusive, if this is the second."""
    keep_failing: bool = False
    keep_valid: bool = False
    stored_failures: frozenset[BugKey] = frozenset()
    """The keys of failures that already have a stored run. A simulation that shows no others is not stored."""
    forms: frozenset[str] = frozenset()
    """The client's forms that the cell allows."""
    options: dict[str, str] | None = None
    is_repetition: bool = False
    has_chosen_seed: bool = False
    """True if its cell sets `seed`, which is usually one that is known to fail."""
    may_change_seed: bool = False
    """True if any seed would do, so that it can be aimed at a change to the node."""
    is_aimed: bool = False
    is_traced: bool = False
    """True to record which of the node's code it runs."""

    @property
    def seed(self) -> int:
        assert self.experiment.seed is not None
        return self.experiment.seed

    @property
    def is_simulated(self) -> bool:
        return self.experiment.simulated

    @property
    def needs_new_process(self) -> bool:
        """Cells, and the commits of a bisection, may have different clients in files of the same name."""
        return not self.is_simulated

    @property
    def extra_s(self) -> float:
        return self.search.seconds if self.search else 0.0

    @property
    def folder(self) -> Path:
        return Path(self.experiment.results) / str(self.experiment.name)

    @property
    def search_folder(self) -> Path:
        return self.folder.with_name(f"{self.folder.name}-search")

    @property
    def journal(self) -> Path | None:
        return self.search_folder / JOURNAL if self.search else None

    @property
    def result_folder(self) -> Path:
        """The directory of the nightly run."""
        return Path(self.experiment.results).parent

    @property
    def relative_folder(self) -> str:
        return f"{self.folder.parent.name}/{self.folder.name}"

    def variant(self, suffix: str, **options: Any) -> Self:
        """Returns a copy with a distinct name and some experiment options replaced."""
        name = f"{self.experiment.name}-{suffix}"
        experiment = msgspec.structs.replace(self.experiment, name=name, **options)
        return replace(self, experiment=experiment, may_change_seed=False, is_traced=False)

    def retry(self, reason: str) -> Self:
        return replace(self.variant("again"), retry_reason=reason)


class Shard(msgspec.Struct, frozen=True):
    """One of several equal parts of the plan, numbered from 1."""

    part: int = 1
    of: int = 1

    def __str__(self) -> str:
        return f"{self.part}/{self.of}"


def parse_shard(text: str) -> Shard:
    match = re.fullmatch(r"(\d{1,4})/(\d{1,4})", text.strip())
    shard = Shard(int(match[1]), int(match[2])) if match else Shard(0, 0)
    if not 1 <= shard.part <= shard.of:
        raise BadInput(f"--shard takes PART/TOTAL, such as 2/4, not {text!r}.")
    return shard


def plan_runs(cells: Sequence[Cell], nightly_seed: int, shard: Shard, folder: Path) -> list[PlannedRun]:
    """Returns the runs of one shard, to be stored in `folder`. Every shard runs the canary."""
    # A run's name also names its cluster, and must not collide with one that a killed session left behind.
    session = secrets.token_hex(3)
    identified = {cell.name: _identify(cell) for cell in cells}

    def create(cell: Cell, number: int) -> PlannedRun:
        seed = seed_of(cell.name, number, nightly_seed) if cell.first_seed is None else cell.first_seed + number
        name = f"{re.sub(r'[^A-Za-z0-9._-]', '-', cell.name)[:MAX_CELL_NAME]}-{number}-{session}"
        experiment = msgspec.structs.replace(cell.experiment, seed=seed, runs=1, name=name, results=str(folder))
        if cell.requested_faults is not None:
            experiment = msgspec.structs.replace(experiment, nemesis=cell.requested_faults)
        tested, source = identified[cell.name]
        return PlannedRun(
            cell.name,
            number,
            experiment,
            cell.script,
            cell.canary,
            tested,
            source,
            source_error=cell.source_error,
            search=cell.search,
            expectation=cell.expectation,
            forms=cell.forms,
            options=cell.options,
            has_chosen_seed=cell.first_seed is not None,
            may_change_seed=cell.first_seed is None and cell.expectation is None,
        )

    runs = [create(cell, number) for cell in cells for number in range(cell.runs)]
    matrix = sorted((run for run in runs if not run.canary), key=lambda run: run.number)
    # Any one run may show a cell's expected failure, so the later ones stay in the shard of the first.
    dealt = [run for run in matrix if run.expectation is None or run.number == 0][shard.part - 1 :: shard.of]
    cells_dealt = {run.cell for run in dealt}
    later = [run for run in matrix if run.expectation is not None and run.number > 0 and run.cell in cells_dealt]
    return [run for run in runs if run.canary] + sorted(dealt + later, key=lambda run: run.number)


def _identify(cell: Cell) -> tuple[Revision, Path | None]:
    """Returns what a cell tests, and the directory of its sources."""
    tested = identify_system(cell.experiment, inputs=cell.inputs)
    experiment = cell.experiment
    own_file = experiment.compose or experiment.node_source or executable_of(experiment)
    if tested.commit is None and own_file and (problem := ownership_problem(Path(own_file).parent)):
        tested = msgspec.structs.replace(tested, git_problem=problem)
    if cell.build is None:
        return tested, source_directory(cell.experiment, inputs=cell.inputs)
    built = msgspec.structs.replace(tested, build=cell.build.command, digest=None)
    return with_git_state(built, cell.build.folder, untracked=False), cell.build.folder


def seed_of(cell: str, number: int, nightly_seed: int) -> int:
    """Returns a run's seed, which never depends on other cells or on the shard.

    Odd-numbered runs use the same seed every night, so that results are comparable. The others get new seeds.
    """
    return stream(0 if number % 2 else nightly_seed, f"{cell}/{number}").randrange(MAX_SEED)
