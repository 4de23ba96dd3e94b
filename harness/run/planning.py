"""Turns options into a validated plan, with the defaults of the system, the backend and the machine filled in."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import reduce
from pathlib import Path
from typing import Any, Final

import msgspec

from raftstorm.harness import node_loader, plugins
from raftstorm.harness.backends.selection import AUTO, SIMULATOR, choose_backend, is_simulator, load_backend
from raftstorm.harness.driver.recovery.final_restart import durability_notice
from raftstorm.harness.errors import BadInput, warning
from raftstorm.harness.nemesis.clock import FAULT as CLOCK
from raftstorm.harness.nemesis.power import FAULT as POWER
from raftstorm.harness.nemesis.upgrade import UPGRADE
from raftstorm.harness.options.experiment import INTERACTIVE_DEFAULTS, INTERACTIVE_SIM_DEFAULTS, OPTIONS, Experiment
from raftstorm.harness.options.loading import decode_options, normalize, override, read_schedule, select_plugins
from raftstorm.harness.options.plan import Plan, create_plan, find_limitations, read_topology
from raftstorm.harness.options.plugin_selection import (
    ALL,
    NONE,
    USUAL,
    clock_workloads,
    default_read_mode,
    default_workloads,
    resolve_faults,
    resolve_workloads,
)
from raftstorm.harness.options.server_binary import read_program
from raftstorm.harness.options.stated_promises import check_promises
from raftstorm.harness.options.validation import (
    check,
    check_cluster,
    check_faults,
    check_focus,
    check_schedule_length,
)
from raftstorm.harness.plugins import session
from raftstorm.harness.plugins.backend import Backend
from raftstorm.harness.plugins.fault import kind_names
from raftstorm.harness.plugins.forms import ops_per_key, select_forms
from raftstorm.harness.plugins.system import Registers, System, Traits, traits
from raftstorm.harness.provenance.run_description import repository_root
from raftstorm.harness.run.capacity import capacity_warnings
from raftstorm.harness.scenarios.options import (
    check_scenarios,
    needed_workloads,
    resolve_scenarios,
    safe_settings,
    scenario_faults,
    scenarios_of,
)
from raftstorm.results.storage.masking import has_mask, known_secrets

CLOCK_WORKLOADS_MIN_S: Final = 20
CLOCK_WORKLOADS_MIN_RATE: Final = 100
"""In a shorter or slower run, too few locks would change hands, and the verdict would be unknown."""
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
    options = _merge(layers)
    if options.get("param"):  # the parameters of a stored run have their secrets masked
        latest = {str(setting).partition("=")[0]: str(setting) for setting in options["param"]}
        if any(map(has_mask, latest.values())):
            _learn_secrets(decode_options(options))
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
    experiment = decode_options(options)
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
