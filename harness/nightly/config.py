"""Reads and validates a nightly configuration before anything runs (docs/reference/nightly-reference.md).

Each [[cell]] *table* expands to one or more cells: the table kv may become kv/kill and kv/pause. The *canary* is a cell
with a deliberate bug, which shows that the night can find failures.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence, Set
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any, Final

import msgspec

from raftstorm.checkers.errors import describe_validation_error, suggest
from raftstorm.checkers.formatting import durations
from raftstorm.harness.backends.selection import is_simulator
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.fault_arguments import check_names
from raftstorm.harness.nightly.matrix import (
    MATRIX_OPTIONS,
    PARAM,
    Cell,
    count_cells,
    expand_cells,
    keep_earlier_name,
    locate_build,
    min_duration_s,
    search_cell,
)
from raftstorm.harness.options.experiment import OPTIONS
from raftstorm.harness.options.loading import load_file, normalize, override
from raftstorm.harness.toml_file import TomlFile, read_toml, with_final_period
from raftstorm.results.analysis.expected_patterns import misspelling
from raftstorm.results.nightly.artifacts import portable_path
from raftstorm.results.nightly.reproductions import Expectation
from raftstorm.results.storage.migration.nights import migrate_configuration
from raftstorm.results.storage.untrusted_values import plain

CANARY: Final = "canary"
CANARY_RUNS: Final = 50
"""The default limit on simulated canary runs. Most bugs are found within a few."""
REAL_CANARY_RUNS: Final = 3
MAX_CELLS: Final = 1_000
"""Each cell is validated and planned before the night begins, and has a row in its summaries."""
MAX_RUNS: Final = 200_000
"""All runs are planned in advance, even if the budget ends the night sooner."""
NUMBERS: Final = "numbers"
_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,59}")
_QUOTED: Final = re.compile(r"'([^']+)'|--([a-z][a-z-]*)")
"""Matches the keys that an error message mentions, as 'key' or --key, so that their line can be found."""

TIMEOUT_S: Final = 60.0
_SHELL_PREFIX: Final = re.compile(r"^/bin/sh: (?:(?:line )?\d+: )?")


class Retention(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """How long run directories are kept. The value "numbers" keeps only the journal entry."""

    failing: str = "90d"
    valid: str = NUMBERS

    def __post_init__(self) -> None:
        for kept in (self.failing, self.valid):
            if kept != NUMBERS:
                durations.parse_duration(kept)


class Settings(msgspec.Struct, kw_only=True, frozen=True, forbid_unknown_fields=True):
    """The top-level keys of the configuration."""

    budget: str | None = None
    seeds: int = 8
    """The number of runs for cells that do not set `runs`."""
    keep: Retention = Retention()
    expected: tuple[str, ...] = ()
    """Patterns for known failures, which do not make the result red."""
    notify: str | None = None
    """A shell command that receives the summary on stdin."""

    def __post_init__(self) -> None:
        if self.seeds < 1:
            raise ValueError(f"'seeds' must be at least 1, not {self.seeds}")
        if self.budget is not None:
            durations.parse_duration(self.budget)

    @property
    def budget_s(self) -> float | None:
        return None if self.budget is None else durations.parse_duration(self.budget)


class CellSettings(msgspec.Struct, kw_only=True, frozen=True):
    """The keys of a cell that are not options of `raftstorm run`."""

    expected: str | None = None
    tolerated: tuple[str, ...] = ()
    requires: dict[str, str] = {}
    """Shell commands, each with the version that it must print."""
    build: str | None = None
    """A shell command that builds the system from a checkout."""
    explore: str | None = None
    """How long each run searches for failures."""
    experiment: str | None = None
    """A file with options, such as a reproducer. The cell's own options override them."""

    def __post_init__(self) -> None:
        if self.explore is not None:
            durations.parse_duration(self.explore)
        if self.tolerated and self.expected is None:
            raise ValueError("'tolerated' lists the side effects of a failure, so the cell needs 'expected' too")
        if not all(pattern.strip() for pattern in self.patterns):
            raise ValueError("a pattern in 'expected' or 'tolerated' must not be empty")

    @property
    def patterns(self) -> list[str]:
        return [] if self.expected is None else [self.expected, *self.tolerated]

    @property
    def expectation(self) -> Expectation | None:
        return None if self.expected is None else Expectation(self.expected, self.tolerated)


