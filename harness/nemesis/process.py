"""Kill, terminate and pause faults.

A kill (SIGKILL) loses everything in the process's memory, including writes that it has buffered. A terminated process
(SIGTERM) runs its shutdown code instead, as in every deployment. Healing restarts either. A paused process (SIGSTOP)
later resumes without knowing that time has passed. All three kinds are exclusive, so a node is never paused while down,
killed while paused, or started twice. With `child`, a kill hits only one process that the server has started.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from random import Random
from typing import Any, ClassVar, Final

from raftstorm.checkers.faults.effects import CHILD, Effect, Effects
from raftstorm.harness.nemesis.fault_arguments import check_names, flag, node_details, node_set, require_free
from raftstorm.harness.nemesis.targets import (
    ALL,
    DEPOSED,
    LEADER,
    MAJORITY,
    MINORITY,
    ONE,
    WEIGHTS,
    choose_nodes,
    target_variants,
)
from raftstorm.harness.plugins.fault import ClusterView, Variant, require
from raftstorm.harness.plugins.node.capabilities import Capabilities, Evidence, KillsChildren


@dataclass(frozen=True)
class Kill:
    targets: tuple[str, ...]
    effects: ClassVar[Effects] = frozenset({Effect.STOPS_PROCESS})

    def describe(self) -> Mapping[str, Any]:
        return {}

    async def begin(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.processes).kill(self.targets)

    async def end(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.processes).restart(self.targets)


class Terminate(Kill):
    async def begin(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.shutdowns).stop(self.targets)


class KillChild(Kill):
    """The server may exit with its child, and is then started when the fault is healed."""

    effects: ClassVar[Effects] = frozenset({Effect.RESTARTS_PROCESS})

    def describe(self) -> Mapping[str, Any]:
        return {CHILD: True}

    async def begin(self, fault: str, capabilities: Capabilities) -> Evidence:
        if not isinstance(capabilities.processes, KillsChildren):
            return Evidence.refused("the servers of this backend have no child processes")
        return await capabilities.processes.kill_child(self.targets)


@dataclass(frozen=True)
class Pause:
    targets: tuple[str, ...]
    effects: ClassVar[Effects] = frozenset({Effect.PAUSES_PROCESS})

    def describe(self) -> Mapping[str, Any]:
        return {}

    async def begin(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.processes).pause(self.targets)

    async def end(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.processes).resume(self.targets)


@dataclass(frozen=True)
class ProcessFault:
    name: str
    injection: type[Kill] | type[Pause]
    weights: Mapping[str, int]
    needs: str = "processes"
    exclusive: bool = True
    sidecars: Sequence[str] = ()
    """The services that are hit only if a schedule or a command names them."""

    @property
    def effects(self) -> Effects:
        return self.injection.effects

    @cached_property
    def variants(self) -> Mapping[str, Variant]:
        return target_variants(self.weights, stops=True)

    def plan(self, variant: str, view: ClusterView, rng: Random) -> Kill | Pause:
        return self.injection(choose_nodes(variant, view, rng))

    def from_schedule(self, details: Mapping[str, Any], view: ClusterView) -> Kill | Pause:
        check_names(details, ["nodes", CHILD] if self.injection is Kill else ["nodes"], f"a {self.name} fault")
        if flag(details, CHILD):
            return KillChild(require_free(node_set(details, "nodes", view), view))
        return self.injection(require_free(self._parse_targets(details.get("nodes"), view), view))

    def _parse_targets(self, names: Any, view: ClusterView) -> tuple[str, ...]:
        """Like `node_set`, but also accepts the names of sidecars."""
        if not isinstance(names, list | tuple) or not names:
            return node_set({"nodes": names}, "nodes", view)  # reports the mistake
        node_names = [name for name in names if name not in self.sidecars]
        nodes = node_set({"nodes": node_names}, "nodes", view) if node_names else ()
        return nodes + tuple(name for name in self.sidecars if name in names)

    def to_schedule(self, value: Mapping[str, Any]) -> Mapping[str, Any]:
        return node_details(value, CHILD)


# Killing many nodes exposes writes that were acknowledged but not synced. Pausing many reveals little.
KILL: Final = ProcessFault("kill", Kill, WEIGHTS | {ONE: 2, MINORITY: 2, LEADER: 4, MAJORITY: 2, ALL: 3, DEPOSED: 2})
TERMINATE: Final = ProcessFault("terminate", Terminate, WEIGHTS, needs="shutdowns")
PAUSE: Final = ProcessFault("pause", Pause, WEIGHTS | {ONE: 2, MINORITY: 2, LEADER: 4})
