"""What the invariants remember about each node process."""

from __future__ import annotations

from bisect import bisect_right
from collections import deque
from collections.abc import Collection, Sequence
from math import inf
from typing import Any, NamedTuple, Self

from raftstorm.harness.simulation.interface import (
    Configuration,
    Entry,
    MessageSummary,
    RaftState,
)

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


# A run-length encoding of the terms in a log, which never decrease from one entry to the next.


class LogTerms:
    """The terms of the entries from `first` to `last`."""

    __slots__ = ("_starts", "_terms", "first", "last")

    def __init__(self, first: int, last: int, starts: list[int], terms: list[int]) -> None:
        self.first = first
        self.last = last
        self._starts = starts
        """Where a run of equal terms begins, in ascending order."""
        self._terms = terms

    @classmethod
    def of(cls, raft: RaftState) -> Self:
        """Reads the terms of a node's log."""
        first, last = max(raft.first_index - 1, 0), raft.last_index
        starts: list[int] = []
        terms: list[int] = []
        index = first
        while index <= last:
            term = raft.term_at(index) or 0
            starts.append(index)
            terms.append(term)
            remaining = range(index, last + 1)
            index += bisect_right(remaining, term, key=lambda at: raft.term_at(at) or 0)
        return cls(first, last, starts, terms)

    @classmethod
    def after_snapshot(cls, index: int, term: int) -> Self:
        """Returns the terms of a log that holds only a snapshot."""
        return cls(index, index, [index], [term])

    def copy(self) -> LogTerms:
        return LogTerms(self.first, self.last, [*self._starts], [*self._terms])

    def at(self, index: int) -> int | None:
        """Returns an entry's term, or None outside the known range."""
        if not self.first <= index <= self.last:
            return None
        return self._terms[bisect_right(self._starts, index) - 1]

    @property
    def last_term(self) -> int:
        return self._terms[-1] if self._terms else 0

    def start_of(self, term: int) -> int:
        """Returns the index of the term's first entry, or `last + 1` if it has none."""
        return self._starts[self._terms.index(term)] if term in self._terms else self.last + 1

    def store(self, entries: Sequence[Entry]) -> None:
        """Overwrites the log from the first entry's index on."""
        starts, terms = self._starts, self._terms
        first = entries[0].index
        if first <= self.last:
            while starts and starts[-1] >= first:
                starts.pop()
                terms.pop()
        if not terms or entries[-1].term != terms[-1]:
            for entry in entries:
                if not terms or entry.term != terms[-1]:
                    starts.append(entry.index)
                    terms.append(entry.term)
        self.last = entries[-1].index


class LeadersLog(NamedTuple):
    """The append-only log of one term's leader."""

    leader: str
    terms: LogTerms
