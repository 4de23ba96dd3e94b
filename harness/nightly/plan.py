"""The runs of a night, in the order in which they are made: each cell has its first before any has its second, so that
a night that ends early has looked everywhere."""

from __future__ import annotations

import re
import secrets
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final, Self

import msgspec

from raftstorm.harness.errors import BadInput
from raftstorm.harness.exploring.trial import run_command
from raftstorm.harness.nightly.matrix import Cell
from raftstorm.harness.nightly.seeds import seed_of
from raftstorm.harness.run.config.experiment import Experiment
from raftstorm.harness.script import Script

MOST_NAME: Final = 50
"""Characters of a cell's name in that of a run, which has 80."""


@dataclass(frozen=True)
class PlannedRun:
    """`experiment` has its seed, its name and the folder that it may be kept in. `before`: why this is another try."""

    cell: str
    number: int
    experiment: Experiment
    script: Script | None = None
    canary: bool = False
    tries: int = 1
    before: str | None = None

    @property
    def seed(self) -> int:
        assert self.experiment.seed is not None
        return self.experiment.seed

    @property
    def is_simulated(self) -> bool:
        return self.experiment.cluster == "sim"

    @property
    def folder(self) -> Path:
        """If it is kept."""
        return Path(self.experiment.results) / str(self.experiment.name)

    @property
    def kept(self) -> str:
        """The same, from the night's folder."""
        return f"{self.folder.parent.name}/{self.folder.name}"

    @property
    def command(self) -> str:
        """What makes it again."""
        return run_command(self.experiment, () if self.is_simulated else ("swarm",))

    def again(self, why: str) -> Self:
        name = f"{self.experiment.name}-again"
        experiment = msgspec.structs.replace(self.experiment, name=name)
        return replace(self, experiment=experiment, tries=self.tries + 1, before=why)


class Shard(msgspec.Struct, frozen=True):
    """One part of several, from 1."""

    part: int = 1
    of: int = 1

    def __str__(self) -> str:
        return f"{self.part}/{self.of}"


def parse_shard(text: str) -> Shard:
    """Raises BadInput."""
    match = re.fullmatch(r"(\d{1,4})/(\d{1,4})", text.strip())
    shard = Shard(int(match[1]), int(match[2])) if match else Shard(0, 0)
    if not 1 <= shard.part <= shard.of:
        raise BadInput(f"--shard takes a part of several, such as 2/4, not {text!r}.")
    return shard


def plan_runs(cells: Sequence[Cell], night_seed: int, shard: Shard, folder: Path) -> list[PlannedRun]:
    """`folder`: for those that are kept. Every shard has a canary of its own."""
    places = [(number, cell) for cell in cells for number in range(cell.runs) if not cell.canary]
    places.sort(key=lambda place: place[0])  # stable: cells stay in their order
    canary = [(number, cell) for cell in cells for number in range(cell.runs) if cell.canary]
    session = secrets.token_hex(3)
    return [
        _run(cell, number, night_seed, folder, session) for number, cell in canary + places[shard.part - 1 :: shard.of]
    ]


def _run(cell: Cell, number: int, night_seed: int, folder: Path, session: str) -> PlannedRun:
    """Its name is that of its cluster too: what a killed session left behind must not be in the way."""
    seed = seed_of(cell.name, number, night_seed) if cell.first_seed is None else cell.first_seed + number
    name = f"{re.sub(r'[^A-Za-z0-9._-]', '-', cell.name)[:MOST_NAME]}-{number}-{session}"
    experiment = msgspec.structs.replace(cell.experiment, seed=seed, runs=1, name=name, results=str(folder))
    return PlannedRun(cell.name, number, experiment, cell.script, cell.canary)
