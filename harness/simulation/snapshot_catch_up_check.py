"""Checks that a follower which needs compacted entries is sent a snapshot (Raft paper, section 7)."""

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
"""The lower limit of the deadline, because the leader notices only once the follower's disk lets it respond."""


class _Wait(NamedTuple):
    since: int
    chunks: int
    """The number of snapshot messages that the leader had sent to the follower by then."""


class SnapshotCatchUp:
    def __init__(self, cluster: SimulatedCluster) -> None:
        self._cluster = cluster
        self._waits: dict[tuple[str, int, str], _Wait] = {}
        """Keyed by leader, term and follower."""
        self._reported = False

    def check(self) -> tuple[str, dict[str, Any]] | None:
        """Returns the description and details of the first violation, once."""
        before, self._waits = self._waits, {}
        leader = self._cluster.leader
        if leader is None or leader.node is None or leader.paused:
            return None
        raft, now = leader.node.raft, self._cluster.world.now()
        for machine, follower in self._lagging_followers(leader, raft):
            chunks = self._cluster.safety.rules.snapshot_chunks.get((leader.name, machine.name), 0)
            key = (leader.name, raft.term, machine.name)
            wait = before.get(key)
            self._waits[key] = wait = _Wait(now, chunks) if wait is None or wait.chunks < chunks else wait
            longest_s = max(self._cluster.implementation.timing.snapshot * machine.config.election_timeout_s, WITHIN_S)
            if now - wait.since > longest_s * NS and not self._reported:
                self._reported = True
                index = follower.last_index + 1
                what = (
                    f"{leader.name}, leading term {raft.term}, has discarded entry {index}, which {machine.name} needs "
                    f"next, and has sent it no snapshot for {(now - wait.since) / NS:.1f} s"
                )
                details = {"term": raft.term, "index": index, "first_index": raft.first_index}
                return what, {"node": leader.name, "follower": machine.name, **details}
        return None

    def _lagging_followers(self, leader: Machine, raft: RaftState) -> Iterator[tuple[Machine, RaftState]]:
        """Yields the reachable members whose next entry the leader has compacted."""
        if raft.first_index > 1:
            for machine in self._cluster.running:
                node = machine.node
                if node is None or machine.paused or not node.started:
                    continue
                if not raft.configuration.has_voter(machine.name) and machine.name not in raft.configuration.learners:
                    continue
                if node.raft.last_index < raft.first_index - 1 and self._are_unimpaired(leader, machine):
                    yield machine, node.raft

    def _are_unimpaired(self, leader: Machine, follower: Machine) -> bool:
        network = self._cluster.network
        healthy = all(machine.speed == machine.normal_speed for machine in (leader, follower))
        return (
            healthy
            and network.is_unimpaired(leader.name, follower.name)
            and network.is_unimpaired(follower.name, leader.name)
        )
