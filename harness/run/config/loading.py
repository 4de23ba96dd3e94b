"""An experiment is read once: options become a plan, and so do the files that they name.

Each file is opened a single time: it may change while a series of runs goes on, and a pipe can be read no second time.

A file of options holds the same as the command line, with the same names:

    workload = ["register"]
    nemesis = ["partition", "clock"]
    time-limit = 120
    concurrency = "3n"
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from difflib import get_close_matches
from typing import TYPE_CHECKING, Any

import msgspec

from raftstorm.checkers.wording import plainly
from raftstorm.harness import plugins
from raftstorm.harness.client import READ_MODES
from raftstorm.harness.errors import BadInput
from raftstorm.harness.run.config.experiment import OPTION_NAMES, STEERED_DEFAULTS, STEERED_SIM_DEFAULTS, Experiment
from raftstorm.harness.run.config.limitations import find_limitations
from raftstorm.harness.run.config.plan import Plan, create_plan, node_names
from raftstorm.harness.run.config.selection import ALL, USUAL, default_workloads, resolve_faults, resolve_workloads
from raftstorm.harness.run.config.server_binary import read_program
from raftstorm.harness.run.config.validation import check, check_faults
from raftstorm.harness.script import Bounds, Script, read_script
from raftstorm.harness.toml_file import read_toml
from raftstorm.harness.workload import owner

if TYPE_CHECKING:
    from raftstorm.harness.cluster.hosts.inventory import Inventory


def load_file(path: str) -> dict[str, Any]:
    """The options in a TOML file. Raises BadInput, which names the file."""
    file = read_toml("The experiment", path)
    options = {_known_option(name, path): value for name, value in file.content.items()}
    try:
        msgspec.convert({name: _listed(name, value) for name, value in options.items()}, Experiment)
    except msgspec.ValidationError as error:
        raise BadInput(f"{file} does not fit: {plainly(error)}.") from error
    return options


def _known_option(name: str, path: str) -> str:
    kebab = name.replace("_", "-")
    if kebab in OPTION_NAMES:
        return kebab
    nearest = get_close_matches(kebab, OPTION_NAMES, n=1)
    hint = f"did you mean {nearest[0]!r}?" if nearest else f"there are: {', '.join(OPTION_NAMES)}."
    raise BadInput(f"The experiment {path} has an option {name!r} that does not exist: {hint}")


def build_experiment(*layers: Mapping[str, Any]) -> Experiment:
    """The experiment alone, for what takes no files: searches, whose runs each get a plan of their own."""
    return read_plan(*layers).experiment


def read_plan(*layers: Mapping[str, Any]) -> Plan:
    """Layers of options by kebab-case name, later ones win. Raises BadInput in one sentence for what cannot work."""
    options = _merged(layers)
    if "workload" not in options and (usual := default_workloads(options.get("system"))):
        options["workload"] = usual
    path = options.get("inventory")
    known = _read_inventory(path) if isinstance(path, str) else None
    if known is not None:
        options.setdefault("nodes", len(known.hosts))
    try:
        experiment = msgspec.convert(options, Experiment)
    except msgspec.ValidationError as error:
        raise BadInput(f"The experiment does not fit: {plainly(error)}.") from error
    check(experiment, known)
    return _resolved(experiment, None if known is None else known.first(experiment.nodes))


def _merged(layers: Iterable[Mapping[str, Any]]) -> dict[str, Any]:
    merged = {name: _listed(name, value) for layer in layers for name, value in layer.items()}
    if not merged.get("steered"):
        return merged
    return {**(STEERED_SIM_DEFAULTS if merged.get("cluster") == "sim" else STEERED_DEFAULTS), **merged}


def _listed(name: str, value: Any) -> Any:
    if name in ("workload", "nemesis", "fork", "checker") and isinstance(value, str):
        return [part.strip() for part in value.split(",") if part.strip()]
    if name == "concurrency" and isinstance(value, int) and not isinstance(value, bool):
        return str(value)
    return value


def _read_inventory(path: str) -> Inventory:
    from raftstorm.harness.cluster.hosts.inventory import read_inventory  # which takes paramiko: for hosts alone

    return read_inventory(path)


def _resolved(experiment: Experiment, inventory: Inventory | None) -> Plan:
    """With the names of its workloads and faults in the place of words such as "all"."""
    workloads = resolve_workloads(experiment.workload, experiment.system)
    experiment = msgspec.structs.replace(experiment, workload=workloads)
    script = read_schedule(experiment, inventory)
    lacks = find_limitations(experiment, inventory)
    faults = resolve_faults(experiment.nemesis, experiment.cluster, lacks) if script is None else script.kinds
    check_faults(faults, experiment, lacks)
    swarm = experiment.swarm
    if swarm is None:
        swarm = experiment.cluster == "sim" and list(experiment.nemesis) in ([ALL], [USUAL]) and script is None
    plan = create_plan(msgspec.structs.replace(experiment, nemesis=faults, swarm=swarm), script, inventory)
    return plan if experiment.server is None else replace(plan, server=read_program(experiment.server))


def read_schedule(experiment: Experiment, inventory: Inventory | None = None) -> Script | None:
    """The timeline in the file that the experiment names, if it names one. Its workloads are resolved. Raises
    BadInput."""
    if experiment.schedule is None:
        return None
    workloads = [plugins.load("workload", name) for name in experiment.workload]
    bounds = Bounds(
        nodes=tuple(node_names(experiment, inventory)),
        time_limit_s=experiment.time_limit,
        owned=lambda invocation: owner(workloads, invocation) is not None,
        read_mode=experiment.read_mode or READ_MODES[0],
    )
    return read_script(experiment.schedule, bounds)
