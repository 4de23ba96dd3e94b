"""Repeated TCP connection resets, and connections that die without one.

A partition delays data, and TCP retransmits much of it. A reset closes the connection in the middle of a message, so
the sender cannot know how much arrived, as when a middlebox drops its state.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from math import inf
from random import Random
from typing import Any, Final

from raftstorm.checkers.faults.effects import SILENT, Effects
from raftstorm.harness.nemesis.fault_arguments import check_names, flag, link_details, links, positive_seconds
from raftstorm.harness.nemesis.packets import EVERYWHERE, GROUPS, LINK, NODE, choose_links
from raftstorm.harness.nemesis.partition_shapes import endpoints, labels
from raftstorm.harness.nemesis.targets import log_uniform
from raftstorm.harness.plugins.fault import ClusterView, NoTarget, Variant, require
from raftstorm.harness.plugins.node.capabilities import Capabilities, Evidence, Link, SilencesConnections

INTERVAL_RANGE_S: Final = (0.05, 2.0)
_WEIGHTS: Final = {EVERYWHERE: 2, NODE: 2, LINK: 1, GROUPS: 1}


@dataclass(frozen=True)
class ConnectionResets:
    """Resets the connections that each link's source has opened to its target."""

    links: frozenset[Link]
    every_s: float

    @property
    def targets(self) -> tuple[str, ...]:
        return endpoints(self.links)

    def describe(self) -> Mapping[str, Any]:
        return {"links": labels(self.links), "every_s": self.every_s}

    async def begin(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.resets).begin(fault, self.links, self.every_s)

    async def end(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.resets).end(fault)


class SilentDrop(ConnectionResets):
    """The existing connections die for good, and neither end is notified, as when a NAT forgets them."""

    def describe(self) -> Mapping[str, Any]:
        return {"links": labels(self.links), SILENT: True}

    async def begin(self, fault: str, capabilities: Capabilities) -> Evidence:
        if not isinstance(capabilities.resets, SilencesConnections):
            return Evidence.refused("a silent drop needs nodes in containers")
        return await capabilities.resets.silence(fault, self.links)


@dataclass(frozen=True)
class ResetFault:
    name: str = "reset"
    needs: str = "resets"
    exclusive: bool = False
    effects: Effects = frozenset()

    @cached_property
    def variants(self) -> Mapping[str, Variant]:
        return {name: Variant(weight) for name, weight in _WEIGHTS.items()}

    def plan(self, variant: str, view: ClusterView, rng: Random) -> ConnectionResets:
        if len(view.nodes) + len(view.outside) < 2:
            raise NoTarget("there are no connections between fewer than two nodes")
        return ConnectionResets(choose_links(variant, view, rng), round(log_uniform(rng, *INTERVAL_RANGE_S), 3))

    def from_schedule(self, details: Mapping[str, Any], view: ClusterView) -> ConnectionResets:
        """Builds a scripted reset fault from `links`, and either `silent` or `every_s`, the seconds between resets."""
        if flag(details, SILENT):
            check_names(details, ["links", SILENT], "a silent reset fault")
            return SilentDrop(links(details, view), every_s=inf)
        check_names(details, ["links", "every_s", SILENT], "a reset fault")
        return ConnectionResets(links(details, view), positive_seconds(details, "every_s"))

    def to_schedule(self, value: Mapping[str, Any]) -> Mapping[str, Any]:
        return link_details(value, "every_s", SILENT)


FAULT: Final = ResetFault()
