"""Limits: nodes that have too little processor time, and nodes whose memory is used up.

A starved node is neither up nor down: it answers late, now and then, and does not know why. A node whose memory is used
up is killed by the kernel, and cannot come back before the fault ends.

Both are exclusive: a node that hardly runs cannot prove other faults in time.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from math import exp, log
from random import Random
from typing import Any, Final

from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.details import check_names, fraction, node_set, require_free
from raftstorm.harness.nemesis.fault import ClusterView, Variant, require
from raftstorm.harness.nemesis.targets import aimed, choose
from raftstorm.harness.node.capabilities import Capabilities, Evidence

SHARE: Final = (0.02, 0.15)
"""The range of the share of one processor."""
LEAST_SHARE: Final = 0.01


@dataclass(frozen=True)
class Starving:
    targets: tuple[str, ...]
    share: float

    def describe(self) -> Mapping[str, Any]:
        return {"share": self.share}

    async def begin(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.limits).limit_cpu(self.targets, self.share)

    async def end(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.limits).unlimit_cpu(self.targets)


@dataclass(frozen=True)
class Exhausting:
    targets: tuple[str, ...]

    def describe(self) -> Mapping[str, Any]:
        return {}

    async def begin(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.limits).limit_memory(self.targets)

    async def end(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.limits).unlimit_memory(self.targets)


@dataclass(frozen=True)
class CpuFault:
    name: str = "cpu"
    needs: str = "limits"
    exclusive: bool = True

    @cached_property
    def variants(self) -> Mapping[str, Variant]:
        return aimed()

    def plan(self, variant: str, view: ClusterView, rng: Random) -> Starving:
        """Shares are spread evenly on a logarithmic scale."""
        share = round(exp(rng.uniform(log(SHARE[0]), log(SHARE[1]))), 3)
        return Starving(choose(variant, view, rng), share)

    def exact(self, details: Mapping[str, Any], view: ClusterView) -> Starving:
        """`nodes`: the starved nodes; `share`: how much of one processor each of them gets."""
        check_names(details, ["nodes", "share"], "a cpu fault")
        nodes = node_set(details, "nodes", view)
        if (share := fraction(details, "share")) < LEAST_SHARE:
            raise BadInput(f"'share' takes {LEAST_SHARE:g} to 1 of a processor, not {share:g}")
        return Starving(require_free(nodes, view), share)

    def details_of(self, value: Mapping[str, Any]) -> Mapping[str, Any]:
        return {"nodes": list(value["targets"]), "share": value["share"]}


@dataclass(frozen=True)
class MemoryFault:
    name: str = "memory"
    needs: str = "limits"
    exclusive: bool = True

    @cached_property
    def variants(self) -> Mapping[str, Variant]:
        return aimed(stops=True)

    def plan(self, variant: str, view: ClusterView, rng: Random) -> Exhausting:
        return Exhausting(choose(variant, view, rng))

    def exact(self, details: Mapping[str, Any], view: ClusterView) -> Exhausting:
        """`nodes`: the nodes whose memory is used up."""
        check_names(details, ["nodes"], "a memory fault")
        return Exhausting(require_free(node_set(details, "nodes", view), view))

    def details_of(self, value: Mapping[str, Any]) -> Mapping[str, Any]:
        return {"nodes": list(value["targets"])}


CPU: Final = CpuFault()
MEMORY: Final = MemoryFault()
