"""Expands a [[cell]] table into one cell per combination of its workloads, faults and parameters.

A cell is one experiment that runs with many seeds. Its name identifies it across nightly runs, and consists of the
table's name and the choices that vary, as in reads/register+bank/partition+kill.
"""

from __future__ import annotations

import os
import re
import shlex
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import product
from math import prod
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from raftstorm.harness import plugins
from raftstorm.harness.backends.selection import is_simulator
from raftstorm.harness.backends.source_digest import digest_of
from raftstorm.harness.batch.simulation_task import DEFAULTS
from raftstorm.harness.errors import BadInput
from raftstorm.harness.options.experiment import BOOKKEEPING_OPTIONS, OPTIONS, Experiment
from raftstorm.harness.options.plugin_selection import OWN_PLUGINS
from raftstorm.harness.plugins.declarations import setting_text
from raftstorm.harness.plugins.forms import select_forms
from raftstorm.harness.plugins.system import traits
from raftstorm.harness.provenance.run_description import repository_root
from raftstorm.harness.run.planning import own_node, prepare_plan
from raftstorm.harness.scenarios.options import resolve_scenarios, scenarios_of
from raftstorm.harness.schedules import Script, write_script
from raftstorm.results.bugs.finished_run import FinishedRun
from raftstorm.results.bugs.short_schedule import ShortSchedule
from raftstorm.results.nightly.reproductions import Expectation
from raftstorm.results.nightly.versions import SCHEDULE_CONTENT
from raftstorm.results.storage.masking import mask

MATRIX_OPTIONS: Final = ("workload", "nemesis")
PARAM: Final = "param"
UNSUPPORTED_OPTIONS: Final[Mapping[str, str]] = {
    "results": "runs are stored in the nightly result directory",
    "keep": "unattended runs must not leave clusters behind",
    **dict.fromkeys(("interactive", "idle-timeout", "opens"), "it only applies to interactive runs"),
}
MIN_SIMULATION_S: Final = 1.0
RATE_PER_WORKLOAD: Final = 20.0
"""The default rate suits the three workloads that a swarm picks at most. Without one, all share each run."""


class Build(NamedTuple):
    command: str
    folder: Path


class Search(NamedTuple):
    """Makes each run of a cell a `raftstorm explore`, which chooses all options that the cell does not give."""

    seconds: float
    given: frozenset[str]
    record: tuple[FinishedRun, ...] | None = None
    """What earlier nights have learned. With None, the search neither uses nor extends the cell's record."""
    jobs: int | None = None
    known: tuple[ShortSchedule, ...] = ()
    """The bugs that earlier nights have reduced, and that are still there."""

    @property
    def is_for_bisection(self) -> bool:
        return self.record is None


@dataclass(frozen=True)
class Cell:
    name: str
    experiment: Experiment
    script: Script | None
    runs: int
    first_seed: int | None = None
    canary: bool = False
    source_error: str | None = None
    """Why the node source does not load. This is a failure of the tested commit, not a configuration error."""
    expectation: Expectation | None = None
    inputs: tuple[Path, ...] = ()
    """The files from which the backend builds and configures the servers."""
    build: Build | None = None
    search: Search | None = None
    choices: frozenset[str] = frozenset()
    """The parts that the name would have if all of them varied."""
    forms: frozenset[str] = frozenset()
    """The client's forms that the cell allows."""
    options: dict[str, str] = field(default_factory=dict)
    """What its table says about the test. A night compares that with earlier nights."""
    notice: str = ""
    """What `raftstorm run` would say about these options."""
    requested_faults: tuple[str, ...] | None = None
    """The value of `--nemesis` for its runs, if that is not the one in `experiment`."""


def min_duration_s(experiment: Experiment) -> float:
    """Returns a lower bound for the wall-clock time of one run."""
    return MIN_SIMULATION_S if experiment.simulated else experiment.time_limit


