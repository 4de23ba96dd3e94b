"""One election attempt: a pre-vote (dissertation 9.6) or a real election (paper 5.2).

A pre-vote asks whether an election could be won without changing any node's term, so a node that was partitioned or
whose log is behind does not disrupt the cluster when it returns.
"""

from __future__ import annotations

from .messages import RequestPreVote, RequestVote
from .quorum import VoteResult, vote_result
from .state import State
from .types import NodeId


class Campaign:
    __slots__ = ("_state", "_votes")

    def __init__(self, state: State) -> None:
        self._state = state
        self._votes = {state.id: True}

    def request_pre_votes(self) -> None:
        state = self._state
        message = RequestPreVote(state.term + 1, state.log.last_index, state.log.last_term)
        for voter in self._other_voters():
            state.send(voter, message)

    def request_votes(self, *, transfer: bool) -> None:
        """Sends vote requests to the other voters once this node's own vote is durable."""
        state = self._state
        message = RequestVote(state.term, state.log.last_index, state.log.last_term, transfer)
        for voter in self._other_voters():
            state.send_when_durable(voter, message)

    def count(self, voter: NodeId, granted: bool) -> None:
        """Records a vote. Only each voter's first response counts."""
        self._votes.setdefault(voter, granted)

    @property
    def result(self) -> VoteResult:
        """The outcome under the active configuration. Votes of non-voters, even this node's own, do not count."""
        return vote_result(self._state.configuration, self._votes)

    def _other_voters(self) -> list[NodeId]:
        return [peer for peer in self._state.peers if self._state.configuration.has_voter(peer)]
