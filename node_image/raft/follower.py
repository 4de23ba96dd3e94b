"""Handles the leader's messages on a follower (paper, figure 2: AppendEntries receiver; figure 13)."""

from __future__ import annotations

from typing import Final

from .messages import (
    AppendAccepted,
    AppendEntries,
    AppendRejected,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    InstallSnapshotResponse,
)
from .snapshot_receiver import SnapshotAssembly
from .state import State
from .types import EntryKind, NodeId, Snapshot

_CONFIGURATION: Final = EntryKind.CONFIGURATION


class Follower:
    __slots__ = ("_assembly", "_state")

    def __init__(self, state: State) -> None:
        self._state = state
        self._assembly: SnapshotAssembly | None = None

    def append_entries(self, leader: NodeId, message: AppendEntries) -> None:
        state = self._state
        match, truncated_from = state.log.merge(message.previous_index, message.previous_term, message.entries)
        if match < 0:
            self._reject(leader, message)
            return
        if truncated_from is not None:
            state.durability.truncate(truncated_from)
            state.configuration_truncated(truncated_from)
        for entry in message.entries:
            if entry.kind is _CONFIGURATION:
                state.configuration_appended(entry)
        state.log.commit_to(min(message.commit, match))
        state.outbox.accept(leader, AppendAccepted(state.term, match))

    def _reject(self, leader: NodeId, message: AppendEntries) -> None:
        state, previous_index = self._state, message.previous_index
        hint_index, hint_term = state.log.find_conflict_hint(previous_index, message.previous_term)
        state.respond(leader, AppendRejected(state.term, previous_index, hint_index, hint_term))

    def heartbeat(self, leader: NodeId, message: Heartbeat) -> None:
        state = self._state
        state.log.commit_to(message.commit)
        if message.round:
            state.respond(leader, HeartbeatResponse(state.term, message.round))

    def install_snapshot(self, leader: NodeId, chunk: InstallSnapshot) -> None:
        state = self._state
        if chunk.index <= state.log.committed:
            self._assembly = None
            state.outbox.accept(leader, AppendAccepted(state.term, state.log.committed))
            return
        assembly = self._assembly
        if assembly is None or (assembly.term, assembly.index) != (chunk.term, chunk.index):
            assembly = self._assembly = SnapshotAssembly(chunk.term, chunk.index)
        snapshot = assembly.add(chunk)
        if snapshot is None:
            state.respond(leader, InstallSnapshotResponse(state.term, chunk.index, assembly.offset))
            return
        self._assembly = None
        self._install(snapshot)
        state.outbox.accept(leader, AppendAccepted(state.term, snapshot.index))

    def _install(self, snapshot: Snapshot) -> None:
        state = self._state
        if state.log.term(snapshot.index) == snapshot.term:
            # Figure 13, step 6: the log already has these entries, so only the commit index advances.
            state.log.commit_to(snapshot.index)
            return
        state.log.restore(snapshot.index, snapshot.term)
        state.durability.truncate(1)
        state.snapshot = state.outbox.snapshot = snapshot
        state.configuration_restored(snapshot.configuration)