def expand_cells(
    name: str, table: Mapping[str, Any], folder: Path, runs: int, *, canary: bool = False
) -> Iterator[Cell]:
    """Yields the cells of a table. Paths are relative to `folder`, and `runs` is the default number of runs."""
    choices = {option: _parse_choices(option, table[option]) for option in MATRIX_OPTIONS if option in table}
    axes = _parameter_axes(table.get(PARAM, ()))
    for combination, settings in product(product(*choices.values()), product(*axes)):
        selected = dict(zip(choices, combination, strict=True))
        varied = ["+".join(value) for option, value in selected.items() if len(choices[option]) > 1]
        varied += [setting for setting, axis in zip(settings, axes, strict=True) if len(axis) > 1]
        options = {"runs": runs, **table, **selected, PARAM: list(settings)}
        cell = _create_cell("/".join([name, *varied]), options, folder, canary)
        described = _describe(options)
        if cell.script is not None:
            described[SCHEDULE_CONTENT] = digest_of(write_script(cell.script))
        yield replace(cell, choices=frozenset([*map("+".join, combination), *settings]), options=described)


def count_cells(table: Mapping[str, Any]) -> int:
    """Returns the number of cells that `expand_cells` yields, without creating them."""
    choices = [_parse_choices(option, table[option]) for option in MATRIX_OPTIONS if option in table]
    return prod(map(len, choices)) * prod(map(len, _parameter_axes(table.get(PARAM, ()))))


def keep_earlier_name(cell: Cell, earlier: Sequence[str]) -> Cell:
    """Keeps a cell's name, and so its history, when a list shrinks to one item. The latest names come first."""
    table, *varied = cell.name.split("/")
    for name in earlier:
        other_table, *parts = name.split("/")
        if name == cell.name or (other_table == table and {*varied} < {*parts} <= cell.choices):
            return replace(cell, name=name)
    return cell


def search_cell(name: str, table: Mapping[str, Any], folder: Path, seconds: float) -> Cell:
    """Returns the one cell of a search, whose lists of workloads and faults are pools to draw from."""
    if "schedule" in table:
        raise BadInput("a cell with 'explore' chooses its own faults, so it cannot have a 'schedule'")
    cell = _create_cell(name, {"runs": 1, **_without(table, "scenario")}, folder, canary=False)
    if "scenario" in table:  # it must not narrow the faults of the search's other runs
        known = scenarios_of(plugins.load("system", cell.experiment.system), cell.experiment.system)
        names = resolve_scenarios(_parse_names("scenario", table["scenario"]), known) or ("none",)
        cell = replace(cell, experiment=msgspec.structs.replace(cell.experiment, scenario=names))
    if cell.experiment.simulated:
        raise BadInput("'explore' searches real nodes; to search in the simulator, give the cell more 'runs'")
    search = Search(seconds, frozenset(table) - {"runs"})
    return replace(cell, search=search, options=_describe(table), requested_faults=None)  # its pool is a list of names


def _describe(table: Mapping[str, Any]) -> dict[str, str]:
    """Gives each parameter an entry of its own. Of a path it keeps only the name, since CI checkouts move."""
    options = _without(table, PARAM, "seed", "expected", *BOOKKEEPING_OPTIONS)
    texts = {name: re.sub(r"""[^\s'"]*/""", "", str(value)) for name, value in options.items()}
    settings = (str(axis[0]) for axis in _parameter_axes(table.get(PARAM, ())))
    return texts | {f"{PARAM} {each.partition('=')[0]}": mask(each).partition("=")[2] for each in settings}


def locate_build(command: str, table: Mapping[str, Any], folder: Path) -> Build:
    """A build runs at the top of the repository that holds the cell's system, or else its configuration."""
    paths = [folder / table[key] for key in ("node-source", "server", "compose") if isinstance(table.get(key), str)]
    return Build(command, next(filter(None, map(repository_root, [*paths, folder])), folder))


def _parameter_axes(value: Any) -> list[list[str]]:
    """Returns the alternative NAME=VALUE settings of each parameter."""
    if not isinstance(value, Mapping):
        return [[setting] for setting in (value if isinstance(value, list | tuple) else [value])]
    axes = [
        [f"{name}={setting_text(each)}" for each in (given if isinstance(given, list) else [given])]
        for name, given in value.items()
    ]
    if any(not axis or len(set(axis)) < len(axis) for axis in axes):
        raise BadInput(f"each list in {PARAM!r} needs one or more different values")
    return axes


def _parse_choices(option: str, value: Any) -> list[list[str]]:
    items = value if isinstance(value, list) else [value]
    if not items:
        raise BadInput(f"{option!r} must not be an empty list")
    choices = [_parse_names(option, item) for item in items]
    if duplicate := next((choice for choice, count in Counter(map(tuple, choices)).items() if count > 1), None):
        raise BadInput(f"{option!r} lists {'+'.join(duplicate)!r} twice")
    return choices


