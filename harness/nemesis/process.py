"""Kill and pause: processes that are gone, and processes that stand still.

Killing (SIGKILL) takes everything that the process held in memory, including what it had written but not synced, as far
as the node keeps that to itself. Ending the fault starts it again. Pausing (SIGSTOP) is nastier than it looks: the
process wakes up later without knowing that time has passed.

Both are exclusive: a node that is down is not paused, a paused one is not killed, and nothing is started twice.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from random import Random
from typing import Any, Final

from raftstorm.harness.nemesis.details import check_names, node_set, require_free
from raftstorm.harness.nemesis.fault import ClusterView, Variant, require
from raftstorm.harness.nemesis.targets import ALL, DEPOSED, LEADER, MAJORITY, MINORITY, ONE, WEIGHTS, aimed, choose
from raftstorm.harness.node.capabilities import Capabilities, Evidence


@dataclass(frozen=True)
class Killing:
    targets: tuple[str, ...]

    def describe(self) -> Mapping[str, Any]:
        return {}

    async def begin(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.processes).kill(self.targets)

    async def end(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.processes).restart(self.targets)


@dataclass(frozen=True)
class Pausing:
    targets: tuple[str, ...]

    def describe(self) -> Mapping[str, Any]:
        return {}

    async def begin(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.processes).pause(self.targets)

    async def end(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.processes).resume(self.targets)


@dataclass(frozen=True)
class ProcessFault:
    name: str
    injection: type[Killing] | type[Pausing]
    weights: Mapping[str, int]
    """By target."""
    needs: str = "processes"
    exclusive: bool = True

    @cached_property
    def variants(self) -> Mapping[str, Variant]:
        return aimed(self.weights, stops=True)

    def plan(self, variant: str, view: ClusterView, rng: Random) -> Killing | Pausing:
        return self.injection(choose(variant, view, rng))

    def exact(self, details: Mapping[str, Any], view: ClusterView) -> Killing | Pausing:
        """`nodes`: the nodes to hit."""
        check_names(details, ["nodes"], f"a {self.name}")
        return self.injection(require_free(node_set(details, "nodes", view), view))

    def details_of(self, value: Mapping[str, Any]) -> Mapping[str, Any]:
        return {"nodes": list(value["targets"])}


# Killing many nodes shows what was acknowledged but not synced; pausing many shows little but that time has passed.
KILL: Final = ProcessFault("kill", Killing, WEIGHTS | {ONE: 2, MINORITY: 2, LEADER: 4, MAJORITY: 2, ALL: 3, DEPOSED: 2})
PAUSE: Final = ProcessFault("pause", Pausing, WEIGHTS | {ONE: 2, MINORITY: 2, LEADER: 4})
