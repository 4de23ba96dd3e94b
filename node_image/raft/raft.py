"""A Raft node: role transitions, terms and message dispatch.

    FOLLOWER ---- no leader for a random time in [T, 2T) ----> PRE_CANDIDATE
    PRE_CANDIDATE ---- a quorum would vote for it ----> CANDIDATE (of the next term)
    CANDIDATE ---- a quorum has voted for it ----> LEADER
    any role ---- a higher term; a leader of this term; election lost ----> FOLLOWER
    FOLLOWER ---- its leader hands over (TimeoutNow) ----> CANDIDATE
    LEADER ---- no quorum heard from for T (CheckQuorum); a committed configuration without it ----> FOLLOWER

Independent parts share one `State`: `Follower` (the leader's messages), `Campaign` (elections) and `Leadership`
(replication, leases, reads, membership, transfer). This module dispatches between them.

Nothing here does I/O or reads a clock. Inputs change the state immediately, while their outputs accumulate until
`ready` is called, so any number of inputs can share one Ready, one sync and one message to each peer.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Final

from .campaign import Campaign
from .config import RaftConfig
from .follower import Follower
from .leader import Leadership
from .membership import ChangeRefused
from .messages import (
    AppendAccepted,
    AppendEntries,
    AppendRejected,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    InstallSnapshotResponse,
    Message,
    PreVoteResponse,
    ReadIndexRequest,
    ReadIndexResponse,
    RequestPreVote,
    RequestVote,
    TimeoutNow,
    VoteResponse,
)
from .quorum import VoteResult
from .reads import ForwardedReads
from .ready import ConfirmedBy, ReadState, Ready
from .state import State
from .types import Configuration, Entry, HardState, NodeId, Role, Snapshot

_FROM_A_LEADER: Final[dict[type, Callable[[Follower, NodeId, Any], None]]] = {
    AppendEntries: Follower.append_entries,
    Heartbeat: Follower.heartbeat,
    InstallSnapshot: Follower.install_snapshot,
}
_TO_A_LEADER: Final[dict[type, Callable[[Leadership, NodeId, Any], None]]] = {
    AppendAccepted: Leadership.handle_append_accepted,
    AppendRejected: Leadership.handle_append_rejected,
    HeartbeatResponse: Leadership.handle_heartbeat_response,
    InstallSnapshotResponse: Leadership.handle_snapshot_response,
}
_NEVER: Final = float("inf")
_VOTE_REQUESTS: Final = (RequestVote, RequestPreVote)
_TERM_INDEPENDENT: Final = (RequestPreVote, ReadIndexRequest, ReadIndexResponse)
"""Messages that are handled even if the sender's term is stale."""


class NotLeader(Exception):
    """A request was refused because this node is not the leader. `leader` is the leader known to this node, if any."""

    def __init__(self, leader: NodeId | None) -> None:
        super().__init__(f"not the leader; the leader is {leader or 'not known'}")
        self.leader = leader


