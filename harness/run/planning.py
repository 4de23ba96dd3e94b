"""Turns options into a validated plan.

`read_plan` does all the reading: it loads the system, sets up the backend, and reads the files that the options name.
That gives a `Request` and the `Facts`, from which resolution.py makes the plan.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from functools import reduce
from pathlib import Path
from typing import Any, Final

import msgspec

from raftstorm.harness import node_loader, plugins
from raftstorm.harness.backends.selection import AUTO, SIMULATOR, choose_backend, is_simulator, load_backend
from raftstorm.harness.driver.recovery.final_restart import durability_notice
from raftstorm.harness.errors import BadInput, warning
from raftstorm.harness.options.experiment import INTERACTIVE_DEFAULTS, INTERACTIVE_SIM_DEFAULTS, OPTIONS, Experiment
from raftstorm.harness.options.loading import decode_options, normalize, override, read_schedule, select_plugins
from raftstorm.harness.options.plan import Facts, Plan, Request, read_facts
from raftstorm.harness.options.plugin_selection import (
    NONE,
    clock_workloads,
    default_read_mode,
    default_workloads,
    resolve_workloads,
)
from raftstorm.harness.options.server_binary import read_program
from raftstorm.harness.options.validation import (
    check,
    check_cluster,
)
from raftstorm.harness.plugins import session
from raftstorm.harness.plugins.backend import Backend
from raftstorm.harness.plugins.forms import ops_per_key, select_forms
from raftstorm.harness.plugins.system import Registers, System, Traits, traits
from raftstorm.harness.provenance.run_description import repository_root
from raftstorm.harness.run.capacity import capacity_warnings
from raftstorm.harness.run.resolution import resolve
from raftstorm.harness.scenarios.options import (
    needed_workloads,
    resolve_scenarios,
    safe_settings,
    scenarios_of,
)
from raftstorm.results.storage.masking import has_mask, known_secrets

OTHER_NODE_OPTIONS: Final = ("node-source", "node-command", "server", "compose", "opens")
"""With any of these, the user has chosen what the nodes run."""
ATTRIBUTE_USERS: Final[Mapping[str, tuple[type, ...]]] = {
    "at_least_once": (session.Sets, session.Queues, session.Streams),
    "idempotent": (session.Sets,),
    "isolation": (session.Transactions, session.Claims),
    "max_value_bytes": (Registers,),
}
"""The session protocols of the workloads that use each attribute."""


def prepare_plan(options: Mapping[str, Any]) -> tuple[Plan, str]:
    """Validates options, given by flag name. Returns the plan and a possibly empty notice about its defaults.

    Raises BadInput or CannotRun before anything is started.
    """
    image = options.get("image") or options.get("compose")
    cluster, notice = choose_backend(_requested_backend(options, has_image=bool(image)), image=image)
    plan = read_plan(options, {"cluster": cluster})
    plan.system.check(plan.system_options)
    session.check(plan.workloads, plan.system, plan.experiment.read_mode)
    node_loader.check(plan.experiment)
    if plan.request.experiment.node_settings and not plan.backend.simulated:
        node_loader.check_settings(plan.experiment)
    notices = [notice, durability_notice(plan), *_unused_attributes(plan), *capacity_warnings(plan.experiment)]
    if plan.script is not None and plan.script.warning:
        notices.append(warning(plan.script.warning))
    return plan, "\n".join(filter(None, notices))


def plan_with(options: Mapping[str, Any], overrides: Mapping[str, Any]) -> tuple[Plan, str]:
    """`--bug none` removes the bug that a file names, as it does in a replay."""
    merged = override(options, overrides)
    if overrides.get("bug") == NONE:
        del merged["bug"]
    return prepare_plan(merged)


def own_node(options: Mapping[str, Any], folder: Path) -> dict[str, Any]:
    """Returns the option `node-source` if `options` name no node, and the repository around `folder` has its own.

    Whoever keeps a copy of the installed node wants to test it. A replay keeps the node of its recording."""
    if any(options.get(name) for name in OTHER_NODE_OPTIONS):
        return {}
    system = plugins.load("system", plugins.register_system(options.get("system", OPTIONS["system"].default)))
    installed = traits(system).source_directory
    if installed is None:
        return {}
    own = (repository_root(folder) or folder.resolve()) / installed.name
    # A project may have a package of the same name that is no copy.
    modules = (each.relative_to(installed) for each in installed.rglob("*.py") if each.name != "__init__.py")
    if own.resolve() == installed.resolve() or not any((own / each).exists() for each in modules):
        return {}
    return {"node-source": os.path.relpath(own)}


def _requested_backend(options: Mapping[str, Any], *, has_image: bool) -> str:
    cluster: str = options.get("cluster", AUTO)
    if cluster != AUTO:
        return cluster
    if options.get("node-command") is not None:
        return SIMULATOR
    if "system" in options and not has_image:
        system = plugins.load("system", plugins.register_system(options["system"]))
        return traits(system).default_backend or AUTO
    return AUTO


def _unused_attributes(plan: Plan) -> Iterator[str]:
    """Yields a warning for each attribute of a user's client class that none of the selected workloads uses."""
    needed = {protocol for workload in plan.workloads for protocol in getattr(workload, "needs", ())}
    client = traits(plan.system).client
    own_classes = [each for each in getattr(client, "__mro__", ()) if not each.__module__.startswith("raftstorm.")]
    for name, protocols in ATTRIBUTE_USERS.items():
        is_set = any(name in vars(each) for each in own_classes) and getattr(client, name) != getattr(Traits(), name)
        if is_set and needed.isdisjoint(protocols):
            yield warning(f"{name} has no effect on the workloads of this run ({', '.join(plan.experiment.workload)}).")


