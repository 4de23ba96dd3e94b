"""The base class of situation detectors, and their view of the bundled nodes' internal state."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any, NamedTuple

from raftstorm.harness.simulation.cluster import SimulatedCluster
from raftstorm.harness.simulation.machine import Machine
from raftstorm.node_image.raft import Raft, Role
from raftstorm.node_image.raft.messages import AppendEntries


class Told(NamedTuple):
    """A node after one of its steps."""

    term: int
    role: Role
    commit: int


class Around:
    def __init__(self, cluster: SimulatedCluster) -> None:
        self.cluster = cluster
        self.machines = cluster.machines
        self.rafts: dict[str, Raft] = {}
        """The last process of each node, also after its end."""
        self.started_s: dict[str, float] = {}
        self.recovered: dict[str, tuple[int, str | None]] = {}
        """Term and vote with which each process began."""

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

    def is_barred(self, raft: Raft) -> bool:
        """Whether it has heard a leader so recently that it votes for nobody."""
        return raft._state.votes_withheld_until > self.now(raft)

    def could_answer(self, name: str, to: str) -> bool:
        """Whether messages between the two get through, and both work."""
        one, other, network = self.machines[name], self.machines[to], self.cluster.network
        works = one.node is not None and not one.paused and not other.paused
        return works and network.hears(name, to) and network.hears(to, name)


Look = Callable[[str, Machine, Raft, Any], Iterable[str]]
"""Called with the sender, the receiving machine, its Raft and the message, before delivery."""
LookBack = Callable[[Raft, Any], Iterable[str]]
"""Called with the sender's Raft and the message when it is sent."""


class Part:
    """Detects the situations of one topic. Each method yields the ids of those that occur in an event."""

    def __init__(self, around: Around) -> None:
        self.around = around
        self.looks: Mapping[type, Look] = {}
        """By the type of message that arrives."""
        self.looks_back: Mapping[type, LookBack] = {}
        """By the type of message that is sent."""

    def starts(self, machine: Machine, raft: Raft) -> Iterable[str]:
        return ()

    def ends(self, raft: Raft, last: Told) -> Iterable[str]:
        """Called after the node's process has exited."""
        return ()

    def changes(self, raft: Raft, last: Told) -> Iterable[str]:
        """Called after the node's term, role or commit index has changed."""
        return ()

    def is_asked(self, machine: Machine, raft: Raft, request: Mapping[str, Any]) -> Iterable[str]:
        """Called before the node handles a client request."""
        return ()


def follows(raft: Raft, message: AppendEntries) -> bool:
    """Whether the node takes the entries: its log has the one before them."""
    previous = message.previous_index
    return message.term >= raft.term and (previous <= raft.commit or raft.term_at(previous) == message.previous_term)


def cut_by(raft: Raft, message: AppendEntries) -> int | None:
    """The first entry of its log that the message replaces."""
    if not follows(raft, message):
        return None
    return next((entry.index for entry in message.entries if raft.term_at(entry.index) not in (None, entry.term)), None)
