"""Membership faults: removing nodes and adding them back, and transferring leadership.

A removed node keeps running and must not disrupt the cluster. In some systems its server exits instead, and then no
other fault can target it. Changes go through the system's own API, concurrently with other faults.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from random import Random
from typing import Any, Final

from raftstorm.checkers.faults.effects import Effect, Effects
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.fault_arguments import check_names, node_set, require_free
from raftstorm.harness.nemesis.targets import ALL, WEIGHTS, choose_nodes, known_leader, target_variants
from raftstorm.harness.plugins.fault import ClusterView, NoTarget, Variant, require
from raftstorm.harness.plugins.node.capabilities import Capabilities, Evidence

HAND_OVER: Final = "hand-over"
UNAVAILABLE_SUCCESSOR_PROBABILITY: Final = 0.8
"""How often a transfer targets a node that is down or paused, if there is one. The leader must then abort it."""


@dataclass(frozen=True)
class Removal:
    targets: tuple[str, ...]
    held: tuple[str, ...] = ()

    def describe(self) -> Mapping[str, Any]:
        return {}

    async def begin(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.membership).remove(fault, self.targets)

    async def end(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.membership).restore(fault)


@dataclass(frozen=True)
class LeadershipTransfer:
    """A fault that transfers leadership to another node. It needs no healing."""

    to: str

    @property
    def targets(self) -> tuple[str, ...]:
        return (self.to,)

    def describe(self) -> Mapping[str, Any]:
        return {"to": self.to}

    async def begin(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.membership).transfer(self.to)

    async def end(self, fault: str, capabilities: Capabilities) -> Evidence:
        return Evidence(effective=True)


@dataclass(frozen=True)
class MembershipFault:
    """The kind of fault that changes cluster membership.

    It is not exclusive, since a removed node can still be killed or paused."""

    name: str = "membership"
    needs: str = "membership"
    exclusive: bool = False
    effects: Effects = frozenset({Effect.CHANGES_MEMBERSHIP})

    @cached_property
    def variants(self) -> Mapping[str, Variant]:
        weights = {
            target: weight for target, weight in WEIGHTS.items() if target != ALL
        }  # at least one node must remain
        return {
            name: variant._replace(feature="transfer" if name == HAND_OVER else "membership")
            for name, variant in target_variants({**weights, HAND_OVER: 4}).items()
        }

    def plan(self, variant: str, view: ClusterView, rng: Random) -> Removal | LeadershipTransfer:
        if len(view.nodes) < 2:
            raise NoTarget("there is no other node")
        if variant == HAND_OVER:
            return LeadershipTransfer(_successor(view, rng))
        removed = choose_nodes(variant, view, rng)
        if len(removed) == len(view.nodes):
            raise NoTarget("at least one node must remain")
        return _removal(removed, view)

    def from_schedule(self, details: Mapping[str, Any], view: ClusterView) -> Removal | LeadershipTransfer:
        """Builds a scripted membership fault from either `nodes` to remove or `to`, the next leader."""
        check_names(details, ["nodes", "to"], "a membership fault")
        if len(details) != 1:
            raise BadInput("a membership fault takes either 'nodes' (the nodes to remove) or 'to' (the next leader)")
        if "to" in details:
            (to,) = node_set({"to": [details["to"]]}, "to", view)
            return LeadershipTransfer(to)
        nodes = node_set(details, "nodes", view)
        if len(nodes) == len(view.nodes):
            raise BadInput("'nodes' lists every node, but at least one must remain in the cluster")
        return _removal(nodes, view)

    def to_schedule(self, value: Mapping[str, Any]) -> Mapping[str, Any]:
        return {"to": value["to"]} if "to" in value else {"nodes": list(value["targets"])}


def _successor(view: ClusterView, rng: Random) -> str:
    leader = known_leader(view)
    unavailable = [name for name in view.nodes if name in view.busy and name != leader]
    if unavailable and rng.random() < UNAVAILABLE_SUCCESSOR_PROBABILITY:
        return rng.choice(unavailable)
    return rng.choice([name for name in view.nodes if name != leader])


def _removal(nodes: tuple[str, ...], view: ClusterView) -> Removal:
    """Plans the removal of nodes. Raises NoTarget if removal would stop a server that another fault is using."""
    return Removal(require_free(nodes, view), held=nodes) if view.exits_on_removal else Removal(nodes)


FAULT: Final = MembershipFault()
