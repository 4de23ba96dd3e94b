"""What a search of real nodes may vary: its workloads, its kinds of fault and the servers' settings.

`--workload` and `--nemesis` give the *pool* that each run chooses from. Without them, the pool has everything that the
system claims to support or to survive. Any other option that the user gives is the same in all runs.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Final

import msgspec

from raftstorm.checkers.faults.effects import CRASHES, Effect, Effects
from raftstorm.checkers.promises import DURABILITY
from raftstorm.harness import plugins
from raftstorm.harness.backends.selection import AUTO, load_backend
from raftstorm.harness.errors import BadInput, RaftstormError
from raftstorm.harness.nemesis.client_network import FAULT as CLIENT_NETWORK
from raftstorm.harness.nemesis.commands import Inject, check_command
from raftstorm.harness.nemesis.program import Episode
from raftstorm.harness.nemesis.trigger import is_triggered, parse_steps
from raftstorm.harness.nemesis.variant_subset import without_effects
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.options.plugin_selection import ALL, NONE, resolve_workloads
from raftstorm.harness.options.stated_promises import volatile_roles, withdrawals
from raftstorm.harness.options.validation import BACKEND_OPTIONS
from raftstorm.harness.plugins import session
from raftstorm.harness.plugins.declarations import Parameter, setting_text
from raftstorm.harness.plugins.fault import IN_ROLE, FaultKind, declared_by, stage_of
from raftstorm.harness.plugins.node.trigger_steps import CALL_ACTIONS
from raftstorm.harness.plugins.session import Claims, Counters, Transactions
from raftstorm.harness.plugins.system import Registers, System, traits
from raftstorm.harness.plugins.topology import AssignsRoles
from raftstorm.harness.run.planning import prepare_plan
from raftstorm.harness.scenarios.options import resolve_scenarios, scenarios_of, why_no_scenarios
from raftstorm.results.analysis.expected_patterns import split_pattern

UNSUPPORTED: Final = {
    **dict.fromkeys(("schedule", "schedule-shape"), "it writes a schedule for each run"),
    **dict.fromkeys(("interactive", "idle-timeout", "opens"), "its runs are not interactive"),
    "keep": "it removes each run's cluster",
}
"""The options that a search refuses, each with the reason."""
LOCAL: Final = "local"
LOCAL_NOTICE: Final = (
    "using local processes, which start faster: --cluster docker adds packet loss, CPU and memory faults"
)
DATA_LOSS: Final = frozenset({Effect.DAMAGES_FILES, Effect.REPLACES_NODE})
ACTIONS: Final = {
    "power": ("power", Effect.LOSES_UNSYNCED_DATA),
    "kill": ("processes", Effect.STOPS_PROCESS),
    "pause": ("processes", Effect.PAUSES_PROCESS),
    "isolate": ("network", Effect.CUTS_LINKS),
    "hold": ("packets", Effect.IMPAIRS_LINKS),
    "terminate": ("shutdowns", Effect.STOPS_PROCESS),
    **dict.fromkeys(CALL_ACTIONS, ("disks", Effect.IMPAIRS_DISK)),
}
"""A trigger may use an action if some kind of fault in the pool needs this backend capability, and has this effect."""
NO_ROLE: Final = ""


def role_of_variant(variant: str) -> str:
    """Returns the role to which the name of a fault's variant limits it, or NO_ROLE."""
    _, _, role = variant.partition(IN_ROLE)
    return role


