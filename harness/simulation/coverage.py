"""Measures coverage as the set of abstract node states that a run reaches.

All nodes are sampled when one changes its role or term, when a leader commits, and when a process starts, exits, pauses
or resumes. Numbers are reduced to a few classes, so that states repeat and a new one is significant.

A state describes one node, because joint states of the whole cluster hardly ever repeat: after a hundred runs, half of
each run's joint states were still new, and failing runs had no more new ones than others.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import Any, Final

from raftstorm.harness.simulation.cluster import SimulatedCluster
from raftstorm.harness.simulation.interface import (
    FOLLOWER,
    LEADER,
    RaftState,
)
from raftstorm.harness.simulation.machine import Machine
from raftstorm.harness.simulation.rules.node_state import has_quorum

State = tuple[Any, ...]

DOWN: Final = 0
FAR: Final = 10
"""A node that lags by this many entries counts as far behind."""
MAX_TERM_LAG: Final = 2
"""Larger term differences are clamped to this."""
MAX_LEADERS: Final = 2
NEVER_REQUESTED: Final = -1


class Coverage:
    """A cluster observer that records coverage.

    `states` maps each abstract state to the time, in nanoseconds, when it first occurred."""

    def __init__(self) -> None:
        self.states: dict[State, int] = {}
        self._last_roles: dict[str, tuple[int, str]] = {}
        self._cluster: SimulatedCluster | None = None

    def attach(self, cluster: SimulatedCluster) -> None:
        self._cluster = cluster

    def sent(self, number: int, sender: str, to: str, message: Any) -> None:
        pass

    def delivered(self, number: int, sender: str, to: str) -> None:
        pass

    def lost(self, number: int, sender: str, to: str) -> None:
        pass

    def on_event(self, node: str, event: str, **fields: Any) -> None:
        assert self._cluster is not None
        if event == "role":
            current = (fields["term"], fields["role"])
            if self._last_roles.get(node) == current and current[1] != LEADER:
                return  # a follower's commit index follows its leader's
            self._last_roles[node] = current
        now = self._cluster.world.now()
        for state in abstract(self._cluster):
            self.states.setdefault(state, now)

    def fingerprints(self) -> list[tuple[int, int]]:
        """Returns each state's 48-bit hash and first time (ns), oldest first."""
        return [(_hash(state), time) for state, time in self.states.items()]


def _hash(state: State) -> int:
    return int.from_bytes(blake2b(repr(state).encode(), digest_size=6).digest(), "big")


def abstract(cluster: SimulatedCluster) -> list[State]:
    """Returns the abstract state of each node, which does not depend on its name."""
    rafts = [machine.node.raft for machine in cluster.machines.values() if machine.node is not None]
    top_term = max((raft.term for raft in rafts), default=0)
    last_terms = {raft.id: raft.term_at(raft.last_index) or 0 for raft in rafts}
    top_last = max(last_terms.values(), default=0)
    committed = len(cluster.safety.committed)
    leaders = min(sum(raft.role == LEADER for raft in rafts), MAX_LEADERS)
    return [
        (leaders, DOWN)
        if machine.node is None
        else (
            leaders,
            2 - machine.paused,
            _ROLES[machine.node.raft.role],
            min(top_term - machine.node.raft.term, MAX_TERM_LAG),
            _length_class(machine.node.raft.last_index - committed),
            min(top_last - last_terms[machine.node.raft.id], MAX_TERM_LAG),
            _lag_class(committed - machine.node.raft.commit),
            *_membership(machine.node.raft),
            _reaches_quorum(cluster, machine, machine.node.raft),
        )
        for machine in cluster.machines.values()
    ]


_ROLES: Final = {role: number for number, role in enumerate((FOLLOWER, "pre-candidate", "candidate", LEADER))}


def _length_class(beyond: int) -> int:
    """Classifies a log's length relative to the commit index, from -2 (far behind) to 2 (well ahead)."""
    if beyond < 0:
        return -2 if beyond <= -FAR else -1
    return min(beyond, 2)


def _lag_class(behind: int) -> int:
    if behind <= 0:
        return 0
    return 2 if behind >= FAR else 1


def _membership(raft: RaftState) -> tuple[int, bool]:
    """Returns 2, 1 or 0 for a voter, learner or non-member, and whether the configuration is joint."""
    configuration = raft.configuration
    if raft.id in configuration.voters:
        return 2, bool(configuration.outgoing)
    return int(raft.id in configuration.learners), bool(configuration.outgoing)


def _reaches_quorum(cluster: SimulatedCluster, machine: Machine, raft: RaftState) -> int:
    """Returns 1 if the node can exchange messages with a quorum. Followers are skipped to save time."""
    if raft.role == FOLLOWER:
        return NEVER_REQUESTED
    is_open = cluster.network.is_open
    name = machine.name
    others = {
        other.name
        for other in cluster.running
        if other is machine or (not other.paused and is_open(name, other.name) and is_open(other.name, name))
    }
    return int(has_quorum(raft.configuration, others))
