"""Settings for the sans-IO parts of a node. Times are in seconds, sizes in bytes."""

from __future__ import annotations

from dataclasses import dataclass

from ..raft import Configuration, RaftConfig
from ..replica import ReplicaConfig
from ..storage import SEGMENT_BYTES


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeConfig:
    """The settings of a node. Construction raises ValueError if they are invalid."""

    node: str
    peers: frozenset[str]
    """All nodes that this one can reach, including itself."""
    voters: frozenset[str] | None = None
    """The initial voters, all peers by default. The log overrides them.

    They must be the same on all of those nodes. A node that joins later only has to leave itself out."""
    election_timeout_s: float = 0.5
    heartbeat_interval_s: float = 0.1
    clock_drift_bound: float = 0.1
    """The fraction by which the nodes' monotonic clock rates may differ. A lease is shorter than an election timeout by
    this fraction (dissertation 6.4.1)."""
    snapshot_every_entries: int = 10_000
    """A snapshot is taken once this many entries have been applied since the last one."""
    snapshot_every_bytes: int = 64 << 20
    """A snapshot is also taken once the log has grown by this much, which bounds its memory use."""
    trailing_entries: int = 1000
    """The number of compacted entries that stay in memory for slightly lagging followers."""
    trailing_bytes: int = 16 << 20
    """The maximum total size of the trailing entries."""
    max_entries_per_message: int = 1024
    max_bytes_per_message: int = 1 << 20
    max_inflight: int = 64
    """The maximum number of unacknowledged appends per follower."""
    max_inflight_bytes: int = 8 << 20
    """The maximum size of unacknowledged entries per follower."""
    max_pending: int = 10_000
    max_pending_bytes: int = 64 << 20
    """The maximum size of commands that await a response. Further commands are rejected."""
    read_timeout_s: float = 5.0
    forward_timeout_s: float = 60.0
    snapshot_chunk_bytes: int = 256 * 1024
    session_ttl_entries: int = 100_000
    segment_bytes: int = SEGMENT_BYTES

    def __post_init__(self) -> None:
        if self.node not in self.peers:
            raise ValueError(f"node {self.node} is missing from the list of peers {', '.join(sorted(self.peers))}")
        if self.voters is not None and not self.voters <= self.peers:
            raise ValueError(f"voters {', '.join(sorted(self.voters - self.peers))} are missing from the list of peers")
        if min(self.snapshot_every_entries, self.snapshot_every_bytes, self.segment_bytes) < 1:
            raise ValueError("snapshot_every_entries, snapshot_every_bytes and segment_bytes must be positive")
        if min(self.trailing_entries, self.trailing_bytes) < 0:
            raise ValueError("trailing_entries and trailing_bytes must not be negative")
        _ = self.raft, self.replica

    @property
    def raft(self) -> RaftConfig:
        return RaftConfig(
            node=self.node,
            configuration=Configuration(self.peers if self.voters is None else self.voters),
            election_timeout_s=self.election_timeout_s,
            heartbeat_interval_s=self.heartbeat_interval_s,
            snapshot_chunk_bytes=self.snapshot_chunk_bytes,
            trailing_entries=self.trailing_entries,
            trailing_bytes=self.trailing_bytes,
            max_entries_per_message=self.max_entries_per_message,
            max_bytes_per_message=self.max_bytes_per_message,
            max_inflight=self.max_inflight,
            max_inflight_bytes=self.max_inflight_bytes,
            clock_drift_bound=self.clock_drift_bound,
        )

    @property
    def replica(self) -> ReplicaConfig:
        return ReplicaConfig(
            session_ttl_entries=self.session_ttl_entries,
            peers=self.peers,
            max_pending=self.max_pending,
            max_pending_bytes=self.max_pending_bytes,
            read_timeout_s=self.read_timeout_s,
            forward_timeout_s=self.forward_timeout_s,
        )
