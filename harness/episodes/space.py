"""The faults that episodes may use, and what else a search of real nodes may vary."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, Final

import msgspec

from raftstorm.checkers.faults.effects import Effect, Effects
from raftstorm.checkers.promises import DURABILITY
from raftstorm.harness import plugins
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.commands import Inject, check_command
from raftstorm.harness.nemesis.program import Episode
from raftstorm.harness.nemesis.trigger import parse_steps
from raftstorm.harness.options.plan import Plan
from raftstorm.harness.options.stated_promises import volatile_roles, withdrawals
from raftstorm.harness.plugins.fault import IN_ROLE, FaultKind, declared_by, stage_of
from raftstorm.harness.plugins.session import Claims, Counters, Transactions
from raftstorm.harness.plugins.system import Registers, traits

NO_ROLE: Final = ""


def role_of_variant(variant: str) -> str:
    """Returns the role to which the name of a fault's variant limits it, or NO_ROLE."""
    _, _, role = variant.partition(IN_ROLE)
    return role


@dataclass(frozen=True, kw_only=True)
class SearchSpace:
    """A single run has only a `plan` and its `kinds`."""

    options: Mapping[str, Any] = field(default_factory=dict)
    """The options that the user gave."""
    plan: Plan
    """A run with those options and every kind of fault."""
    workloads: Sequence[str] = ()
    kinds: Mapping[str, FaultKind]
    actions: Mapping[str, str] = field(default_factory=dict)
    """The available actions of triggers, each with the kind of fault that it resembles."""
    settings: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """For each server parameter that the user has not set, the NAME=VALUE settings to try. Most runs use the first."""
    resizable: bool = False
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
        return own_kinds_of(self.plan) & self.kinds.keys()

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
        return self._may_target(fault.kind, fault.exact) and accepts_details(kind, fault.exact, nodes)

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


def accepts_details(kind: FaultKind, details: Mapping[str, Any], nodes: Sequence[str]) -> bool:
    """Returns whether a kind of fault understands these details, in a cluster of these nodes."""
    try:
        check_command(Inject(kind.name, id="it", exact=details), {kind.name: kind}, nodes)  # any fault id will do
    except BadInput:
        return False
    return True


def own_kinds_of(plan: Plan) -> set[str]:
    """Returns the names of the faults that the system or a file of the user defines."""
    user_plugins = map(plugins.import_plugin, plan.experiment.plugin)
    return {plugin.name for kind, plugin in (*plugins.contributions(plan.system), *user_plugins) if kind == "fault"}


def effects_of_kind(kind: FaultKind) -> Effects:
    return declared_by(kind) or frozenset()
