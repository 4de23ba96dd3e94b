"""The interfaces of a fault: a kind with variants, and an injection that can be undone.

A `FaultKind` (`partition`, `kill`, ...) is registered in the entry point group `raftstorm.faults`. It does no I/O:
`plan` takes a `ClusterView` and an RNG and returns an `Injection`, which knows its targets before it touches them.
`from_schedule` builds an injection from the details in a schedule, and `to_schedule` is its inverse, so that a run can
be replayed. Injections reach nodes only through the cluster's capabilities, so the same faults work on every backend.

An injection is used once: `begin`, optionally `sustain` in the background, then `end` until the evidence shows that it
is healed. `end` may be called more than once, and after a `begin` that failed halfway.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from random import Random
from typing import Any, Final, NamedTuple, Protocol, TypeVar

from raftstorm.checkers.faults.effects import Effect, Effects
from raftstorm.harness.errors import BadInput
from raftstorm.harness.plugins.node.capabilities import Capabilities, Evidence, Version
from raftstorm.harness.plugins.topology import Topology
from raftstorm.harness.world import Future, World

IN_ROLE: Final = "@"
"""Joins a kind or a variant to the role that it is restricted to, as in "kill@etcd" and "minority@etcd"."""


class NoTarget(Exception):
    """The fault has no target at the moment, for the reason in the message. The nemesis retries it."""


class Finished(NoTarget):
    """A kind with a `stage` has reached every node, so its remaining random faults are dropped."""


class Group(NamedTuple):
    """A replication group: the nodes that hold one shard of the data."""

    members: tuple[str, ...]
    leaders: tuple[str, ...] = ()
    """The members that claim to lead it. The first has the highest term, or else the most recent claim."""
    deposed: str | None = None
    in_use: bool = False
    """True if clients have recently used one of its keys."""


@dataclass(frozen=True)
class ClusterView:
    """The state of the cluster when a fault is planned. A variant sees only the nodes of one role as `nodes`."""

    nodes: tuple[str, ...]
    leader: str | None = None
    """The last observed leader of the highest term, or None if it is unknown or busy."""
    busy: frozenset[str] = frozenset()
    """The nodes that an exclusive fault, such as a kill or a pause, is holding."""
    paused: frozenset[str] = frozenset()
    """Those of the `busy` nodes whose servers are only paused. Their clocks can still be set."""
    paused_leader: str | None = None
    """The last observed leader, if it is one of those."""
    exits_on_removal: bool = False
    """True if a server exits when its node is removed from the cluster."""
    recovering: bool = False
    """True while the cluster recovers from a lost quorum, when random faults take no more nodes down."""
    deposed: str | None = None
    """The predecessor of the last known leader."""
    topology: Topology | None = field(default=None, compare=False)
    """The whole cluster. It may be None if all nodes have one role."""
    versions: Mapping[str, Version] | None = field(default=None, compare=False)
    """The version of each node that can be upgraded, or None if that is unknown."""
    leaders: tuple[str, ...] = ()
    """All nodes with a current claim to lead, if that is known. They are not followers."""
    several_leaders: bool = False
    """True if several nodes lead in the healthy state, although the system declares no groups."""
    leaderless: bool = False
    """True if the system reports no leader. `leader` is then a random node."""
    groups: Mapping[str, Group] = field(default_factory=dict, compare=False)
    """The replication groups by name, if the system declares any."""
    group: str | None = None
    """The group that the fault is planned for. `leader`, `leaders` and `deposed` then describe that group."""
    key_groups: Mapping[str, str] = field(default_factory=dict, compare=False)
    """The group of each key that has been looked up."""
    role_leaders: Mapping[str, str] = field(default_factory=dict, compare=False)
    """The leaders of roles without clients. Each is looked up just before a fault that is aimed at its role."""

    @property
    def free(self) -> tuple[str, ...]:
        return tuple(name for name in self.nodes if name not in self.busy)

    @property
    def outside(self) -> tuple[str, ...]:
        """The nodes of the other roles, which a fault on links should take into account."""
        return tuple(node.name for node in self.topology or () if node.name not in self.nodes)

    @property
    def replicas(self) -> tuple[str, ...]:
        """The nodes that are either the leader or its followers."""
        supporting = self.topology.supporting_nodes if self.topology else ()
        return tuple(name for name in self.nodes if name not in supporting)

    @property
    def tiers(self) -> dict[str, tuple[str, ...]]:
        """The nodes of each role of the topology, such as "db". It is empty if the whole cluster has one role."""
        roles = {node.name: node.role for node in self.topology or ()}
        if len(set(roles.values())) < 2:
            return {}
        in_view = dict.fromkeys(roles[name] for name in self.nodes)
        return {role: tuple(name for name in self.nodes if roles[name] == role) for role in in_view}

    @property
    def quorums(self) -> list[tuple[str, ...]]:
        """The sets of nodes that each need a majority: the replicas or each group, and every supporting role."""
        replicas = self.replicas
        supporting = [nodes for nodes in self.tiers.values() if nodes[0] not in replicas]
        replicated = [group.members for group in self.groups.values()] or [replicas]
        return [*replicated, *supporting] if replicas else supporting

    @property
    def without_quorum(self) -> set[str]:
        """The nodes of the roles that elect nothing, because they have one node or no data."""
        stateless = {node.name for node in self.topology or () if node.stateless}
        roles = [nodes for nodes in self.tiers.values() if len(nodes) == 1 or stateless.issuperset(nodes)]
        return {name for nodes in roles for name in nodes}

    def in_group(self, name: str) -> ClusterView:
        """Returns the view in which the leader is that of this group. Raises NoTarget."""
        if name not in self.groups:
            known = f"the groups are {', '.join(self.groups)}" if self.groups else "status() reports no groups"
            raise NoTarget(f"there is no group {name!r}: {known}")
        group = self.groups[name]
        leader = next((node for node in group.leaders if node not in self.busy), None)
        return replace(self, group=name, leader=leader, leaders=group.leaders, deposed=group.deposed)

    def in_role(self, role: str) -> ClusterView:
        """Returns the view of only the nodes of one role, with that role's leader."""
        view = self.within(self.tiers[role])
        leader = self.role_leaders.get(role)
        return view if leader is None or leader in self.busy else replace(view, leader=leader)

    def members_only(self) -> ClusterView:
        """Returns the view of only the nodes in `group`, or this view if it has none of them."""
        if self.group is None:
            return self
        members = set(self.groups[self.group].members) & set(self.nodes)
        return self.within(members) if members else self

    def within(self, nodes: Collection[str]) -> ClusterView:
        """Returns the view of only these nodes."""
        return replace(
            self,
            nodes=tuple(name for name in self.nodes if name in nodes),
            leader=self.leader if self.leader in nodes else None,
            deposed=self.deposed if self.deposed in nodes else None,
        )


