"""A base class for faults that consist of shell commands, such as a failpoint or a forced compaction."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from functools import cached_property
from random import Random
from typing import Any

from raftstorm.checkers.faults.effects import Effect
from raftstorm.harness.nemesis.fault_arguments import check_names, node_details, node_set, require_free
from raftstorm.harness.nemesis.targets import choose_nodes, target_variants
from raftstorm.harness.plugins.fault import ClusterView, Variant, require
from raftstorm.harness.plugins.node.capabilities import Capabilities, Evidence, Shell


class ShellFault:
    """A `FaultKind` whose subclasses only set a name and the commands to run on each target.

    Commands can use the variables NODE, PID, CLIENT_PORT, PEER_PORT, CONFIG, DATA, LOGS and PYTHON.
    """

    name: str
    inject: str
    """Injects the fault, and exits with a non-zero code if it cannot."""
    heal: str = ""
    """Heals the fault, and may run more than once. Leave it empty if the fault ends by itself."""
    probe: str = ""
    """Exits with 0 while the fault is active and with 1 afterwards. If empty, the success of `inject` is enough."""
    exclusive: bool = True
    """Keeps other faults from killing or pausing the targets."""
    effects: Collection[Effect | str] | None = None
    """What the commands do to a node, such as `["stops-process"]`, or `[]` if no `Effect` applies. With None, checkers
    assume that they may restart the server and damage its files."""
    needs: str = "shell"

    def __init_subclass__(cls) -> None:
        if cls.heal and not cls.probe:
            raise TypeError(f"{cls.__name__} needs `probe`: without it, nothing verifies that `heal` healed the fault")

    @cached_property
    def variants(self) -> Mapping[str, Variant]:
        return target_variants()

    async def begin(self, fault: str, nodes: tuple[str, ...], shell: Shell) -> Evidence:
        begun = await shell.run(nodes, self.inject)
        if not begun.effective or not self.probe:
            return begun
        return _combine(begun, await shell.verify_active(fault, nodes, self.probe))

    async def end(self, fault: str, nodes: tuple[str, ...], shell: Shell) -> Evidence:
        lapsed = (await shell.run(nodes, self.probe)).reason if self.heal else None
        ended = await shell.run(nodes, self.heal) if self.heal else Evidence(effective=True)
        if ended.effective and self.probe:
            ended = _combine(ended, await shell.verify_inactive(fault, nodes, self.probe))
        return replace(ended, lapsed=lapsed)

    def plan(self, variant: str, view: ClusterView, rng: Random) -> ShellInjection:
        return ShellInjection(self, choose_nodes(variant, view, rng))

    def from_schedule(self, details: Mapping[str, Any], view: ClusterView) -> ShellInjection:
        check_names(details, ["nodes"], f"the fault {self.name}")
        return ShellInjection(self, require_free(node_set(details, "nodes", view), view))

    def to_schedule(self, value: Mapping[str, Any]) -> Mapping[str, Any]:
        return node_details(value)


@dataclass(frozen=True)
class ShellInjection:
    kind: ShellFault
    targets: tuple[str, ...]

    def describe(self) -> Mapping[str, Any]:
        return {}

    async def begin(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await self.kind.begin(fault, self.targets, require(capabilities.shell))

    async def end(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await self.kind.end(fault, self.targets, require(capabilities.shell))


def _combine(command: Evidence, proof: Evidence) -> Evidence:
    details = {"command": command.details, "proof": proof.details}
    return Evidence(effective=proof.effective, details=details, reason=proof.reason)
