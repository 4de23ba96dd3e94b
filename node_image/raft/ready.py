"""Raft's output: the work that the inputs since the last Ready have caused."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, StrEnum

from .messages import Message
from .types import Entry, HardState, NodeId, Snapshot


class ConfirmedBy(StrEnum):
    """The method by which a read's index was confirmed.

    Traces count reads by method (docs/internals/trace-format.md).
    """

    ROUND = "round"
    """A quorum acknowledged a heartbeat round that was sent after the read arrived."""
    LEADER = "leader"
    """The index came from the leader."""
    NOTHING = "nothing"
    """The index was not confirmed. No read may be served with such an index."""


@dataclass(frozen=True, slots=True)
class ReadState:
    """The outcome of a `read_index` call: the read may be served at `index` or later, or has definitely failed if
    `index` is None. The caller must time out reads that get no outcome."""

    context: int
    index: int | None


class Notice(Enum):
    """A notification that the leader has abandoned a membership change or a leadership transfer."""

    CHANGE_ABANDONED = "the new voters did not catch up and remain learners"
    TRANSFER_ABANDONED = "the transfer target was not elected within an election timeout"


@dataclass(frozen=True, slots=True)
class Ready:
    """A batch of work, to be done in this order: store `snapshot`, then `hard_state` and `entries`; send `messages` at
    once; once this Ready and all earlier ones are durable, send `messages_after_sync` and call
    `Raft.persisted(number)`. `committed` may be applied at once, after restoring `snapshot`."""

    number: int
    """Increases from one Ready to the next."""
    hard_state: HardState | None
    """None if it has not changed."""
    entries: tuple[Entry, ...]
    """Entries to append. They replace any stored entries from the first one's index on."""
    snapshot: Snapshot | None
    """A snapshot from the leader, which replaces the stored log and the state machine."""
    messages: tuple[tuple[NodeId, Message], ...]
    messages_after_sync: tuple[tuple[NodeId, Message], ...]
    committed: tuple[Entry, ...]
    """Newly committed entries to apply in order. Each is delivered once."""
    reads: tuple[ReadState, ...]
    changed: bool
    """True if the role, term or leader differs from the last Ready."""
    notices: tuple[Notice, ...] = ()
