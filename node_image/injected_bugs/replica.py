"""Buggy variants of the replica and its state machine."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple, cast

import msgpack

from .. import bugs
from ..driver.effects import Clocks
from ..raft import Entry, Role
from ..replica.command import Command, Operation, decode, encode, same
from ..replica.command_handlers import perform
from ..replica.data_types import Set
from ..replica.expiry import Timers
from ..replica.kv_state import Lease, Refused
from ..replica.machine import FORMAT, StateMachine
from ..replica.pending_proposals import Client, Origin
from ..replica.replica import Replica, _WaitingRead
from ..replica.requests import Read
from ..replica.responses import Response, command_response, error_response, read_response
from ..replica.session import Result, Session, Sessions
from .variants import inject

# Commands


@inject(bugs.ANSWER_ON_APPEND, replaces=Replica)
class RespondsOnAppend(Replica):
    """An injected bug that acknowledges a command on append rather than on commit, if the command returns no value."""

    WITHOUT_RESULT: Final = frozenset(
        {Operation.WRITE, Operation.SET_ADD, Operation.SET_REMOVE, Operation.COUNTER_ADD, Operation.ENQUEUE}
    )

    def _propose(self, origin: Origin, data: bytes, now: float) -> None:
        last = self._raft.last_index
        super()._propose(origin, data, now)
        index = self._raft.last_index
        if index == last or decode(data).operation not in self.WITHOUT_RESULT:
            return
        for proposal in self._pending.pop(index):
            if proposal.origin is origin:
                self._respond(origin, command_response(Result(index)))
            else:
                self._pending.add(index, proposal)


@inject(bugs.ANSWER_OVERWRITTEN, replaces=Replica)
class RespondsByIndexAlone(Replica):
    def commit(self, entries: Sequence[Entry], now: float) -> None:
        for entry in entries:
            for proposal in self._pending.pop(entry.index):
                self._pending.add(entry.index, proposal._replace(term=entry.term))
        super().commit(entries, now)


@inject(bugs.CAS_AT_PROPOSAL, replaces=Replica)
class ComparesAtProposal(Replica):
    def _propose(self, origin: Origin, data: bytes, now: float) -> None:
        command = decode(data)
        if command.operation == Operation.CAS and self._raft.role == Role.LEADER:
            seen = self._machine.read(command.key)
            if not same(seen, command.second):
                result = Result(self._machine.applied, {"matched": False, "value": seen})
                self._respond(origin, command_response(result))
                return
        super()._propose(origin, data, now)


@inject(bugs.CAS_AT_PROPOSAL, replaces=StateMachine)
class SetsWithoutComparing(StateMachine):
    def _apply_command(self, command: Command, index: int) -> Result:
        if command.operation == Operation.CAS:
            command = command._replace(second=self._state.values.get(command.key))
        return super()._apply_command(command, index)


@inject(bugs.RANGE_AT_PROPOSAL, replaces=Replica)
class ChecksRangesAtProposal(Replica):
    def _propose(self, origin: Origin, data: bytes, now: float) -> None:
        command = decode(data)
        if command.operation == Operation.TRANSACT and self._raft.role == Role.LEADER:
            ranges = [key for operation, key, _ in command.value if operation == "none"]
            if any(map(self._machine._state.has_value_in, ranges)):
                self._respond(origin, command_response(Result(self._machine.applied, error="condition-failed")))
                return
        super()._propose(origin, data, now)


@inject(bugs.RANGE_AT_PROPOSAL, replaces=StateMachine)
class WritesWithoutRangeCheck(StateMachine):
    def _apply_command(self, command: Command, index: int) -> Result:
        if command.operation != Operation.TRANSACT:
            return super()._apply_command(command, index)
        blind = [["is", "", None] if step[0] == "none" else step for step in command.value]  # no key has this name
        result = super()._apply_command(command._replace(value=blind), index)
        if result.fields is not None and result.log_index == index:
            done = result.fields["value"]
            done[:] = [
                requested if requested[0] == "none" else step
                for requested, step in zip(command.value, done, strict=True)
            ]
        return result


@inject(bugs.DENY_WHAT_MAY_COME, replaces=Replica)
class FailsPendingOnStepDown(Replica):
    def leadership_changed(self) -> None:
        super().leadership_changed()
        if self._raft.role == Role.LEADER:
            return
        for proposal in self._pending.pop_through(self._raft.last_index):
            self._respond(proposal.origin, error_response("not-leader", definite=True, leader=self._raft.leader))


@inject(bugs.FORWARD_AGAIN, replaces=Replica)
class ForwardsAgain(Replica):
    def __init__(self, *arguments: Any, **keywords: Any) -> None:
        super().__init__(*arguments, **keywords)
        self._unanswered: dict[Origin, tuple[bytes, float]] = {}

    def _write(self, client: Client, data: bytes, now: float) -> None:
        self._unanswered[client] = (data, now)
        super()._write(client, data, now)

    def _respond(self, origin: Origin, response: Response) -> None:
        self._unanswered.pop(origin, None)
        super()._respond(origin, response)

    def leadership_changed(self) -> None:
        leader = self._raft.leader
        if leader is not None:
            for sent in self._forwarded.pop_matching(
                lambda sent: sent.leader != leader and sent.client in self._unanswered
            ):
                self._write(sent.client, *self._unanswered[sent.client])
            super().leadership_changed()


class _PendingStep(NamedTuple):
    """A placeholder for the requester while one step of its transaction is pending."""

    requester: Origin
    rest: list[Any]
    done: list[Any]


@inject(bugs.TRANSACTION_IN_PARTS, replaces=Replica)
class TransactsStepByStep(Replica):
    _now = 0.0

    def commit(self, entries: Sequence[Entry], now: float) -> None:
        self._now = now
        super().commit(entries, now)

    def _propose(self, origin: Origin, data: bytes, now: float) -> None:
        command = decode(data)
        if command.operation == Operation.TRANSACT and len(command.value) > 1:
            self._propose_next(origin, command.value, [], now)
        else:
            super()._propose(origin, data, now)

    def _propose_next(self, requester: Origin, steps: list[Any], done: list[Any], now: float) -> None:
        part = cast(Origin, _PendingStep(requester, steps[1:], done))
        super()._propose(part, encode(Command(Operation.TRANSACT, "", 0, -1, "", steps[:1])), now)

    def _respond(self, origin: Origin, response: Response) -> None:
        if not isinstance(origin, _PendingStep):
            super()._respond(origin, response)
        elif not response["ok"]:
            super()._respond(origin.requester, response)
        elif origin.rest:
            self._propose_next(origin.requester, origin.rest, origin.done + response["value"], self._now)
        else:
            super()._respond(origin.requester, {**response, "value": origin.done + response["value"]})


@inject(bugs.KEEP_REFUSED_STEPS, replaces=StateMachine)
class KeepsRefusedSteps(StateMachine):
    def _apply_command(self, command: Command, index: int) -> Result:
        result = super()._apply_command(command, index)
        if command.operation == Operation.TRANSACT and result.error == "condition-failed" and result.log_index == index:
            done = (command.value[:steps] for steps in range(len(command.value) - 1, 0, -1))
            any(perform(self._state, command._replace(value=steps), index).error is None for steps in done)
        return result


# Reads


@inject(bugs.IGNORE_CLIENT_INDEX, replaces=Replica)
class IgnoresClientIndex(Replica):
    def _read(self, client: Client, request: Read, clocks: Clocks) -> None:
        super()._read(client, request._replace(min_index=0), clocks)


@inject(bugs.REPORT_UNAPPLIED_INDEX, replaces=Replica)
class ReportsItsLastIndex(Replica):
    def _serve_read(self, read: _WaitingRead) -> None:
        if self._raft.role == Role.LEADER:
            super()._serve_read(read)
            return
        try:
            response = read_response(self._machine.read(read.query), self._raft.last_index)
        except Refused as refused:
            response = error_response(str(refused), definite=True, leader=self._raft.leader)
        self._respond(read.origin, response)


# Sessions


@inject(bugs.APPLY_RETRIES, replaces=StateMachine)
class AppliesRetries(StateMachine):
    def _apply_command(self, command: Command, index: int) -> Result:
        return perform(self._state, command, index)


@inject(bugs.SNAPSHOT_WITHOUT_SESSIONS, replaces=StateMachine)
class OmitsSessionsFromSnapshot(StateMachine):
    def snapshot(self) -> bytes:
        sessions, self._sessions = self._sessions, Sessions(self._ttl_entries)
        try:
            return super().snapshot()
        finally:
            self._sessions = sessions


SESSION_TTL_S: Final = 2.0
"""Short enough that a session expires before its client times out and retries."""


@inject(bugs.SESSION_EXPIRY_BY_CLOCK, replaces=Replica)
class ForgetsIdleSessions(Replica):
    def __init__(self, *arguments: Any, **keywords: Any) -> None:
        super().__init__(*arguments, **keywords)
        self._reached: deque[tuple[float, int]] = deque()
        """The times at which this node reached each applied index."""

    def commit(self, entries: Sequence[Entry], now: float) -> None:
        idle_since = None
        while self._reached and self._reached[0][0] <= now - SESSION_TTL_S:
            idle_since = self._reached.popleft()[1]
        if idle_since is not None:
            # Expires the sessions that no entry after `idle_since` has used.
            self._machine.sessions.expire(idle_since + 1 + self._config.session_ttl_entries)
        super().commit(entries, now)
        self._reached.append((now, self._machine.applied))


# Snapshots


@inject(bugs.SKIP_AFTER_SNAPSHOT, replaces=StateMachine)
class SkipsAnEntryAfterSnapshots(StateMachine):
    def __init__(self, session_ttl_entries: int) -> None:
        super().__init__(session_ttl_entries)
        self._skipped = 0

    def restore(self, data: bytes) -> None:
        super().restore(data)
        self._skipped = self.applied + 1

    def apply(self, entry: Entry) -> Result | None:
        if entry.index != self._skipped:
            return super().apply(entry)
        self.applied = entry.index
        return None


@inject(bugs.MERGE_SNAPSHOT, replaces=StateMachine)
class MergesSnapshot(StateMachine):
    def restore(self, data: bytes) -> None:
        before = self._state.objects
        super().restore(data)
        for key, new in self._state.objects.items():
            old = before.get(key)
            if isinstance(new, Set) and isinstance(old, Set):
                new.elements = old.elements | new.elements


class _Before(NamedTuple):
    """The state just before the last applied entry."""

    applied: int
    hash: bytes
    session: str = ""
    """The session that the entry used. `known` is that session's previous state."""
    known: Session | None = None