@dataclass(frozen=True, kw_only=True)
class SearchSpace:
    options: Mapping[str, Any]
    """The options that the user gave."""
    plan: Plan
    """A run with those options and every kind of fault."""
    workloads: Sequence[str]
    kinds: Mapping[str, FaultKind]
    actions: Mapping[str, str]
    """The available actions of triggers, each with the kind of fault that it resembles."""
    settings: Mapping[str, Sequence[str]]
    """For each server parameter that the user has not set, the NAME=VALUE settings to try. Most runs use the first."""
    resizable: bool
    """True if the search may choose the number of nodes."""
    scenarios: tuple[str, ...] = ()

    @property
    def has_faulty_disks(self) -> bool:
        return "power" in self.actions and self.plan.faulty_disks

    @cached_property
    def transactional_workloads(self) -> list[str]:
        """It is empty unless the test states an isolation level."""
        needs = {name: getattr(plugins.load("workload", name), "needs", ()) for name in self.workloads}
        return [name for name in needs if self.plan.experiment.guarantee and {Transactions, Claims} & {*needs[name]}]

    @cached_property
    def maintenance_kinds(self) -> list[str]:
        """The system's own kinds of fault that disturb nothing, such as a vacuum, if runs may have cold data."""
        if "load-shape" in self.options or not traits(self.plan.system).has_cold_data:
            return []
        return sorted(name for name in self.own_kinds if declared_by(self.kinds[name]) == frozenset())

    @cached_property
    def hot_key_workloads(self) -> list[str]:
        """The workloads whose keys stay small, however often they are updated."""
        needs = {name: getattr(plugins.load("workload", name), "needs", ()) for name in self.workloads}
        return [name for name in needs if {Counters, Registers} & {*needs[name]}]

    @cached_property
    def is_durable(self) -> bool:
        return DURABILITY not in withdrawals(self.plan)

    @cached_property
    def volatile_nodes(self) -> set[str]:
        return set[str]().union(*volatile_roles(self.plan))

    @cached_property
    def own_kinds(self) -> set[str]:
        """The kinds of fault in the pool that the system or a file of the user defines."""
        return _own_kinds(self.plan) & self.kinds.keys()

    @cached_property
    def roles(self) -> dict[str, str]:
        """The role of each node. It is empty if the whole cluster has one role."""
        roles = {node.name: node.role for node in self.plan.topology}
        return roles if len(set(roles.values())) > 1 else {}

    def nodes_of(self, role: str) -> list[str]:
        return [node for node in self.roles if self.roles[node] == role]

    @cached_property
    def supporting_roles(self) -> list[str]:
        """The roles that clients do not connect to."""
        return [*dict.fromkeys(self.roles[name] for name in self.plan.topology.supporting_nodes)]

    @cached_property
    def stored_topology(self) -> list[dict[str, Any]]:
        return [msgspec.structs.asdict(node) for node in self.plan.topology]

    @property
    def reports_status(self) -> bool:
        """False if the system cannot say that a node with clients leads."""
        client = traits(self.plan.system).client
        return client is None or hasattr(client, "status")

    def can_target(self, kind: str, role: str) -> bool:
        """Returns whether the pool has this kind of fault for a role."""
        variant_roles = set(map(role_of_variant, self.kinds[kind].variants))
        if role in variant_roles:
            return True
        # A variant that names no role hits the roles that clients connect to.
        return NO_ROLE in variant_roles and role not in self.supporting_roles

    @property
    def staged_kinds(self) -> list[str]:
        """The kinds of fault that must visit every node, such as an upgrade, in the order of their stages."""
        staged = [name for name, kind in self.kinds.items() if stage_of(kind)]
        return sorted(staged, key=lambda name: stage_of(self.kinds[name]))

    def allows(self, episode: Episode, replicas: Sequence[str]) -> bool:
        """Returns whether the search may inject every fault of an episode into a cluster with these replicas."""
        return all(self._allows(fault, replicas) for fault in episode.faults)

    def _allows(self, fault: Inject, replicas: Sequence[str]) -> bool:
        if fault.actions:  # it is a trigger
            needs_disk = any(step.disk_call for step in parse_steps(fault.exact or {}))
            return self.actions.keys() >= set(fault.actions) and (self.has_faulty_disks or not needs_disk)
        kind = self.kinds.get(fault.kind)
        if kind is None:
            return False
        if fault.exact is None:  # it is given by the name of a variant
            return fault.variant in kind.variants
        if Effect.IMPAIRS_DISK in effects_of_kind(kind) and not self.plan.faulty_disks:
            return False
        nodes = [*replicas, *self.plan.topology.supporting_nodes]
        return self._may_target(fault.kind, fault.exact) and _accepts(kind, fault.exact, nodes)

    def _may_target(self, kind: str, details: Mapping[str, Any]) -> bool:
        """Returns whether the nodes and links in a fault's details keep to the roles that the user has allowed."""
        is_limited_to_roles = all(IN_ROLE in variant for variant in self.kinds[kind].variants)
        if not is_limited_to_roles:
            return True
        nodes, links = details.get("nodes") or details.get("groups", [()])[0], details.get("links", ())
        if not nodes and not links:
            return False
        allows_nodes = all(self.can_target(kind, role_of_variant(name) or self.roles.get(name, name)) for name in nodes)
        allows_links = all(self.can_target(kind, source) or self.can_target(kind, target) for source, target in links)
        return allows_nodes and allows_links


