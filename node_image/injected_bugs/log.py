"""Injected bugs in log replication and durability."""

from __future__ import annotations

from collections.abc import Sequence

from .. import bugs
from ..raft.follower import Follower
from ..raft.log import Log
from ..raft.messages import AppendAccepted, AppendEntries, Heartbeat
from ..raft.replication import Replication
from ..raft.state import Outbox
from ..raft.types import Entry, NodeId, Snapshot
from .variants import inject


@inject(bugs.NO_PREVIOUS_CHECK, replaces=Log)
class SkipsPreviousTermCheck(Log):
    def merge(self, previous_index: int, previous_term: int, entries: Sequence[Entry]) -> tuple[int, int | None]:
        term = self.term(previous_index)
        return super().merge(previous_index, previous_term if term is None else term, entries)


@inject(bugs.CUT_AT_EVERY_APPEND, replaces=Log)
class TruncatesOnEveryAppend(Log):
    def merge(self, previous_index: int, previous_term: int, entries: Sequence[Entry]) -> tuple[int, int | None]:
        match, truncated_from = super().merge(previous_index, previous_term, entries)
        if not 0 <= match < self.last_index:
            return match, truncated_from
        self._truncate(match + 1)
        return match, match + 1


@inject(bugs.MATCH_FROM_LAST_INDEX, replaces=Follower)
class AcksLastIndex(Follower):
    """An injected bug in which a follower acknowledges its whole log on a heartbeat, even if the entries came from
    another leader.
    """

    def heartbeat(self, leader: NodeId, message: Heartbeat) -> None:
        super().heartbeat(leader, message)
        state = self._state
        state.outbox.accept(leader, AppendAccepted(state.term, state.log.last_index))


@inject(bugs.COUNT_FOLLOWER_BEFORE_SYNC, replaces=Outbox)
class AcceptsAtOnce(Outbox):
    def accept(self, leader: NodeId, response: AppendAccepted) -> None:
        self.at_once.append((leader, response))


@inject(bugs.COUNT_OWN_BEFORE_SYNC, replaces=Replication)
class CountsItselfAtOnce(Replication):
    def advance_commit(self) -> None:
        self._matches[self._state.id] = self._state.log.last_index
        self._match_changed = True
        super().advance_commit()


@inject(bugs.KEEP_LOG_AFTER_SNAPSHOT, replaces=Follower)
class KeepsItsLog(Follower):
    """An injected bug that keeps the log when installing a snapshot, without comparing terms (Raft paper, figure 13,
    step 6).
    """

    def _install(self, snapshot: Snapshot) -> None:
        if snapshot.index <= self._state.log.last_index:
            self._state.log.commit_to(snapshot.index)
        else:
            super()._install(snapshot)


@inject(bugs.LOSE_WHAT_REPLACES_A_WRITE, replaces=Follower)
class SkipsWritingReplacements(Follower):
    """An injected bug that treats replacement entries as stored because a write of the old entries at the same indexes
    is in flight.
    """

    def append_entries(self, leader: NodeId, message: AppendEntries) -> None:
        log, is_writing = self._state.log, self._state.durability.is_writing
        unstable = log.unstable
        super().append_entries(leader, message)
        if is_writing and log.unstable < unstable:
            log.unstable = min(unstable, log.last_index + 1)


@inject(bugs.CUT_AT_SNAPSHOT, replaces=Follower)
class DropsLogOnSnapshot(Follower):
    def _install(self, snapshot: Snapshot) -> None:
        state = self._state
        state.log.restore(snapshot.index, snapshot.term)
        state.durability.truncate(1)
        state.snapshot = state.outbox.snapshot = snapshot
        state.configuration_restored(snapshot.configuration)
