"""Checks that an accepted membership change completes or is abandoned (Raft paper, section 6; dissertation, 4.2.1).

The next election clears a stuck change, so the checks at the end of a run rarely see one. This check therefore runs
throughout, and counts only the time for which one leader and the nodes that it needs are free of faults. It observes
and sends nothing, so it leaves histories as they are.

Abandoning a change is no excuse for never replicating to a healthy new member: every retry would fail in the same way.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from raftstorm.checkers.units import NS
from raftstorm.harness.simulation.cluster import SimulatedCluster
from raftstorm.harness.simulation.interface import RaftState
from raftstorm.harness.simulation.machine import Machine
from raftstorm.harness.simulation.rules.node_state import has_quorum

CHANGE_TIMEOUTS: Final = 15
"""In election timeouts. The bundled node waits for ten before it gives up on a learner."""
JOIN_TIMEOUTS: Final = 5
MIN_LIMIT_S: Final = 1.5


class _Wait(NamedTuple):
    """Something that must happen soon. Any change of `progress` restarts the wait."""

    what: str
    progress: object
    timeouts: int


class MembershipChanges:
    def __init__(self, cluster: SimulatedCluster) -> None:
        self._cluster = cluster
        self._leadership: tuple[str, int] | None = None
        self._members: frozenset[str] = frozenset()
        self._joining: dict[str, int] = {}
        """The members that this leader has added, and its last index then, until they have committed that entry."""
        self._since_ns: list[tuple[_Wait, int]] = []

    def check(self, leader: Machine | None) -> tuple[str, dict[str, Any]] | None:
        """Returns the description and details of a change that is overdue."""
        before, self._since_ns, now = self._since_ns, [], self._cluster.world.now()
        if leader is None or leader.node is None:
            return None
        raft = leader.node.raft
        self._track_members(raft)
        for wait in self._waits(leader, raft):
            since_ns = next((since_ns for earlier, since_ns in before if earlier == wait), now)
            self._since_ns.append((wait, since_ns))
            waited_s = (now - since_ns) / NS
            if waited_s > max(wait.timeouts * leader.config.election_timeout_s, MIN_LIMIT_S):
                what = (
                    f"{raft.id}, leading term {raft.term}, {wait.what} for {waited_s:.1f} s, though no fault hinders it"
                )
                return what, {"node": raft.id, "term": raft.term}
        return None

    def _track_members(self, raft: RaftState) -> None:
        members = frozenset({*raft.configuration.voters, *raft.configuration.outgoing, *raft.configuration.learners})
        if self._leadership != (raft.id, raft.term):
            self._leadership, self._members, self._joining = (raft.id, raft.term), members, {}
        self._joining |= dict.fromkeys(sorted(members - self._members), raft.last_index)
        self._members = members
        for name, index in list(self._joining.items()):
            node = self._cluster.machines[name].node
            if name not in members or (node is not None and node.raft.commit >= index):
                del self._joining[name]

    def _waits(self, leader: Machine, raft: RaftState) -> Iterator[_Wait]:
        connected = {
            machine.name: machine.node.raft
            for machine in self._cluster.running
            if machine.node is not None and machine.name in self._members and self._is_connected(leader, machine)
        }
        if not leader.is_healthy or not has_quorum(raft.configuration, {raft.id, *connected}):
            return
        chunks = self._cluster.safety.rules.snapshot_chunks
        positions = {
            name: (member.last_index, member.commit, chunks.get((raft.id, name), 0))
            for name, member in connected.items()
        }
        for name in sorted(self._joining.keys() & connected.keys()):
            if self._joining[name] <= raft.commit:
                yield _Wait(
                    f"has added {name}, but has replicated nothing to it", (raft.term, positions[name]), JOIN_TIMEOUTS
                )
        # Without one of its learners a change is abandoned, and an operator's retries would look like one long change.
        has_learners = connected.keys() >= raft.configuration.learners
        if raft.configuration.outgoing or (has_learners and _is_changing(raft)):
            # A learner that is still catching up may take any time. A leadership transfer suspends the change.
            learners = sorted(connected.keys() & raft.configuration.learners)
            behind = [positions[name] for name in learners if connected[name].last_index < raft.commit]
            progress = raft.term, raft.configuration, behind, self._cluster.safety.transfers.get(raft.id)
            yield _Wait("has neither continued nor abandoned a membership change", progress, CHANGE_TIMEOUTS)

    def _is_connected(self, leader: Machine, member: Machine) -> bool:
        """Returns True if no fault affects the member or its links with the leader, nor still delays their messages."""
        network = self._cluster.network
        since_ns = self._cluster.world.now() - int(leader.config.election_timeout_s * NS)
        links = ((leader.name, member.name), (member.name, leader.name))
        return member.is_healthy and all(
            network.is_unimpaired(*link) and network.has_delivered(*link, since_ns) for link in links
        )


def _is_changing(raft: RaftState) -> bool:
    backlog: dict[str, int] = getattr(raft, "backlog", dict)()  # an adapter's node has no counters
    return bool(backlog.get("membership changes"))
