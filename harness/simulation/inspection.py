"""Inspects a simulated node for the live screen: its role, term, vote, indexes and last log entries."""

from __future__ import annotations

from typing import Any, Final

from raftstorm.harness.errors import BadInput
from raftstorm.harness.nemesis.fault_arguments import role_of, roles
from raftstorm.harness.simulation.bundled.commands import describe_command
from raftstorm.harness.simulation.cluster import SimulatedCluster
from raftstorm.harness.simulation.in_flight import InFlightMessages
from raftstorm.harness.simulation.interface import (
    COMMAND,
    NOOP,
)
from raftstorm.harness.steering.parser import unknown_word

SHOWN: Final = 8
"""The number of log entries to show."""


def resolve_node(cluster: SimulatedCluster, word: str) -> str:
    """Resolves a node name or a role such as "leader" to a node name. Raises BadInput."""
    names = cluster.names
    if word in names:
        return word
    if word not in roles(names):
        raise unknown_word(word, [*names, *roles(names)])
    if cluster.leader is None:
        raise BadInput(f"Cannot resolve {word!r}: there is no leader at the moment.")
    return next(name for name in names if role_of(name, cluster.leader.name, names) == word)


def inspect_node(cluster: SimulatedCluster, in_flight: InFlightMessages, name: str) -> dict[str, Any]:
    """Returns a node's state as JSON values. `role` is None if the node is down."""
    machine = cluster.machines[name]
    if machine.node is None:
        return {"name": name, "role": None}
    raft = machine.node.raft
    first = max(raft.first_index, raft.last_index - SHOWN + 1, 1)
    return {
        "name": name,
        "role": raft.role.value,
        "paused": machine.paused,
        "term": raft.term,
        "vote": raft.vote,
        "votes": sorted({name, *in_flight.voters(name, raft.term)}) if raft.vote == name else [],
        "leader": raft.leader,
        "commit": raft.commit,
        "applied": machine.node.replica.applied,
        "last": raft.last_index,
        "last_term": raft.term_at(raft.last_index) or 0,
        "first": raft.first_index,
        "durable": raft.durable_index,
        "voters": sorted(raft.configuration.voters),
        "learners": sorted(raft.configuration.learners),
        "outgoing": sorted(raft.configuration.outgoing),
        "reads": {**raft.reads, **machine.node.replica.local_reads},
        "log": [
            {"index": index, "term": term, "text": describe_entry(cluster, index, term)}
            for index in range(first, raft.last_index + 1)
            if (term := raft.term_at(index)) is not None
        ],
    }


def describe_entry(cluster: SimulatedCluster, index: int, term: int) -> str:
    """Returns a label such as 'write r1 = 5' for a log entry."""
    written = cluster.safety.written(index, term)
    if written is None:
        return "part of a snapshot"
    kind, data = written
    if kind != COMMAND:
        return "a new leader's first entry" if kind == NOOP else "a membership change"
    return describe_command(data)