SETTINGS: Final = Settings.__struct_encode_fields__
CELL_SETTINGS: Final = CellSettings.__struct_encode_fields__
_OPTION_NAMES: Final = [option.name for option in OPTIONS.values()]


@dataclass(frozen=True)
class NightlyConfig:
    path: str
    text: str
    settings: Settings
    cells: tuple[Cell, ...]
    """All cells, starting with the canary if there is one."""
    skipped: Mapping[str, str] = field(default_factory=dict)
    """The unmet requirement of each table that is not among `cells`."""


@contextmanager
def _errors_at(file: TomlFile, header: str = "", number: int = 0) -> Iterator[None]:
    """Adds the table and the line to any validation error, as in "is invalid at [[cell]] 2 (line 9): ...".

    `number` counts the tables with this header from 0. An empty header stands for the top level."""
    try:
        yield
        return
    except msgspec.ValidationError as error:
        reason = describe_validation_error(error).split(" - at ")[0]
    except BadInput as error:
        reason = str(error)
    keys = [quoted or flag for quoted, flag in _QUOTED.findall(reason)]
    table = f"{header} {number + 1}" if header.startswith("[[") else header
    location = f"{table}{file.line_suffix(header, number, keys)}".strip()
    if not header:
        location = location.strip("()")
    raise BadInput(f"{file} is invalid at {location}: {reason[0].lower()}{with_final_period(reason[1:])}")


