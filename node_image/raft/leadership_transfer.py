"""Leadership transfer (dissertation 3.10).

The leader stops accepting proposals, brings the target's log up to date, and sends it TimeoutNow. If the target is not
elected within an election timeout, the leader resumes. After sending TimeoutNow it serves no more lease reads (6.4.1,
see `lease`).
"""

from __future__ import annotations

from .lease import Rounds
from .messages import TimeoutNow
from .replication import Replication
from .state import State
from .types import NodeId


class Transfer:
    __slots__ = ("_replication", "_rounds", "_state", "_timeout_now_sent", "deadline", "to")

    def __init__(self, state: State, replication: Replication, rounds: Rounds, to: NodeId) -> None:
        self._state = state
        self._replication = replication
        self._rounds = rounds
        self._timeout_now_sent = False
        self.to = to
        self.deadline = state.now + state.config.election_timeout_s

    def advance(self) -> None:
        """Sends TimeoutNow once the target has caught up."""
        state = self._state
        if self._timeout_now_sent or self._replication.progress[self.to].match < state.log.last_index:
            return
        self._timeout_now_sent = True
        self._rounds.disable_leases()
        state.send(self.to, TimeoutNow(state.term))

    def heartbeat_interval_passed(self) -> None:
        """Allows TimeoutNow to be sent again, in case it was lost."""
        self._timeout_now_sent = False