class Raft:
    """A sans-IO Raft node.

    Times are monotonic seconds; no decision depends on `wall`, the wall-clock time. Construction raises
    ValueError if the stored entries do not follow the snapshot.
    """

    __slots__ = (
        "_campaign",
        "_follower",
        "_forwarded",
        "_from_a_leader",
        "_leadership",
        "_number",
        "_seen",
        "_seen_hard_state",
        "_state",
    )

    def __init__(
        self,
        config: RaftConfig,
        rng: random.Random,
        *,
        hard_state: HardState,
        snapshot: Snapshot | None,
        entries: Sequence[Entry],
        now: float,
    ) -> None:
        self._state = State(config, rng, hard_state, snapshot, entries, now)
        self._follower = Follower(self._state)
        self._from_a_leader: dict[type, Callable[[NodeId, Any], None]] = {
            kind: getattr(self._follower, method.__name__) for kind, method in _FROM_A_LEADER.items()
        }
        self._forwarded = ForwardedReads(self._state)
        self._campaign: Campaign | None = None
        self._leadership: Leadership | None = None
        self._number = 0
        self._seen: tuple[Role, int, NodeId | None] = (Role.FOLLOWER, hard_state.term, None)
        self._seen_hard_state = (hard_state.term, hard_state.vote)

    # Read-only state. A leader's `commit` advances in `ready`.

    @property
    def id(self) -> NodeId:
        return self._state.id

    @property
    def term(self) -> int:
        return self._state.term

    @property
    def vote(self) -> NodeId | None:
        return self._state.vote

    @property
    def role(self) -> Role:
        return self._state.role

    @property
    def leader(self) -> NodeId | None:
        """The leader of the current term as far as this node knows, which may be this node."""
        return self._state.leader

    @property
    def commit(self) -> int:
        return self._state.log.committed

    @property
    def applied_index(self) -> int:
        return self._state.log.applied

    @property
    def first_index(self) -> int:
        """The index of the first entry in memory, or `last_index + 1` if there is none."""
        return self._state.log.offset + 1

    @property
    def last_index(self) -> int:
        return self._state.log.last_index

    @property
    def durable_index(self) -> int:
        """The index up to which the log is on this node's disk."""
        return self._state.durability.index

    @property
    def own_match(self) -> int | None:
        """The index up to which a leader counts itself toward the quorum."""
        return None if self._leadership is None else self._leadership.replication.own_match

    @property
    def reads(self) -> Mapping[ConfirmedBy, int]:
        """The number of reads that were granted an index, by confirmation method.

        A leader also counts its followers' reads.
        """
        return self._state.reads

    @property
    def configuration(self) -> Configuration:
        """The active configuration: the latest in the log, committed or not."""
        return self._state.configuration

    @property
    def is_changing(self) -> bool:
        """True if the active configuration is joint or not known to be committed."""
        return self._state.configuration.is_joint or self._state.configurations.index > self._state.log.committed

    def configuration_at(self, index: int) -> Configuration:
        """Returns the configuration as of `index`, which must not precede the latest snapshot."""
        return self._state.configurations.at(index)

    def knows_configuration_at(self, index: int) -> bool:
        """The initial configuration is in no log, and a node that has joined later may have been given another."""
        is_founder = self._state.config.configuration.has_voter(self.id)
        return is_founder or not self._state.configurations.is_initial_at(index)

    @property
    def hard_state(self) -> HardState:
        return self._state.hard_state

    @property
    def snapshot(self) -> Snapshot | None:
        """The latest snapshot, whether taken locally or received."""
        return self._state.snapshot

    def term_at(self, index: int) -> int | None:
        """Returns the term of the entry at `index`, or None if the entry has been compacted or does not exist yet."""
        return self._state.log.term(index)

    def last_entries(self, count: int) -> Sequence[Entry]:
        """Returns up to `count` entries from the end of the log."""
        return self._state.log.slice(max(self.last_index - count + 1, self.first_index), count, 1 << 62)[0]

    # Inputs

    def receive(self, sender: NodeId, message: Message, now: float, wall: float = 0.0) -> None:
        self._state.now, self._state.wall = now, wall
        kind = type(message)
        if not self._check_term(sender, kind, message):
            return
        if (from_leader := self._from_a_leader.get(kind)) is not None:
            if self._follow(sender):
                from_leader(sender, message)
        elif (to_leader := _TO_A_LEADER.get(kind)) is not None:
            if self._leadership is not None:
                to_leader(self._leadership, sender, message)
        else:
            _OTHER_HANDLERS[kind](self, sender, message)

    def tick(self, now: float, wall: float = 0.0) -> None:
        """Fires expired timers. Call this at `deadline()`; calling it earlier is harmless."""
        state = self._state
        state.now, state.wall = now, wall
        if self._leadership is not None:
            self._forwarded.fail_abandoned()
            if not self._leadership.tick():
                self._become_follower(state.term)
        elif now >= state.election_due and state.may_campaign:
            self._start_pre_vote()

    def deadline(self) -> float:
        """Returns when `tick` is next due, or infinity for a node that does not campaign."""
        if self._leadership is not None:
            return self._leadership.deadline
        state = self._state
        return state.election_due if state.is_voter or state.may_campaign else _NEVER

    def backlog(self) -> dict[str, int]:
        writing = int(self._state.durability.is_writing)
        counters = {"forwarded reads": self._forwarded.backlog, "writes in progress": writing}
        return counters | ({} if self._leadership is None else self._leadership.backlog())

    def propose(self, data: Sequence[bytes], now: float) -> list[tuple[int, int]]:
        """Appends commands to the leader's log and returns the (term, index) of each.

        A command is committed if and only if the entry applied at its index has its term. Raises NotLeader, or
        ChangeRefused("transferring") during a leadership transfer (Raft dissertation, 3.10).
        """
        self._state.now = now
        if self._leadership is None:
            raise NotLeader(self._state.leader)
        if self._leadership.transfer is not None:
            raise ChangeRefused("transferring")
        return self._leadership.propose(data)

    def reconfigure(self, voters: Iterable[NodeId], learners: Iterable[NodeId], now: float) -> None:
        """Starts a membership change. Raises NotLeader, ChangeRefused, or ValueError for an invalid configuration.

        The change completes when an entry with exactly this configuration is applied. If the leader abandons it, a
        Ready reports CHANGE_ABANDONED.
        """
        self._state.now = now
        if self._leadership is None:
            raise NotLeader(self._state.leader)
        target = Configuration(frozenset(voters), frozenset(), frozenset(learners))
        if not target.voters or target.voters & target.learners:
            raise ValueError("a configuration needs at least one voter, and no node may be both voter and learner")
        self._leadership.reconfigure(target)

    def transfer_leadership(self, to: NodeId, now: float) -> None:
        """Starts a leadership transfer. Raises NotLeader, ChangeRefused, or ValueError unless `to` is another voter.

        The transfer completes when `to` becomes leader. If this leader abandons it, a Ready reports TRANSFER_ABANDONED.
        """
        state = self._state
        state.now = now
        if self._leadership is None:
            raise NotLeader(state.leader)
        if to == state.id or to not in state.configuration.voters:
            raise ValueError(f"{to} is not another voter")
        self._leadership.transfer_to(to)

    def read_index(self, context: int, now: float) -> None:
        """Requests an index at which a linearizable read may be served. The outcome arrives in a Ready's `reads`."""
        state = self._state
        state.now = now
        if self._leadership is not None:
            self._leadership.read(None, context)
        elif state.leader is not None:
            self._forwarded.add(context)
        else:
            state.outbox.reads.append(ReadState(context, None))

    def lease_read(self, now: float, wall: float = 0.0) -> int | None:
        """Returns the index at which a read may be served immediately, or None without a valid lease. `now` must have
        been sampled after the read arrived."""
        self._state.now, self._state.wall = now, wall
        return self._leadership.lease_read() if self._leadership is not None else None

    def persisted(self, number: int) -> None:
        """Reports that the `Ready` batches up to `number` are durable, which may produce another batch."""
        self._state.durability.persisted(number)
        if self._leadership is not None:
            self._leadership.replication.own_entries_are_durable()
        elif self._campaign is not None:
            self._tally_votes()

    def applied(self, index: int) -> None:
        """Reports that the entries up to `index` are applied. Raises ValueError if they were never delivered."""
        self._state.log.applied_to(index)

    def compact(self, snapshot: Snapshot) -> None:
        """Discards the entries that a local snapshot covers, except a few for slightly lagging followers.

        A snapshot older than the latest is ignored. Raises ValueError if it is past the applied index.
        """
        state = self._state
        if snapshot.index > state.log.applied:
            raise ValueError(f"snapshot at {snapshot.index} is past the applied index ({state.log.applied})")
        if state.snapshot is not None and snapshot.index <= state.snapshot.index:
            return
        state.snapshot = snapshot
        state.configurations.compact(snapshot.index)
        limits = state.config
        state.log.compact(state.log.tail_before(snapshot.index, limits.trailing_entries, limits.trailing_bytes))

    # Output

    def ready(self) -> Ready | None:
        """Returns the outputs that have accumulated since the last call, or None if there are none."""
        leadership = self._leadership
        if leadership is None:
            self._forwarded.flush()
        elif leadership.membership.in_progress and leadership.membership.removes_leader:
            leadership.hand_over()
            self._become_follower(self._state.term)
        else:
            leadership.flush()
        state, outbox = self._state, self._state.outbox
        hard_state = self._changed_hard_state()
        entries = state.log.take_unstable()
        committed = state.log.take_committed()
        changed = self._has_changed()
        stores = bool(entries or hard_state or outbox.snapshot)
        if not (
            stores or committed or changed or outbox.at_once or outbox.after_sync or outbox.reads or outbox.notices
        ):
            return None
        self._number += 1
        if stores:
            state.durability.issued(self._number, state.log.last_index, hard_state is not None)
        ready = Ready(
            self._number,
            hard_state,
            entries,
            outbox.snapshot,
            tuple(outbox.at_once),
            tuple(outbox.after_sync),
            committed,
            tuple(outbox.reads),
            changed,
            tuple(outbox.notices) if outbox.notices else (),
        )
        outbox.clear()
        return ready

    def _changed_hard_state(self) -> HardState | None:
        current = (self._state.term, self._state.vote)
        if current == self._seen_hard_state:
            return None
        self._seen_hard_state = current
        return self._state.hard_state

    def _has_changed(self) -> bool:
        current = (self._state.role, self._state.term, self._state.leader)
        if current == self._seen:
            return False
        self._seen = current
        return True

    # Terms and roles

    def _check_term(self, sender: NodeId, kind: type, message: Message) -> bool:
        """Steps down for a higher term and rejects a lower one (Raft paper, 5.1). Returns False to drop the message."""
        term = self._state.term
        if kind in _VOTE_REQUESTS and message.term >= term and self._withholds_votes(message):
            return False
        if message.term == term or kind in _TERM_INDEPENDENT:
            if message.term > term and kind is not RequestPreVote:
                self._become_follower(message.term)
            return True
        if message.term > term:
            if not (isinstance(message, PreVoteResponse) and message.granted):
                self._become_follower(message.term)
            return True
        self._reject_stale_term(sender, kind)
        return False

    def _withholds_votes(self, request: Message) -> bool:
        """Returns True while this node has a live leader, unless that leader requested the election.

        This keeps leases safe, and stops rejoining or removed nodes from disrupting the cluster (Raft dissertation,
        4.2.3, 6.4.1).
        """
        if isinstance(request, RequestVote) and request.transfer:
            return False
        return self._leadership is not None or self._state.now < self._state.votes_withheld_until

    def _reject_stale_term(self, sender: NodeId, kind: type) -> None:
        """Rejects a message from an older term by sending back the current term.

        Without this, a node with a higher term than its leader could never rejoin.
        """
        state = self._state
        if kind in _FROM_A_LEADER:
            state.respond(sender, HeartbeatResponse(state.term, 0))
        elif kind is RequestVote:
            state.respond(sender, VoteResponse(state.term, False))

    def _follow(self, leader: NodeId) -> bool:
        """Accepts the sender as this term's leader. Returns False if this node is the leader itself."""
        if self._leadership is not None:
            # Two leaders in one term, which is possible only if a voter lost its vote and voted again.
            return False
        if self._campaign is not None:
            self._become_follower(self._state.term)
        self._state.heard_from_leader(leader)
        return True

    def _become_follower(self, term: int) -> None:
        state = self._state
        if self._leadership is not None:
            self._leadership.reads.fail()
        if state.role is not Role.FOLLOWER:
            state.reset_election_timer()
        self._leadership = self._campaign = None
        state.role = Role.FOLLOWER
        state.leader = None
        self._forwarded.fail()
        if term > state.term:
            state.enter_term(term, None)

    def _start_pre_vote(self) -> None:
        state = self._state
        state.role = Role.PRE_CANDIDATE
        state.leader = None
        self._forwarded.fail()
        state.reset_election_timer()
        self._campaign = Campaign(state)
        self._campaign.request_pre_votes()
        self._tally_votes()

    def _start_election(self, *, transfer: bool = False) -> None:
        state = self._state
        state.role = Role.CANDIDATE
        state.enter_term(state.term + 1, state.id)
        state.reset_election_timer()
        self._campaign = Campaign(state)
        self._campaign.request_votes(transfer=transfer)
        self._tally_votes()

    def _become_leader(self) -> None:
        self._campaign = None
        self._state.role = Role.LEADER
        self._state.leader = self._state.id
        self._leadership = Leadership(self._state)

    def _tally_votes(self) -> None:
        assert self._campaign is not None
        result = self._campaign.result
        if result is VoteResult.LOST:
            self._become_follower(self._state.term)
        elif result is VoteResult.WON and self._state.role is Role.PRE_CANDIDATE:
            self._start_election()
        elif result is VoteResult.WON and self._state.durability.hard_state_is_durable:
            # A sole voter wins before its vote is durable. If it lost that vote in a crash, it would lead the same
            # term twice, with different entries at the same indexes.
            self._become_leader()

    # Votes

    def _handle_pre_vote_request(self, candidate: NodeId, request: RequestPreVote) -> None:
        state = self._state
        granted = request.term > state.term and state.log.is_up_to_date(request.last_index, request.last_term)
        state.respond(candidate, PreVoteResponse(request.term if granted else state.term, granted))

    def _handle_timeout_now(self, leader: NodeId, message: TimeoutNow) -> None:
        """Campaigns without a pre-vote, which voters would reject while they have a leader (Raft
        dissertation, 3.10).
        """
        if self._leadership is None and self._state.may_campaign:
            self._start_election(transfer=True)

    def _handle_vote_request(self, candidate: NodeId, request: RequestVote) -> None:
        state = self._state
        granted = self._grants_vote(candidate, request)
        if granted:
            if state.vote != candidate:
                state.vote_for(candidate)
            state.reset_election_timer()
        state.send_when_durable(candidate, VoteResponse(state.term, granted))

    def _grants_vote(self, candidate: NodeId, request: RequestVote) -> bool:
        state = self._state
        if state.vote is not None or state.leader is not None:
            return state.vote == candidate
        return state.log.is_up_to_date(request.last_index, request.last_term)

    def _handle_pre_vote_response(self, voter: NodeId, response: PreVoteResponse) -> None:
        is_current = not response.granted or response.term == self._state.term + 1
        if self._state.role is Role.PRE_CANDIDATE and is_current:
            self._count(voter, response.granted)

    def _handle_vote_response(self, voter: NodeId, response: VoteResponse) -> None:
        if self._state.role is Role.CANDIDATE:
            self._count(voter, response.granted)

    def _count(self, voter: NodeId, granted: bool) -> None:
        assert self._campaign is not None
        self._campaign.count(voter, granted)
        self._tally_votes()

    # Follower reads

    def _handle_read_index_request(self, follower: NodeId, request: ReadIndexRequest) -> None:
        if self._leadership is not None:
            self._leadership.read(follower, request.request)
        else:
            self._state.respond(follower, ReadIndexResponse(self._state.term, request.request, None))

    def _handle_read_index_response(self, leader: NodeId, response: ReadIndexResponse) -> None:
        self._forwarded.handle_response(response.request, response.index)


_OTHER_HANDLERS: Final[dict[type, Callable[[Raft, NodeId, Any], None]]] = {
    RequestPreVote: Raft._handle_pre_vote_request,
    PreVoteResponse: Raft._handle_pre_vote_response,
    RequestVote: Raft._handle_vote_request,
    VoteResponse: Raft._handle_vote_response,
    TimeoutNow: Raft._handle_timeout_now,
    ReadIndexRequest: Raft._handle_read_index_request,
    ReadIndexResponse: Raft._handle_read_index_response,
}