def _accepts(kind: FaultKind, details: Mapping[str, Any], nodes: Sequence[str]) -> bool:
    """Returns whether a kind of fault understands these details, in a cluster of these nodes."""
    try:
        check_command(Inject(kind.name, id="it", exact=details), {kind.name: kind}, nodes)  # any fault id will do
    except BadInput:
        return False
    return True


def _own_kinds(plan: Plan) -> set[str]:
    """Returns the names of the faults that the system or a file of the user defines."""
    user_plugins = map(plugins.import_plugin, plan.experiment.plugin)
    return {plugin.name for kind, plugin in (*plugins.contributions(plan.system), *user_plugins) if kind == "fault"}


def effects_of_kind(kind: FaultKind) -> Effects:
    return declared_by(kind) or frozenset()


def read_space(options: Mapping[str, Any]) -> tuple[SearchSpace, str]:
    """Validates normalized options. Returns the space and a possibly empty notice. Raises BadInput or CannotRun."""
    _check_options(options)
    options = dict(options)
    requested = options.pop("scenario", None)  # only some runs play them
    plan, notice = _choose_backend(options)
    options = {**options, "cluster": plan.experiment.cluster}
    plan, kinds = _choose_faults(options, plan)
    fixed_size = plan.backend.provides_servers or plan.experiment.inventory or isinstance(plan.system, AssignsRoles)
    space = SearchSpace(
        options=options,
        plan=plan,
        workloads=plan.experiment.workload if "workload" in options else _default_workloads(plan),
        kinds=kinds,
        actions=_actions(kinds, plan),
        settings=_safe_settings(plan.system, options.get("param", ())),
        resizable=not fixed_size,
        scenarios=_scenarios(plan, requested),
    )
    return space, notice


def _scenarios(plan: Plan, requested: Sequence[str] | None) -> tuple[str, ...]:
    default = [ALL if traits(plan.system).implements_raft else NONE]
    names = resolve_scenarios(
        default if requested is None else requested, scenarios_of(plan.system, plan.experiment.system)
    )
    need = "a search without --upgrade-to" if plan.experiment.upgrade_to else why_no_scenarios(plan, plan.kinds)
    if names and need and requested:
        raise BadInput(f"Scenarios need {need}.")
    return () if need else names


def _check_options(options: Mapping[str, Any]) -> None:
    for key, reason in UNSUPPORTED.items():
        if key in options:
            raise BadInput(f"A search cannot use the option {key!r}, because {reason}.")
    for pattern in options.get("expected", ()):
        required_text = split_pattern(pattern)[1]  # None for a pattern without "containing"
        if required_text == "":
            raise BadInput(f"{pattern!r} lacks the text after 'containing'.")


def _choose_backend(options: Mapping[str, Any]) -> tuple[Plan, str]:
    """Returns a plan on the backend that the search will use, and a possibly empty notice."""
    if not _prefers_local(options):
        return prepare_plan({"nemesis": [ALL], **options})
    plan, notice = prepare_plan({"nemesis": [ALL], **options, "cluster": LOCAL})
    return plan, f"{LOCAL_NOTICE}\n{notice}" if notice else LOCAL_NOTICE