class Requirements:
    """Checks the cells' `requires`: shell commands that show whether the programs that a cell needs are present.

    Each distinct command runs once, in the directory of the configuration. A cell is skipped only for a requirement
    that it states. Any other missing program remains an error, so that a broken setup does not pass."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._results: dict[str, tuple[bool, str]] = {}

    def unmet(self, requires: Mapping[str, str]) -> str | None:
        """Returns why a command fails or does not print its version, or None if all requirements are met."""
        for command, version in requires.items():
            if command not in self._results:
                self._results[command] = _run(command, self._folder)
            succeeded, output = self._results[command]
            lines = output.strip().splitlines() or ["no output"]
            if not succeeded:
                # The very last line is only the fallback, because Docker ends with a hint about --help.
                error_line = next((line for line in reversed(lines) if "error" in line.lower()), lines[-1])
                error = _SHELL_PREFIX.sub("", error_line)
                folder = portable_path(self._folder.absolute())
                where = "" if folder == Path() else f" in {folder}"
                return f"`{command}` failed{where}: {plain(error, 200)}"
            if not _mentions(output, version):
                return f"needs {version}, but `{command}` printed: {plain(lines[0], 200)}"
        return None


def _mentions(output: str, version: str) -> bool:
    """Compares whole numbers: 2.12 matches v2.12.1, but neither 2.120 nor 1.2.12."""
    return not version or re.search(rf"(?<!\d)(?<!\d\.){re.escape(version)}(?!\d)", output) is not None


def _run(command: str, folder: Path) -> tuple[bool, str]:
    # Client libraries must be installed for raftstorm's own interpreter, even if its environment is not activated.
    path = os.pathsep.join([str(Path(sys.executable).parent), os.environ.get("PATH", os.defpath)])
    try:
        process = subprocess.run(
            command,
            shell=True,
            cwd=folder,
            env={**os.environ, "PATH": path},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            timeout=TIMEOUT_S,
            check=False,
        )
    except subprocess.TimeoutExpired:
        return False, f"timed out after {TIMEOUT_S:.0f} s"
    except (OSError, ValueError) as error:
        return False, str(error)
    return process.returncode == 0, process.stdout.decode("utf-8", "replace")


def read_config(
    path: str,
    folder: Path | None = None,
    prefixes: Sequence[str] = (),
    earlier: Sequence[str] = (),
    *,
    is_stored: bool = False,
) -> NightlyConfig:
    """Reads a configuration whose paths are relative to `folder`, by default its own directory. Raises BadInput.

    With `prefixes`, only the cells whose names begin with one of them are kept, and only their tables are loaded.
    `earlier` has the names of the cells of earlier nights, latest first. `is_stored` marks a night's own copy.
    """
    file = read_toml("The nightly configuration", path)
    if is_stored:
        file = replace(file, content=migrate_configuration(file.content))
    folder = Path(path).parent if folder is None else folder
    settings = _read_settings(file)
    tables = file.tables("cell")
    if not tables:
        raise BadInput(f"{file} has no cells: add a [[cell]] table with a 'name' for each experiment.")
    if len(tables) > MAX_CELLS:
        raise BadInput(f"{file} has {len(tables):,} [[cell]] tables, but a night may have {MAX_CELLS:,} cells.")
    cells = _read_canary(file, folder)
    table_names: list[str] = []
    skipped: dict[str, str] = {}
    requirements = Requirements(folder)
    count = len(cells)
    expansions: dict[int, Callable[[], list[Cell]]] = {}
    for number, table in enumerate(tables):
        with _errors_at(file, "[[cell]]", number):
            name, options, cell_settings = _read_table(table, {CANARY, *table_names})
            table_names.append(name)
            may_be_selected = any(name.startswith(prefix) or prefix.startswith(f"{name}/") for prefix in prefixes)
            if prefixes and not may_be_selected:
                continue
            if reason := requirements.unmet(cell_settings.requires):
                skipped[name] = reason
            else:
                count += 1 if cell_settings.explore else count_cells(options)
                _check_cell_count(count)
                expansions[number] = partial(_expand, name, options, cell_settings, folder, settings)
    for number, expand in expansions.items():  # only once all are counted, because this is slow
        with _errors_at(file, "[[cell]]", number):
            cells += expand()
    cells = [keep_earlier_name(cell, earlier) for cell in cells]
    if prefixes:
        selected = {name for prefix in prefixes for name in _selected_by(file, prefix, cells, table_names, skipped)}
        cells = [cell for cell in cells if cell.canary or cell.name in selected]
    with _errors_at(file):
        _check_run_count(cells)
        check_budget(cells, settings.budget_s)
    return NightlyConfig(path, file.text, settings, tuple(cells), skipped)


def _check_cell_count(count: int) -> None:
    if count > MAX_CELLS:
        shown = f"{count:,}" if count < 10**12 else "over a trillion"
        raise BadInput(f"the night would have {shown} cells, and the limit is {MAX_CELLS:,}: shorten the lists")


def _check_run_count(cells: Sequence[Cell]) -> None:
    if sum(cell.runs for cell in cells) > MAX_RUNS:
        raise BadInput(f"the cells exceed the limit of {MAX_RUNS:,} runs in a night: lower 'seeds' or 'runs'")


def _selected_by(
    file: TomlFile, prefix: str, cells: Sequence[Cell], tables: Sequence[str], skipped: Mapping[str, str]
) -> list[str]:
    """Returns the cells that `--cell` means. The full name kv/kill does not also select kv/kill+pause."""
    names = [*(cell.name for cell in cells), *skipped]
    table_name, slash, _ = prefix.partition("/")
    may_be_full_name = prefix in names or table_name in skipped  # the cells of a skipped table are unknown
    if slash and may_be_full_name:
        return [prefix]
    if matches := [name for name in names if name.startswith(prefix)]:
        return matches
    known = [*dict.fromkeys([*tables, *(cell.name for cell in cells if not cell.canary)])]
    raise BadInput(f"{file} has no cell whose name begins with {prefix!r}: {suggest(prefix, known)}")


def read_settings(path: str) -> NightlyConfig:
    """Reads a configuration without loading its cells. Raises BadInput."""
    file = read_toml("The nightly configuration", path)
    return NightlyConfig(path, file.text, _read_settings(file), ())


def check_budget(cells: Sequence[Cell], budget_s: float | None) -> None:
    """Raises BadInput if some cell cannot complete a single run within the budget."""
    longest = max(cells, key=lambda cell: min_duration_s(cell.experiment), default=None)
    if longest is None or budget_s is None:
        return
    needed_s = min_duration_s(longest.experiment)
    if budget_s < needed_s:
        raise BadInput(
            f"a 'budget' of {durations.format_duration(budget_s)} is too short for one run of {longest.name}, "
            f"which takes at least {durations.format_duration(needed_s)}"
        )


def _read_settings(file: TomlFile) -> Settings:
    given = {name: value for name, value in file.content.items() if name not in ("cell", CANARY)}
    with _errors_at(file):
        check_names(given, [*SETTINGS, "cell", CANARY], "the top level")
        return msgspec.convert(given, Settings)


def _read_table(table: Mapping[str, Any], used_names: Set[str]) -> tuple[str, dict[str, Any], CellSettings]:
    """Returns a table's name, its run options and its own settings, without loading anything that they name."""
    check_names(table, [*_OPTION_NAMES, *CELL_SETTINGS], "a cell")
    options = _normalize_options({key: value for key, value in table.items() if key not in CELL_SETTINGS})
    name = options.pop("name", None)
    if name is None:
        raise BadInput("a cell needs a 'name', which identifies it across nightly runs")
    if not isinstance(name, str) or not _NAME.fullmatch(name):
        raise BadInput(f"a cell's 'name' may only have letters, digits, dots, dashes and underscores, not {name!r}")
    if name in used_names:
        raise BadInput(f"the 'name' {name!r} is already in use")
    return name, options, msgspec.convert(table, CellSettings)


