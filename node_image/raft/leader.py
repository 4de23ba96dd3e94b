"""Leader-only state: follower progress, heartbeat rounds, leases, reads, CheckQuorum, membership changes and transfers.

The object is created when an election is won and dropped when leadership is lost, so no lease, match index or
confirmation carries over into a later term.
"""

from __future__ import annotations

from collections.abc import Sequence

from .leadership_transfer import Transfer
from .lease import Rounds
from .membership import ChangeRefused, Membership
from .messages import (
    AppendAccepted,
    AppendRejected,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshotResponse,
    TimeoutNow,
)
from .quorum import has_quorum
from .reads import LeaderReads
from .ready import Notice
from .replication import Replication
from .state import State
from .types import Configuration, Entry, EntryKind, NodeId


class Leadership:
    __slots__ = (
        "_heard",
        "_heartbeat_due",
        "_noop_index",
        "_quorum_due",
        "_state",
        "membership",
        "reads",
        "replication",
        "rounds",
        "transfer",
    )

    def __init__(self, state: State) -> None:
        self._state = state
        self.replication = Replication(state)
        self.rounds = Rounds(state)
        self.reads = LeaderReads(state)
        self.membership = Membership(state, self.replication)
        self.transfer: Transfer | None = None
        self._heard: set[NodeId] = set()
        self._quorum_due = state.now + state.config.election_timeout_s
        self._heartbeat_due = state.now + state.config.heartbeat_interval_s
        self._noop_index = state.log.last_index + 1
        state.log.append([Entry(state.term, self._noop_index, EntryKind.NOOP, b"")])
        self.heartbeat()

    @property
    def deadline(self) -> float:
        due = min(self._heartbeat_due, self._quorum_due)
        return due if self.transfer is None else min(due, self.transfer.deadline)

    def backlog(self) -> dict[str, int]:
        followers = self.replication.progress.values()
        return {
            "appends in flight": sum(len(progress.inflight) for progress in followers),
            "bytes in flight": sum(progress.inflight_bytes for progress in followers),
            "unconfirmed reads": self.reads.backlog,
            "membership changes": int(self.membership.in_progress),
            "leadership transfers": int(self.transfer is not None),
        }

    @property
    def has_committed_in_its_term(self) -> bool:
        return self._state.log.committed >= self._noop_index

    def propose(self, data: Sequence[bytes]) -> list[tuple[int, int]]:
        log, term = self._state.log, self._state.term
        first = log.last_index + 1
        log.append([Entry(term, index, EntryKind.COMMAND, item) for index, item in enumerate(data, first)])
        return [(term, index) for index in range(first, first + len(data))]

    def reconfigure(self, target: Configuration) -> None:
        """Starts a membership change. Raises ChangeRefused if a change cannot start now."""
        if self.transfer is not None:
            raise ChangeRefused("transferring")
        self.membership.begin(target, has_committed_in_its_term=self.has_committed_in_its_term)

    def transfer_to(self, node: NodeId) -> None:
        """Starts a transfer to another voter. Raises ChangeRefused during another transfer."""
        if self.transfer is not None:
            raise ChangeRefused("transferring")
        self.transfer = Transfer(self._state, self.replication, self.rounds, node)

    def tick(self) -> bool:
        """Runs the leader's timers.

        Returns False if the leader must step down because no quorum has responded for an election timeout (Raft
        dissertation, 6.2).
        """
        now, config = self._state.now, self._state.config
        if self.transfer is not None and now >= self.transfer.deadline:
            self.transfer = None
            self._state.outbox.notices.append(Notice.TRANSFER_ABANDONED)
        if now >= self._quorum_due:
            if not has_quorum(self._state.configuration, self._heard | {self._state.id}):
                return False
            self._heard.clear()
            self._quorum_due = now + config.election_timeout_s
        if now >= self._heartbeat_due:
            self._heartbeat_due = now + config.heartbeat_interval_s
            self.replication.heartbeat_interval_passed()
            self.membership.heartbeat_interval_passed()
            if self.transfer is not None:
                self.transfer.heartbeat_interval_passed()
            self.heartbeat()
        return True

    def hand_over(self) -> None:
        """Makes the most up-to-date voter campaign when this leader has been removed, which saves an election timeout
        (Raft dissertation, 4.2.2, 3.10).
        """
        progress = self.replication.progress
        voters = [peer for peer in self._state.peers if peer in self._state.configuration.voters and peer in progress]
        if voters:
            self._state.send(max(voters, key=lambda peer: progress[peer].match), TimeoutNow(self._state.term))

    def heartbeat(self) -> None:
        """Sends a heartbeat round and registers the waiting reads with it."""
        state = self._state
        number = self.rounds.begin()
        if self.has_committed_in_its_term:
            self.reads.register(number)
        for follower, progress in self.replication.progress.items():
            # Past the match index, the follower's entries may differ from the committed ones.
            commit = min(state.log.committed, progress.match)
            progress.commit_sent = max(progress.commit_sent, commit)
            state.send(follower, Heartbeat(state.term, commit, number))
        if self.rounds.advance():
            self.reads.confirmed(self.rounds.confirmed)

    def handle_heartbeat_response(self, follower: NodeId, response: HeartbeatResponse) -> None:
        self._heard.add(follower)
        self.replication.heard_from(follower)
        if self.rounds.echoed(follower, response.round):
            self.reads.confirmed(self.rounds.confirmed)

    def handle_append_accepted(self, follower: NodeId, response: AppendAccepted) -> None:
        self._heard.add(follower)
        self.replication.accepted(follower, response)

    def handle_append_rejected(self, follower: NodeId, response: AppendRejected) -> None:
        self._heard.add(follower)
        self.replication.rejected(follower, response)

    def handle_snapshot_response(self, follower: NodeId, response: InstallSnapshotResponse) -> None:
        self._heard.add(follower)
        self.replication.handle_snapshot_response(follower, response)

    def read(self, requester: NodeId | None, number: int) -> None:
        self.reads.add(requester, number)

    def lease_read(self) -> int | None:
        if self.has_committed_in_its_term and self.rounds.lease_is_valid():
            return self._state.log.committed
        return None

    def flush(self) -> None:
        """Processes all inputs received since the last `Ready` batch in one pass."""
        self.replication.advance_commit()
        if self.transfer is not None:
            self.transfer.advance()
        elif self.membership.in_progress:
            self.membership.advance()
        if self.reads.waiting and self.rounds.confirmed == self.rounds.last and self.has_committed_in_its_term:
            self.heartbeat()
        self.replication.flush()
