"""The messages between Raft nodes: the paper's RPCs as one-way messages.

Every message carries its sender's term. Responses identify their request by content (a match index, heartbeat round,
chunk offset or request number), so the transport needs no sequence numbers to tolerate loss, duplication and
reordering. Messages are immutable, because one object is sent to many peers.
"""

from __future__ import annotations

from dataclasses import dataclass

from .types import Configuration, Entry


@dataclass(frozen=True, slots=True)
class RequestPreVote:
    """A pre-vote request for `term`, the sender's next term.

    It does not change any node's term (Raft dissertation, 9.6).
    """

    term: int
    last_index: int
    last_term: int


@dataclass(frozen=True, slots=True)
class PreVoteResponse:
    """The response to a pre-vote request.

    `term` is the requested term if the vote is granted, and otherwise the responder's own term.
    """

    term: int
    granted: bool


@dataclass(frozen=True, slots=True)
class RequestVote:
    """The RequestVote RPC (Raft paper, figure 2).

    `transfer` means that the leader requested this election, so voters need not wait for the leader to time out (Raft
    dissertation, 4.2.3, last paragraph).
    """

    term: int
    last_index: int
    last_term: int
    transfer: bool = False


@dataclass(frozen=True, slots=True)
class VoteResponse:
    term: int
    granted: bool


@dataclass(frozen=True, slots=True)
class AppendEntries:
    """The AppendEntries RPC (Raft paper, figure 2).

    `entries` are contiguous and begin at `previous_index + 1`. A probe has no entries.
    """

    term: int
    previous_index: int
    previous_term: int
    commit: int
    entries: tuple[Entry, ...]


@dataclass(frozen=True, slots=True)
class AppendAccepted:
    """A response confirming that the sender's durable log matches the leader's up to and including index `match`."""

    term: int
    match: int


@dataclass(frozen=True, slots=True)
class AppendRejected:
    """A response reporting that the consistency check at `previous_index` failed.

    The hint is the last position where the logs may still match: the sender's last entry at or before `previous_index`
    whose term is at most the requested one. This takes one round trip per conflicting term, not per entry (paper 5.3).
    """

    term: int
    previous_index: int
    hint_index: int
    hint_term: int


@dataclass(frozen=True, slots=True)
class Heartbeat:
    """An AppendEntries without entries or consistency check, so `commit` never exceeds the receiver's match index.

    The receiver echoes `round`, which confirms leadership for reads and leases. Round 0 only carries the commit index
    and needs no response.
    """

    term: int
    commit: int
    round: int


@dataclass(frozen=True, slots=True)
class HeartbeatResponse:
    """The response to a heartbeat.

    Round 0 does not confirm leadership; it only informs an outdated leader of the newer term.
    """

    term: int
    round: int


@dataclass(frozen=True, slots=True)
class InstallSnapshot:
    """The chunk at `offset` of the snapshot that ends at (`index`, `snapshot_term`).

    `done` marks the last chunk (Raft paper, figure 13).
    """

    term: int
    index: int
    snapshot_term: int
    configuration: Configuration
    offset: int
    data: bytes
    done: bool


@dataclass(frozen=True, slots=True)
class InstallSnapshotResponse:
    """A response that reports in `offset` how many bytes of the snapshot at `index` have arrived.

    The last chunk is acknowledged with AppendAccepted instead, once the snapshot is durable.
    """

    term: int
    index: int
    offset: int


@dataclass(frozen=True, slots=True)
class TimeoutNow:
    """A message that makes the target of a leadership transfer start an election immediately (Raft
    dissertation, 3.10).
    """

    term: int


@dataclass(frozen=True, slots=True)
class ReadIndexRequest:
    """A request to the leader for an index at which it is safe to read (dissertation 6.4).

    `request` identifies a batch of the follower's reads and is never reused, even across restarts.
    """

    term: int
    request: int


@dataclass(frozen=True, slots=True)
class ReadIndexResponse:
    """The response to a ReadIndex request. `index` is None if the sender could not confirm its leadership."""

    term: int
    request: int
    index: int | None


Message = (
    RequestPreVote
    | PreVoteResponse
    | RequestVote
    | VoteResponse
    | AppendEntries
    | AppendAccepted
    | AppendRejected
    | Heartbeat
    | HeartbeatResponse
    | InstallSnapshot
    | InstallSnapshotResponse
    | TimeoutNow
    | ReadIndexRequest
    | ReadIndexResponse
)
