"""What the rules know about a node at one time: a line of its trace, or a status poll."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple, TypeVar

import msgspec

from raftstorm.checkers.raft.member_changes import Standing

START: Final = "start"
"""The event of a process's first line."""
LAG_NS: Final = 200_000_000
"""A status may be published this long after the node has acted."""
POLLS: Final = "polls"
"""The detail of an anomaly that lists the polls which contradict each other."""
ORDER: Final = "order"
"""The detail that says which of several such anomalies came first, as far as the polls show that."""


class Entry(NamedTuple):
    position: int
    """The log index."""
    term: int
    value: str | None
    """A digest of the content, if that is known."""


class Members(msgspec.Struct, frozen=True, gc=False):
    """A configuration. It is joint if it has `outgoing` voters."""

    voters: tuple[str, ...]
    outgoing: tuple[str, ...]
    learners: tuple[str, ...]

    def __contains__(self, node: str) -> bool:
        return self.standing(node) is not Standing.OUT

    def standing(self, node: str) -> Standing:
        if node in self.voters or node in self.outgoing:
            return Standing.VOTER
        return Standing.LEARNER if node in self.learners else Standing.OUT

    def __str__(self) -> str:
        text = f"voters {', '.join(self.voters)}" if self.voters else "no voters"
        text += f" (joint with {', '.join(self.outgoing)})" if self.outgoing else ""
        return text + (f" and learners {', '.join(self.learners)}" if self.learners else "")


class State(msgspec.Struct, kw_only=True, omit_defaults=True):
    """The fields that traces and polls share. Here and in the subclasses, None means unknown, and 0 is a value."""

    term: int
    role: str = ""
    vote: str | None = None
    leader: str | None = None
    commit: int | None = None
    last_index: int | None = None
    pid: int | None = None
    """It changes with each restart. In polls, it changes unless a restart is ruled out."""
    event: str | None = None

    @property
    def known_term(self) -> int:
        """The term by which its commit index was committed."""
        return self.term


class RaftPoll(State, kw_only=True):
    """What status.jsonl stores of two responses with the same term, and of the entries that were read between them.

    A term never falls, so whatever was read between the two readings of the term belongs to that term. `commit` and
    `applied` are the lower of both responses, and `last_index` is the higher. They agree on everything else."""

    applied: int | None = None
    hash: str | None = None
    last_term: int | None = None
    snapshot_index: int | None = None
    """A snapshot covers the log at least up to here."""
    entries: list[Entry] = []
    members: Members | None = None

    @property
    def known_term(self) -> int:
        """A leader that was elected again may send its new entries and commit index under its former term."""
        if self.role == "leader":
            return self.term
        return max(self.term, self.last_term or 0, *(entry.term for entry in self.entries[-1:]))

    @property
    def voters(self) -> tuple[str, ...] | None:
        return None if self.members is None else self.members.voters


class Poll(RaftPoll, kw_only=True):
    """A stored poll, with what the rest of the run adds to it (polls.py). Times are in nanoseconds of the run."""

    node: str
    sent: int
    polled: int
    previous: int
    """When the node was polled before."""
    member: int = 0
    """It changes if the node may be a new, empty member."""
    restarted: bool = False
    """The node has certainly restarted since its previous poll."""
    was_stopped: bool = False
    """A fault has stopped its server since then, or the server has exited. A poll that it merely missed is not that."""
    was_blank: bool = False
    """Since its previous poll, it has reported term 0 and no log, as a server does that has not read its files yet."""
    synced: bool = False
    """Its term and its vote must be on its disk."""
    quorum: int = 0
    """How many nodes a majority has at least, or 0 if it is unknown who stood behind what this poll newly shows."""
    half_can_commit: bool = False
    """The system states that half of an even number of voters are enough for a commit."""
    inherited: int = 0
    """Entries up to here may have been committed by other voters than those of this poll."""
    joined: int = 0
    """When `member` last changed."""
    settled: int = 0
    """When the last change of the members ended, or 0 if there was none or one is in progress."""
    possible: Mapping[str, frozenset[Standing]] = {}
    """What the requested changes can have made of the nodes (member_changes.py)."""
    paused: int = 0
    """When a pause began that has only just ended, or 0. The node may have published this status before it."""

    @property
    def is_leader(self) -> bool:
        return self.role == "leader"

    @property
    def campaigns(self) -> bool:
        """A node that asks for pre-votes counts too."""
        return "candidate" in self.role

    def standing_of(self, node: str) -> Standing | None:
        """Returns None if the configuration is unknown or joint."""
        if self.members is None or self.members.outgoing:
            return None
        return self.members.standing(node)

    def has_voter(self, node: str) -> bool:
        return self.standing_of(node) is Standing.VOTER

    def has_learner(self, node: str) -> bool:
        return self.standing_of(node) is Standing.LEARNER

    def has_removed(self, node: str) -> bool:
        return self.standing_of(node) is Standing.OUT

    @property
    def end(self) -> int:
        """The highest index that its log is known to have."""
        return max(self.last_index or 0, self.reached)

    @property
    def uncommitted(self) -> int:
        return self.end - self.reached

    @property
    def log_end(self) -> tuple[int, int]:
        """Orders logs as voters do."""
        return self.last_term or 0, self.end

    @property
    def reached(self) -> int:
        """The highest index that the node is known to treat as committed."""
        return max(self.commit or 0, self.applied or 0)

    @property
    def stable(self) -> int:
        """The index up to which `entries` are certainly the committed ones.

        A follower may raise its commit index before its storage has replaced the entries that conflict."""
        if self.applied is None:
            return (self.commit or 0) if self.role == "leader" else 0
        return self.applied if self.commit is None else min(self.commit, self.applied)

    @property
    def log(self) -> list[Entry]:
        """`entries`, and the log's last entry if only the status has told of that."""
        last, term = self.last_index, self.last_term
        if not last or not term or any(entry.position >= last for entry in self.entries[-1:]):
            return self.entries
        if self.snapshot_index and last <= self.reached and self.role != "leader":  # a snapshot may have made it void
            return self.entries
        return [*self.entries, Entry(last, term, None)]


States = Mapping[str, Sequence[State]]
Polls = Mapping[str, Sequence[Poll]]
T = TypeVar("T")


def records(traces: Mapping[str, Sequence[T]]) -> Iterator[tuple[str, T]]:
    for node, trace in traces.items():
        for record in trace:
            yield node, record


def cited(*contradicting: State | None) -> dict[str, list[Poll]]:
    """Returns the details by which an anomaly cites polls. A trace is a file of its own, and is not quoted."""
    polls = [each for each in contradicting if isinstance(each, Poll)]
    return {POLLS: polls} if polls else {}
