"""The replica: turns client requests into proposals and reads, and committed entries into responses.

The leader proposes writes. A follower encodes the command, forwards it, and relays the leader's response. There are
four read modes:

    linearizable   served locally once the index confirmed by `Raft.read_index` is applied
    lease          served by the leader under its lease; a follower forwards the read
    sequential     served locally once the client's `min_index` is applied
    stale          served locally at once

`administration` handles membership changes and leadership transfers, and `expiry` handles TTLs. Forwarded requests are
buffered until `take_effects`, so that those that arrive together share one message.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterable, Sequence
from contextlib import suppress
from heapq import heappop, heappush
from typing import Any, Final, NamedTuple

from ..driver.effects import Clocks, Reply, Send
from ..raft import ChangeRefused, Entry, EntryKind, Notice, NotLeader, Raft, ReadState, Role, Snapshot
from .admin_requests import Administration, members
from .command import decode, encode
from .config import ReplicaConfig
from .deadline_map import DeadlineMap
from .expiry import Timers
from .kv_state import Query, Refused
from .machine import StateMachine
from .messages import ForwardAnswers, ForwardReads, ForwardWrites, ReplicaMessage
from .pending_proposals import Client, Follower, Origin, Pending, Proposal
from .requests import (
    COMMANDS,
    BadRequest,
    Read,
    ReadMode,
    parse_command,
    parse_range,
    parse_read,
    parse_reconfigure,
    parse_transfer,
)
from .responses import Response, command_response, error_response, read_response, state_response

VERSION: Final = 1
"""The client protocol version."""


class _WaitingRead(NamedTuple):
    origin: Origin
    query: Query
    deadline: float


class _Forwarded(NamedTuple):
    client: Client
    leader: str
    """The node to which the request was forwarded."""
    definite: bool
    """True if a missing response implies that the request had no effect, as for reads."""


class Replica:
    def __init__(
        self,
        node: str,
        raft: Raft,
        config: ReplicaConfig,
        *,
        incarnation: int,
    ) -> None:
        """Creates the replica.

        `incarnation` is a random number in [0, 2**31) that is chosen at every start (see messages.py).
        """
        self._node = node
        self._raft = raft
        self._config = config
        self._machine = StateMachine(config.session_ttl_entries)
        self._timers = Timers()
        self._number = incarnation << 32
        self._pending = Pending()
        self._applied_term = 0
        self._superseded_below = 0
        """No pending proposal has a lower term."""
        self._confirming: DeadlineMap[_WaitingRead] = DeadlineMap()
        """Linearizable reads whose index is not known yet, by the context passed to Raft."""
        self._waiting: DeadlineMap[_WaitingRead] = DeadlineMap()
        """Reads whose index is not applied yet; `_waiting_order` is a heap of (index, number) over them."""
        self._waiting_order: list[tuple[int, int]] = []
        self._forwarded: DeadlineMap[_Forwarded] = DeadlineMap()
        self._administration = Administration(raft, config.peers, config.read_timeout_s, self._respond)
        self.local_reads: dict[ReadMode, int] = {}
        """The number of reads served without a ReadIndex round, by mode."""
        self._replies: list[Reply] = []
        self._writes_out: dict[str, list[tuple[int, bytes]]] = {}
        self._reads_out: dict[str, list[tuple[int, Query, float]]] = {}
        self._responses_out: dict[str, list[tuple[int, Response]]] = {}

    @property
    def applied(self) -> int:
        return self._machine.applied

    @property
    def applied_hash(self) -> str:
        """The running hash of all applied entries, in hexadecimal."""
        return self._machine.hash

    def deadline(self) -> float:
        """Returns the monotonic time by which `tick` must be called."""
        earliest = min(
            self._confirming.deadline,
            self._waiting.deadline,
            self._forwarded.deadline,
            self._administration.deadline,
        )
        return min(earliest, self._timers.deadline) if self._raft.role == Role.LEADER else earliest

    def backlog(self) -> dict[str, int]:
        """Counts the replica's queued work.

        Proposals beyond the applied index are excluded, because their entries may never arrive.
        """
        return {
            "waiting reads": len(self._confirming) + len(self._waiting) + len(self._waiting_order),
            "forwarded requests": len(self._forwarded),
            "bytes of proposals": self._pending.size_bytes - self._pending.bytes_after(self.applied),
        }

    # From clients

    def request(self, connection: int, request: dict[str, Any], clocks: Clocks) -> None:
        """Handles a client request. Connection numbers must never be reused."""
        client = Client(connection, request.get("id"))
        try:
            match request.get("op"):
                case "read":
                    self._read(client, parse_read(request, self._config.read_timeout_s), clocks)
                case "status":
                    self._respond(client, self._status(clocks))
                case "log":
                    self._respond(client, self._log(*parse_range(request)))
                case "state":
                    self._respond(client, state_response(self._machine.digests(), self._machine.applied))
                case str(op) if op in COMMANDS:
                    self._write(client, encode(parse_command(request)), clocks.monotonic)
                case "reconfigure":
                    self._administration.reconfigure(client, parse_reconfigure(request), clocks.monotonic)
                case "transfer":
                    self._administration.transfer(client, parse_transfer(request), clocks.monotonic)
                case _:
                    raise BadRequest(
                        f"op must be read, status, state, log, reconfigure, transfer, {', '.join(COMMANDS)}"
                    )
        except (BadRequest, ValueError) as error:
            self._respond(client, error_response("bad-request", definite=True, detail=str(error)))

    def closed(self, connection: int) -> None:
        """Drops the pending reads and responses of a closed connection. Its proposals may still commit."""
        self._confirming.pop_matching(lambda read: _is_from(read.origin, connection))
        self._waiting.pop_matching(lambda read: _is_from(read.origin, connection))
        self._forwarded.pop_matching(lambda forwarded: forwarded.client.connection == connection)
        self._administration.closed(connection)

    # From peers

    def peer(self, sender: str, message: ReplicaMessage, clocks: Clocks) -> None:
        match message:
            case ForwardWrites(writes):
                for number, data in writes:
                    self._propose(Follower(sender, number), data, clocks.monotonic)
            case ForwardReads(reads):
                for number, query, timeout_s in reads:
                    deadline = clocks.monotonic + timeout_s
                    self._lease_read(_WaitingRead(Follower(sender, number), query, deadline), clocks)
            case ForwardAnswers(responses):
                for number, response in responses:
                    forwarded = self._forwarded.pop(number)
                    if forwarded is not None:
                        self._respond(forwarded.client, response)

    # From Raft

    def commit(self, entries: Sequence[Entry], now: float) -> None:
        """Applies committed entries. Each must be passed once, in order."""
        for entry in entries:
            result = self._machine.apply(entry)
            self._applied_term = entry.term
            if result is None and entry.kind is EntryKind.CONFIGURATION:
                self._administration.committed(entry)
            for proposal in self._pending.pop(entry.index):
                if proposal.term == entry.term and result is not None:
                    self._respond(proposal.origin, command_response(result))
                else:
                    self._respond(
                        proposal.origin, error_response("overwritten", definite=True, leader=self._raft.leader)
                    )
        self._timers.begin(self._machine.take_new_leases(), self._machine.leases, now)
        self._release_reads()

    def reads(self, states: Iterable[ReadState]) -> None:
        """Handles the outcomes of `Raft.read_index`."""
        for state in states:
            read = self._confirming.pop(state.context)
            if read is None:
                continue
            if state.index is None:
                response = error_response("read-not-confirmed", definite=True, leader=self._raft.leader)
                self._respond(read.origin, response)
            else:
                self._serve_read_at(state.index, read)

    def leadership_changed(self) -> None:
        """Handles a change of role, term or leader. Requests forwarded to a former leader may never get a response, so
        they fail now with `leader-changed` instead of timing out."""
        leader = self._raft.leader
        for forwarded in self._forwarded.pop_matching(lambda forwarded: forwarded.leader != leader):
            self._respond(
                forwarded.client, error_response("leader-changed", definite=forwarded.definite, leader=leader)
            )
        self._administration.leadership_changed()

    def noticed(self, notices: Iterable[Notice]) -> None:
        """Handles the membership changes and leadership transfers that Raft has abandoned."""
        self._administration.noticed(notices)

    def restore(self, snapshot: Snapshot, now: float) -> None:
        """Replaces the state with a snapshot, and resolves the proposals that it covers from their sessions where
        possible. Raises ValueError for an unsupported format."""
        self._machine.restore(snapshot.data)
        assert self._machine.applied == snapshot.index, "a snapshot holds the state at its index"
        self._timers.restart(self._machine.leases, now)
        for proposal in self._pending.pop_through(snapshot.index):
            self._respond(proposal.origin, self._response_from_session(proposal))
        self._release_reads()

    def snapshot_data(self) -> bytes:
        """Serializes the state at `snapshot_index`."""
        return self._machine.snapshot()

    @property
    def snapshot_index(self) -> int:
        """The log index of a snapshot taken now."""
        return self._machine.applied

    # Time and effects

    def tick(self, now: float) -> None:
        expired = self._waiting.pop_expired(now)
        if expired:
            order = [(index, number) for index, number in self._waiting_order if number in self._waiting]
            self._waiting_order = sorted(order)
        for read in self._confirming.pop_expired(now) + expired:
            self._respond(read.origin, error_response("unavailable", definite=True, leader=self._raft.leader))
        for forwarded in self._forwarded.pop_expired(now):
            response = error_response("unavailable", definite=forwarded.definite, leader=self._raft.leader)
            self._respond(forwarded.client, response)
        self._administration.tick(now)
        if self._raft.role == Role.LEADER and self._timers.deadline <= now:
            self._expire(now)

    def take_effects(self) -> list[Send | Reply]:
        """Returns the effects produced since the last call."""
        effects: list[Send | Reply] = [*self._replies]
        self._replies.clear()
        if not (self._writes_out or self._reads_out or self._responses_out):
            return effects
        effects += [Send(peer, ForwardWrites(tuple(writes))) for peer, writes in self._writes_out.items()]
        effects += [Send(peer, ForwardReads(tuple(reads))) for peer, reads in self._reads_out.items()]
        effects += [Send(peer, ForwardAnswers(tuple(batch))) for peer, batch in self._responses_out.items()]
        self._writes_out.clear()
        self._reads_out.clear()
        self._responses_out.clear()
        return effects

    # Writes

    def _write(self, client: Client, data: bytes, now: float) -> None:
        leader = self._raft.leader
        if self._raft.role == Role.LEADER:
            self._propose(client, data, now)
        elif leader is None or leader == self._node:
            self._respond(client, error_response("no-leader", definite=True))
        else:
            number = self._forward(client, leader, now + self._config.forward_timeout_s, definite=False)
            self._writes_out.setdefault(leader, []).append((number, data))

    def _is_overloaded(self) -> bool:
        pending, limits = self._pending, self._config
        return len(pending) >= limits.max_pending or pending.size_bytes >= limits.max_pending_bytes

    def _fail_superseded(self) -> None:
        """Fails proposals from terms before that of the last applied entry, since they can no longer commit.

        Otherwise such proposals could fill the pending limit, and a re-elected leader would refuse the commands needed
        to clear them.
        """
        if self._superseded_below < self._applied_term:
            self._superseded_below = self._applied_term
            for proposal in self._pending.pop_older_than(self._applied_term):
                self._respond(proposal.origin, error_response("overwritten", definite=True, leader=self._raft.leader))

    def _propose(self, origin: Origin, data: bytes, now: float) -> None:
        if self._is_overloaded():
            self._fail_superseded()
        if self._is_overloaded():
            detail = "too many proposals are pending"
            self._respond(origin, error_response("unavailable", definite=True, leader=self._raft.leader, detail=detail))
            return
        try:
            [(term, index)] = self._raft.propose([data], now)
        except NotLeader as error:
            self._respond(origin, error_response("not-leader", definite=True, leader=error.leader))
        except ChangeRefused as error:
            self._respond(origin, error_response(str(error), definite=True, leader=self._raft.leader))
        else:
            self._pending.add(index, Proposal(term, origin, data))

    def _expire(self, now: float) -> None:
        """Proposes commands for the leases that have expired.

        No client waits for them, and rejected proposals are retried later.
        """
        commands = self._timers.due(self._machine.leases, now)
        if commands:
            with suppress(ChangeRefused):
                self._raft.propose(commands, now)

    def _forward(self, client: Client, leader: str, deadline: float, *, definite: bool) -> int:
        self._number += 1
        self._forwarded.add(self._number, deadline, _Forwarded(client, leader, definite))
        return self._number

    def _response_from_session(self, proposal: Proposal) -> Response:
        command = decode(proposal.data)
        last = self._machine.sessions.last(command.session)
        if last is not None and last.seq == command.seq:
            return command_response(last.result)
        detail = "a snapshot replaced the entry, so its outcome is unknown"
        return error_response("unavailable", definite=False, leader=self._raft.leader, detail=detail)

    # Reads

    def _read(self, client: Client, request: Read, clocks: Clocks) -> None:
        read = _WaitingRead(client, request.query, clocks.monotonic + request.timeout_s)
        match request.mode:
            case ReadMode.LINEARIZABLE:
                self._linearizable_read(read, clocks.monotonic)
            case ReadMode.LEASE:
                self._lease_read_or_forward(client, read, request.timeout_s, clocks)
            case ReadMode.SEQUENTIAL:
                self._count_local_read(request.mode)
                self._serve_read_at(request.min_index, read)
            case ReadMode.STALE:
                self._count_local_read(request.mode)
                self._serve_read_at(0, read)

    def _count_local_read(self, mode: ReadMode) -> None:
        self.local_reads[mode] = self.local_reads.get(mode, 0) + 1

    def _linearizable_read(self, read: _WaitingRead, now: float) -> None:
        if self._raft.leader is None:
            self._respond(read.origin, error_response("no-leader", definite=True))
            return
        self._number += 1
        self._confirming.add(self._number, read.deadline, read)
        self._raft.read_index(self._number, now)

    def _lease_read_or_forward(self, client: Client, read: _WaitingRead, timeout_s: float, clocks: Clocks) -> None:
        leader = self._raft.leader
        if self._raft.role == Role.LEADER:
            self._lease_read(read, clocks)
        elif leader is None or leader == self._node:
            self._respond(client, error_response("no-leader", definite=True))
        else:
            number = self._forward(client, leader, read.deadline, definite=True)
            self._reads_out.setdefault(leader, []).append((number, read.query, timeout_s))

    def _lease_read(self, read: _WaitingRead, clocks: Clocks) -> None:
        """Serves a read under the leader's lease. The index stays valid while the read waits for it to be applied."""
        if self._raft.role != Role.LEADER:
            self._respond(read.origin, error_response("not-leader", definite=True, leader=self._raft.leader))
            return
        index = self._raft.lease_read(clocks.monotonic, clocks.wall)
        if index is None:
            self._respond(read.origin, error_response("lease-expired", definite=True, leader=self._raft.leader))
        else:
            self._count_local_read(ReadMode.LEASE)
            self._serve_read_at(index, read)

    def _serve_read_at(self, index: int, read: _WaitingRead) -> None:
        """Serves the read once `index` is applied."""
        if self._machine.applied >= index:
            self._serve_read(read)
            return
        self._number += 1
        self._waiting.add(self._number, read.deadline, read)
        heappush(self._waiting_order, (index, self._number))

    def _release_reads(self) -> None:
        order = self._waiting_order
        while order and order[0][0] <= self._machine.applied:
            read = self._waiting.pop(heappop(order)[1])
            if read is not None:
                self._serve_read(read)

    def _serve_read(self, read: _WaitingRead) -> None:
        try:
            response = read_response(self._machine.read(read.query), self._machine.applied)
        except Refused as refused:
            response = error_response(str(refused), definite=True, leader=self._raft.leader)
        self._respond(read.origin, response)

    # Responses

    def _respond(self, origin: Origin, response: Response) -> None:
        if isinstance(origin, Client):
            self._replies.append(Reply(origin.connection, {"id": origin.id, **response}))
        else:
            self._responses_out.setdefault(origin.node, []).append((origin.number, response))

    def _log(self, first: int, last: int) -> Response:
        entries = self._raft.last_entries(max(0, self._raft.last_index - first + 1))
        rows = [[each.index, each.term, zlib.crc32(each.data)] for each in entries if each.index <= last]
        return {"ok": True, "entries": rows}

    def _status(self, clocks: Clocks) -> Response:
        raft = self._raft
        return {
            "ok": True,
            "node": self._node,
            "term": raft.term,
            "role": raft.role.value,
            "leader": raft.leader,
            "commit": raft.commit,
            "applied": self._machine.applied,
            "wall": round(clocks.wall * 1e9),
            "mono": round(clocks.monotonic * 1e9),
            "last_index": raft.last_index,
            "last_term": raft.term_at(raft.last_index),
            "vote": raft.vote,
            "hash": self.applied_hash,
            "first_index": raft.first_index,
            **members(raft.configuration),
            "outgoing": sorted(raft.configuration.outgoing),
            "changing": raft.is_changing,
            "version": VERSION,
        }


def _is_from(origin: Origin, connection: int) -> bool:
    return isinstance(origin, Client) and origin.connection == connection
