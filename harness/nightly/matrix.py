"""Cells of a night: the same experiment with many seeds. One table of the night file makes several where its workloads
or faults are lists: each with each.

A cell's name is what its runs are known by from night to night: NAME, then its workloads where the table has several
choices of them, then its faults likewise: reads/register+bank/partition+kill.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from itertools import product
from pathlib import Path
from typing import Any, Final

from raftstorm.harness.errors import BadInput
from raftstorm.harness.execution.dispatch import prepare_plan
from raftstorm.harness.exploring.trial import DEFAULTS
from raftstorm.harness.run.config.experiment import Experiment
from raftstorm.harness.script import Script

MATRIX: Final = ("workload", "nemesis")
PATHS: Final = ("schedule", "inventory", "node-source", "server")
"""Options that name files of the user's."""
OWN: Final[Mapping[str, str]] = {
    "results": "a night keeps its runs in its own folder",
    "keep": "nobody is there at night who would look at a cluster that stays up",
    "steered": "nobody is there at night who would steer",
    "unattended": "it is for runs that somebody steers",
    "opens": "it is for runs that somebody steers",
}
"""Options of a run that a cell cannot have, and why."""

SIMULATED_S: Final = 1.0


@dataclass(frozen=True)
class Cell:
    """`experiment`: read and checked, without a seed and a name. `first_seed`: where somebody chose the seeds."""

    name: str
    experiment: Experiment
    script: Script | None
    runs: int
    first_seed: int | None = None
    canary: bool = False

    @property
    def least_s(self) -> float:
        return min_duration_s(self.experiment)


def min_duration_s(experiment: Experiment) -> float:
    """How long a run of it takes at least, by the clock on the wall."""
    return SIMULATED_S if experiment.cluster == "sim" else experiment.time_limit


def expand_cells(
    name: str, table: Mapping[str, Any], folder: Path, runs: int, *, canary: bool = False
) -> Iterator[Cell]:
    """Of a table without its name. `folder`: the file's. `runs`: where the table does not say how many. Raises BadInput
    and CannotRun."""
    choices = {option: _choices(option, table[option]) for option in MATRIX if option in table}
    for chosen in product(*choices.values()):
        picked = dict(zip(choices, chosen, strict=True))
        varied = ["+".join(value) for option, value in picked.items() if len(choices[option]) > 1]
        yield _cell("/".join([name, *varied]), {**table, **picked}, folder, runs, canary)


def _choices(option: str, value: Any) -> list[list[str]]:
    """Each is what `raftstorm run` takes for this option. Raises BadInput."""
    listed = value if isinstance(value, list) else [value]
    if not listed:
        raise BadInput(f"{option!r} is an empty list, so that there is nothing to run")
    choices = [_together(option, one) for one in listed]
    if twice := next((one for one in choices if choices.count(one) > 1), None):
        raise BadInput(f"{option!r} has {'+'.join(twice)!r} twice")
    return choices


def _together(option: str, value: Any) -> list[str]:
    names = [part.strip() for part in value.split(",")] if isinstance(value, str) else value
    if not isinstance(names, list) or not names or not all(isinstance(name, str) and name for name in names):
        raise BadInput(f"{option!r} takes names, lists of names that come together, or a list of these")
    return names


def _cell(name: str, options: Mapping[str, Any], folder: Path, runs: int, canary: bool) -> Cell:
    """Raises BadInput and CannotRun."""
    if taken := next((option for option in options if option in OWN), None):
        raise BadInput(f"{taken!r} cannot be chosen: {OWN[taken]}")
    given = {option: _below(folder, value) if option in PATHS else value for option, value in options.items()}
    seed, asked = given.pop("seed", None), given.pop("runs", runs)
    for option, value, least in (("seed", seed, 0), ("runs", asked, 1)):
        if value is not None and (not isinstance(value, int) or isinstance(value, bool) or value < least):
            raise BadInput(f"{option!r} takes a whole number from {least} on, not {value!r}")
    simulated = given.get("cluster") == "sim"
    plan, _ = prepare_plan({**(DEFAULTS if simulated else {}), **given})
    return Cell(name, plan.experiment, plan.script, asked, seed, canary)


def _below(folder: Path, value: Any) -> Any:
    return str(folder / Path(value).expanduser()) if isinstance(value, str) else value
