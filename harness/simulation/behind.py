"""A follower that needs entries which its leader has discarded is sent a snapshot (paper, section 7)."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from raftstorm.harness.simulation.cluster import SimulatedCluster
from raftstorm.harness.simulation.interface import (
    RaftState,
)
from raftstorm.harness.simulation.machine import Machine
from raftstorm.harness.world.virtual import NS

WITHIN_S: Final = 3.0
"""Election timeouts, but at least so many seconds, until a follower that hears its leader is sent a piece of the
snapshot that it needs. The leader notices at the next heartbeats, once the follower's disk lets it answer."""


class _Wait(NamedTuple):
    since: int
    pieces: int
    """How many the leader had sent it by then."""


class Behind:
    def __init__(self, cluster: SimulatedCluster) -> None:
        self._cluster = cluster
        self._waits: dict[tuple[str, int, str], _Wait] = {}
        """By leader, term and follower."""
        self._told = False

    def look(self) -> tuple[str, dict[str, Any]] | None:
        """What a leader has left undone for too long, once; and who and where."""
        before, self._waits = self._waits, {}
        leader = self._cluster.leader
        if leader is None or leader.node is None or leader.paused:
            return None
        raft, now = leader.node.raft, self._cluster.world.now()
        for machine, follower in self._in_need(leader, raft):
            pieces = self._cluster.safety.rules.snapshot_chunks.get((leader.name, machine.name), 0)
            place = (leader.name, raft.term, machine.name)
            wait = before.get(place)
            self._waits[place] = wait = _Wait(now, pieces) if wait is None or wait.pieces < pieces else wait
            longest_s = max(self._cluster.implementation.timing.snapshot * machine.config.election_timeout_s, WITHIN_S)
            if now - wait.since > longest_s * NS and not self._told:
                self._told = True
                index = follower.last_index + 1
                what = (
                    f"{leader.name}, leading term {raft.term}, has discarded entry {index}, which {machine.name} needs "
                    f"next, and has sent it no snapshot for {(now - wait.since) / NS:.1f} s"
                )
                at = {"term": raft.term, "index": index, "first_index": raft.first_index}
                return what, {"node": leader.name, "follower": machine.name, **at}
        return None

    def _in_need(self, leader: Machine, raft: RaftState) -> Iterator[tuple[Machine, RaftState]]:
        """Members that could get a snapshot."""
        for machine in self._cluster.running if raft.first_index > 1 else ():
            node = machine.node
            if node is None or machine.paused or not node.started:
                continue
            if not raft.configuration.has_voter(machine.name) and machine.name not in raft.configuration.learners:
                continue
            if node.raft.last_index < raft.first_index - 1 and self._nothing_hinders(leader, machine):
                yield machine, node.raft

    def _nothing_hinders(self, leader: Machine, follower: Machine) -> bool:
        network = self._cluster.network
        sound = all(machine.speed == machine.usual_speed for machine in (leader, follower))
        return sound and network.is_fair(leader.name, follower.name) and network.is_fair(follower.name, leader.name)