@inject(bugs.REAPPLY_AFTER_SNAPSHOT, replaces=StateMachine)
class SnapshotsIndexTooEarly(StateMachine):
    """An injected bug in which a snapshot records the index and sessions first, and copies the values one
    entry later.
    """

    def __init__(self, session_ttl_entries: int) -> None:
        super().__init__(session_ttl_entries)
        self._before: _Before | None = None

    @property
    def snapshot_index(self) -> int:
        return self.applied if self._before is None else self._before.applied

    def apply(self, entry: Entry) -> Result | None:
        self._before = _Before(self.applied, self._hash)
        return super().apply(entry)

    def _apply_command(self, command: Command, index: int) -> Result:
        assert self._before is not None
        known = self._sessions.last(command.session)
        self._before = self._before._replace(session=command.session, known=known)
        return super()._apply_command(command, index)

    def snapshot(self) -> bytes:
        before = self._before
        if before is None:
            return super().snapshot()
        sessions = [row for row in self._sessions.dump() if row[0] != before.session]
        if before.known is not None:
            sessions.append([before.session, before.known.seq, list(before.known.result), before.known.used])
        in_order = sorted(sessions, key=lambda row: int(row[3]))
        packed: bytes = msgpack.packb((FORMAT, before.applied, before.hash, self._state.dump(), in_order))
        return packed

    def restore(self, data: bytes) -> None:
        super().restore(data)
        self._before = None


