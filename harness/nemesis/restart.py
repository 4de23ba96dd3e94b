"""Restart faults, which kill servers and start them again repeatedly.

- storm: the same nodes crash together over and over. Each crash hits a server that has just truncated its log, has just
  read back its vote, or is still catching up.
- rolling: each node restarts once the previous one responds again, as in a deployment. There is always a quorum, but
  never one that has been up for long.

Both hold all their targets throughout, and list their kills in the evidence of the end event.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cached_property
from random import Random
from typing import Any, Final

from raftstorm.checkers.cluster.fault_intervals import TOOK_EFFECT
from raftstorm.checkers.faults.effects import Effect, Effects
from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.fault_arguments import (
    check_names,
    node_details,
    node_list,
    node_set,
    positive_seconds,
    require_free,
)
from raftstorm.harness.nemesis.targets import ALL, DEPOSED, WEIGHTS, choose_nodes, target_variants
from raftstorm.harness.plugins.fault import ClusterView, Variant, require
from raftstorm.harness.plugins.node.capabilities import Capabilities, Evidence
from raftstorm.harness.world import Future, World

STORM: Final = "storm"
ROLLING: Final = "rolling"
UP_S: Final = (0.02, 1.0)
"""The time from a server listening again to its next kill."""
DOWN_S: Final = (0.02, 0.3)

KillRecord = dict[str, Any]
"""The nodes of one kill, when it took effect on each real one, and the reason if it failed."""


@dataclass(frozen=True)
class RepeatedRestart:
    """The base class of restart storms and rolling restarts, which record each kill and end with all nodes up."""

    targets: tuple[str, ...]
    kills: list[KillRecord] = field(default_factory=list, compare=False, kw_only=True)

    async def end(self, fault: str, capabilities: Capabilities) -> Evidence:
        up = await require(capabilities.processes).restart(self.targets)
        return Evidence(effective=up.effective, details={**up.details, "kills": self.kills}, reason=up.reason)

    async def _kill(self, names: tuple[str, ...], capabilities: Capabilities) -> Evidence:
        killed = await require(capabilities.processes).kill(names)
        failure = {} if killed.effective else {"trouble": killed.reason}
        times = {name: each[TOOK_EFFECT] for name, each in killed.details.items() if TOOK_EFFECT in each}
        self.kills.append({"nodes": list(names), **failure, **({TOOK_EFFECT: times} if times else {})})
        return killed


@dataclass(frozen=True)
class Storm(RepeatedRestart):
    up_s: float
    down_s: float

    def describe(self) -> Mapping[str, Any]:
        return {"shape": STORM, "up_s": self.up_s, "down_s": self.down_s}

    async def begin(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await self._kill(self.targets, capabilities)

    async def sustain(self, fault: str, capabilities: Capabilities, world: World, stop: Future[None]) -> None:
        while not stop.done():
            await world.sleep(self.down_s)
            await require(capabilities.processes).restart(self.targets, prove=False)
            if stop.done():
                return
            await world.sleep(self.up_s)
            await self._kill(self.targets, capabilities)


@dataclass(frozen=True)
class Rolling(RepeatedRestart):
    """Restarts the `targets` in order."""

    def describe(self) -> Mapping[str, Any]:
        return {"shape": ROLLING}

    async def begin(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await self._kill(self.targets[:1], capabilities)

    async def sustain(self, fault: str, capabilities: Capabilities, world: World, stop: Future[None]) -> None:
        processes = require(capabilities.processes)
        for previous, name in zip(self.targets, self.targets[1:], strict=False):
            up = await processes.restart((previous,))
            if stop.done() or not up.effective:
                return
            await self._kill((name,), capabilities)
        await processes.restart(self.targets[-1:])


@dataclass(frozen=True)
class RestartFault:
    name: str = "restart"
    needs: str = "processes"
    exclusive: bool = True
    effects: Effects = frozenset({Effect.RESTARTS_PROCESS})

    @cached_property
    def variants(self) -> Mapping[str, Variant]:
        """The variants. Restart storms last long, unless they make the cluster lose its quorum."""
        storms = target_variants(WEIGHTS | {DEPOSED: 1}, shape=STORM, stops=True).items()
        return {
            **{name: Variant(variant.weight, long=not variant.brief) for name, variant in storms},
            ROLLING: Variant(3, long=True),
        }

    def plan(self, variant: str, view: ClusterView, rng: Random) -> Storm | Rolling:
        if variant == ROLLING:
            everyone = choose_nodes(ALL, view, rng)
            return Rolling(tuple(rng.sample(everyone, len(everyone))))
        targets = choose_nodes(variant.removeprefix(f"{STORM}-"), view, rng)
        return Storm(targets, round(rng.uniform(*UP_S), 3), round(rng.uniform(*DOWN_S), 3))

    def from_schedule(self, details: Mapping[str, Any], view: ClusterView) -> Storm | Rolling:
        """Builds a scripted restart fault from `shape` and `nodes`, plus `up_s` and `down_s` for a storm.

        A rolling restart follows the order of `nodes`."""
        check_names(details, ["nodes", "shape", "up_s", "down_s"], "a restart")
        shape = details.get("shape")
        if shape not in (STORM, ROLLING):
            given = f"not {shape!r}" if shape else "and is missing"
            raise BadInput(f"'shape' takes {STORM} or {ROLLING}, {given}")
        if shape == ROLLING:
            if "up_s" in details or "down_s" in details:
                raise BadInput("'up_s' and 'down_s' apply only to storms, not to rolling restarts")
            return Rolling(require_free(node_list(details.get("nodes"), "nodes", view), view))
        nodes = require_free(node_set(details, "nodes", view), view)
        return Storm(nodes, positive_seconds(details, "up_s"), positive_seconds(details, "down_s"))

    def to_schedule(self, value: Mapping[str, Any]) -> Mapping[str, Any]:
        return node_details(value, "shape", "up_s", "down_s")


FAULT: Final = RestartFault()