def build_experiment(*layers: Mapping[str, Any]) -> Experiment:
    """Like `read_plan`, but returns only the options, for callers that create a plan for each run."""
    return read_plan(*layers).experiment


def read_plan(*layers: Mapping[str, Any]) -> Plan:
    """Merges layers of options, later ones winning, into a plan. Raises BadInput for invalid options."""
    given = _merge(layers)
    system, options = _load_system(given)
    if "system" in given:
        options = _defaults_of(system, given) | options
    experiment = decode_options(options)
    backend = _set_up_backend(experiment, system, has_chosen_size="nodes" in given)
    facts = read_facts(experiment, backend)
    request = _read_request(experiment, facts, has_chosen_workloads="workload" in given or _lists_workloads(system))
    return resolve(request, facts)


def _load_system(given: Mapping[str, Any]) -> tuple[System, dict[str, Any]]:
    """Returns the system, and the options with its validated parameters and with names for the user's plug-ins."""
    options = dict(given)
    settings = _reveal_settings(given)
    options["system"] = plugins.register_system(given.get("system", OPTIONS["system"].default))
    options["param"] = settings
    system = select_plugins(options)  # this also rewrites `options`
    plays_scenarios = any(name != NONE for name in given.get("scenario", ()))
    if plays_scenarios and (safe := safe_settings(system)):
        options["param"] = [*safe, *settings]
        system = select_plugins(options)
        # A default that the user has chosen must be stored too, or a replay would replace it.
        stored = {_name_of(setting) for setting in options["param"]}
        chosen_defaults = [setting for setting in settings if _name_of(setting) not in stored]
        options["param"] = [*options["param"], *chosen_defaults]
    return system, options


def _reveal_settings(options: Mapping[str, Any]) -> list[str]:
    """Returns the last setting of each parameter. Those of a stored run have their secrets masked, which it undoes."""
    settings = [str(setting) for setting in options.get("param") or ()]
    latest = {_name_of(setting): setting for setting in settings}
    if any(map(has_mask, latest.values())):
        _learn_secrets(decode_options(options))
    return [known_secrets().reveal(setting) for setting in latest.values()]


def _name_of(setting: str) -> str:
    return setting.partition("=")[0]


def _lists_workloads(system: System) -> bool:
    declared = traits(system)
    return bool(declared.workloads) and not declared.derives_workloads


def _learn_secrets(experiment: Experiment) -> None:
    """A masked parameter may have its value from the compose file, which the backend reads only later."""
    from raftstorm.harness.backends.compose import cli  # slow to import

    if experiment.compose is not None:
        with suppress(BadInput):  # the backend reports it
            cli.resolve(experiment.compose, overrides=experiment.compose_override)


def _merge(layers: Iterable[Mapping[str, Any]]) -> dict[str, Any]:
    merged: dict[str, Any] = reduce(override, map(normalize, layers), {})
    is_interactive = merged.get("interactive")
    if not is_interactive:
        return merged
    defaults = INTERACTIVE_SIM_DEFAULTS if is_simulator(merged.get("cluster")) else INTERACTIVE_DEFAULTS
    return {**defaults, **merged}


def _defaults_of(system: System, options: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the defaults that a system declares. They replace those of `Experiment`, which suit the bundled node."""
    defaults: dict[str, Any] = {"ops-per-key": ops_per_key(system, OPTIONS["ops-per-key"].default)}
    if "workload" not in options and (workloads := default_workloads(system, options.get("read-mode"))):
        defaults["workload"] = workloads
    return defaults | {"read-mode": default_read_mode(system), "guarantee": traits(system).isolation}


def _set_up_backend(experiment: Experiment, system: System, *, has_chosen_size: bool) -> Backend:
    backend_class = load_backend(experiment.cluster, experiment.compose)
    check(experiment, backend_class, system)
    select_forms(system, experiment.forms)
    size = experiment.nodes if has_chosen_size else None  # with None, the backend decides
    backend = backend_class(msgspec.to_builtins(experiment) | {"nodes": size}, system)
    check_cluster(experiment, backend)
    return backend


def _read_request(experiment: Experiment, facts: Facts, *, has_chosen_workloads: bool) -> Request:
    """Finds the workloads and the scenarios, which depend only on the system, and reads the files."""
    system = facts.backend.system
    experiment = msgspec.structs.replace(
        experiment,
        workload=resolve_workloads(experiment.workload, system),
        scenario=resolve_scenarios(experiment.scenario, scenarios_of(system, experiment.system)),
    )
    if experiment.scenario and not has_chosen_workloads:
        experiment = _with_scenario_workloads(experiment, system)
    script = read_schedule(experiment, facts.topology)
    has_fixed_load = has_chosen_workloads or experiment.scenario or (script and script.operations)
    return Request(
        experiment=experiment,
        script=script,
        may_add_workloads=not has_fixed_load,
        server=_read_executable(experiment.server, facts.backend),
        upgrade=_read_executable(experiment.upgrade_to, facts.backend),
    )


def _with_scenario_workloads(experiment: Experiment, system: System) -> Experiment:
    needed = needed_workloads(experiment, system)
    added = [name for name in clock_workloads(system, experiment.read_mode) if name in needed]
    return msgspec.structs.replace(experiment, workload=tuple(dict.fromkeys([*experiment.workload, *added])))


def _read_executable(path: str | None, backend: Backend) -> bytes | None:
    if path is None or backend.provides_servers:
        return None
    return read_program(path)