@inject(bugs.REAPPLY_AFTER_SNAPSHOT, replaces=Replica)
class ReportsEarlySnapshotIndex(Replica):
    @property
    def snapshot_index(self) -> int:
        machine = self._machine
        assert isinstance(machine, SnapshotsIndexTooEarly)
        return machine.snapshot_index


# Time


@inject(bugs.EXPIRY_BY_CLOCK, replaces=Replica)
class ExpiresLocally(Replica):
    """An injected bug that expires leases on each node's own clock, bypassing the log."""

    def commit(self, entries: Sequence[Entry], now: float) -> None:
        self._expire(now)
        super().commit(entries, now)

    def _read(self, client: Client, request: Read, clocks: Clocks) -> None:
        self._expire(clocks.monotonic)
        super()._read(client, request, clocks)

    def _expire(self, now: float) -> None:
        for data in self._timers.due(self._machine.leases, now):
            ended = decode(data)
            self._machine._state.end_lease(ended.key, ended.value)


class _WallClockTimers(Timers):
    """Timers that follow jumps of the wall clock."""

    def __init__(self) -> None:
        super().__init__()
        self._initial_offset: float | None = None
        """The offset between the wall clock and the monotonic clock when first observed."""
        self._ahead = 0.0

    def observe(self, now: float, wall: float) -> None:
        if self._initial_offset is None:
            self._initial_offset = wall - now
        self._ahead = wall - now - self._initial_offset

    @property
    def deadline(self) -> float:
        return super().deadline - self._ahead

    def begin(self, keys: Iterable[str], leases: Mapping[str, Lease], now: float) -> None:
        super().begin(keys, leases, now + self._ahead)

    def due(self, leases: Mapping[str, Lease], now: float) -> list[bytes]:
        return super().due(leases, now + self._ahead)


@inject(bugs.EXPIRY_BY_WALL_CLOCK, replaces=Replica)
class ExpiresByWallClock(Replica):
    def __init__(self, *arguments: Any, **keywords: Any) -> None:
        super().__init__(*arguments, **keywords)
        self._timers = self._wall_clock = _WallClockTimers()

    def tick(self, now: float) -> None:
        self._wall_clock.observe(now, self._raft._state.wall)
        super().tick(now)
