"""Injected bugs that keep the cluster or a node from making progress, without violating safety."""

from __future__ import annotations

from math import inf

from .. import bugs
from ..raft.leader import Leadership
from ..raft.messages import Message, RequestVote
from ..raft.progress import Progress
from ..raft.raft import Raft
from ..raft.replication import Replication
from ..raft.state import State
from ..raft.types import NodeId
from .variants import inject


@inject(bugs.EQUAL_ELECTION_TIMEOUTS, replaces=State)
class FixedElectionTimeout(State):
    def reset_election_timer(self) -> None:
        self.election_due = self.now + self.config.election_timeout_s * 1.5


@inject(bugs.LEAD_WITHOUT_QUORUM, replaces=Leadership)
class LeadsWithoutAQuorum(Leadership):
    def tick(self) -> bool:
        self._heard.update(self._state.peers)
        return super().tick()


@inject(bugs.REMOVED_NODE_CAMPAIGNS, replaces=State)
class CampaignsWhenRemoved(State):
    @property
    def may_campaign(self) -> bool:
        return True


@inject(bugs.REMOVED_NODE_CAMPAIGNS, replaces=Raft)
class ObeysAnyHigherTerm(Raft):
    """An injected bug that accepts a higher term from any sender, without pre-vote or the disruption guard of the Raft
    paper's section 6.
    """

    def _withholds_votes(self, request: Message) -> bool:
        return False

    def _start_pre_vote(self) -> None:
        if self._state.is_voter:
            super()._start_pre_vote()
        else:
            self._start_election()


@inject(bugs.NEVER_SEND_SNAPSHOT, replaces=Replication)
class NeverSendsSnapshots(Replication):
    """An injected bug in which the leader resends its oldest entries instead of a snapshot.

    The follower rejects them, and the leader retries at every other heartbeat to avoid a busy loop.
    """

    def _start_snapshot(self, follower: NodeId, progress: Progress) -> None:
        progress.probe_from(self._state.log.offset + 1)
        if progress.made_progress:
            progress.probing = True
            return
        message = self._append_from(progress.next)
        assert message is not None
        progress.sent(message.previous_index + len(message.entries), 0)
        self._state.send(follower, message)


@inject(bugs.NEVER_GIVE_UP_TRANSFER, replaces=Leadership)
class NeverAbandonsTransfer(Leadership):
    def transfer_to(self, node: NodeId) -> None:
        super().transfer_to(node)
        assert self.transfer is not None
        self.transfer.deadline = inf


@inject(bugs.LEARNERS_IGNORE_CANDIDATES, replaces=Raft)
class VotesOnlyAsVoter(Raft):
    def _withholds_votes(self, request: Message) -> bool:
        return not self._state.is_voter or super()._withholds_votes(request)


@inject(bugs.SILENT_IN_A_NEWER_TERM, replaces=Raft)
class IgnoresOldLeaders(Raft):
    def _reject_stale_term(self, sender: NodeId, kind: type) -> None:
        if kind is RequestVote:
            super()._reject_stale_term(sender, kind)
