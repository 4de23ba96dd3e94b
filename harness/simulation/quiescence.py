"""Checks that a healed, idle cluster comes to rest.

Work that is stuck or leaked often harms no client within a short run. At rest it stands out, because nothing else is
going on. A condition is a violation only if it still holds at the deadline, so a slow but correct node passes.
"""

from __future__ import annotations

from collections.abc import Iterator
from math import inf
from typing import Final

from raftstorm.checkers.raft_invariants import CONVENTIONS
from raftstorm.harness.simulation.cluster import SimulatedCluster
from raftstorm.harness.simulation.interface import Node, Problem, RaftState
from raftstorm.harness.world.virtual import NS

DEADLINE_S: Final = 15.0
POLL_INTERVAL_S: Final = 0.25


async def wait_for_rest(cluster: SimulatedCluster) -> Problem | None:
    """Waits until the cluster is at rest.

    If it is not at rest by the deadline, returns a description of the remaining activity."""
    world, sent = cluster.world, cluster.safety.sent
    deadline = world.now() + int(DEADLINE_S * NS)

    def first(problems: Iterator[Problem]) -> Problem | None:
        return next((each for each in problems if each.rule not in cluster.safety.not_applicable), None)

    while True:
        before = sent.copy()
        await world.sleep(POLL_INTERVAL_S)
        unfinished = first(_unfinished_work(cluster))
        traffic = first(
            Problem("idle-clusters-are-quiet", sender, f"{sender} keeps sending {kind} messages")
            for sender, kind in sent - before
            if not kind.startswith("heartbeat")
        )
        if (unfinished or traffic) and world.now() <= deadline:
            continue  # looking for leftovers is slow, because it reads every disk
        problem = unfinished or first(_node_leftovers(cluster)) or traffic
        if problem is None or world.now() > deadline:
            return problem and problem._replace(what=f"after {DEADLINE_S:g} s without faults or load, {problem.what}")


def _unfinished_work(cluster: SimulatedCluster) -> Iterator[Problem]:
    leader = cluster.leader
    if leader is None or leader.node is None:
        yield Problem("somebody-is-elected", cluster.names[0], "there is no leader")
        return
    raft = leader.node.raft
    if raft.configuration.outgoing:
        yield Problem("work-is-finished", raft.id, f"{raft.id} still leads a joint configuration")
    # Without a no-op, which Raft does not require, entries of earlier terms wait for the next proposal.
    can_commit = raft.term_at(raft.last_index) == raft.term or CONVENTIONS in cluster.implementation.features
    if raft.commit < raft.last_index and can_commit:
        yield Problem("work-is-finished", raft.id, f"{raft.id} has not committed its entry {raft.commit + 1}")
    for name in sorted(raft.configuration.voters | raft.configuration.learners):
        if (what := _describe_lag(cluster.machines[name].node, raft)) is not None:
            yield Problem("work-is-finished", name, f"{name} {what}")


def _describe_lag(node: Node | None, leader: RaftState) -> str | None:
    if node is None:
        return "is not running"
    if (node.raft.term, node.raft.leader) != (leader.term, leader.id):
        return f"does not follow {leader.id} in term {leader.term}"
    if node.replica.applied < leader.commit:
        return f"has not applied entry {node.replica.applied + 1}"
    if getattr(node.raft, "durable_index", inf) < node.raft.last_index:  # the first release does not expose it
        return f"has not made entry {node.raft.durable_index + 1} durable"
    return None


def _node_leftovers(cluster: SimulatedCluster) -> Iterator[Problem]:
    if (application := cluster.safety.application) is not None:
        for machine in cluster.running:
            yield from application.find_leftovers(machine.node, machine.disk.read)
