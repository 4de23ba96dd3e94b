"""Validates `--scenario`, and chooses the faults and the server settings of such a run."""

from __future__ import annotations

import sys
from collections.abc import Collection, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from raftstorm.checkers.promises import DURABILITY, RAFT_INVARIANTS
from raftstorm.harness import plugins
from raftstorm.harness.errors import BadInput
from raftstorm.harness.options.experiment import Experiment
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.options.plugin_selection import ALL, NONE, USUAL, resolve_faults
from raftstorm.harness.options.stated_promises import withdrawals
from raftstorm.harness.plugins.backend import Backend
from raftstorm.harness.plugins.client import SEQUENTIAL
from raftstorm.harness.plugins.declarations import setting_text
from raftstorm.harness.plugins.fault import FaultKind, kind_names
from raftstorm.harness.plugins.system import ReportsLog, System, traits
from raftstorm.harness.plugins.system_loader import is_location, module_name
from raftstorm.harness.plugins.workload import Workload
from raftstorm.harness.scenarios.catalog import SCENARIOS
from raftstorm.harness.scenarios.faults import DISK, KILL, KINDS, PARTITION, POWER
from raftstorm.harness.scenarios.requests import EXPIRING
from raftstorm.harness.scenarios.scenario import OWN, Scenario

SIZES: Final = (3, 5, 7)


def scenarios_of(system: System, location: str) -> Mapping[str, Scenario]:
    """Adds those of the system's own files after the basic ones. They win, so that a new name of ours breaks none."""
    names = [each.__module__ for each in reversed((traits(system).client or type(system)).__mro__)]
    modules = (sys.modules.get(name) for name in (*names, module_name(location) if is_location(location) else ""))
    values = (value for module in modules if module for value in vars(module).values())
    own = {value.name: value for value in values if isinstance(value, Scenario)}
    return {name: each for name, each in SCENARIOS.items() if each.is_basic} | own | {**SCENARIOS, **own}


def resolve_scenarios(requested: Sequence[str], known: Mapping[str, Scenario] = SCENARIOS) -> tuple[str, ...]:
    """Takes names of scenarios and of families. Returns scenarios in the order of play. Raises BadInput.

    The name of a scenario wins over that of a family, so that a new family of ours changes no user's command."""
    families = list(dict.fromkeys(scenario.family for scenario in known.values()))
    if OWN in requested and OWN not in families:
        raise BadInput("Your client file defines no scenario of its own: `raftstorm docs raft` shows how to write one.")
    for name in requested:
        if name not in (ALL, NONE, *known, *families):
            raise plugins.unknown("scenario", name, [ALL, *families, *known])
    chosen_families = families if ALL in requested else [name for name in requested if name not in known]
    return tuple(name for name, scenario in known.items() if name in requested or scenario.family in chosen_families)


def safe_settings(system: System) -> list[str]:
    """Returns the first `safe` value of each parameter, which makes elections quick and snapshots frequent."""
    declared = traits(system).declared_parameters()
    return [f"{name}={setting_text(each.safe[0])}" for name, each in declared.items() if each.safe]


def scenario_faults(experiment: Experiment, backend: Backend, unavailable: Collection[str]) -> tuple[str, ...]:
    """Returns the kinds that scenarios may use: those of `--nemesis`, or by default all that can work."""
    requested = [ALL] if list(experiment.nemesis) == [USUAL] else experiment.nemesis
    allowed, declared = set(kind_names(resolve_faults(requested, backend, unavailable))), traits(backend.system)
    if not declared.durable or DURABILITY in (*declared.not_promised, *experiment.not_promised):
        allowed -= {KILL, POWER}
    if not backend.simulated and not backend.uses_faulty_disks([plugins.load("fault", DISK).needs], ()):
        allowed -= {DISK}
    return tuple(kind for kind in KINDS if kind in allowed)


def manual_scenario_faults(plan: Plan, available: Mapping[str, FaultKind]) -> dict[str, FaultKind]:
    """In a live run, `--nemesis` limits only the random faults. Raises BadInput if scenarios cannot be played."""
    names = scenario_faults(replace(plan.experiment, nemesis=(ALL,)), plan.backend, plan.limitations)
    kinds = {name: available[name] for name in names if name in available and (name != DISK or plan.faulty_disks)}
    if need := why_no_scenarios(plan, kinds):
        raise BadInput(f"Scenarios need {need}.")
    return kinds


def scenario_workload(plan: Plan) -> Workload:
    return next(each for each in plan.workloads if getattr(each, "numbered_update", None))


def scenario_workloads(plan: Plan) -> list[Workload]:
    """Returns those of the run's workloads whose operations scenarios send."""
    first = scenario_workload(plan)
    used = [first]
    if hasattr(first, "deletable_prefix"):  # its clients can then serve the registers of follower-reads
        keyed = [each for each in plan.workloads if hasattr(each, "prefix")]
        used += [each for each in keyed if getattr(each, "reads", "") == SEQUENTIAL]
    return used + [each for each in plan.workloads if each.name in EXPIRING]


def needed_workloads(experiment: Experiment, system: System) -> set[str]:
    """Returns the further workloads that the chosen scenarios need."""
    known = scenarios_of(system, experiment.system)
    return {need for name in experiment.scenario for need in known[name].needs if need in EXPIRING}


def slow_clocks(plan: Plan) -> list[str]:
    """Returns the nodes with a slow clock, unless they are slower than the promised bound on drift allows."""
    rates = plan.clock_rates
    share = plan.experiment.lease_share
    if not rates or share is None:
        return []
    fastest = max(rates.values())
    return [node for node, rate in rates.items() if share <= rate / fastest < 1]


def why_no_scenarios(plan: Plan, kinds: Collection[str]) -> str:
    """Completes "Scenarios need ...", or returns an empty string if they can be played with these kinds of fault."""
    nodes = len(plan.topology.client_nodes)
    needs = {
        "a Raft system: set implements_raft = True in its client": (
            traits(plan.system).implements_raft or isinstance(plan.system, ReportsLog)
        ),
        f"the promise {RAFT_INVARIANTS}, which is withdrawn": RAFT_INVARIANTS not in withdrawals(plan),
        f"3, 5 or 7 nodes that serve clients, not {nodes}": nodes in SIZES,
        "the workload register or set": any(getattr(each, "numbered_update", None) for each in plan.workloads),
        "partition faults: add them to --nemesis, or leave that option out": PARTITION in kinds,
    }
    return next((need for need, is_met in needs.items() if not is_met), "")


def check_scenarios(plan: Plan) -> None:
    experiment = plan.experiment
    conflicts = {"schedule": experiment.schedule, "interactive": experiment.interactive, "swarm": experiment.swarm}
    for name, value in (conflicts | {"upgrade-to": experiment.upgrade_to}).items():
        if value:
            raise BadInput(f"--scenario chooses its own faults, so it cannot be combined with --{name}.")
    if need := why_no_scenarios(plan, plan.kinds):
        raise BadInput(f"Scenarios need {need}.")
