"""Checks that the cluster makes progress while any majority is healthy and connected (Raft paper, section 2).

A stall is a violation only if one node had the same fault-free, two-way connected quorum throughout the time bound. If
there is no leader, that node's log must also be electable. Pre-vote and check-quorum keep other nodes from disrupting
it more than once or twice (dissertation, 9.6 and 4.2.3). Nothing is checked while the leader's own quorum is impaired.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from raftstorm.checkers.units import NS
from raftstorm.harness.simulation.cluster import SimulatedCluster
from raftstorm.harness.simulation.interface import (
    RaftState,
)
from raftstorm.harness.simulation.machine import Machine
from raftstorm.harness.simulation.rules.node_state import has_quorum


class Stall(NamedTuple):
    rule: str
    what: str
    details: dict[str, Any]


class _StablePeriod(NamedTuple):
    """A period during which a node has had the same healthy quorum."""

    since: int
    peers: frozenset[tuple[str, int]]
    """The name and pid of each peer that has stayed connected to the node."""
    term: int
    """The cluster's highest term when the period began."""


class Progress:
    def __init__(self, cluster: SimulatedCluster) -> None:
        self._cluster = cluster
        self._committed = 0
        self._periods: dict[str, _StablePeriod] = {}
        """Each node's stable period since the last commit."""

    def check(self, leader: Machine | None) -> Stall | None:
        """Returns a stall that has lasted too long. `leader` is a running leader that may reach a quorum."""
        committed = len(self._cluster.safety.committed)
        if committed > self._committed or (leader is not None and _has_committed_all(_raft(leader))):
            self._committed = committed
            self._periods = {}
            return None
        healthy = {machine.name: machine for machine in self._cluster.running if machine.is_healthy}
        self._periods = {
            name: period for name in healthy if (period := self._stable_period(name, healthy, leader)) is not None
        }
        if leader is None:
            eligible = list(self._periods)
        elif leader.name in self._periods:
            eligible = [leader.name]
        else:
            self._periods = {}
            return None
        now = self._cluster.world.now()
        for name in eligible:
            if (
                now - self._periods[name].since
                > self._cluster.implementation.timing.progress * healthy[name].config.election_timeout_s * NS
            ):
                return self._describe_stall(healthy[name], self._periods[name], leader)
        return None

    def _stable_period(self, name: str, healthy: Mapping[str, Machine], leader: Machine | None) -> _StablePeriod | None:
        """Extends or starts the node's stable period. Returns None if it has no healthy quorum."""
        machine = healthy[name]
        peers = frozenset(
            (other.name, other.pid)
            for other in healthy.values()
            if other is not machine and self._are_connected(name, other.name)
        )
        before = self._periods.get(name)
        if before is not None:
            still = before.peers & peers
            if _has_its_quorum(machine, (healthy[other] for other, _ in still), machine is leader):
                return before._replace(peers=still)
        if not _has_its_quorum(machine, (healthy[other] for other, _ in peers), machine is leader):
            return None
        return _StablePeriod(self._cluster.world.now(), peers, self._highest_term())

    def _are_connected(self, one: str, other: str) -> bool:
        network = self._cluster.network
        return network.is_unimpaired(one, other) and network.is_unimpaired(other, one)

    def _highest_term(self) -> int:
        return max(machine.node.raft.term for machine in self._cluster.running if machine.node is not None)

    def _describe_stall(self, machine: Machine, period: _StablePeriod, leader: Machine | None) -> Stall:
        for_s = f"{(self._cluster.world.now() - period.since) / NS:.1f} s"
        others = sorted(name for name, _ in period.peers)
        reason = (
            f"though {' and '.join([machine.name, *others])} run, and {machine.name} and the others hear each other"
        )
        if leader is None:
            return self._describe_failed_election(
                period, f"nobody has been elected for {for_s}, {reason}", machine.name, others
            )
        raft = _raft(leader)
        details = {"node": leader.name, "term": raft.term, "others": others}
        who = f"{leader.name}, leading term {raft.term},"
        what = f"{who} has not committed entry {raft.commit + 1}, and nothing has been committed for {for_s}, {reason}"
        return Stall("a-majority-is-enough", what, {**details, "index": raft.commit + 1})

    def _describe_failed_election(self, period: _StablePeriod, what: str, name: str, others: list[str]) -> Stall:
        terms = range(period.term + 1, self._highest_term() + 1)
        split = [term for term in terms if self._cluster.safety.rules.is_split(term)]
        details = {"node": name, "others": others, "split": split}
        if not split:
            return Stall("a-majority-is-enough", what, details)
        how = f"{what}; the vote was split in {len(split)} of the last {len(terms)} terms"
        return Stall("somebody-is-elected", how, details)


def _raft(machine: Machine) -> RaftState:
    assert machine.node is not None
    return machine.node.raft


def _has_committed_all(raft: RaftState) -> bool:
    return raft.commit == raft.last_index


def _has_its_quorum(machine: Machine, others: Iterable[Machine], leads: bool) -> bool:
    """Returns True if the machine can commit with these peers, after an election if necessary."""
    raft = _raft(machine)
    if leads:
        return has_quorum(raft.configuration, {machine.name, *(other.name for other in others)})
    own = _end_of_log(raft)
    voters = {machine.name, *(other.name for other in others if _end_of_log(_raft(other)) <= own)}
    return raft.configuration.has_voter(machine.name) and has_quorum(raft.configuration, voters)


def _end_of_log(raft: RaftState) -> tuple[int, int]:
    """Returns the last term and index, which voters compare (Raft paper, 5.4.1)."""
    return raft.term_at(raft.last_index) or 0, raft.last_index