def _parse_names(option: str, value: Any) -> list[str]:
    names = [part.strip() for part in value.split(",")] if isinstance(value, str) else value
    if not isinstance(names, list) or not names or not all(isinstance(name, str) and name for name in names):
        raise BadInput(f"{option!r} must be a name, or a list of names and lists of names")
    return names


def _create_cell(name: str, table: Mapping[str, Any], folder: Path, canary: bool) -> Cell:
    if unsupported := next((option for option in table if option in UNSUPPORTED_OPTIONS), None):
        raise BadInput(f"{unsupported!r} is not allowed in a cell: {UNSUPPORTED_OPTIONS[unsupported]}")
    options = dict(DEFAULTS) if is_simulator(table.get("cluster")) or "node-command" in table else {}
    options |= {option: _resolve_path(folder, option, value) for option, value in table.items()}
    seed, runs = options.pop("seed", None), options.pop("runs")
    for option, value, minimum in (("seed", seed, 0), ("runs", runs, 1)):
        if value is not None and (not isinstance(value, int) or isinstance(value, bool) or value < minimum):
            raise BadInput(f"{option!r} must be an integer of at least {minimum}, not {value!r}")
    try:
        plan, notice = prepare_plan(options)
    except BadInput:
        if (source_error := _source_error(options)) is None:
            raise
        plan, _ = prepare_plan(_without(options, "node-source", "bug"))
        experiment = msgspec.structs.replace(
            plan.experiment, node_source=options["node-source"], bug=options.get("bug")
        )
        return Cell(name, experiment, plan.script, runs, seed, canary, source_error)
    if not canary and (node := own_node(options, folder)):
        source = os.path.relpath(Path(node["node-source"]).resolve(), folder.resolve())
        return _create_cell(name, {**table, "node-source": source}, folder, canary)
    rate = RATE_PER_WORKLOAD * len(plan.workloads)
    has_default_load = plan.backend.simulated and table.keys().isdisjoint(("rate", "time-limit", "schedule"))
    if has_default_load and not plan.experiment.swarm and rate > plan.experiment.rate:
        return _create_cell(name, {**table, "rate": rate}, folder, canary)
    forms = frozenset[str]().union(*select_forms(plan.system, plan.experiment.forms).values())
    inputs = tuple(plan.backend.inputs())
    cell = Cell(name, plan.experiment, plan.script, runs, seed, canary, inputs=inputs, forms=forms, notice=notice)
    return replace(cell, requested_faults=plan.requested_faults)


def _source_error(options: Mapping[str, Any]) -> str | None:
    """Returns why the node source does not load, if it exists. Raises BadInput if other options are invalid."""
    source = options.get("node-source")
    if not isinstance(source, str) or not Path(source).is_dir():
        return None
    plan, _ = prepare_plan(_without(options, "node-source", "bug"))
    if traits(plan.system).source_directory is None:
        return None
    try:
        plan, _ = prepare_plan(_without(options, "bug"))
        plan.system.bugs(plan.system_options)
    except BadInput as error:
        return str(error)
    return None


def _without(options: Mapping[str, Any], *names: str) -> dict[str, Any]:
    return {name: value for name, value in options.items() if name not in names}


def _resolve_command(folder: Path, command: str) -> str:
    """Makes the words of a command that begin with ./ or ../ relative to `folder`."""
    try:
        words = shlex.split(command)
    except ValueError as error:
        raise BadInput(f"'node-command' is not a valid command: {error}") from error
    return shlex.join(str(folder.absolute() / word) if word.startswith(("./", "../")) else word for word in words)


def _resolve_path(folder: Path, option: str, value: Any) -> Any:
    if option == "node-command" and isinstance(value, str):
        return _resolve_command(folder, value)
    if option in (*OWN_PLUGINS, "plugin") and isinstance(value, list):
        return [str(folder / each) if isinstance(each, str) and ".py:" in each else each for each in value]
    is_path = isinstance(value, str) and (
        OPTIONS[option].is_path
        or (option == "system" and (value.endswith(".py") or ".py:" in value))
        or (option == "upgrade-to" and (folder / value).is_file())
    )
    return str(folder / Path(value).expanduser()) if is_path else value
