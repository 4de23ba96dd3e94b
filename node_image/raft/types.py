"""Raft's basic values: entries, hard state, configurations, snapshots."""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum, StrEnum
from typing import NewType

NodeId = str
Index = NewType("Index", int)


class Role(StrEnum):
    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre-candidate"
    CANDIDATE = "candidate"
    LEADER = "leader"


class EntryKind(IntEnum):
    NOOP = 0
    """The first entry of every leader's term (dissertation 6.4)."""
    COMMAND = 1
    CONFIGURATION = 2
    """Takes effect as soon as it is appended (see `configurations`)."""


@dataclass(frozen=True, slots=True)
class Entry:
    term: int
    index: int
    kind: EntryKind
    data: bytes
    """An opaque command encoded by the replica, or a configuration (see `configurations`)."""


@dataclass(frozen=True, slots=True)
class HardState:
    """The state that must be durable before any response that depends on it (Raft paper, figure 2:
    persistent state).
    """

    term: int = 0
    vote: NodeId | None = None


@dataclass(frozen=True, slots=True)
class Configuration:
    """The cluster's members.

    During a change there are two sets of voters, and a decision needs a majority of each (Raft paper, section 6).
    Learners receive the log but do not vote (Raft dissertation, 4.2.1).
    """

    voters: frozenset[NodeId]
    """The voters. During a change, those of C_new."""
    outgoing: frozenset[NodeId] = frozenset()
    """During a change, the voters of C_old. Otherwise empty."""
    learners: frozenset[NodeId] = frozenset()
    """Disjoint from `voters`. A learner that is also in `outgoing` is being demoted."""

    @property
    def is_joint(self) -> bool:
        return bool(self.outgoing)

    @property
    def members(self) -> frozenset[NodeId]:
        return self.voters | self.outgoing | self.learners

    def has_voter(self, node: NodeId) -> bool:
        return node in self.voters or node in self.outgoing


@dataclass(frozen=True, slots=True)
class Snapshot:
    """The state after applying the entries up to and including `index`."""

    index: int
    term: int
    configuration: Configuration
    data: bytes
