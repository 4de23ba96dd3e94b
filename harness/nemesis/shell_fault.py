"""A kind of fault that is made of shell commands: a failpoint, a setting, a compaction. Everything else that a fault
needs is here: targets, proof, schedules and replays.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from random import Random
from typing import Any

from raftstorm.harness.nemesis.details import check_names, node_set, require_free
from raftstorm.harness.nemesis.fault import ClusterView, Variant, require
from raftstorm.harness.nemesis.targets import aimed, choose
from raftstorm.harness.node.capabilities import Capabilities, Evidence, Shell


class ShellFault:
    """A `FaultKind`: give it a name and the commands that run on each node that it hits. Commands find the node's
    server, ports and folders in variables: NODE, PID, CLIENT_PORT, PEER_PORT, CONFIG, DATA, LOGS, PYTHON."""

    name: str
    begins: str
    """It fails if the fault cannot begin."""
    ends: str = ""
    """Lifts the fault, and may run more than once. Empty: the fault ends by itself."""
    holds: str = ""
    """The proof: exit code 0 while the fault is in force, and 1 once it is over. Empty if there is nothing to lift:
    then it is enough that `begins` succeeded."""
    exclusive: bool = True
    """No other fault kills or pauses a server meanwhile."""
    needs: str = "shell"

    def __init_subclass__(cls) -> None:
        if cls.ends and not cls.holds:
            raise TypeError(f"{cls.__name__} needs `holds`: only that proves that `ends` has lifted the fault")

    @cached_property
    def variants(self) -> Mapping[str, Variant]:
        return aimed()

    async def begin(self, fault: str, nodes: tuple[str, ...], shell: Shell) -> Evidence:
        """Raises ControlError."""
        begun = await shell.run(nodes, self.begins)
        if not begun.effective or not self.holds:
            return begun
        return _both(begun, await shell.verify_active(fault, nodes, self.holds))

    async def end(self, fault: str, nodes: tuple[str, ...], shell: Shell) -> Evidence:
        """Raises ControlError."""
        ended = await shell.run(nodes, self.ends) if self.ends else Evidence(effective=True)
        if not ended.effective or not self.holds:
            return ended
        return _both(ended, await shell.verify_inactive(fault, nodes, self.holds))

    def plan(self, variant: str, view: ClusterView, rng: Random) -> Commanded:
        return Commanded(self, choose(variant, view, rng))

    def exact(self, details: Mapping[str, Any], view: ClusterView) -> Commanded:
        """`nodes`: the nodes to hit."""
        check_names(details, ["nodes"], f"the fault {self.name}")
        return Commanded(self, require_free(node_set(details, "nodes", view), view))

    def details_of(self, value: Mapping[str, Any]) -> Mapping[str, Any]:
        return {"nodes": list(value["targets"])}


@dataclass(frozen=True)
class Commanded:
    """An `Injection`."""

    kind: ShellFault
    targets: tuple[str, ...]

    def describe(self) -> Mapping[str, Any]:
        return {}

    async def begin(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await self.kind.begin(fault, self.targets, require(capabilities.shell))

    async def end(self, fault: str, capabilities: Capabilities) -> Evidence:
        return await self.kind.end(fault, self.targets, require(capabilities.shell))


def _both(command: Evidence, proof: Evidence) -> Evidence:
    details = {"command": command.details, "proof": proof.details}
    return Evidence(effective=proof.effective, details=details, reason=proof.reason)
