"""Upgrade and downgrade faults, which move nodes between the version that they started with and `--upgrade-to`.

One fault stops its nodes gracefully and switches their executable or image; healing starts them again. Unlike any other
fault, it leaves a change behind. A rolling upgrade is a series of such faults, so other faults hit the mixed cluster in
between, and each step can be replayed or removed on its own.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from random import Random
from typing import Any, ClassVar, Final

from raftstorm.checkers.faults.effects import Effect, Effects
from raftstorm.harness.nemesis.fault_arguments import check_names, node_details, node_set, require_free
from raftstorm.harness.nemesis.targets import ONE, sample_nodes
from raftstorm.harness.plugins.fault import ClusterView, Finished, NoTarget, Variant, require
from raftstorm.harness.plugins.node.capabilities import Capabilities, Evidence, Version


@dataclass(frozen=True)
class VersionChange:
    targets: tuple[str, ...]
    to: Version

    def describe(self) -> Mapping[str, Any]:
        return {"to": str(self.to)}

    async def begin(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.upgrades).switch(self.targets, self.to)

    async def end(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await require(capabilities.upgrades).start(self.targets)


@dataclass(frozen=True)
class VersionFault:
    name: str
    to: Version
    stage: int
    needs: str = "upgrades"
    exclusive: bool = True
    opt_in: bool = True
    live_duration_s: float = 1.0
    effects: Effects = frozenset({Effect.STOPS_PROCESS, Effect.CHANGES_VERSION})
    variants: ClassVar[Mapping[str, Variant]] = {ONE: Variant(1, brief=True)}

    def plan(self, variant: str, view: ClusterView, rng: Random) -> VersionChange:
        """Chooses the next node of a rolling change, once the previous one is back."""
        versions = self._versions(view)
        if switching := [name for name, version in versions.items() if version is Version.SWITCHING]:
            raise NoTarget(f"{', '.join(switching)} is still changing its version")
        if not (eligible := [name for name in view.nodes if name in versions]):
            raise NoTarget(f"--upgrade-to does not apply to {', '.join(view.nodes)}; use --nemesis {self.name}@ROLE")
        if not (remaining := [name for name in eligible if versions[name] is not self.to]):
            raise Finished(f"every node runs the {self.to} version")
        if not (free := [name for name in remaining if name not in view.busy]):
            raise NoTarget(f"{', '.join(remaining)} is held by another fault")
        return VersionChange(tuple(sample_nodes(free, 1, view.leader, rng)), self.to)

    def from_schedule(self, details: Mapping[str, Any], view: ClusterView) -> VersionChange:
        check_names(details, ["nodes"], f"the {self.name}")
        nodes, versions = require_free(node_set(details, "nodes", view), view), self._versions(view)
        for name in nodes:
            if name not in versions:
                raise NoTarget(f"--upgrade-to does not apply to {name}")
            if versions[name] is self.to:
                raise NoTarget(f"{name} already runs the {self.to} version")
        return VersionChange(nodes, self.to)

    def to_schedule(self, value: Mapping[str, Any]) -> Mapping[str, Any]:
        return node_details(value)

    def _versions(self, view: ClusterView) -> Mapping[str, Version]:
        """Before the run, when faults are only validated, every node is assumed to be a possible target."""
        other = Version.OLD if self.to is Version.NEW else Version.NEW
        return dict.fromkeys(view.nodes, other) if view.versions is None else view.versions


UPGRADE: Final = VersionFault("upgrade", Version.NEW, stage=1)
DOWNGRADE: Final = VersionFault("downgrade", Version.OLD, stage=2)
