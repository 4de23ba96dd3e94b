"""Applies a kind of fault to a cluster of several roles, such as a database and its lock service.

Each role has its own quorum, so a kind plans within one role at a time, and sees the other nodes only as
`ClusterView.outside`. A kind's plain variants act on the replicas, and `minority@etcd` is the variant `minority` within
the role etcd. Kinds therefore need to know nothing about roles. A cluster of one role uses them unwrapped.

The *replicas* are the nodes of the roles that serve clients. Every other role is a *supporting* one.
`ClusterView.tiers` has the nodes of each role. `--nemesis` decides which of them get random faults:

    kill             the replicas and every supporting role. A kind that is `replicas_only` spares the supporting roles
    kill@etcd        only the role etcd
    kill,kill@etcd   both of the above
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property
from random import Random
from typing import Any, Final

from raftstorm.harness import plugins
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.process import ProcessFault
from raftstorm.harness.nemesis.variant_subset import KindWrapper
from raftstorm.harness.plugins.fault import IN_ROLE, ClusterView, FaultKind, Injection, NoTarget, Variant, is_opt_in
from raftstorm.harness.plugins.topology import Topology

SYSTEM_CAPABILITIES: Final = frozenset({"membership", "replacements"})
"""These work through the system's own API, which the nodes of a supporting role do not have."""
REPLICA_WEIGHT: Final = 2
"""The replicas get this many times the faults of a supporting role."""


@dataclass(frozen=True)
class ByRole(KindWrapper):
    """Wraps the fault kind `self.kind`, to which it forwards every attribute that it does not define."""

    topology: Topology
    named_roles: tuple[str, ...]
    """The roles that `--nemesis` names for this kind, such as "etcd" in "kill@etcd"."""
    only_named_roles: bool

    @cached_property
    def variants(self) -> Mapping[str, Variant]:
        """The variants of random faults."""
        if self.only_named_roles:
            return self._variants_in(self.named_roles)
        on_replicas = {}
        if not self._lacks_disks(self._cluster.replicas):
            for name, variant in self.kind.variants.items():
                on_replicas[name] = variant._replace(weight=variant.weight * REPLICA_WEIGHT)
        roles = list(self.named_roles)
        if not getattr(self.kind, "replicas_only", is_opt_in(self.kind)):  # an opt-in kind is usually for the replicas
            roles += [role for role, nodes in self._cluster.tiers.items() if nodes[0] not in self._cluster.replicas]
        return on_replicas | self._variants_in(roles)

    @cached_property
    def all_variants(self) -> Mapping[str, Variant]:
        """The variants that a schedule or a user may ask for."""
        return {**self.kind.variants, **self._variants_in(self._cluster.tiers)}

    @cached_property
    def _cluster(self) -> ClusterView:
        return ClusterView(tuple(self.topology.names), topology=self.topology)

    def _variants_in(self, roles: Iterable[str]) -> dict[str, Variant]:
        """Returns each variant, such as "minority@etcd", that would find a target if its role were healthy."""
        offered = {**self.kind.variants, **getattr(self.kind, "role_variants", {})}
        variants = {}
        for role in roles:
            view = self._healthy_view(role)
            lacks_api = self.kind.needs in SYSTEM_CAPABILITIES and not view.replicas
            if lacks_api or self._lacks_disks(view.nodes):
                continue
            for name, variant in offered.items():
                with suppress(NoTarget):  # the role is too small, or its leader is never known
                    self.kind.plan(name, view, Random(0))
                    variants[f"{name}{IN_ROLE}{role}"] = variant
        return variants

    def _healthy_view(self, role: str) -> ClusterView:
        """Returns a view of a role that pretends to know whichever leaders a run could learn of."""
        view = self._cluster.in_role(role)
        if view.replicas:
            return replace(view, leader=view.nodes[0], deposed=view.nodes[-1])
        reports_leader = any(node.reports_leader for node in self.topology if node.role == role)
        return replace(view, leader=view.nodes[0]) if reports_leader else view

    def _lacks_disks(self, nodes: Collection[str]) -> bool:
        return self.kind.needs == "disks" and all(node.diskless for node in self.topology if node.name in nodes)

    def plan(self, variant: str, view: ClusterView, rng: Random) -> Injection:
        name, _, role = variant.partition(IN_ROLE)
        view = replace(view, topology=self.topology)
        return self.kind.plan(name, view.in_role(role) if role else view.within(self._cluster.replicas), rng)

    def from_schedule(self, details: Mapping[str, Any], view: ClusterView) -> Injection:
        view = replace(view, topology=self.topology)
        if self.kind.needs in SYSTEM_CAPABILITIES:
            view = view.within(view.replicas)
        return self.kind.from_schedule(details, view)


def by_role(
    kinds: Mapping[str, FaultKind], topology: Topology | None, requested: Collection[str] = ()
) -> dict[str, FaultKind]:
    """Adapts the kinds to a topology. `requested` are the entries of `--nemesis`, such as "kill@etcd".

    Raises BadInput if one of them names a role that does not exist, or that its kind cannot target."""
    roles = list(dict.fromkeys(node.role for node in topology or ()))
    roles_by_kind: dict[str, list[str]] = defaultdict(list)
    for entry in requested:
        if IN_ROLE in entry:
            name, _, role = entry.partition(IN_ROLE)
            if role not in roles:
                raise plugins.unknown("role", role, roles)
            roles_by_kind[name].append(role)
    if topology is not None and topology.sidecars:
        kinds = {  # a schedule may name a sidecar in a kill, a shutdown or a pause, even if there is only one role
            name: replace(kind, sidecars=topology.sidecars) if isinstance(kind, ProcessFault) else kind
            for name, kind in kinds.items()
        }
    if topology is None or len(roles) == 1:
        return dict(kinds)
    wrapped: dict[str, FaultKind] = {}
    for name, kind in kinds.items():
        named_roles = tuple(roles_by_kind[name])
        for role in named_roles:
            if not ByRole(kind, topology, (role,), only_named_roles=True).variants:
                entry = f"{name}{IN_ROLE}{role}"
                raise BadInput(f"{name} faults cannot target the role {role}: remove {entry} from --nemesis.")
        only_named_roles = bool(named_roles) and name not in requested  # "kill@etcd" without a plain "kill"
        wrapped[name] = ByRole(kind, topology, named_roles, only_named_roles)
    return wrapped
