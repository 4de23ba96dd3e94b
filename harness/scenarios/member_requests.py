"""Sends a scenario's changes of the members and records them, and stops and starts the nodes that it removes.

Two faults outlast `Stage.heal`. One lets a node be removed, which excuses its exit. The other keeps it down.
If the run ends in the middle of a scenario, healing either of them makes its node a voter again.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final

import msgspec

from raftstorm.checkers.events import EventType
from raftstorm.checkers.faults.effects import Effect, Effects
from raftstorm.checkers.faults.outcomes import Done
from raftstorm.checkers.raft.member_changes import BY_REQUEST, MEMBER_CHANGE, REQUESTS, Change, ChangeKind
from raftstorm.harness.errors import PluginError, ServerEnded
from raftstorm.harness.nemesis.logged_action import EventSink, LoggedAction
from raftstorm.harness.nemesis.membership import MembershipFault
from raftstorm.harness.plugins.fault import ClusterView
from raftstorm.harness.plugins.node.capabilities import Capabilities, EmptiesNodes, Evidence, Processes, RequestsChanges
from raftstorm.harness.plugins.system import Definite, Indefinite
from raftstorm.harness.scenarios.faults import Fault, Faults
from raftstorm.harness.scenarios.requests import Requests

_KIND: Final = "removable"


@dataclass
class _Removable:
    owner: MemberRequests
    targets: tuple[str, ...]
    effects: Effects = frozenset({Effect.CHANGES_MEMBERSHIP})

    def describe(self) -> Mapping[str, Any]:
        return {BY_REQUEST: True}

    async def begin(self, fault: str, capabilities: Capabilities) -> Evidence:
        return Evidence(effective=True)

    async def end(self, fault: str, capabilities: Capabilities) -> Evidence:
        if (node := self.targets[0]) not in self.owner.removable or node in self.owner.stopped:
            return Evidence(effective=True)
        readmitted = await self.owner.membership.readmit(node)
        return await self.owner.processes.restart([node]) if readmitted.effective else readmitted


class _Stopped(_Removable):
    def describe(self) -> Mapping[str, Any]:
        return {}

    async def begin(self, fault: str, capabilities: Capabilities) -> Evidence:
        if Effect.REPLACES_NODE in self.effects and isinstance(self.owner.membership, EmptiesNodes):
            await self.owner.membership.empty(self.targets[0])
            return Evidence(effective=True, details={"emptied": True})
        killed = await self.owner.processes.kill(self.targets)
        has_exited = killed.done is not None and {*killed.done.values()} <= {Done.NOTHING}
        return Evidence(effective=True, details={"exited": True}) if has_exited else killed

    async def end(self, fault: str, capabilities: Capabilities) -> Evidence:
        if (node := self.targets[0]) not in self.owner.stopped:
            return Evidence(effective=True, details={"started": await self.owner.try_start(node)})
        readmitted = await self.owner.membership.readmit(node)
        return await self.owner.processes.restart([node]) if readmitted.effective else readmitted


class _Given(MembershipFault):
    def from_schedule(self, details: Mapping[str, Any], view: ClusterView) -> Any:
        return details["injection"]


@dataclass
class MemberRequests:
    membership: RequestsChanges
    processes: Processes
    faults: Faults
    requests: Requests
    sink: EventSink
    changes: list[Change] = field(default_factory=list)
    """Those since the configuration was last known to be committed."""
    removable: dict[str, Fault] = field(default_factory=dict)
    stopped: dict[str, Fault] = field(default_factory=dict)
    has_worked: bool = False
    """True once a leader has used a change that was requested."""

    def __post_init__(self) -> None:
        self.faults.kinds[_KIND] = _Given()
        self.rejoins_empty = isinstance(self.membership, EmptiesNodes) and self.membership.rejoins_empty

    def send(self, via: str, kind: ChangeKind, node: str, timeout_s: float) -> Change:
        entry = LoggedAction(self.sink, MEMBER_CHANGE, {"kind": kind.value, "node": node, "via": via})
        self.changes.append(change := Change(kind, node, via))
        self.requests.world.spawn(self._call(change, entry, timeout_s), name="change")
        return change

    async def _call(self, change: Change, entry: LoggedAction, timeout_s: float) -> None:
        try:
            await self.membership.request(change.via, change.kind, change.node, timeout_s=timeout_s)
            change.outcome = EventType.OK
        except (Definite, Indefinite, PluginError) as error:
            change.outcome = EventType.FAIL if isinstance(error, Definite) else EventType.INFO
            change.error = " ".join(str(error).split()) or type(error).__name__
            self.requests.error = error if isinstance(error, PluginError) else self.requests.error
        evidence = {REQUESTS: [msgspec.to_builtins(change)]}
        if change.is_ok:
            entry.ok(evidence)
        else:
            (entry.fail if change.is_refused else entry.info)(change.error, evidence)

    async def _inject(self, injection: _Removable) -> Fault:
        self.faults.active.remove(fault := await self.faults.inject(_KIND, injection=injection))
        return fault

    async def allow_removal(self, *nodes: str) -> None:
        for node in (each for each in nodes if each not in self.removable):
            self.removable[node] = await self._inject(_Removable(self, (node,)))

    async def stop(self, node: str) -> None:
        """Also deletes the node's data, if it can only return empty."""
        effects = {Effect.STOPS_PROCESS, Effect.REPLACES_NODE} if self.rejoins_empty else {Effect.STOPS_PROCESS}
        await self.requests.disconnect(node)
        self.stopped[node] = await self._inject(_Stopped(self, (node,), frozenset(effects)))

    async def start(self, node: str) -> None:
        if node in self.stopped:
            await self.faults.undo(self.stopped.pop(node))
        else:
            await self.try_start(node)

    async def try_start(self, node: str) -> bool:
        """A server that finds that it is no member may exit at once."""
        with suppress(ServerEnded):
            return (await self.processes.restart([node], prove=False)).effective
        return False

    async def finish(self) -> None:
        """Call it once all nodes are voters again."""
        faults, self.removable = self.removable, {}
        self.changes.clear()
        await self.faults.undo(*faults.values())
