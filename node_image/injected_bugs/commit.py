"""Injected bugs in committing and applying entries."""

from __future__ import annotations

from dataclasses import replace

from .. import bugs
from ..raft.leader import Leadership
from ..raft.log import Log
from ..raft.messages import Heartbeat
from ..raft.quorum import agreed_index
from ..raft.raft import Raft
from ..raft.replication import Replication
from ..raft.types import Entry
from .variants import inject


@inject(bugs.COMMIT_OLD_TERMS, replaces=Replication)
class CommitsOldTerms(Replication):
    def advance_commit(self) -> None:
        self._match_changed = False
        self._state.log.commit_to(agreed_index(self._state.configuration, self._matches))


@inject(bugs.COMMIT_PAST_MATCH, replaces=Leadership)
class SendsCommitPastMatch(Leadership):
    def heartbeat(self) -> None:
        super().heartbeat()
        outbox, commit = self._state.outbox, self._state.log.committed
        outbox.at_once[:] = [
            (to, replace(message, commit=commit) if isinstance(message, Heartbeat) else message)
            for to, message in outbox.at_once
        ]


@inject(bugs.APPLY_BEFORE_COMMIT, replaces=Log)
class DeliversUncommitted(Log):
    """An injected bug that applies uncommitted entries. They stay applied even if they are truncated later."""

    def take_committed(self) -> tuple[Entry, ...]:
        if self.delivered >= self.last_index:
            return ()
        entries = self._entries[self.delivered - self.offset :]
        self.delivered = self.last_index
        return tuple(entries)


@inject(bugs.APPLY_BEFORE_COMMIT, replaces=Raft)
class ToleratesTruncatedApplied(Raft):
    """Lets the node take a snapshot even though its last applied entry has been truncated."""

    def term_at(self, index: int) -> int | None:
        term = super().term_at(index)
        return self.term if term is None and index > self.last_index else term
