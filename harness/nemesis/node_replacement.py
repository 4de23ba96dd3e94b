"""Replacement faults: a machine is lost together with its disk, and an empty one takes its place.

As an operator would, the fault removes the lost node from the membership and lets the new one join and catch up. No
committed state may depend on the lost node.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from random import Random
from typing import Any, Final

from raftstorm.checkers.faults.effects import Effect, Effects
from raftstorm.checkers.raft.catalog import APPLICATION
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.fault_arguments import check_names, node_details, node_set, require_free
from raftstorm.harness.nemesis.targets import (
    LEADER,
    MINORITY_WEIGHTS,
    ONE,
    choose_nodes,
    spares_quorum,
    target_variants,
)
from raftstorm.harness.plugins.fault import ClusterView, NoTarget, Variant, require
from raftstorm.harness.plugins.node.capabilities import Capabilities, Evidence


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
    effects: Effects = frozenset({Effect.STOPS_PROCESS, Effect.REPLACES_NODE, Effect.CHANGES_MEMBERSHIP})
    opt_in: bool = True
    """A replacement needs all other nodes to be healthy, which is rare among other faults, and a kind that never takes
    effect makes the verdict unknown."""

    @cached_property
    def variants(self) -> Mapping[str, Variant]:
        """The variants, which all lose only a minority, because a quorum must remove the lost nodes from the
        membership."""
        variants = target_variants(MINORITY_WEIGHTS | {ONE: 3, LEADER: 2})
        return {name: variant._replace(feature=APPLICATION) for name, variant in variants.items()}

    def plan(self, variant: str, view: ClusterView, rng: Random) -> Replacement:
        targets = choose_nodes(variant, view, rng)
        if not spares_quorum(targets, view):
            raise NoTarget("too few nodes would be left to remove the lost ones")
        return Replacement(targets)

    def from_schedule(self, details: Mapping[str, Any], view: ClusterView) -> Replacement:
        """Builds a scripted replacement fault from `nodes`, which must be a minority."""
        check_names(details, ["nodes"], "a replace fault")
        nodes = node_set(details, "nodes", view)
        if not spares_quorum(nodes, view):
            raise BadInput("'nodes' must be fewer than half of all nodes, so that the rest can remove them")
        return Replacement(require_free(nodes, view))

    def to_schedule(self, value: Mapping[str, Any]) -> Mapping[str, Any]:
        return node_details(value)


FAULT: Final = ReplaceFault()
