"""Periodically checks the liveness invariants that hold even while faults are active.

A leader that cannot reach a quorum must step down (dissertation, 6.2), and removed nodes must not depose one that can
(4.2.3). The monitor also runs the progress, transfer, membership and snapshot checks, and probes each lease when it
should expire.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import partial
from typing import Any, Final, NamedTuple, Protocol

from raftstorm.checkers.raft.catalog import describe_violation
from raftstorm.checkers.units import NS
from raftstorm.harness.simulation.cluster import SimulatedCluster
from raftstorm.harness.simulation.interface import (
    LEADER,
    Node,
    RaftState,
)
from raftstorm.harness.simulation.machine import Machine
from raftstorm.harness.simulation.membership_change_check import MembershipChanges
from raftstorm.harness.simulation.progress_check import Progress
from raftstorm.harness.simulation.rules.node_state import has_quorum

LOOK_S: Final = 0.1


CLOCKS_DIFFER: Final = 1.07
"""The allowance for a slow clock when scheduling a lease probe."""
HEARD_WITHIN: Final = 0.5
"""The fraction of an election timeout for which a node that heard a leader certainly refuses to vote."""
DISTURBANCES: Final = 2
"""Non-voters must depose this many leaders. One case can be a message sent before the node was removed."""

MARGIN_S: Final = 0.02

WITHIN_S: Final = 3.0
"""The lower limit of the deadline, because the leader notices only once the follower's disk lets it respond."""


class Find(Protocol):
    def __call__(self, rule: str, text: str, **details: Any) -> object: ...


