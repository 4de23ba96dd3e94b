"""What the invariants remember about each node process."""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Sequence
from math import inf
from typing import Any, NamedTuple

from raftstorm.harness.simulation.interface import Configuration, MessageSummary, RaftState
from raftstorm.harness.simulation.rules.log_terms import LogTerms

Vote = tuple[int, str | None]
"""A term and the node's vote in it."""
Outgoing = Sequence[tuple[str, MessageSummary]]
"""The recipients and summaries of all messages in a Ready."""


def has_quorum(configuration: Configuration, nodes: Collection[str]) -> bool:
    """Returns True if the nodes form a majority of each voter set.

    It avoids the node's own quorum code, which is under test."""
    voter_sets = (configuration.voters, configuration.outgoing)
    return all(len(voters.intersection(nodes)) > len(voters) // 2 for voters in voter_sets if voters)


class PendingWrite(NamedTuple):
    """The writes of a Ready that is not durable yet. They replace the log from `first_index` on."""

    number: int
    first_index: int
    last_index: int
    vote: Vote
    snapshot: bool


class LastResponse(NamedTuple):
    """A follower's last response: its sequence number among all responses, and the leader's clocks on arrival."""

    number: int
    monotonic: float
    wall: float
    sent_at: int = 0
    """When the follower sent the newest of its responses (ns), which need not be the last to arrive."""


class NodeState:
    """One process of a node, as reconstructed from its Readys. `lease_s` is the longest lease it may hold."""

    def __init__(self, raft: RaftState, lease_s: float = inf) -> None:
        self.raft = raft
        self.lease_s = lease_s
        self.log = LogTerms.of(raft)
        self.vote: Vote = (raft.term, raft.vote)
        self.commit = raft.commit
        self.configuration = self.previous_configuration = raft.configuration
        self.read_floors: dict[int, int] = {}
        """Maps each pending read to the highest index that was committed when it arrived."""

        # State counts as durable when the node says so and the disk has really completed a sync.
        self.max_durable = raft.last_index
        """The highest index that has been durable in this process, including entries that were overwritten."""
        self.durable_vote: Vote = self.vote
        self.durable_index = raft.last_index
        self.pending_writes: deque[PendingWrite] = deque()
        self.number = 0
        """The number of the last Ready."""
        self.synced: int | None = None
        """The last Ready covered by a completed sync. While None, recovered data may be in the page cache only."""

        self.leader_term = 0
        """The term in which the node is leader, or 0."""
        self.term_start = 0
        """The index of that term's first entry."""
        self.responses = 0
        self.last_responses: dict[str, LastResponse] = {}
        self.pending_reads: set[Any] = set()
        """The reads that await confirmation."""
        self.read_arrivals: dict[Any, tuple[int, int]] = {}
        """When each read of this term first arrived (ns), and the number of responses that preceded it. A duplicate
        needs no newer confirmation than the original."""
        self.transfer_target: str | None = None

    def is_quorum(self, nodes: Collection[str]) -> bool:
        """Returns True if the nodes form a quorum.

        The configuration may have changed in this step, so a quorum of the last Ready's configuration also counts."""
        return has_quorum(self.raft.configuration, nodes) or has_quorum(self.configuration, nodes)


class LeadersLog(NamedTuple):
    """The append-only log of one term's leader."""

    leader: str
    terms: LogTerms
