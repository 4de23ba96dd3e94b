"""ReadIndex: linearizable reads without log entries, on leaders and followers (dissertation 6.4).

The leader records its commit index, and a heartbeat round then confirms that it was still the leader. Reads share
rounds: while one is in flight, new reads wait for the next, which is sent as soon as the first is confirmed. If the
responses are lost, the next periodic heartbeat takes over. No read is registered until the leader has committed an
entry of its term, because only then does it know the true commit index.

A follower batches its reads into one request to the leader, and serves them once it has applied the returned index.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from .messages import ReadIndexRequest, ReadIndexResponse
from .ready import ConfirmedBy, ReadState
from .state import State
from .types import NodeId

ABANDONED_AFTER_S: Final = 10.0
"""Twice the default read timeout."""


class LeaderReads:
    """The reads of one term, either waiting or registered with the round that will confirm them.

    A read is a (requester, number) pair. For local reads the requester is None and the number is the caller's context.
    """

    __slots__ = ("_registered", "_state", "waiting")

    def __init__(self, state: State) -> None:
        self._state = state
        self.waiting: list[tuple[NodeId | None, int]] = []
        self._registered: deque[tuple[int, int, list[tuple[NodeId | None, int]]]] = deque()

    @property
    def backlog(self) -> int:
        return len(self.waiting) + len(self._registered)

    def add(self, requester: NodeId | None, number: int) -> None:
        self.waiting.append((requester, number))

    def register(self, round_number: int) -> None:
        """Registers all waiting reads with the round that is being sent."""
        if self.waiting:
            self._registered.append((round_number, self._state.log.committed, self.waiting))
            self.waiting = []

    def confirmed(self, round_number: int) -> None:
        while self._registered and self._registered[0][0] <= round_number:
            _, index, reads = self._registered.popleft()
            for requester, number in reads:
                self.resolve(requester, number, index, ConfirmedBy.ROUND)

    def fail(self) -> None:
        """Fails all remaining reads when leadership is lost."""
        waiting = [read for _, _, reads in self._registered for read in reads] + self.waiting
        self._registered.clear()
        self.waiting = []
        for requester, number in waiting:
            self.resolve(requester, number, None)

    def resolve(
        self, requester: NodeId | None, number: int, index: int | None, confirmed: ConfirmedBy = ConfirmedBy.NOTHING
    ) -> None:
        if index is not None:
            self._state.count_reads(confirmed, 1)
        if requester is None:
            self._state.outbox.reads.append(ReadState(number, index))
        else:
            self._state.respond(requester, ReadIndexResponse(self._state.term, number, index))


class ForwardedReads:
    """A follower's reads, either queued or sent to the leader. Request numbers start at a random value, so that a
    response to a request from before a restart matches nothing."""

    __slots__ = ("_inflight", "_last_added", "_next_request", "_queued", "_state")

    def __init__(self, state: State) -> None:
        self._state = state
        self._queued: list[int] = []
        self._inflight: dict[int, tuple[float, list[int]]] = {}
        self._last_added = 0.0
        self._next_request = state.rng.getrandbits(60)

    @property
    def backlog(self) -> int:
        return len(self._queued) + len(self._inflight)

    def add(self, context: int) -> None:
        self._queued.append(context)
        self._last_added = self._state.now

    def flush(self) -> None:
        """Sends the queued reads unless a recent request is still in flight.

        A request older than a heartbeat interval may be lost, so it does not block the next one; this runs after every
        heartbeat. A request fails after two election timeouts without a response.
        """
        if self._inflight:
            self._expire()
        if self._queued and self._state.leader is not None and not self._has_recent_request():
            request = self._next_request
            self._next_request += 1
            self._inflight[request] = (self._state.now, self._queued)
            self._queued = []
            self._state.send(self._state.leader, ReadIndexRequest(self._state.term, request))

    def handle_response(self, request: int, index: int | None) -> None:
        _, contexts = self._inflight.pop(request, (0.0, []))
        self._resolve(contexts, index)

    def fail(self) -> None:
        """Fails all reads when the leader is lost."""
        inflight, self._inflight = self._inflight, {}
        queued, self._queued = self._queued, []
        for _, contexts in inflight.values():
            self._resolve(contexts, None)
        self._resolve(queued, None)

    def fail_abandoned(self) -> None:
        """Releases the reads of a follower that a transfer made leader. Their responses may still arrive at first."""
        if self.backlog and self._state.now > self._last_added + ABANDONED_AFTER_S:
            self.fail()

    def _expire(self) -> None:
        oldest = self._state.now - 2 * self._state.config.election_timeout_s
        for request, (sent_at, _) in list(self._inflight.items()):
            if sent_at > oldest:
                break
            self.handle_response(request, None)

    def _has_recent_request(self) -> bool:
        recently = self._state.now - self._state.config.heartbeat_interval_s
        return any(sent_at > recently for sent_at, _ in self._inflight.values())

    def _resolve(self, contexts: list[int], index: int | None) -> None:
        if index is not None:
            self._state.count_reads(ConfirmedBy.LEADER, len(contexts))
        self._state.outbox.reads.extend([ReadState(context, index) for context in contexts])
