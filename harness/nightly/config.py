"""The night file: TOML, read whole and checked before anything runs.

budget = "6h"
seeds = 8
keep = { failing = "90d", valid = "numbers" }
expected = ["etcd: lock held twice"]
notify = "mail -s night team@example.org"

[[cell]]                                      # any option of `raftstorm run`
name = "reads"
workload = ["register", "bank"]
nemesis = [["partition", "kill"], ["clock"]]

[canary]
bug = "read-without-confirming"
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Final, NoReturn, TypeVar

import msgspec

from raftstorm.checkers.wording import plainly
from raftstorm.harness.batch import durations
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.exact import check_names
from raftstorm.harness.nightly.matrix import Cell, expand_cells
from raftstorm.harness.run.config.experiment import OPTION_NAMES
from raftstorm.harness.toml_file import TomlFile, ended, read_toml

T = TypeVar("T")

CANARY: Final = "canary"
CANARY_RUNS: Final = 50
"""At most, in virtual time: the simulator finds most bugs within a few."""
REAL_CANARY_RUNS: Final = 3
NUMBERS: Final = "numbers"
_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,59}")
_QUOTED: Final = re.compile(r"'([^']+)'|--([a-z][a-z-]*)")


class Retention(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """For how long the folders of runs stay; "numbers": what the journal says of them is enough."""

    failing: str = "90d"
    valid: str = NUMBERS

    def __post_init__(self) -> None:
        for kept in (self.failing, self.valid):
            if kept != NUMBERS:
                durations.parse_duration(kept)


class Settings(msgspec.Struct, kw_only=True, frozen=True, forbid_unknown_fields=True):
    """What stands above the tables."""

    budget: str | None = None
    """None: until all runs are made."""
    seeds: int = 8
    """Runs of each cell that does not say how many."""
    keep: Retention = Retention()
    expected: tuple[str, ...] = ()
    """Failures that are known, and no reason to be red."""
    notify: str | None = None
    """A command that gets the summary."""

    def __post_init__(self) -> None:
        if self.seeds < 1:
            raise ValueError(f"'seeds' takes 1 or more, not {self.seeds}")
        if self.budget is not None:
            durations.parse_duration(self.budget)

    @property
    def budget_s(self) -> float | None:
        return None if self.budget is None else durations.parse_duration(self.budget)


SETTINGS: Final = tuple(field.encode_name for field in msgspec.structs.fields(Settings))


@dataclass(frozen=True)
class NightlyConfig:
    path: str
    text: str
    settings: Settings
    cells: tuple[Cell, ...]
    """The canary's, where there is one, comes first."""


def read_config(path: str, folder: Path | None = None) -> NightlyConfig:
    """`folder`: what paths in it are relative to; None: its own. Raises BadInput, with the line, and CannotRun."""
    file = read_toml("The night file", path)
    folder = Path(path).parent if folder is None else folder
    settings = _settled(file, "", 0, lambda: _settings(file.content))
    tables = file.tables("cell")
    if not tables:
        raise BadInput(f"{file} has no cells: it takes a [[cell]] table for each experiment, with a 'name'.")
    found, names = [*_canary(file, folder)], {CANARY}
    for number, table in enumerate(tables):
        found += _settled(file, "[[cell]]", number, partial(_cells, table, names, folder, settings))
        names.add(table["name"])
    _settled(file, "", 0, lambda: check_budget(found, settings.budget_s))
    return NightlyConfig(path, file.text, settings, tuple(found))


def check_budget(cells: Sequence[Cell], budget_s: float | None) -> None:
    """Raises BadInput where it has no room for a single run of some cell."""
    longest = max(cells, key=lambda cell: cell.least_s)
    if budget_s is not None and budget_s < longest.least_s:
        raise BadInput(
            f"a 'budget' of {durations.format_duration(budget_s)} is too short for one run of {longest.name}, which takes "
            f"{durations.format_duration(longest.least_s)} and more"
        )


def _settings(content: Mapping[str, Any]) -> Settings:
    given = {name: value for name, value in content.items() if name not in ("cell", CANARY)}
    check_names(given, [*SETTINGS, "cell", CANARY], "a night")
    return msgspec.convert(given, Settings)


def _cells(table: Mapping[str, Any], taken: Set[str], folder: Path, settings: Settings) -> list[Cell]:
    check_names(table, OPTION_NAMES, "a cell")
    name = table.get("name")
    if name is None:
        _refuse("it has no 'name', by which its failures are known again")
    if not isinstance(name, str) or not _NAME.fullmatch(name):
        _refuse(f"a cell's 'name' takes letters, digits, dots, dashes and underscores, not {name!r}")
    if name in taken:
        _refuse(f"the 'name' {name!r} is another one's already")
    options = {option: value for option, value in table.items() if option != "name"}
    return [*expand_cells(name, options, folder, settings.seeds)]


def _canary(file: TomlFile, folder: Path) -> Iterator[Cell]:
    """In virtual time unless it says otherwise: there it costs least, and finds every bug."""
    table = file.content.get(CANARY)
    if table is None:
        return

    def read() -> list[Cell]:
        if not isinstance(table, dict) or "bug" not in table:
            _refuse("the canary takes a 'bug' that must be found: `raftstorm bugs` lists them")
        check_names(table, [name for name in OPTION_NAMES if name != "name"], "the canary")
        options = {"cluster": "sim", **table}
        runs = CANARY_RUNS if options["cluster"] == "sim" else REAL_CANARY_RUNS
        return [*expand_cells(CANARY, options, folder, runs, canary=True)]

    yield from _settled(file, f"[{CANARY}]", 0, read)


def _settled(file: TomlFile, header: str, number: int, read: Callable[[], T]) -> T:
    """What `read` reads of a table; its errors get the line. Raises BadInput."""
    try:
        return read()
    except msgspec.ValidationError as error:
        why = plainly(error).split(" - at ")[0]
    except BadInput as error:
        why = str(error)
    named = [word for pair in _QUOTED.findall(why) for word in pair if word]
    place = f"{header} {number + 1}" if header.startswith("[[") else header
    where = f"{place}{file.place_of(header, number, named)}".strip()
    if not header:
        where = where.strip("()")
    raise BadInput(f"{file} does not fit at {where}: {why[0].lower()}{ended(why[1:])}")


def _refuse(why: str) -> NoReturn:
    raise BadInput(why)
