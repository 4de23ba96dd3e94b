"""Membership: nodes that leave the cluster and come back, and leaders that transfer their leadership.

A node that has left keeps running, hears nothing, and must not disturb the others; when it comes back it has to catch
up. (Some systems end its server, and then no other fault can hit the node.) The change goes through the system's own
interface, during all other faults.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from random import Random
from typing import Any, Final

from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.details import check_names, node_set, require_free
from raftstorm.harness.nemesis.fault import ClusterView, NoTarget, Variant, require
from raftstorm.harness.nemesis.targets import ALL, WEIGHTS, aimed, choose, known_leader
from raftstorm.harness.node.capabilities import Capabilities, Evidence

HAND_OVER: Final = "hand-over"
IN_VAIN: Final = 0.8
"""Share of hand-overs that go to a node that is down or stands still, if there is one: its leader has to give up."""


@dataclass(frozen=True)
class Leaving:
    targets: tuple[str, ...]
    held: tuple[str, ...] = ()

    def describe(self) -> Mapping[str, Any]:
        return {}

    async def begin(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.membership).remove(fault, self.targets)

    async def end(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.membership).restore(fault)


@dataclass(frozen=True)
class HandingOver:
    """There is nothing to lift: somebody leads, as before."""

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
    """Not exclusive: a node that has left can still be killed or paused, if it has a server. The capability keeps track
    of the nodes that have left because of any fault."""

    name: str = "membership"
    needs: str = "membership"
    exclusive: bool = False

    @cached_property
    def variants(self) -> Mapping[str, Variant]:
        """At least one node has to stay."""
        leaving = {target: weight for target, weight in WEIGHTS.items() if target != ALL}
        return aimed({**leaving, HAND_OVER: 4})

    def plan(self, variant: str, view: ClusterView, rng: Random) -> Leaving | HandingOver:
        if len(view.nodes) < 2:
            raise NoTarget("there is no other node")
        if variant == HAND_OVER:
            return HandingOver(_successor(view, rng))
        leaving = choose(variant, view, rng)
        if len(leaving) == len(view.nodes):
            raise NoTarget("at least one node has to stay")
        return _leaving(leaving, view)

    def exact(self, details: Mapping[str, Any], view: ClusterView) -> Leaving | HandingOver:
        """`nodes` that leave, or `to`, the next leader."""
        check_names(details, ["nodes", "to"], "a membership fault")
        if len(details) != 1:
            raise BadInput("a membership fault takes either 'nodes', which leave, or 'to', the next leader")
        if "to" in details:
            (to,) = node_set({"to": [details["to"]]}, "to", view)
            return HandingOver(to)
        nodes = node_set(details, "nodes", view)
        if len(nodes) == len(view.nodes):
            raise BadInput("at least one node has to stay: 'nodes' names all of them")
        return _leaving(nodes, view)

    def details_of(self, value: Mapping[str, Any]) -> Mapping[str, Any]:
        return {"to": value["to"]} if "to" in value else {"nodes": list(value["targets"])}


def _successor(view: ClusterView, rng: Random) -> str:
    leader = known_leader(view)
    away = [name for name in view.nodes if name in view.busy and name != leader]
    if away and rng.random() < IN_VAIN:
        return rng.choice(away)
    return rng.choice([name for name in view.nodes if name != leader])


def _leaving(nodes: tuple[str, ...], view: ClusterView) -> Leaving:
    """Raises NoTarget if the nodes have to be free, and are not."""
    return Leaving(require_free(nodes, view), held=nodes) if view.leavers_end else Leaving(nodes)


FAULT: Final = MembershipFault()
