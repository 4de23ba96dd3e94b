"""Injected bugs in ReadIndex and lease reads."""

from __future__ import annotations

from typing import Any

from .. import bugs
from ..raft.leader import Leadership
from ..raft.lease import Rounds
from ..raft.reads import ForwardedReads
from ..raft.state import State
from ..raft.types import NodeId
from .variants import inject


@inject(bugs.READ_WITHOUT_CONFIRMING, replaces=Leadership)
class ReadsWithoutConfirming(Leadership):
    def read(self, requester: NodeId | None, number: int) -> None:
        self.reads.resolve(requester, number, self._state.log.committed)


@inject(bugs.READ_BEFORE_OWN_COMMIT, replaces=Leadership)
class ReadsBeforeItsOwnCommit(Leadership):
    @property
    def has_committed_in_its_term(self) -> bool:
        return True


@inject(bugs.LEASE_IGNORES_DRIFT, replaces=Rounds)
class LeaseIgnoresDrift(Rounds):
    def __init__(self, state: State) -> None:
        super().__init__(state)
        self._lease_s = state.config.election_timeout_s


@inject(bugs.LEASE_KEPT_THROUGH_TRANSFER, replaces=Rounds)
class KeepsItsLease(Rounds):
    def disable_leases(self) -> None:
        pass


@inject(bugs.WALL_CLOCK_LEASE, replaces=Rounds)
class LeaseOnTheWallClock(Rounds):
    """An injected bug that measures the leader's lease on the wall clock, which can be set back."""

    def _clock(self) -> float:
        return self._state.wall


@inject(bugs.TAKE_ANY_READ_ANSWER, replaces=ForwardedReads)
class AcceptsStaleReadResponse(ForwardedReads):
    def handle_response(self, request: int, index: int | None) -> None:
        if index is not None and self._inflight:
            request = next(reversed(self._inflight))
        super().handle_response(request, index)


@inject(bugs.VOTE_AT_ONCE_AFTER_RESTART, replaces=State)
class VotesRightAfterRestart(State):
    def __init__(self, *arguments: Any, **keywords: Any) -> None:
        super().__init__(*arguments, **keywords)
        self.votes_withheld_until = self.now
