"""Turns options from flags and TOML files into a validated plan.

Each file that the options name is read only once, because it may be a pipe or change during a series of runs. An
options file uses the names of the flags:

    workload = ["register"]
    nemesis = ["partition", "clock"]
    time-limit = "2m"

A plug-in's *location* is a reference such as FILE.py:NAME.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from difflib import get_close_matches
from functools import partial, reduce
from pathlib import Path
from typing import Any, Final

import msgspec

from raftstorm.checkers.errors import describe_validation_error
from raftstorm.harness import plugins
from raftstorm.harness.backends.selection import is_simulator, load_backend
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.clock import FAULT as CLOCK
from raftstorm.harness.nemesis.power import FAULT as POWER
from raftstorm.harness.nemesis.upgrade import UPGRADE
from raftstorm.harness.plugins.backend import Backend
from raftstorm.harness.plugins.client import READ_MODES
from raftstorm.harness.plugins.fault import kind_names
from raftstorm.harness.plugins.forms import ops_per_key, select_forms
from raftstorm.harness.plugins.system import System, traits
from raftstorm.harness.plugins.topology import Topology
from raftstorm.harness.plugins.workload import owner
from raftstorm.harness.run.config.experiment import INTERACTIVE_DEFAULTS, INTERACTIVE_SIM_DEFAULTS, OPTIONS, Experiment
from raftstorm.harness.run.config.option import Option
from raftstorm.harness.run.config.plan import Plan, create_plan, find_limitations, read_topology
from raftstorm.harness.run.config.plugin_selection import (
    ALL,
    NONE,
    OWN_PLUGINS,
    USUAL,
    clock_workloads,
    default_read_mode,
    default_workloads,
    name_of,
    resolve_faults,
    resolve_workloads,
    select_system,
)
from raftstorm.harness.run.config.scenario_options import (
    check_scenarios,
    needed_workloads,
    resolve_scenarios,
    safe_settings,
    scenario_faults,
    scenarios_of,
)
from raftstorm.harness.run.config.server_binary import read_program
from raftstorm.harness.run.config.stated_promises import check_promises
from raftstorm.harness.run.config.validation import (
    check,
    check_cluster,
    check_faults,
    check_focus,
    check_schedule_length,
)
from raftstorm.harness.schedules import Bounds, Script, read_script
from raftstorm.harness.toml_file import TomlFile, read_toml
from raftstorm.results.storage.errors import StoreError
from raftstorm.results.storage.masking import has_mask, known_secrets
from raftstorm.results.storage.migration.reproducers import migrate_reproducer
from raftstorm.results.storage.store import RunFolder

CLOCK_WORKLOADS_MIN_S: Final = 20
CLOCK_WORKLOADS_MIN_RATE: Final = 100
"""In a shorter or slower run, too few locks would change hands, and the verdict would be unknown."""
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
    _decode(options, str(file))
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


def _decode(options: Mapping[str, Any], source: str = "The experiment") -> Experiment:
    try:
        return msgspec.convert(options, Experiment)
    except msgspec.ValidationError as error:
        raise BadInput(f"{source} is invalid: {describe_validation_error(error)}.") from error


def build_experiment(*layers: Mapping[str, Any]) -> Experiment:
    """Like `read_plan`, but returns only the options, for callers that create a plan for each run."""
    return read_plan(*layers).experiment


def read_plan(*layers: Mapping[str, Any]) -> Plan:
    """Merges layers of options, later ones winning, into a plan. Raises BadInput for invalid options."""
    options = _merge(layers)
    if options.get("param"):  # the parameters of a stored run have their secrets masked
        latest = {str(setting).partition("=")[0]: str(setting) for setting in options["param"]}
        if any(map(has_mask, latest.values())):
            _learn_secrets(_decode(options))
        options["param"] = [known_secrets().reveal(setting) for setting in latest.values()]
    is_system_given, given_settings = "system" in options, options.get("param", ())
    options["system"] = plugins.register_system(options.get("system", OPTIONS["system"].default))
    system = select_plugins(options)  # this also rewrites `options`
    if {*options.get("scenario", ())} - {NONE} and (settings := safe_settings(system)):
        options["param"] = [*settings, *given_settings]
        system = select_plugins(options)
        # A default that the user has chosen must be stored too, or a replay would replace it.
        stored = {setting.partition("=")[0] for setting in options["param"]}
        options["param"] = [
            *options["param"],
            *(each for each in given_settings if each.partition("=")[0] not in stored),
        ]
    has_chosen_workloads = "workload" in options or _lists_workloads(system)
    if is_system_given:
        for key, default in _defaults_of(system, options).items():
            options.setdefault(key, default)
    experiment = _decode(options)
    backend_class = load_backend(experiment.cluster, experiment.compose)
    check(experiment, backend_class, system)
    select_forms(system, experiment.forms)
    size = experiment.nodes if "nodes" in options else None  # with None, the backend decides
    backend = backend_class(msgspec.to_builtins(experiment) | {"nodes": size}, system)
    return _resolve(experiment, backend, has_chosen_workloads=has_chosen_workloads)


def _lists_workloads(system: System) -> bool:
    declared = traits(system)
    return bool(declared.workloads) and not declared.derives_workloads


def _learn_secrets(experiment: Experiment) -> None:
    """A masked parameter may have its value from the compose file, which the backend reads only later."""
    from raftstorm.harness.backends.compose.cli import resolve  # slow to import

    if experiment.compose is not None:
        with suppress(BadInput):  # the backend reports it
            resolve(experiment.compose, overrides=experiment.compose_override)


def _merge(layers: Iterable[Mapping[str, Any]]) -> dict[str, Any]:
    merged: dict[str, Any] = reduce(override, map(normalize, layers), {})
    is_interactive = merged.get("interactive")
    if not is_interactive:
        return merged
    defaults = INTERACTIVE_SIM_DEFAULTS if is_simulator(merged.get("cluster")) else INTERACTIVE_DEFAULTS
    return {**defaults, **merged}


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
    given = _decode({key: options[key] for key in ("system", "param", "plugin", *OWN_PLUGINS) if key in options})
    locations = list(given.plugin)
    for key in OWN_PLUGINS.keys() & options.keys():
        # `name_of` appends each location that it replaces to `locations`.
        options[key] = [name_of(OWN_PLUGINS[key], entry, locations) for entry in getattr(given, key)]
    options["plugin"] = sorted(set(locations))
    system = select_system(given.system, given.param, options["plugin"])
    options["param"] = traits(system).settings  # the system's validated form of its parameters
    return system


def _defaults_of(system: System, options: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the defaults that a system declares. They replace those of `Experiment`, which suit the bundled node."""
    defaults: dict[str, Any] = {"ops-per-key": ops_per_key(system, OPTIONS["ops-per-key"].default)}
    if "workload" not in options and (workloads := default_workloads(system, options.get("read-mode"))):
        defaults["workload"] = workloads
    return defaults | {"read-mode": default_read_mode(system), "guarantee": traits(system).isolation}


