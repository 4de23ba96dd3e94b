"""Injected bugs in terms and voting."""

from __future__ import annotations

from .. import bugs
from ..raft.campaign import Campaign
from ..raft.log import Log
from ..raft.messages import Message, RequestVote, VoteResponse
from ..raft.quorum import VoteResult
from ..raft.raft import Raft
from ..raft.state import State
from ..raft.types import HardState, NodeId, Role
from .variants import inject


@inject(bugs.FORGET_VOTE, replaces=State)
class ForgetsItsVote(State):
    def _restore_hard_state(self, hard_state: HardState) -> None:
        self.term, self.vote = hard_state.term, None


@inject(bugs.FORGET_TERM, replaces=State)
class ForgetsItsTerm(State):
    """An injected bug that restores the term from the log, which loses terms in which nothing was appended."""

    def _restore_hard_state(self, hard_state: HardState) -> None:
        self.term, self.vote = self.log.last_term, None


@inject(bugs.VOTE_WITHOUT_LOG_CHECK, replaces=Log)
class SkipsLogCheck(Log):
    def is_up_to_date(self, last_index: int, last_term: int) -> bool:
        return True


@inject(bugs.VOTE_TWICE, replaces=Raft)
class VotesTwice(Raft):
    def _grants_vote(self, candidate: NodeId, request: RequestVote) -> bool:
        return self._state.log.is_up_to_date(request.last_index, request.last_term)


@inject(bugs.FREE_VOTE_ON_STEP_DOWN, replaces=Raft)
class ClearsVoteOnStepDown(Raft):
    def _become_follower(self, term: int) -> None:
        steps_down = self._state.role is not Role.FOLLOWER and term == self._state.term
        super()._become_follower(term)
        if steps_down:
            self._state.vote_for(None)


@inject(bugs.COUNT_OLD_VOTES, replaces=Raft)
class CountsOldVotes(Raft):
    def _check_term(self, sender: NodeId, kind: type, message: Message) -> bool:
        if kind is VoteResponse and message.term < self._state.term:
            return True
        return super()._check_term(sender, kind, message)


@inject(bugs.SHORT_MAJORITY, replaces=Campaign)
class WinsWithHalf(Campaign):
    @property
    def result(self) -> VoteResult:
        granted = {voter for voter, grants in self._votes.items() if grants}
        configuration = self._state.configuration
        for voters in (configuration.voters, configuration.outgoing):
            if len(granted & voters) < len(voters) // 2:
                return super().result
        return VoteResult.WON
