"""The settings of a replica. `session_ttl_entries` affects the state, so it must be the same on every node."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplicaConfig:
    """The settings of a replica. Construction raises ValueError if they are invalid."""

    session_ttl_entries: int = 100_000
    """A session expires after more than this many entries without being used."""
    read_timeout_s: float = 5.0
    """How long a read may wait for its index, unless the request has its own timeout."""
    forward_timeout_s: float = 60.0
    """How long a follower waits for the response to a forwarded command."""
    peers: frozenset[str] | None = None
    """The nodes that a configuration may contain, or None to allow any."""
    max_pending: int = 10_000
    """The maximum number of proposals that await a response. Further ones are rejected."""
    max_pending_bytes: int = 64 << 20
    """The maximum size of those proposals, which bounds the log growth of an isolated leader."""

    def __post_init__(self) -> None:
        if min(self.session_ttl_entries, self.max_pending, self.max_pending_bytes) < 1:
            raise ValueError("session_ttl_entries, max_pending and max_pending_bytes must be positive")
        if self.read_timeout_s <= 0 or self.forward_timeout_s <= 0:
            raise ValueError("read_timeout_s and forward_timeout_s must be positive")
