"""The actions of trigger steps, and how each is undone.

The membership actions stand for a careless operator, who sends one request to every node that claims to lead and waits
for nothing: not for an earlier change or transfer, nor for the new voters to be up. Raft permits all of that.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final, Protocol

from raftstorm.checkers.raft.catalog import APPLICATION
from raftstorm.harness.plugins.node.capabilities import Evidence, Link, Processes
from raftstorm.harness.plugins.node.trigger_steps import (
    BURST,
    MEMBERSHIP_ACTIONS,
    MESSAGE_ACTIONS,
    REDELIVER,
    TriggerStep,
)
from raftstorm.harness.simulation.cluster import ClientPort, SimulatedCluster
from raftstorm.harness.simulation.interface import LEADER, RaftState
from raftstorm.harness.simulation.machine import DiskSpeed, Machine
from raftstorm.harness.simulation.triggers.message_faults import MessageFaults, Rule
from raftstorm.harness.systems.raft.membership import RaftMembership
from raftstorm.harness.systems.raft.replacement import RaftReplacements

SLOW_DISK: Final = DiskSpeed(0.1, 0.2)
BURST_KEY: Final = "burst"
"""No workload uses this key, so the writes need not be in the history."""
BURST_REQUESTS: Final[tuple[dict[str, Any], ...]] = (
    {"op": "read", "key": BURST_KEY},
    *({"op": "write", "key": BURST_KEY, "value": value} for value in range(40)),
)


@dataclass(frozen=True)
class ActionContext:
    cluster: SimulatedCluster
    messages: MessageFaults
    processes: Processes
    membership: RaftMembership
    replacements: RaftReplacements


class Action(Protocol):
    async def apply(self) -> Evidence: ...

    async def undo(self) -> Evidence:
        """Undoes the action. Called even if `apply` had no effect, and repeated until it succeeds."""


def create_action(context: ActionContext, fault: str, step: TriggerStep, targets: tuple[str, ...]) -> Action:
    if step.do in (*MESSAGE_ACTIONS, REDELIVER):
        return _MessageAction(context.messages, Rule(step, targets))
    if step.do in (*MEMBERSHIP_ACTIONS, "transfer"):
        return _OperatorRequest(context, fault, step, targets)
    if step.do == "replace":
        return _Replacement(context, fault, targets)
    if step.do == BURST:
        return _Burst(context.cluster, targets)
    if step.do == "isolate":
        return _Isolation(context.cluster, targets)
    return _MachineAction(context, step.do, targets)


@dataclass
class _MessageAction:
    messages: MessageFaults
    rule: Rule

    async def apply(self) -> Evidence:
        self.messages.add(self.rule)
        return Evidence(effective=True)

    async def undo(self) -> Evidence:
        self.messages.remove(self.rule)
        return Evidence(effective=True, details={"messages": self.rule.matched})


class _Isolation:
    """Cuts every link of the targets, including those among them."""

    def __init__(self, cluster: SimulatedCluster, targets: tuple[str, ...]) -> None:
        self._network = cluster.network
        pairs = [(one, other) for one in cluster.names for other in cluster.names if one != other]
        self._links = [Link(*pair) for pair in pairs if pair[0] in targets or pair[1] in targets]

    async def apply(self) -> Evidence:
        self._network.cut(self._links)
        return Evidence(effective=bool(self._links), reason="there is no other node")

    async def undo(self) -> Evidence:
        self._network.reconnect(self._links)
        return Evidence(effective=True)


class _Burst:
    """Sends a read and many writes at once. An isolated leader gets a long divergent log even under a light load."""

    def __init__(self, cluster: SimulatedCluster, targets: tuple[str, ...]) -> None:
        self._ports = [cluster.ports[name] for name in targets]
        self._connections: list[tuple[ClientPort, int]] = []

    async def apply(self) -> Evidence:
        for port in self._ports:
            if not port.closed:
                for request in BURST_REQUESTS:
                    self._connections.append((port, port.submit(request, lambda response: None)))
        return Evidence(effective=bool(self._connections), reason="no target is running")

    async def undo(self) -> Evidence:
        while self._connections:
            port, connection = self._connections.pop()
            port.closed_by_client(connection)
        return Evidence(effective=True)


def _slow_down(machine: Machine) -> None:
    machine.speed = SLOW_DISK


_MACHINE_ACTIONS: Final[dict[str, Callable[[Machine], None]]] = {
    "kill": Machine.kill,
    "power": Machine.lose_power,
    "pause": Machine.pause,
    "slow-disk": _slow_down,
}


@dataclass
class _MachineAction:
    context: ActionContext
    action: str
    targets: tuple[str, ...]

    async def apply(self) -> Evidence:
        running = [machine for machine in self.context.cluster.running if machine.name in self.targets]
        for machine in running:
            _MACHINE_ACTIONS[self.action](machine)
        return Evidence(effective=bool(running), reason="no target is running")

    async def undo(self) -> Evidence:
        if self.action == "pause":
            return await self.context.processes.resume(self.targets)
        if self.action != "slow-disk":
            return await self.context.processes.restart(self.targets, prove=False)
        for name in self.targets:
            machine = self.context.cluster.machines[name]
            machine.speed = machine.normal_speed
        return Evidence(effective=True)


@dataclass
class _Replacement:
    """A trigger action that replaces a node with an empty one.

    Unlike a `replace` fault, it does not force a new term, so the same leader sees both the old and the new node."""

    context: ActionContext
    fault: str
    targets: tuple[str, ...]

    async def apply(self) -> Evidence:
        if APPLICATION not in self.context.cluster.implementation.features:
            self.targets = ()
            return Evidence(effective=False, reason="an external node cannot be replaced")
        return await self.context.replacements.lose(self.fault, self.targets)

    async def undo(self) -> Evidence:
        if not self.targets:
            return Evidence(effective=True)
        restored = await self.context.replacements.replace(self.fault, self.targets, new_term=False)
        return await _confirm_members(self.context.cluster, self.context.membership) if restored.effective else restored


class _OperatorRequest:
    def __init__(self, context: ActionContext, fault: str, step: TriggerStep, targets: tuple[str, ...]) -> None:
        self._cluster, self._membership = context.cluster, context.membership
        self._fault, self._step, self._targets = fault, step, targets
        self._responses: dict[str, dict[str, Any]] = {}
        self._connections: dict[str, int] = {}
        self._may_change_members = False

    async def apply(self) -> Evidence:
        for machine in self._cluster.running:
            if machine.node is not None and machine.node.raft.role == LEADER:
                self._send(machine.name, self._request(machine.node.raft))
        refusals = {name: response.get("error") for name, response in self._responses.items() if not response["ok"]}
        effective = len(refusals) < len(self._connections)
        self._may_change_members = effective and self._step.do != "transfer"
        return Evidence(
            effective=effective, reason=f"no leader accepted the request: {refusals or 'no leader is available'}"
        )

    def _send(self, name: str, request: dict[str, Any]) -> None:
        self._connections[name] = self._cluster.ports[name].submit(
            request, lambda response: self._responses.__setitem__(name, dict(response))
        )

    def _request(self, raft: RaftState) -> dict[str, Any]:
        if self._step.do == "transfer":
            return {"op": "transfer", "to": self._targets[0]}
        voters = self._step.voters or raft.configuration.voters.difference(self._targets)
        learners = self._targets if self._step.do == "demote" else self._step.learners
        if APPLICATION not in self._cluster.implementation.features:
            learners = ()  # the node protocol has no permanent learners
        # A node that is being replaced must stay out until its old data is gone.
        allowed = self._membership.desired_members()
        return {
            "op": "reconfigure",
            "voters": [name for name in allowed if name in voters],
            "learners": [name for name in allowed if name in learners],
        }

    async def undo(self) -> Evidence:
        while self._connections:
            name, connection = self._connections.popitem()
            self._cluster.ports[name].closed_by_client(connection)
        if not self._may_change_members:
            return Evidence(effective=True)
        restored = await self._membership.restore(self._fault)
        return await _confirm_members(self._cluster, self._membership) if restored.effective else restored


async def _confirm_members(cluster: SimulatedCluster, membership: RaftMembership) -> Evidence:
    """Waits until the membership is final.

    Until a leader has committed its configuration in its own term, an earlier request can still take effect."""
    leader = membership.leader(await membership.statuses())
    settled = (
        leader is not None
        and not leader["changing"]
        and leader["voters"] == membership.desired_members()
        and _has_committed_in_its_term(cluster, leader["node"])
    )
    return Evidence(effective=settled, reason="a membership change is still in progress")


def _has_committed_in_its_term(cluster: SimulatedCluster, leader: str) -> bool:
    """Some libraries begin a term without an entry, so it is enough to have committed the whole log."""
    node = cluster.machines[leader].node
    if node is None:
        return False
    raft: RaftState = node.raft
    return raft.commit == raft.last_index or raft.term_at(raft.commit) == raft.term
