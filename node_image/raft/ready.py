"""What Raft hands out: everything that has to happen because of the inputs since the last time."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, StrEnum

from .messages import Message
from .types import Entry, HardState, NodeId, Snapshot


class Confirmed(StrEnum):
    """What stands behind a read's index. Traces count reads by it (docs/reference/trace-format.md)."""

    ROUND = "round"
    """A quorum has answered a round of heartbeats that was sent after the read had come."""
    LEADER = "leader"
    """The leader was asked for it."""
    NOTHING = "nothing"
    """Only a node with a bug does that."""


@dataclass(frozen=True, slots=True)
class ReadState:
    """The outcome of one `read_index`: the state at `index`, or later, answers the read. None: it could not be
    confirmed, so the read certainly failed. Reads without any outcome must time out."""

    context: int
    index: int | None


class Notice(Enum):
    """What a leader has given up while it continues to lead."""

    CHANGE_ABANDONED = "the new voters do not catch up; they stay learners"
    TRANSFER_ABANDONED = "the node that was to lead has not been elected within an election timeout"


@dataclass(frozen=True, slots=True)
class Ready:
    """To be carried out in this order: store `snapshot`, then `hard_state` and `entries`; send `messages` at once, and
    `messages_after_sync` when what this Ready and all earlier ones store is durable (then also call
    `Raft.persisted(number)`). `committed` may be applied at once, after `snapshot` has replaced the state."""

    number: int
    """Increases from one Ready to the next."""
    hard_state: HardState | None
    """None if it has not changed."""
    entries: tuple[Entry, ...]
    """To append. If the first one's index is not above the last stored one, the stored log is cut from there first."""
    snapshot: Snapshot | None
    """Completely received: replaces the stored log and the state."""
    messages: tuple[tuple[NodeId, Message], ...]
    messages_after_sync: tuple[tuple[NodeId, Message], ...]
    committed: tuple[Entry, ...]
    """Newly committed, contiguous, to be applied in order, each handed out once."""
    reads: tuple[ReadState, ...]
    changed: bool
    """Role, term or leader differs from the last Ready."""
    notices: tuple[Notice, ...] = ()