class LivenessMonitor:
    """Monitors liveness, and calls `find` with the id, text and details of each violation."""

    def __init__(self, cluster: SimulatedCluster, find: Find) -> None:
        self._cluster = cluster
        self._find = find
        self._alone_since: dict[str, int] = {}
        self._reported: set[str] = set()
        self._heard_leaders: dict[str, int] = {}
        """Leaders that a quorum had heard at the last check, and their terms."""
        self._terms: dict[str, int] = {}
        """The terms of all servers at the last check."""
        self._disturbances = 0
        self._catch_up = SnapshotCatchUp(cluster)
        self._transfers = Transfers(cluster)
        self._changes = MembershipChanges(cluster)
        self._progress = Progress(cluster)

    async def run(self) -> None:
        checks_progress = "a-majority-is-enough" not in self._cluster.safety.not_applicable
        while True:
            await self._cluster.world.sleep(LOOK_S)
            for machine in self._cluster.machines.values():
                self._check_quorum(machine)
                self._schedule_lease_probe(machine)
            if (lagging := self._catch_up.check()) is not None:
                self._report("who-is-behind-gets-a-snapshot", *lagging)
            for overdue in self._transfers.check():
                self._report_once("transfers-are-given-up", *overdue)
            if checks_progress and (stall := self._progress.check(self._leader())) is not None:
                self._report_once(*stall)
            if (stuck := self._changes.check(self._leader())) is not None:
                self._report_once("membership-changes-finish", *stuck)
            self._check_disruptions()

    def _report(self, rule: str, what: str, details: Mapping[str, Any]) -> None:
        if rule not in self._cluster.safety.not_applicable:
            self._find(rule, describe_violation(rule, what), **details)

    def _report_once(self, rule: str, what: str, details: Mapping[str, Any]) -> None:
        if rule not in self._reported:
            self._reported.add(rule)
            self._report(rule, what, details)

    def _leader(self) -> Machine | None:
        """Returns the leader with the highest term among those that may reach a quorum."""
        leaders = [
            (node.raft.term, machine.name)
            for machine, node in self._servers()
            if node.raft.role == LEADER and machine.name not in self._alone_since
        ]
        return self._cluster.machines[max(leaders)[1]] if leaders else None

    def _check_disruptions(self) -> None:
        leaders, self._heard_leaders = self._heard_leaders, self._heard_by_a_quorum()
        terms, self._terms = self._terms, {machine.name: node.raft.term for machine, node in self._servers()}
        for name, term in leaders.items():
            deposer = self._deposer(self._cluster.machines[name], term, terms)
            self._disturbances += deposer is not None
            if deposer is not None and self._disturbances == DISTURBANCES:
                what = (
                    f"{deposer}, which has no vote, has deposed {name}, which led term {term} and had been heard by a "
                    f"quorum, and {DISTURBANCES} leaders were deposed in this way"
                )
                self._report("the-removed-depose-nobody", what, {"node": deposer, "term": term})

    def _schedule_lease_probe(self, machine: Machine) -> None:
        """Schedules a probe if the node's lease must expire before the next check."""
        node = machine.node
        if node is None or machine.paused or node.raft.role != LEADER:
            return
        left_s = self._cluster.safety.rules.lease_ends(machine.name) - machine.clocks().monotonic
        if 0 < left_s < LOOK_S * CLOCKS_DIFFER:
            at = self._cluster.world.now() + int((left_s * CLOCKS_DIFFER + 0.0001) * NS)
            self._cluster.world.call_at(at, partial(self._probe_lease, machine, node))

    def _probe_lease(self, machine: Machine, node: Node) -> None:
        """Attempts a lease read, which the read invariants observe."""
        if machine.node is node and not machine.paused:
            clocks = machine.clocks()
            node.raft.lease_read(clocks.monotonic, clocks.wall)

    def _heard_by_a_quorum(self) -> dict[str, int]:
        return {
            machine.name: node.raft.term
            for machine, node in self._servers()
            if node.raft.role == LEADER
            and has_quorum(node.raft.configuration, {machine.name, *self._recent_followers(machine)})
        }

    def _servers(self) -> Iterator[tuple[Machine, Node]]:
        """Yields the nodes that are running and not paused."""
        for machine in self._cluster.running:
            if machine.node is not None and not machine.paused:
                yield machine, machine.node

    def _deposer(self, machine: Machine, term: int, terms: Mapping[str, int]) -> str | None:
        """Returns the non-voter whose candidacy just deposed this leader, given the `terms` at the last check.

        The target of a leadership transfer is exempt, since it can lose its vote while it campaigns.
        """
        node = machine.node
        if node is None or machine.paused or node.raft.term <= term:
            return None
        for other, rival in self._servers():
            campaigned = rival.raft.vote == other.name and terms.get(other.name, rival.raft.term) < rival.raft.term
            counts = term < rival.raft.term <= node.raft.term
            transferred = (other.name, rival.raft.term) in self._cluster.safety.transfer_elections
            if campaigned and counts and not transferred and not node.raft.configuration.has_voter(other.name):
                return other.name
        return None

    def _check_quorum(self, machine: Machine) -> None:
        node = machine.node
        if node is None or machine.paused or node.raft.role != LEADER or self._may_hear_a_quorum(machine):
            self._alone_since.pop(machine.name, None)
            return
        now = self._cluster.world.now()
        since = self._alone_since.setdefault(machine.name, now)
        limit_s = self._cluster.implementation.timing.step_down * machine.config.election_timeout_s
        if now - since > limit_s * NS and machine.name not in self._reported:
            self._reported.add(machine.name)
            what = (
                f"{machine.name} has led term {node.raft.term} for {(now - since) / NS:.1f} s without a quorum that "
                "could have answered it"
            )
            self._report("leaders-have-a-quorum", what, {"node": machine.name, "term": node.raft.term})

    def _may_hear_a_quorum(self, machine: Machine) -> bool:
        """Returns True if a quorum can respond now or recently did. Responses can outlive their sender."""
        assert machine.node is not None
        heard = self._heard_by(machine)
        reachable = {
            other.name for other in self._cluster.running if other is not machine and self._can_answer(other, machine)
        }
        return has_quorum(machine.node.raft.configuration, {machine.name, *heard, *reachable})

    def _heard_by(self, machine: Machine) -> set[str]:
        """Returns the nodes from which the machine received a message within the last election timeout."""
        since = self._cluster.world.now() - int(machine.config.election_timeout_s * NS)
        network = self._cluster.network
        return {
            name
            for name in self._cluster.names
            if name != machine.name and network.has_delivered(name, machine.name, since)
        }

    def _recent_followers(self, leader: Machine) -> Iterator[str]:
        """Yields the nodes that heard the leader so recently that they must refuse to vote."""
        since = self._cluster.world.now() - int(HEARD_WITHIN * leader.config.election_timeout_s * NS)
        for name in self._cluster.names:
            if name != leader.name and self._cluster.network.has_delivered(leader.name, name, since):
                yield name

    def _can_answer(self, other: Machine, machine: Machine) -> bool:
        network = self._cluster.network
        return (
            not other.paused and network.is_open(machine.name, other.name) and network.is_open(other.name, machine.name)
        )


class Transfers:
    """Checks that a leader abandons a failed leadership transfer and accepts commands again (dissertation, 3.10).

    This needs no other node, so it must hold under any fault."""

    def __init__(self, cluster: SimulatedCluster) -> None:
        self._cluster = cluster

    def check(self) -> Iterator[tuple[str, dict[str, Any]]]:
        """Yields the description and details of each transfer that is overdue by its leader's clock."""
        for name, (term, began) in self._cluster.safety.transfers.items():
            machine = self._cluster.machines[name]
            if machine.node is None or machine.paused:
                continue
            raft, now = machine.node.raft, machine.clocks().monotonic
            if raft.role != LEADER or raft.term != term:
                continue
            implementation = self._cluster.implementation
            limit_s = implementation.timing.transfer * machine.config.election_timeout_s + MARGIN_S
            if now - began > limit_s and implementation.refuses_proposals(machine.node, now):
                what = f"{name}, leading term {term}, has refused commands for {now - began:.1f} s during a transfer"
                yield what, {"node": name, "term": term}


class _Wait(NamedTuple):
    since: int
    chunks: int
    """The number of snapshot messages that the leader had sent to the follower by then."""


class SnapshotCatchUp:
    """Checks that a follower which needs compacted entries is sent a snapshot (Raft paper, section 7)."""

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
