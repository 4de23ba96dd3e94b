"""Messages between replicas: requests that a follower forwards to the leader, and the responses.

Each request carries a number that the follower never reuses, even across restarts, so a late response cannot be matched
to the wrong request. If a message is lost, the client eventually gets `unavailable`.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from .kv_state import Query


@dataclass(frozen=True, slots=True)
class ForwardWrites:
    """A batch of writes forwarded to the leader, each as (request number, encoded command)."""

    writes: tuple[tuple[int, bytes], ...]


@dataclass(frozen=True, slots=True)
class ForwardReads:
    """A batch of lease reads forwarded to the leader, each as (request number, query, timeout in seconds)."""

    reads: tuple[tuple[int, Query, float], ...]


@dataclass(frozen=True, slots=True)
class ForwardAnswers:
    """A batch of responses to forwarded requests, each as (request number, client response without its `id`)."""

    answers: tuple[tuple[int, dict[str, Any]], ...]


ReplicaMessage = ForwardWrites | ForwardReads | ForwardAnswers