class Variant(NamedTuple):
    """The scheduling properties of one form of a fault."""

    weight: int
    """Its relative frequency."""
    brief: bool = False
    """It costs the cluster its quorum, so schedules keep it short: a stalled cluster reveals nothing new."""
    long: bool = False
    """It needs time to have an effect, so schedules never keep it short."""
    simulated: bool = True
    """False excludes it from the random schedules of simulated runs."""
    min_duration_s: float = 0.0
    """It needs this much time whatever the interval, so schedules also space such faults further apart."""
    feature: str | None = None
    """A feature, such as "membership", without which a simulated Raft implementation is spared this variant."""
    min_nodes: int = 1
    """With fewer nodes it has no target, so a search does not choose it."""


SINGLE_TARGETS: Final = ("one", "leader", "deposed", "node", "link")
"""The suffixes of variants that target one node or link."""


def has_single_target(variant: str) -> bool:
    without_role = variant.partition(IN_ROLE)[0]
    return without_role.rpartition("-")[2] in SINGLE_TARGETS


Capability = TypeVar("Capability")


def require(capability: Capability | None) -> Capability:
    """Returns a capability that the fault kind declares in `needs`, asserting that it is not None."""
    assert capability is not None, "kinds are checked against the capabilities before a run"
    return capability


class Injection(Protocol):
    """One planned fault."""

    @property
    def targets(self) -> tuple[str, ...]:
        """The affected nodes."""

    def describe(self) -> Mapping[str, Any]:
        """Returns JSON values for the begin event, such as the groups of a partition."""

    async def begin(self, fault: str, capabilities: Capabilities) -> Evidence:
        """Injects the fault. Raises ControlError."""

    async def end(self, fault: str, capabilities: Capabilities) -> Evidence:
        """Undoes what `begin` and `sustain` did, and nothing else. Raises ControlError."""


