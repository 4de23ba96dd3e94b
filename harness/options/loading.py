"""Reads options from flags and TOML files, and loads the files that they name.

Each file that the options name is read only once, because it may be a pipe or change during a series of runs. An
options file uses the names of the flags:

    workload = ["register"]
    nemesis = ["partition", "clock"]
    time-limit = "2m"

A plug-in's *location* is a reference such as FILE.py:NAME.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from difflib import get_close_matches
from functools import partial
from pathlib import Path
from typing import Any, Final

import msgspec

from raftstorm.checkers.errors import describe_validation_error
from raftstorm.harness import plugins
from raftstorm.harness.errors import BadInput
from raftstorm.harness.options.experiment import OPTIONS, Experiment
from raftstorm.harness.options.option import Option
from raftstorm.harness.options.plan import create_plan
from raftstorm.harness.options.plugin_selection import (
    OWN_PLUGINS,
    name_of,
    select_system,
)
from raftstorm.harness.plugins.client import READ_MODES
from raftstorm.harness.plugins.system import System, traits
from raftstorm.harness.plugins.topology import Topology
from raftstorm.harness.plugins.workload import owner
from raftstorm.harness.schedules import Bounds, Script, read_script
from raftstorm.harness.toml_file import TomlFile, read_toml
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.migration.reproducers import migrate_reproducer
from raftstorm.results.storage.store import RunFolder

REPRODUCES: Final = "reproduces"
"""The table of a reproducer that says which failure it was made for. It is no option."""


def load_file(path: str) -> dict[str, Any]:
    """Reads the options in a TOML file. Raises BadInput with a message that names the file."""
    return read_experiment(path)[0]


def read_experiment(path: str) -> tuple[dict[str, Any], TomlFile]:
    """Like `load_file`, but also returns the whole file."""
    if path.endswith((".yml", ".yaml")):
        raise BadInput(f"{path} is not a TOML experiment: pass a compose file with --compose {path}.")
    file = read_toml("The experiment", path)
    file = replace(file, content=migrate_reproducer(file.content, file.text, partial(_run_beside, Path(path))))
    try:
        options = normalize({key: value for key, value in file.content.items() if key != REPRODUCES})
        if isinstance(options.get("schedule"), dict):  # [[schedule.fault]] tables
            options["schedule"] = path
    except BadInput as error:
        raise BadInput(f"{file} is invalid: {error}") from error
    decode_options(options, str(file))
    return options, file


def _run_beside(path: Path) -> dict[str, Any]:
    with suppress(StoreError):
        return RunFolder(path.parent).run()
    return {}


def normalize(options: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the options with dashes in their names, and with shorthands converted. Raises BadInput."""
    names: dict[str, str] = {}
    for name in options:
        key = _find_option(name).name
        if names.setdefault(key, name) != name:
            raise BadInput(f"{names[key]!r} and {name!r} are the same option: give only one of them.")
    return {key: OPTIONS[key].convert(options[name]) for key, name in names.items()}


def _find_option(name: str) -> Option:
    kebab = name.replace("_", "-")
    if kebab in OPTIONS:
        return OPTIONS[kebab]
    names = [option.name for option in OPTIONS.values() if option.heading]
    nearest = get_close_matches(kebab, names, n=1)
    hint = f"did you mean {nearest[0]!r}?" if nearest else f"there are: {', '.join(names)}."
    raise BadInput(f"unknown option {name!r}: {hint}")


def decode_options(options: Mapping[str, Any], source: str = "The experiment") -> Experiment:
    try:
        return msgspec.convert(options, Experiment)
    except msgspec.ValidationError as error:
        raise BadInput(f"{source} is invalid: {describe_validation_error(error)}.") from error


def override(options: Mapping[str, Any], overrides: Mapping[str, Any]) -> dict[str, Any]:
    """Merges two layers of options. Their lists of parameters are joined, and the last setting of a name counts."""
    merged = {**options, **overrides}
    settings = [options.get("param"), overrides.get("param")]
    if all(settings):
        merged["param"] = [each for layer in settings if isinstance(layer, list | tuple) for each in layer]
    return merged


def select_plugins(options: dict[str, Any]) -> System:
    """Loads the system and the plug-ins in the user's files, and rewrites the normalized `options` in place.

    For example, workload=["my.py:Bank"] becomes workload=["bank"] and plugin=["my.py:Bank"], and likewise for faults
    and checkers. The option `plugin` is never taken from a stored run. Raises BadInput."""
    given = decode_options({key: options[key] for key in ("system", "param", "plugin", *OWN_PLUGINS) if key in options})
    locations = list(given.plugin)
    for key in OWN_PLUGINS.keys() & options.keys():
        # `name_of` appends each location that it replaces to `locations`.
        options[key] = [name_of(OWN_PLUGINS[key], entry, locations) for entry in getattr(given, key)]
    options["plugin"] = sorted(set(locations))
    system = select_system(given.system, given.param, options["plugin"])
    options["param"] = traits(system).settings  # the system's validated form of its parameters
    return system


def read_schedule(experiment: Experiment, topology: Topology | None = None) -> Script | None:
    """Reads the experiment's schedule file, if any. Requires resolved workload names. Raises BadInput.

    Without `topology`, a backend is set up from the options to provide it."""
    if experiment.schedule is None:
        return None
    topology = topology or create_plan(experiment).topology
    workloads = [plugins.load("workload", name) for name in experiment.workload]
    bounds = Bounds(
        nodes=tuple(topology.names),
        time_limit_s=experiment.time_limit,
        owned=lambda invocation: owner(workloads, invocation) is not None,
        read_mode=experiment.read_mode or READ_MODES[0],
        topology=topology,
    )
    return read_script(experiment.schedule, bounds)
