"""Network partitions.

Clients and control connections are never cut, because the responses on the wrong side of a partition are exactly what
is being tested.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import cached_property
from random import Random
from typing import Any, Final

from raftstorm.checkers.faults.effects import Effect, Effects
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis import fault_arguments, partition_shapes
from raftstorm.harness.nemesis.fault_arguments import check_names, node_list
from raftstorm.harness.nemesis.partition_shapes import Links
from raftstorm.harness.nemesis.targets import in_order, known_leader, majority, sample_nodes
from raftstorm.harness.plugins.fault import ClusterView, NoTarget, Variant, require
from raftstorm.harness.plugins.node.capabilities import Capabilities, Evidence, Link


@dataclass(frozen=True)
class Cut:
    """A planned partition. `groups` only describes it in reports."""

    links: Links
    groups: tuple[tuple[str, ...], ...]

    @property
    def targets(self) -> tuple[str, ...]:
        return partition_shapes.endpoints(self.links)

    @property
    def cut_off(self) -> tuple[str, ...]:
        """The smaller of two sides."""
        return min(self.groups, key=len) if len(self.groups) == 2 else ()

    def describe(self) -> Mapping[str, Any]:
        return {"groups": self.groups, "cut": partition_shapes.labels(self.links)}

    async def begin(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.network).cut(fault, self.links)

    async def end(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.network).heal(fault)


def _split(view: ClusterView, group: list[str] | tuple[str, ...]) -> Cut:
    """Separates `group` from all other nodes, whatever their role."""
    left = in_order(group, view)
    right = tuple(name for name in (*view.nodes, *view.outside) if name not in left)
    return Cut(partition_shapes.components(left, right), (left, right))


def halves(view: ClusterView, rng: Random) -> Cut:
    """Splits the nodes as evenly as possible. With an even number of nodes, neither side has a majority."""
    if len(view.nodes) < 2:
        raise NoTarget("a single node has no halves")
    return _split(view, sample_nodes(view.nodes, len(view.nodes) // 2, view.leader, rng))


def majority_minority(view: ClusterView, rng: Random) -> Cut:
    """Splits off a minority of any size, which includes the leader half of the time."""
    max_size = max(1, len(view.nodes) - majority(len(view.nodes)))
    return _split(view, sample_nodes(view.nodes, rng.randint(1, max_size), view.leader, rng))


def isolate_leader(view: ClusterView, rng: Random) -> Cut:
    return _split(view, [known_leader(view)])


def isolate_one(view: ClusterView, rng: Random) -> Cut:
    return _split(view, [rng.choice(view.nodes)])


def bridge(view: ClusterView, rng: Random) -> Cut:
    """Splits the nodes into two sides that are connected only through one bridge node."""
    if len(view.nodes) < 3:
        raise NoTarget("a bridge needs three nodes")
    middle, *others = rng.sample(view.nodes, len(view.nodes))
    side = len(others) // 2
    left, right = in_order(others[:side], view), in_order(others[side:], view)
    return Cut(partition_shapes.bridge(left, middle, right), (left, (middle,), right))


def majorities_ring(view: ClusterView, rng: Random) -> Cut:
    """Partitions the nodes so that each can reach a majority, and no two reach the same majority."""
    ring = tuple(rng.sample(view.nodes, len(view.nodes)))
    links = partition_shapes.majorities_ring(ring)
    if not links:
        raise NoTarget("a ring of majorities needs four nodes")
    return Cut(links, (ring,))


def one_way(view: ClusterView, rng: Random) -> Cut:
    """Cuts either the incoming or the outgoing links of one node, which is the leader half of the time."""
    (victim,) = sample_nodes(view.nodes, 1, view.leader, rng)
    others = tuple(name for name in (*view.nodes, *view.outside) if name != victim)
    groups = ((victim,), others) if rng.random() < 0.5 else (others, (victim,))
    return Cut(partition_shapes.one_way(*groups), groups)


TIER: Final = "tier"
"""The variant that separates all nodes of one role from the other roles."""
_PLANS: Final[Mapping[str, tuple[Variant, Callable[[ClusterView, Random], Cut]]]] = {
    "halves": (Variant(1), halves),
    "majority-minority": (Variant(2), majority_minority),
    "isolate-leader": (Variant(5), isolate_leader),
    "isolate-one": (Variant(1), isolate_one),
    "bridge": (Variant(1, min_nodes=3), bridge),
    "majorities-ring": (Variant(1, min_nodes=4), majorities_ring),
    "one-way": (Variant(2), one_way),
}


@dataclass(frozen=True)
class Partition:
    name: str = "partition"
    needs: str = "network"
    exclusive: bool = False
    effects: Effects = frozenset({Effect.CUTS_LINKS})
    positional: str = "groups"

    @cached_property
    def variants(self) -> Mapping[str, Variant]:
        return {name: variant for name, (variant, _) in _PLANS.items()}

    @property
    def role_variants(self) -> Mapping[str, Variant]:
        return {TIER: Variant(3)}

    def plan(self, variant: str, view: ClusterView, rng: Random) -> Cut:
        if len(view.nodes) + len(view.outside) < 2:
            raise NoTarget("a single node cannot be partitioned")
        return _split(view, view.nodes) if variant == TIER else _PLANS[variant][1](view, rng)

    def from_schedule(self, details: Mapping[str, Any], view: ClusterView) -> Cut:
        """Builds a scripted partition from either the `links` to cut or `groups` to separate.

        A node outside all groups reaches everyone. A single group is separated from all other nodes."""
        check_names(details, ["groups", "links"], "a partition")
        if len(details) != 1:
            raise BadInput("a partition takes either 'groups' or 'links'")
        return (
            _cut_links(fault_arguments.links(details, view), view)
            if "links" in details
            else _cut_groups(details["groups"], view)
        )

    def to_schedule(self, value: Mapping[str, Any]) -> Mapping[str, Any]:
        """Returns groups if they describe the partition completely, otherwise links."""
        links = frozenset(Link(*link.split("->")) for link in value["cut"])
        groups = [list(group) for group in value["groups"]]
        if len(groups) > 1 and partition_shapes.components(*groups) == links:
            return {"groups": groups}
        return {"links": [list(link) for link in sorted(links)]}


def _cut_groups(value: Any, view: ClusterView) -> Cut:
    if not isinstance(value, list | tuple) or not value:
        raise BadInput("'groups' takes a list of lists of nodes")
    groups = tuple(node_list(group, "groups", view) for group in value)
    grouped = [name for group in groups for name in group]
    if len(groups) == 1:
        groups = (*groups, tuple(name for name in view.nodes if name not in grouped))
    if not groups[-1]:
        raise BadInput("a group in 'groups' contains every node, so nothing would be cut")
    if len(set(grouped)) < len(grouped):
        raise BadInput("a node is in two 'groups'")
    return Cut(partition_shapes.components(*groups), groups)


def _cut_links(links: Links, view: ClusterView) -> Cut:
    sources = tuple(name for name in view.nodes if any(link.source == name for link in links))
    targets = tuple(name for name in view.nodes if any(link.target == name for link in links))
    return Cut(
        links, (sources, targets) if not set(sources) & set(targets) else (tuple(dict.fromkeys(sources + targets)),)
    )


FAULT: Final = Partition()
