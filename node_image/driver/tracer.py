"""Builds trace records and decides when to write them (docs/internals/trace-format.md).

A record is written when the role, term or leader changes, and whenever the applied index reaches a multiple of
CHECKPOINT_ENTRIES, so that running hashes can be compared across nodes. Other progress is recorded at most every
APPLY_S, and an idle node writes a record every INTERVAL_S.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import Any, Final

from ..raft import Configuration, Raft, Snapshot
from ..replica import Replica
from .effects import Trace

CHECKPOINT_ENTRIES: Final = 64
APPLY_S: Final = 0.05
INTERVAL_S: Final = 0.25


class Tracer:
    def __init__(self, raft: Raft, replica: Replica) -> None:
        self._raft = raft
        self._replica = replica
        self._written_at = float("-inf")
        self._written_applied = replica.applied
        self._configuration: Configuration | None = None
        self._member_lists: dict[str, list[str]] = {}
        self._snapshot: dict[str, Any] = {"index": 0, "digest": ""}

    def has_snapshot(self, snapshot: Snapshot) -> None:
        """Records the node's latest snapshot, whether taken locally or received."""
        digest = blake2b(snapshot.data, digest_size=16)
        digest.update(repr(_list_members(snapshot.configuration)).encode())
        self._snapshot = {"index": snapshot.index, "digest": digest.hexdigest()}

    def record(self, event: str, now: float) -> Trace:
        raft = self._raft
        self._written_at = now
        self._written_applied = self._replica.applied
        return Trace(
            {
                "node": raft.id,
                "event": event,
                "term": raft.term,
                "role": raft.role.value,
                "leader": raft.leader,
                "vote": raft.vote,
                "commit": raft.commit,
                "applied": self._replica.applied,
                "hash": self._replica.applied_hash,
                "last_index": raft.last_index,
                "last_term": raft.term_at(raft.last_index),
                "first_index": raft.first_index,
                "durable_index": raft.durable_index,
                "snapshot": self._snapshot,
                **self._members(),
                "reads": {**raft.reads, **self._replica.local_reads},
            }
        )

    def _members(self) -> dict[str, list[str]]:
        """Returns the active configuration's member lists, cached because they rarely change."""
        configuration = self._raft.configuration
        if configuration is not self._configuration:
            self._configuration = configuration
            self._member_lists = _list_members(configuration)
        return self._member_lists

    def due(self, now: float) -> list[Trace]:
        """Returns the periodic trace record if one is due."""
        if now < self.deadline():
            return []
        return [self.record("interval" if self._up_to_date else "apply", now)]

    def deadline(self) -> float:
        return self._written_at + (INTERVAL_S if self._up_to_date else APPLY_S)

    @property
    def _up_to_date(self) -> bool:
        return self._written_applied == self._replica.applied


def _list_members(configuration: Configuration) -> dict[str, list[str]]:
    return {
        "voters": sorted(configuration.voters),
        "learners": sorted(configuration.learners),
        "outgoing": sorted(configuration.outgoing),
    }
