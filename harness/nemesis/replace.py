"""Replaced nodes: machines that are lost for good with everything on their disks, and empty ones in their place.

This is what an operator does: the lost node is removed from the membership, the new one joins, catches up, and votes
again. Nothing that the others agreed on may have depended on the lost node's memory.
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
from raftstorm.harness.nemesis.targets import FEWER_THAN_HALF, LEADER, ONE, aimed, choose, spares_quorum
from raftstorm.harness.node.capabilities import Capabilities, Evidence


@dataclass(frozen=True)
class Replacement:
    targets: tuple[str, ...]

    def describe(self) -> Mapping[str, Any]:
        return {}

    async def begin(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.replacements).lose(fault, self.targets)

    async def end(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.replacements).replace(fault, self.targets)


@dataclass(frozen=True)
class ReplaceFault:
    name: str = "replace"
    needs: str = "replacements"
    exclusive: bool = True

    @cached_property
    def variants(self) -> Mapping[str, Variant]:
        """The remaining nodes have to remove the lost ones from the membership."""
        return aimed(FEWER_THAN_HALF | {ONE: 3, LEADER: 2})

    def plan(self, variant: str, view: ClusterView, rng: Random) -> Replacement:
        targets = choose(variant, view, rng)
        if not spares_quorum(targets, view):
            raise NoTarget("too few nodes would be left to remove the lost ones")
        return Replacement(targets)

    def exact(self, details: Mapping[str, Any], view: ClusterView) -> Replacement:
        """`nodes`: the lost ones, fewer than half of all."""
        check_names(details, ["nodes"], "a replace fault")
        nodes = node_set(details, "nodes", view)
        if not spares_quorum(nodes, view):
            raise BadInput("'nodes' takes fewer than half of all: the others could not remove more from the cluster")
        return Replacement(require_free(nodes, view))

    def details_of(self, value: Mapping[str, Any]) -> Mapping[str, Any]:
        return {"nodes": list(value["targets"])}


FAULT: Final = ReplaceFault()