class SustainedInjection(Injection, Protocol):
    """An injection that does work for as long as it is active."""

    async def sustain(self, fault: str, capabilities: Capabilities, world: World, stop: Future[None]) -> None:
        """Runs in the background until shortly after `stop` is done. Raises ControlError."""


class HoldingInjection(Injection, Protocol):
    """An injection that reserves nodes against exclusive faults, although its own kind is not exclusive."""

    @property
    def held(self) -> tuple[str, ...]:
        """The nodes that no exclusive fault may target while this one is active."""


class FaultKind(Protocol):
    """A kind of fault. These attributes are optional:

    - `effects`, a collection of `Effect`s: everything that such a fault may do. An injection that does less has an
      `effects` attribute of its own. Without either, checkers assume the worst, and the result says so.
    - `variant_effects(variant)`: the effects of one variant, if some do less than `effects`.
    - `opt_in`: if true, `--nemesis all` leaves this kind out.
    - `replicas_only`: if true, random faults spare the nodes of supporting roles. It defaults to `opt_in`.
    - `positional`: "groups" or "offset_s", if live commands may give that parameter without its name.
    - `live_duration_s`: how long a live command's fault lasts by default.
    - `stage`: a number from 1, for a kind whose faults visit each node once, as in a rolling upgrade. Such kinds divide
      a random run among them in this order, and their faults wait for a target for as long as it takes.
    - `role_variants`: further variants that exist only for one role among several.
    """

    @property
    def name(self) -> str: ...

    @property
    def needs(self) -> str:
        """The field of `Capabilities` that this kind of fault requires."""

    @property
    def exclusive(self) -> bool:
        """True if no other exclusive fault may target this fault's nodes while it is active."""

    @property
    def variants(self) -> Mapping[str, Variant]: ...

    def plan(self, variant: str, view: ClusterView, rng: Random) -> Injection:
        """Chooses random targets and parameters. Raises NoTarget."""

    def from_schedule(self, details: Mapping[str, Any], view: ClusterView) -> Injection:
        """Builds an injection from the TOML values in a schedule, which fault_arguments.py helps to parse.

        Raises BadInput for an invalid detail, and NoTarget while a required node is busy.
        """

    def to_schedule(self, value: Mapping[str, Any]) -> Mapping[str, Any]:
        """Returns the arguments from which `from_schedule` can rebuild an injection, given the value of its begin event
        in the history."""


def declared_by(kind: FaultKind, injection: Injection | None = None) -> Effects | None:
    """Returns the effects that the injection or else its kind declares, or None. Raises BadInput for an unknown one."""
    declared = getattr(injection, "effects", getattr(kind, "effects", None))
    if declared is None:
        return None
    try:
        return frozenset(map(Effect, [declared] if isinstance(declared, str) else declared))
    except (TypeError, ValueError) as error:
        raise BadInput(
            f"The fault {kind.name} declares the effects {declared!r}: list any of {', '.join(Effect)}."
        ) from error


def all_variants(kind: FaultKind) -> Mapping[str, Variant]:
    """Returns the variants that can be asked for by name, including those for roles that random faults spare."""
    variants: Mapping[str, Variant] = getattr(kind, "all_variants", kind.variants)
    return variants


def kind_names(entries: Iterable[str]) -> tuple[str, ...]:
    """Returns the kinds that entries of `--nemesis` name, without their roles."""
    return tuple(dict.fromkeys(entry.partition(IN_ROLE)[0] for entry in entries))


def any_declares(kinds: Iterable[FaultKind], effect: Effect) -> bool:
    return any(effect in (declared_by(kind) or ()) for kind in kinds)


def stage_of(kind: object) -> int:
    """Returns a kind's `stage`, or 0 if it has none."""
    return int(getattr(kind, "stage", 0))


def is_opt_in(kind: FaultKind) -> bool:
    """Returns whether a kind runs only if it is named. That is the default for shell faults, which suit one system."""
    return bool(getattr(kind, "opt_in", kind.needs == "shell"))