def _normalize_options(options: Mapping[str, Any]) -> dict[str, Any]:
    """Normalizes all options except those, such as `nemesis`, whose lists expand to one cell per item."""
    return normalize(options) | {key: options[key] for key in (*MATRIX_OPTIONS, PARAM) if key in options}


def _expand(
    name: str, options: Mapping[str, Any], settings: CellSettings, folder: Path, top_level: Settings
) -> list[Cell]:
    """Returns the cells of one table, given what `_read_table` has returned."""
    if settings.experiment is not None:
        options = _inherit(load_file(str(folder.absolute() / settings.experiment)), options)
    options = {**options, "expected": [*settings.patterns, *top_level.expected]}
    build = locate_build(settings.build, options, folder) if settings.build else None

    # Creating a cell checks that its server exists. A server that is still to be built is therefore set afterwards.
    unbuilt_server = options.pop("server", None) if build else None
    if settings.explore is None:
        cells = [*expand_cells(name, options, folder, top_level.seeds)]
    else:
        cells = [search_cell(name, options, folder, durations.parse_duration(settings.explore))]
    if unbuilt_server is not None:
        server = str(folder / str(unbuilt_server))
        cells = [replace(cell, experiment=msgspec.structs.replace(cell.experiment, server=server)) for cell in cells]

    if cells[0].experiment.simulated:
        _check_spelling([*settings.patterns, *top_level.expected])
    return [replace(cell, expectation=settings.expectation, build=build) for cell in cells]


def _check_spelling(patterns: list[str]) -> None:
    for pattern in patterns:
        if error := misspelling(pattern):
            raise BadInput(error)


def _inherit(experiment: dict[str, Any], options: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the options of an experiment file, overridden by those of a table."""
    # nemesis = ["kill", "pause"] is one test in an experiment, but two in a table. So it becomes [["kill", "pause"]].
    experiment |= {key: [experiment[key]] for key in MATRIX_OPTIONS if key in experiment}
    if isinstance(options.get(PARAM), Mapping):
        inherited = (setting.partition("=") for setting in experiment.pop(PARAM, ()))
        parameters = {name: value for name, _, value in inherited}
        options = {**options, PARAM: parameters | options[PARAM]}
    return override(experiment, options)


def _read_canary(file: TomlFile, folder: Path) -> list[Cell]:
    """Returns the canary's cells. They default to the simulator, which is cheapest and can find every bug."""
    table = file.content.get(CANARY)
    if table is None:
        return []
    with _errors_at(file, f"[{CANARY}]"):
        if not isinstance(table, dict) or "bug" not in table:
            raise BadInput("the canary needs a 'bug' to detect: `raftstorm bugs` lists them")
        check_names(table, [name for name in _OPTION_NAMES if name != "name"], "the canary")
        options = {"cluster": "sim", **_normalize_options(table)}
        _check_cell_count(count_cells(options))
        runs = CANARY_RUNS if is_simulator(options["cluster"]) else REAL_CANARY_RUNS
        return [*expand_cells(CANARY, options, folder, runs, canary=True)]
