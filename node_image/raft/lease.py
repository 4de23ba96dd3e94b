"""Heartbeat rounds, which confirm leadership for reads and grant leases (dissertation 6.4 and 6.4.1).

A round is one numbered heartbeat to every other member. Once a quorum has echoed the number, this node is known to have
been the leader after the round was sent, so the reads that waited for it may be served. It also holds a lease counted
from when the round was *sent*, because each voter withholds its vote for an election timeout from the later moment of
receipt. The lease is shortened by the clock drift bound, and a late round leaves less of it.

A leader that has sent TimeoutNow holds no lease for the rest of its term, even if the transfer fails: the message may
arrive at any later time, and voters do not withhold the votes that it triggers (6.4.1).
"""

from __future__ import annotations

from collections import deque

from .quorum import agreed_index
from .state import State
from .types import NodeId


class Rounds:
    """The heartbeat rounds of one leader's term. Invariant: `confirmed <= last`."""

    __slots__ = ("_echoed", "_grants_leases", "_lease_s", "_lease_until", "_sent", "_state", "confirmed", "last")

    def __init__(self, state: State) -> None:
        self._state = state
        self._lease_s = state.config.lease_s
        self.last = 0
        self.confirmed = 0
        self._echoed: dict[NodeId, int] = {}
        self._sent: deque[tuple[int, float]] = deque()
        self._lease_until = float("-inf")
        self._grants_leases = True

    def begin(self) -> int:
        """Starts a heartbeat round and returns its number.

        Call `advance` next, because a sole voter needs no responses.
        """
        self.last += 1
        self._sent.append((self.last, self._clock()))
        self._echoed[self._state.id] = self.last
        return self.last

    def echoed(self, follower: NodeId, number: int) -> bool:
        """Records a follower's heartbeat response. Returns True if it completes a quorum for a round."""
        if number > self.last or number <= self._echoed.get(follower, 0):
            return False
        self._echoed[follower] = number
        return self.advance()

    def advance(self) -> bool:
        number = agreed_index(self._state.configuration, self._echoed)
        if number <= self.confirmed:
            return False
        self.confirmed = number
        sent_at = float("-inf")
        while self._sent and self._sent[0][0] <= number:
            sent_at = self._sent.popleft()[1]
        # A later round never shortens the lease. This matters only on a clock that can go backwards.
        self._lease_until = max(self._lease_until, sent_at + self._lease_s)
        return True

    def lease_is_valid(self) -> bool:
        """Returns True if the lease was valid at the time of the last input."""
        return self._grants_leases and self._clock() < self._lease_until

    def disable_leases(self) -> None:
        """Disables leases for the rest of the term."""
        self._grants_leases = False

    def _clock(self) -> float:
        return self._state.now
