"""Coverage: the states that nodes have been in, as fingerprints.

A fingerprint is the hash of an abstract state of one node. All nodes are looked at when one of them changes its role or
term, when a leader commits, and when a process starts, ends, is stopped or continues. A state (STATE) consists of: how
many nodes believe that they lead; and of the node, whatever its name, whether it runs, its role, how far its term is
behind the highest one, how its log's length relates to the committed part, how far the term of its last entry is
behind, how much of the committed part it knows to be committed, its own role in the newest configuration that it knows,
and if it leads or wants to, whether it reaches a quorum. Numbers are reduced to a few classes, so that states repeat
and a new one means something.

Nodes are taken individually, since a state of all of them together hardly ever repeats: after a hundred runs half of a
run's states were still new, and runs that found a bug had no more new ones than others (docs/guides/exploring.md).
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
from raftstorm.harness.simulation.rules.seen import has_quorum

State = tuple[Any, ...]

DOWN: Final = 0
FAR: Final = 10
"""From this many entries behind, it is far behind."""
MOST_BEHIND: Final = 2
"""In terms: more count the same."""
MOST_LEADERS: Final = 2
NEVER_ASKED: Final = -1


class Coverage:
    """An Onlooker. `states`: each state that occurred, with the time (ns) of its first occurrence."""

    def __init__(self) -> None:
        self.states: dict[State, int] = {}
        self._told: dict[str, tuple[int, str]] = {}
        self._cluster: SimulatedCluster | None = None

    def attend(self, cluster: SimulatedCluster) -> None:
        self._cluster = cluster

    def sent(self, number: int, sender: str, to: str, message: Any) -> None:
        pass

    def delivered(self, number: int, sender: str, to: str) -> None:
        pass

    def lost(self, number: int, sender: str, to: str) -> None:
        pass

    def happened(self, node: str, event: str, **facts: Any) -> None:
        assert self._cluster is not None
        if event == "role":
            told = (facts["term"], facts["role"])
            if self._told.get(node) == told and told[1] != LEADER:
                return  # a follower's commit index follows its leader's
            self._told[node] = told
        now = self._cluster.world.now()
        for state in abstract(self._cluster):
            self.states.setdefault(state, now)

    def fingerprints(self) -> list[tuple[int, int]]:
        """(fingerprint, time in ns), the oldest first. A fingerprint has 48 bits."""
        return [(_hash(state), time) for state, time in self.states.items()]


def _hash(state: State) -> int:
    return int.from_bytes(blake2b(repr(state).encode(), digest_size=6).digest(), "big")


def abstract(cluster: SimulatedCluster) -> list[State]:
    """Each node's current STATE. Nodes differ by what they are, not by name."""
    rafts = [machine.node.raft for machine in cluster.machines.values() if machine.node is not None]
    top_term = max((raft.term for raft in rafts), default=0)
    last_terms = {raft.id: raft.term_at(raft.last_index) or 0 for raft in rafts}
    top_last = max(last_terms.values(), default=0)
    committed = len(cluster.safety.committed)
    leaders = min(sum(raft.role == LEADER for raft in rafts), MOST_LEADERS)
    return [
        (leaders, DOWN)
        if machine.node is None
        else (
            leaders,
            2 - machine.paused,
            _ROLES[machine.node.raft.role],
            min(top_term - machine.node.raft.term, MOST_BEHIND),
            _length_class(machine.node.raft.last_index - committed),
            min(top_last - last_terms[machine.node.raft.id], MOST_BEHIND),
            _lag_class(committed - machine.node.raft.commit),
            *_membership(machine.node.raft),
            _reach(cluster, machine, machine.node.raft),
        )
        for machine in cluster.machines.values()
    ]


_ROLES: Final = {role: number for number, role in enumerate((FOLLOWER, "pre-candidate", "candidate", LEADER))}


def _length_class(beyond: int) -> int:
    """By the number of entries beyond the committed part: far behind, behind, equal, one ahead, more ahead."""
    if beyond < 0:
        return -2 if beyond <= -FAR else -1
    return min(beyond, 2)


def _lag_class(behind: int) -> int:
    if behind <= 0:
        return 0
    return 2 if behind >= FAR else 1


def _membership(raft: RaftState) -> tuple[int, bool]:
    """Voter, learner or neither; and whether it knows of a change in progress."""
    configuration = raft.configuration
    if raft.id in configuration.voters:
        return 2, bool(configuration.outgoing)
    return int(raft.id in configuration.learners), bool(configuration.outgoing)


def _reach(cluster: SimulatedCluster, machine: Machine, raft: RaftState) -> int:
    """Whether a quorum runs, hears it and is heard by it. Not computed for followers, since it takes a while."""
    if raft.role == FOLLOWER:
        return NEVER_ASKED
    hears = cluster.network.hears
    name = machine.name
    others = {
        other.name
        for other in cluster.running
        if other is machine or (not other.paused and hears(name, other.name) and hears(other.name, name))
    }
    return int(has_quorum(raft.configuration, others))
