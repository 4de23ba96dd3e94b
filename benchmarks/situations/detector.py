"""The base class of situation detectors, and their view of the bundled nodes' internal state."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any, NamedTuple

from raftstorm.harness.simulation.cluster import SimulatedCluster
from raftstorm.harness.simulation.machine import Machine
from raftstorm.node_image.raft import Raft, Role
from raftstorm.node_image.raft.messages import AppendEntries


class StepState(NamedTuple):
    """A node's state after a step."""

    term: int
    role: Role
    commit: int


class ClusterView:
    def __init__(self, cluster: SimulatedCluster) -> None:
        self.cluster = cluster
        self.machines = cluster.machines
        self.rafts: dict[str, Raft] = {}
        """Each node's last process, even if it has exited."""
        self.started_s: dict[str, float] = {}
        self.recovered: dict[str, tuple[int, str | None]] = {}
        """The term and vote that each process recovered."""

    def start(self, machine: Machine) -> Raft:
        assert machine.node is not None
        raft = self.rafts[machine.name] = machine.node.raft
        self.started_s[machine.name] = self.now(raft)
        self.recovered[machine.name] = (raft.term, raft.vote)
        return raft

    def now(self, raft: Raft) -> float:
        """Returns the time on the node's monotonic clock."""
        return self.machines[raft.id].clocks().monotonic

    def leaders(self) -> list[Raft]:
        rafts = [machine.node.raft for machine in self.machines.values() if machine.node is not None]
        return [raft for raft in rafts if raft.role is Role.LEADER]

    def has_lease(self, leader: Raft) -> bool:
        """Returns True if the leader's lease has not timed out, even during a transfer."""
        assert leader._leadership is not None
        return self.now(leader) < leader._leadership.rounds._lease_until

    def withholds_votes(self, raft: Raft) -> bool:
        """Returns True if the node has heard a leader so recently that it refuses to vote."""
        return raft._state.votes_withheld_until > self.now(raft)

    def can_exchange(self, name: str, to: str) -> bool:
        """Returns True if both nodes are active and connected in both directions."""
        one, other, network = self.machines[name], self.machines[to], self.cluster.network
        works = one.node is not None and not one.paused and not other.paused
        return works and network.is_open(name, to) and network.is_open(to, name)


DeliveryHook = Callable[[str, Machine, Raft, Any], Iterable[str]]
"""Called with the sender, the receiving machine, its Raft and the message, before delivery."""
SendHook = Callable[[Raft, Any], Iterable[str]]
"""Called with the sender's Raft and the message when it is sent."""


class Detector:
    """Detects the situations of one topic. Each method yields the ids of those that occur in an event."""

    def __init__(self, view: ClusterView) -> None:
        self.view = view
        self.delivery_hooks: Mapping[type, DeliveryHook] = {}
        self.send_hooks: Mapping[type, SendHook] = {}

    def on_start(self, machine: Machine, raft: Raft) -> Iterable[str]:
        return ()

    def on_exit(self, raft: Raft, last: StepState) -> Iterable[str]:
        """Called after the node's process has exited."""
        return ()

    def on_change(self, raft: Raft, last: StepState) -> Iterable[str]:
        """Called after the node's term, role or commit index has changed."""
        return ()

    def on_request(self, machine: Machine, raft: Raft, request: Mapping[str, Any]) -> Iterable[str]:
        """Called before the node handles a client request."""
        return ()


def accepts_append(raft: Raft, message: AppendEntries) -> bool:
    """Returns True if the append passes the node's consistency check."""
    previous = message.previous_index
    return message.term >= raft.term and (previous <= raft.commit or raft.term_at(previous) == message.previous_term)


def first_overwritten_index(raft: Raft, message: AppendEntries) -> int | None:
    """Returns the index of the first local entry that the append overwrites."""
    if not accepts_append(raft, message):
        return None
    return next((entry.index for entry in message.entries if raft.term_at(entry.index) not in (None, entry.term)), None)