def _choose_faults(options: Mapping[str, Any], plan: Plan) -> tuple[Plan, dict[str, FaultKind]]:
    """Returns a plan with the pool's kinds of fault, and those kinds with only the variants that the search may use."""
    excluded: Effects = frozenset()
    if list(options.get("nemesis", [ALL])) == [ALL]:
        # By default, the search injects only what the system claims to survive.
        may_crash = traits(plan.system).durable and (DURABILITY not in withdrawals(plan) or volatile_roles(plan))
        excluded = DATA_LOSS if may_crash else DATA_LOSS | CRASHES
        plan, _ = prepare_plan({**options, "nemesis": _default_faults(plan, excluded) or [NONE]})
    kinds = {name: without_effects(kind, excluded) for name, kind in plan.kinds.items() if not is_triggered(kind)}
    return plan, {name: kind for name, kind in kinds.items() if kind is not None}


def _actions(kinds: Mapping[str, FaultKind], plan: Plan) -> dict[str, str]:
    """Returns the built-in actions that the pool allows, and the user's own faults that can target a single node."""
    if "triggers" not in plan.backend.capabilities or "triggers" in plan.limitations:
        return {}
    actions: dict[str, str] = {}
    for action, (needs, effect) in ACTIONS.items():
        for name, kind in kinds.items():
            if kind.needs == needs and effect in effects_of_kind(kind):
                actions.setdefault(action, name)
    for name in sorted(_own_kinds(plan) & kinds.keys()):
        if not stage_of(kinds[name]) and _accepts(kinds[name], {"nodes": ["leader"]}, plan.node_names):
            actions.setdefault(name, name)
    return actions


def _prefers_local(options: Mapping[str, Any]) -> bool:
    """Returns whether to run a `--server` executable as local processes, where runs and faults take much less time."""
    has_chosen_backend = options.get("cluster", AUTO) != AUTO or any(name in options for name in BACKEND_OPTIONS)
    if has_chosen_backend or "server" not in options:
        return False
    local = load_backend(LOCAL)
    try:
        prepare_plan({**options, "cluster": LOCAL})
    except RaftstormError:  # the options need containers
        return False
    # The first row of the diagnosis says whether this machine can run local processes and skew their clocks.
    return not local.unavailable() and next(iter(local.diagnose())).ok


def _default_workloads(plan: Plan) -> list[str]:
    """Returns the workloads that the system lists, or else all that it can serve with the read modes that it has."""
    names = []
    for name in traits(plan.system).workloads or resolve_workloads([ALL], plan.system):
        with suppress(BadInput):
            session.check([plugins.load("workload", name)], plan.system, plan.experiment.read_mode)
            names.append(name)
    return names


def _default_faults(plan: Plan, excluded: Effects) -> list[str]:
    """Returns the plan's kinds of fault, and the usable ones that `--nemesis all` omits.

    A kind is left out if all its variants have an `excluded` effect."""
    kinds = dict(plan.kinds)
    for kind in (CLIENT_NETWORK, *plugins.contributed(plan.system, "fault")):
        is_available = kind.needs in plan.backend.capabilities and kind.needs not in plan.limitations
        if is_available and declared_by(kind) is not None:
            kinds[kind.name] = kind
    return [name for name, kind in kinds.items() if without_effects(kind, excluded) is not None]


def _safe_settings(system: System, given: Sequence[str]) -> dict[str, list[str]]:
    """Returns the NAME=VALUE settings that the system declares safe, for each parameter that is not `given`."""
    fixed = {setting.partition("=")[0] for setting in given}
    declared = traits(system).declared_parameters()
    settings = {
        name: [f"{name}={setting_text(value)}" for value in _safe_values(parameter)]
        for name, parameter in declared.items()
        if name not in fixed
    }
    return {name: values for name, values in settings.items() if values}


def _safe_values(parameter: Parameter) -> list[Any]:
    """Returns the values to try for a parameter. Most runs use the first, so a default in that place is kept."""
    non_defaults = [value for value in parameter.safe if value != parameter.default]
    if non_defaults and parameter.safe[0] == parameter.default:
        return [parameter.default, *non_defaults]
    return non_defaults
