"""Runs the bundled node's key-value store, client protocol and tracing on top of another Raft library.

This is what lets every workload and history checker run against an external node.
"""

from __future__ import annotations

from collections.abc import Sequence
from operator import attrgetter
from typing import Any, Final, Protocol, cast

from raftstorm.harness.simulation import interface
from raftstorm.harness.simulation.interface import CONFIGURATION, Effect, RaftState
from raftstorm.node_image.driver.effects import Reply
from raftstorm.node_image.driver.tracer import CHECKPOINT_ENTRIES, Tracer
from raftstorm.node_image.raft import ChangeRefused, Entry, EntryKind, Notice, NotLeader, Raft, ReadState, Role
from raftstorm.node_image.raft.configurations import encode_configuration
from raftstorm.node_image.replica import Replica
from raftstorm.node_image.replica.command import Command, Operation, encode

READ_BARRIER: Final = encode(Command(Operation.WRITE, "", 0, -1, "read-barrier", None))
"""The command that orders a read in the log of a library without read indexes."""
_ROLES: Final = {role.value: role for role in Role}
_KINDS: Final = tuple(EntryKind)


class Consensus(Protocol):
    """The operations that the state machine needs from Raft. All except `read` are called only on leaders."""

    @property
    def raft(self) -> RaftState: ...
    @property
    def is_changing(self) -> bool: ...

    def propose(self, data: bytes) -> tuple[int, int] | None:
        """Returns the new entry's term and index, or None if the proposal was refused."""

    def read(self, context: int) -> None: ...
    def reconfigure(self, voters: frozenset[str], now: float) -> bool: ...
    def transfer(self, to: str, now: float) -> bool: ...


class HostedStateMachine(Replica):
    def __init__(self, consensus: Consensus, config: Any, features: frozenset[str], incarnation: int) -> None:
        raft = cast(Raft, _RaftFacade(consensus))
        super().__init__(config.node, raft, config.replica, incarnation=incarnation)
        self._has_read_index = "read_index" in features
        self.tracer = _HostedTracer(cast(Raft, consensus.raft), self)

    def apply(self, entries: Sequence[Any], now: float) -> list[Effect]:
        """Applies committed entries and returns the trace records that became due."""
        records = []
        for entry in entries:
            data = encode_configuration(entry.configuration) if entry.kind == CONFIGURATION else entry.data
            self.commit([Entry(entry.term, entry.index, _KINDS[entry.kind], data)], now)
            if entry.index % CHECKPOINT_ENTRIES == 0:
                records.append(self.tracer.record("apply", now))
        return records

    def install(self, snapshot: Any, now: float) -> None:
        self.restore(snapshot, now)
        self.tracer.has_snapshot(snapshot)

    def finish_read(self, context: int, index: int | None) -> None:
        self.reads([ReadState(context, index)])

    def refuse_while_starting(self, connection: int, request: dict[str, Any]) -> Effect:
        error = {"error": "unavailable", "definite": True, "leader": None, "detail": "the node is starting"}
        return Reply(connection, {"id": request.get("id"), "ok": False, **error})

    def abandon_transfer(self) -> None:
        self.noticed([Notice.TRANSFER_ABANDONED])

    def abandon_change(self) -> None:
        self.noticed([Notice.CHANGE_ABANDONED])

    def _linearizable_read(self, read: Any, now: float) -> None:
        if self._has_read_index:
            super()._linearizable_read(read, now)
        else:  # only the leader can append a barrier, so the read is forwarded the way lease reads are
            self._lease_read_or_forward(read.origin, read, read.deadline - now, cast(Any, interface.Clocks(now, 0.0)))

    def _lease_read(self, read: Any, clocks: Any) -> None:
        super()._linearizable_read(read, clocks.monotonic)

    def _status(self, clocks: Any) -> dict[str, Any]:
        status = super()._status(clocks)
        if status["changing"]:  # clients take the voters for final unless some are outgoing
            status["outgoing"] = status["outgoing"] or status["voters"]
        return status


class _HostedTracer(Tracer):
    def _members(self) -> dict[str, list[str]]:
        """Reports no members, because trace checkers assume that a configuration takes effect when it is appended."""
        return {}


class _RaftFacade:
    """Presents a `Consensus` with the types and exceptions of the bundled node's `Raft`."""

    term = property(attrgetter("_state.term"))
    vote = property(attrgetter("_state.vote"))
    leader = property(attrgetter("_state.leader"))
    commit = property(attrgetter("_state.commit"))
    first_index = property(attrgetter("_state.first_index"))
    last_index = property(attrgetter("_state.last_index"))
    configuration = property(attrgetter("_state.configuration"))
    term_at = property(attrgetter("_state.term_at"))
    is_changing = property(attrgetter("_consensus.is_changing"))

    def __init__(self, consensus: Consensus) -> None:
        self._consensus = consensus
        self._state = consensus.raft

    @property
    def role(self) -> Role:
        return _ROLES[self._state.role]

    def last_entries(self, count: int) -> list[Entry]:
        """A library reports only the terms of its entries."""
        indexes = range(max(self.first_index, self.last_index - count + 1), self.last_index + 1)
        return [Entry(term, index, EntryKind.NOOP, b"") for index in indexes if (term := self.term_at(index))]

    def propose(self, data: Sequence[bytes], now: float) -> list[tuple[int, int]]:
        self._require_leader()
        positions = [position for command in data if (position := self._consensus.propose(command))]
        if len(positions) < len(data):
            raise ChangeRefused("unavailable")
        return positions

    def read_index(self, context: int, now: float) -> None:
        self._consensus.read(context)

    def reconfigure(self, voters: frozenset[str], learners: frozenset[str], now: float) -> None:
        self._require_leader()
        if learners or not voters:
            raise ValueError("an external node takes at least one voter and no permanent learners")
        if not self._consensus.reconfigure(voters, now):
            raise ChangeRefused("change-under-way")

    def transfer_leadership(self, to: str, now: float) -> None:
        self._require_leader()
        if to == self._state.id or to not in self._state.configuration.voters:
            raise ValueError(f"{to} is not another voter")
        if not self._consensus.transfer(to, now):
            raise ChangeRefused("transferring")

    def _require_leader(self) -> None:
        if self._state.role != interface.LEADER:
            raise NotLeader(self._state.leader)
