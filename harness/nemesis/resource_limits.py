"""CPU and memory faults.

A node that is starved of CPU time responds late and intermittently. A server without memory is killed by the kernel,
and cannot restart until the fault ends. Both kinds are exclusive, because other faults could not be verified in time on
a node that barely runs.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from random import Random
from typing import Any, Final

from raftstorm.checkers.faults.effects import Effects
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.fault_arguments import check_names, fraction, node_details, node_set, require_free
from raftstorm.harness.nemesis.process import Kill, ProcessFault
from raftstorm.harness.nemesis.targets import WEIGHTS, choose_nodes, log_uniform, target_variants
from raftstorm.harness.plugins.fault import ClusterView, Variant, require
from raftstorm.harness.plugins.node.capabilities import Capabilities, Evidence

CPU_SHARE_RANGE: Final = (0.02, 0.15)
"""Fractions of one CPU."""
MIN_CPU_SHARE: Final = 0.01


@dataclass(frozen=True)
class CpuLimit:
    targets: tuple[str, ...]
    share: float

    def describe(self) -> Mapping[str, Any]:
        return {"share": self.share}

    async def begin(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.limits).limit_cpu(self.targets, self.share)

    async def end(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.limits).unlimit_cpu(self.targets)


@dataclass(frozen=True)
class MemoryLimit(Kill):
    """A kill by the kernel's OOM killer."""

    async def begin(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.limits).limit_memory(self.targets)

    async def end(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.limits).unlimit_memory(self.targets)


@dataclass(frozen=True)
class CpuFault:
    name: str = "cpu"
    needs: str = "limits"
    exclusive: bool = True
    effects: Effects = frozenset()

    @cached_property
    def variants(self) -> Mapping[str, Variant]:
        return target_variants()

    def plan(self, variant: str, view: ClusterView, rng: Random) -> CpuLimit:
        share = round(log_uniform(rng, *CPU_SHARE_RANGE), 3)
        return CpuLimit(choose_nodes(variant, view, rng), share)

    def from_schedule(self, details: Mapping[str, Any], view: ClusterView) -> CpuLimit:
        """Builds a scripted CPU fault from `nodes` and `share`, the fraction of one CPU that each node gets."""
        check_names(details, ["nodes", "share"], "a cpu fault")
        nodes = node_set(details, "nodes", view)
        if (share := fraction(details, "share")) < MIN_CPU_SHARE:
            raise BadInput(f"'share' must be a fraction of one CPU, from {MIN_CPU_SHARE:g} to 1, not {share:g}")
        return CpuLimit(require_free(nodes, view), share)

    def to_schedule(self, value: Mapping[str, Any]) -> Mapping[str, Any]:
        return node_details(value, "share")


CPU: Final = CpuFault()
MEMORY: Final = ProcessFault("memory", MemoryLimit, WEIGHTS, needs="limits")