def _resolve(experiment: Experiment, backend: Backend, *, has_chosen_workloads: bool) -> Plan:
    """Builds the plan, filling in what the backend decides and replacing keywords such as "all" with names."""
    check_cluster(experiment, backend)
    experiment = msgspec.structs.replace(
        experiment,
        nodes=backend.size,
        # If the backend had to guess which services are nodes, they are filled in only once the cluster is up.
        services=experiment.services if backend.has_guesses else tuple(backend.selection()),
        workload=resolve_workloads(experiment.workload, backend.system),
        scenario=resolve_scenarios(experiment.scenario, scenarios_of(backend.system, experiment.system)),
    )
    script = read_schedule(experiment, read_topology(backend))
    limitations = find_limitations(experiment, backend)
    swarm = experiment.swarm
    if swarm is None:
        swarm = backend.simulated and list(experiment.nemesis) in ([ALL], [USUAL]) and script is None
        swarm = swarm and not experiment.scenario

    if experiment.scenario:
        faults = scenario_faults(experiment, backend, limitations)
    elif script is None:
        faults = _with_upgrade(
            resolve_faults(experiment.nemesis, backend, limitations, swarm=swarm, not_promised=experiment.not_promised),
            experiment,
        )
        check_faults(kind_names(faults), experiment, backend, limitations)
        check_focus(experiment, kind_names(faults))
        check_schedule_length(msgspec.structs.replace(experiment, nemesis=faults))
    else:
        faults = script.kinds
        check_faults(faults, experiment, backend, limitations)

    experiment = msgspec.structs.replace(experiment, nemesis=faults, swarm=swarm)
    if not has_chosen_workloads and not (script and script.operations):
        experiment = _with_clock_workloads(experiment, backend)
    plan = create_plan(experiment, script, backend=backend)
    check_faults(list(plan.kinds), experiment, backend, limitations)  # triggers add the kinds of their actions
    if plan.final_power_loss:
        check_faults([POWER.name], experiment, backend, limitations)
    check_promises(plan)
    if experiment.scenario:
        check_scenarios(plan)
    if backend.provides_servers:
        return plan
    server = None if experiment.server is None else read_program(experiment.server)
    upgrade = None if experiment.upgrade_to is None else read_program(experiment.upgrade_to)
    return replace(plan, server=server, upgrade=upgrade)


def _with_clock_workloads(experiment: Experiment, backend: Backend) -> Experiment:
    """Skew can only show in what depends on clocks. A swarm chooses such operations itself."""
    is_too_little = experiment.time_limit < CLOCK_WORKLOADS_MIN_S or 0 < experiment.rate < CLOCK_WORKLOADS_MIN_RATE
    if experiment.scenario:
        needed = needed_workloads(experiment, backend.system)
        added = [name for name in clock_workloads(backend.system, experiment.read_mode) if name in needed]
    elif CLOCK.name in experiment.fault_kinds and not experiment.swarm and not is_too_little:
        added = clock_workloads(backend.system, experiment.read_mode)
    else:
        return experiment
    return msgspec.structs.replace(experiment, workload=tuple(dict.fromkeys([*experiment.workload, *added])))


def _with_upgrade(faults: tuple[str, ...], experiment: Experiment) -> tuple[str, ...]:
    """--upgrade-to implies upgrade faults, except with `--nemesis none`."""
    if experiment.upgrade_to is None or list(experiment.nemesis) == [NONE] or UPGRADE.name in kind_names(faults):
        return faults
    return (*faults, UPGRADE.name)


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
