"""One process of an external node: everything that an application builds around a Raft library.

It ticks the library, stores its writes with group commit, holds messages back until their sync, applies committed
entries, takes snapshots, and drives membership changes and leadership transfers.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping, Set
from dataclasses import dataclass, field
from math import inf
from random import Random
from typing import Any, Final, NamedTuple

import msgspec

from raftstorm.harness.simulation.bundled.state_machine import READ_BARRIER, HostedStateMachine
from raftstorm.harness.simulation.external import protocol
from raftstorm.harness.simulation.external.process import AdapterCrashed
from raftstorm.harness.simulation.external.protocol import ELECTION_TICKS
from raftstorm.harness.simulation.external.raft_mirror import RaftMirror, Ready
from raftstorm.harness.simulation.external.session import AdapterSession, Configuration, Snapshot
from raftstorm.harness.simulation.external.storage import Record, WriteAheadLog
from raftstorm.harness.simulation.interface import LEADER, Clocks, Effect, NodeSettings, Observations, Restart, Send

CHANGE_TICKS: Final = 10 * ELECTION_TICKS
"""A membership change is abandoned after this long, usually because a new voter does not catch up."""
REMOVED_LEADER_TICKS: Final = ELECTION_TICKS // 2
"""A removed leader stays for this long, so that its heartbeats can announce that the removal is committed."""


@dataclass(slots=True)
class _Batch:
    """The writes of one disk sync: the adapter's batch number, the last Ready that it covers, and the messages that
    wait for it."""

    sync: int = 0
    ready: int = 0
    messages: list[Send] = field(default_factory=list)


@dataclass(slots=True)
class _Change:
    """A requested membership change. New voters have caught up once they acknowledge `index`."""

    voters: frozenset[str]
    index: int
    deadline_tick: int


class ExternalNode:
    """A simulated node backed by an external Raft library.

    It implements `Node` for the machine and `Consensus` for the state machine."""

    def __init__(
        self,
        session: AdapterSession,
        config: NodeSettings,
        files: Mapping[str, bytes],
        rng: Random,
        observations: Observations,
    ) -> None:
        self.config = config
        self.started = False
        self.transfer_overdue = False
        """True if a proposal was refused after the last transfer should have been abandoned."""
        self._session, self._rng, self._observations = session, rng, observations
        self._id, self._features = session.ids[config.node], session.features
        self._wal = WriteAheadLog(files)
        if session.bootstrap_entries and not self._wal.entries and self._wal.snapshot is None:
            self._wal.append(Record(protocol.HardState(term=1, commit=1), session.bootstrap_entries))
        self.raft = RaftMirror(config.node, session, self._wal, observations.fail, observations.note)
        self._outputs: deque[protocol.Output] = deque()
        self._effects: list[Effect] = []
        self._syncing: _Batch | None = None
        self._next_batch: _Batch | None = None
        self._tick_s = config.election_timeout_s / ELECTION_TICKS
        self._next_tick = inf
        self._ticks = self._removed_ticks = self._leadership_tick = 0
        self._reads: dict[int, int] = {}
        """Maps the adapter's read contexts to the state machine's."""
        self._barriers: dict[tuple[int, int], int] = {}
        """Maps the term and index of a read barrier to the state machine's read context."""
        self._change: _Change | None = None
        self._acknowledged: dict[str, int] = {}
        """The highest index that each peer has acknowledged since the last change of leadership."""
        self._transfer_deadline: int | None = None
        self._choose_election_timeout()
        self._recover()
        self.replica = HostedStateMachine(self, config, self._features, rng.getrandbits(31))

    def _recover(self) -> None:
        wal = self._wal
        self._snapshot_configuration = self.raft.applied_configuration
        self._call(
            "start",
            configuration=self._session.wire_configuration(self.raft.applied_configuration),
            hard_state=msgspec.structs.replace(wal.hard_state, commit=max(wal.hard_state.commit, wal.snapshot_index)),
            snapshot=wal.snapshot,
            entries=wal.entries,
            election_ticks=ELECTION_TICKS,
            heartbeat_ticks=max(round(self.config.heartbeat_interval_s / self._tick_s), 1),
            max_inflight=self.config.max_inflight,
            max_message_bytes=self.config.max_bytes_per_message,
            seed=self._rng.getrandbits(48),
        )
        if not self._outputs or self._outputs[0] != protocol.Output(self._outputs[0].state):
            self._session.process.reject("must begin its response to `start` with an output that holds only `state`")
        state = self._outputs.popleft().state
        if state.last_index > self.raft.durable_index:
            self._session.process.reject("started with more entries than it was given")
        self.raft.set_state(state)
        self.raft.commit = state.commit

    def _call(self, kind: str, **fields: Any) -> protocol.Response:
        try:
            response = self._session.process.request({"type": kind, "node": self._id, **fields})
        except AdapterCrashed as crash:
            what = f"{self.raft.id} crashed while handling `{kind}` ({crash})"
            self._observations.fail("nodes-keep-running", what, node=self.raft.id, stderr=crash.stderr)
            raise
        self._outputs += response.outputs
        return response

    # Inputs from the machine

    def start(self, clocks: Clocks) -> list[Effect]:
        if self._wal.snapshot is not None:
            self.replica.install(self._session.snapshot(self._wal.snapshot), clocks.monotonic)
        return [self.replica.tracer.record("start", clocks.monotonic), *self._begin_sync(_Batch())]

    def stop(self, clocks: Clocks) -> list[Effect]:
        return [self.replica.tracer.record("stop", clocks.monotonic)]

    def deadline(self) -> float:
        """Returns the time of the next tick.

        Ticks are frequent enough to drive the timers of the state machine and the tracer too."""
        return self._next_tick

    def client_line(self, connection: int, request: dict[str, Any], clocks: Any) -> list[Effect]:
        if not self.started:
            return [self.replica.refuse_while_starting(connection, request)]
        self.replica.request(connection, request, clocks)
        return self._settle(clocks.monotonic)

    def client_closed(self, connection: int) -> list[Effect]:
        self.replica.closed(connection)
        return []

    def peer_message(self, sender: str, message: Any, clocks: Any) -> list[Effect]:
        if not self.started:
            return []
        if type(message) is protocol.Message:
            if message.kind == "read_index" and self._is_removed_leader():
                return []
            self._call("message", data=message.data, **{"from": self._session.ids[sender]})
            if message.kind == "append_response" and not message.reject:
                self._acknowledged[sender] = max(self._acknowledged.get(sender, 0), message.index)
        else:
            self.replica.peer(sender, message, clocks)
        return self._settle(clocks.monotonic)

    def synced(self, token: int, clocks: Clocks) -> list[Effect]:
        batch, self._syncing = self._syncing, None
        assert batch is not None
        self._effects += self._wal.synced() + batch.messages
        self._observations.on_persisted(self.raft, batch.ready)
        if self.raft.end_sync():
            self._outputs.append(protocol.Output(self.raft.state))
        if not self.started:
            self.started = True
            self._next_tick = clocks.monotonic + self._tick_s * self._rng.random()
        if batch.sync and "sync_notifications" in self._features:
            self._call("synced", sync=batch.sync)
        return self._settle(clocks.monotonic)

    def tick(self, clocks: Clocks) -> list[Effect]:
        now = clocks.monotonic
        self._next_tick = now + self._tick_s  # like a real ticker, this drops the ticks missed during a pause
        self._ticks += 1
        response = self._call("tick", election_timeout=self._election_timeout)
        self._drain(now)
        if response.outputs and self.raft.role != LEADER:  # a repeated pre-vote changes neither role nor term
            self._choose_election_timeout()
        self.replica.tick(now)
        self._drain(now)
        if self._ticks == self._transfer_deadline:
            self.replica.abandon_transfer()
        if self.raft.role == LEADER:
            self._commit_in_idle_term()
            self._advance_membership()
        return self._settle(now) + self.replica.tracer.due(now) + self._restart_if_removed()

    # Requests from the state machine

    def propose(self, data: bytes) -> tuple[int, int] | None:
        raft = self.raft
        if raft.id not in (raft.configuration if self._change is None else self._change).voters:
            return None  # a leader that left with the longest log could veto every later election
        self._session.proposals.add(data)
        response = self._call("propose", data=data)
        if response.refused:
            self.transfer_overdue = self._transfer_deadline is not None and self._ticks > self._transfer_deadline
            return None
        if self._transfer_deadline is not None:
            self._transfer_deadline, self.transfer_overdue = None, False
        for output in response.outputs:
            for entry in reversed(output.entries):
                if entry.kind == "command" and entry.data == data:
                    return entry.term, entry.index
        return self._session.process.reject("neither appended nor refused a proposal")

    def read(self, context: int) -> None:
        if "read_index" in self._features and not self._is_removed_leader():
            number = next(self._session.read_contexts)
            self._observations.on_read(self.raft, number)
            if not self._call("read", context=number).refused:
                self._reads[number] = context
                return
        elif self.raft.role == LEADER and (position := self.propose(READ_BARRIER)):
            self._barriers[position] = context
            return
        self._finish_read(context, None)

    def transfer(self, to: str, now: float) -> bool:
        if "transfer" not in self._features:
            raise ValueError("the adapter does not declare the feature `transfer`")
        in_progress = self._transfer_deadline is not None and self._ticks <= self._transfer_deadline
        if in_progress or self._call("transfer", to=self._session.ids[to]).refused:
            return False
        self._transfer_deadline = self._ticks + round(self._session.process.hello.timing.transfer * ELECTION_TICKS)
        self._observations.on_transfer(self.raft, now)
        return True

    def reconfigure(self, voters: frozenset[str], now: float) -> bool:
        if "membership" not in self._features:
            raise ValueError("the adapter does not declare the feature `membership`")
        if self.is_changing:
            return False
        self._change = _Change(voters, self.raft.commit, self._ticks + CHANGE_TICKS)
        self._advance_membership()
        return True

    @property
    def is_changing(self) -> bool:
        return self._change is not None or bool(self.raft.configuration.outgoing) or not self._configuration_is_final()

    # Membership

    def _configuration_is_final(self) -> bool:
        """Returns True if no earlier membership change can still be committed.

        That holds once the leader has committed an entry in its own term."""
        return not self.raft.pending_changes and self.raft.term_at(self.replica.applied) == self.raft.term

    def _commit_in_idle_term(self) -> None:
        """Proposes an entry for a leader without a no-op, whose members would never be final in an idle cluster."""
        raft = self.raft
        waited = "membership" in self._features and self._ticks - self._leadership_tick > CHANGE_TICKS
        if waited and raft.term_at(raft.last_index) != raft.term:
            self.propose(READ_BARRIER)

    def _advance_membership(self) -> None:
        current = self.raft.configuration
        if self._change is not None and self._ticks > self._change.deadline_tick:
            self._change = None
            self.replica.abandon_change()
        if not (self._change or current.outgoing) or not self._configuration_is_final():
            return
        change = self._change or _Change(current.voters, 0, 0)
        target = Configuration(change.voters)
        caught_up = {name for name, index in self._acknowledged.items() if index >= change.index}
        if current == target:
            self._change = None
        elif step := next_step(current, change.voters, caught_up, self.raft.id, self._features):
            changes = [{"type": kind, "node": self._session.ids[name]} for kind, name in step.changes]
            wire_target = self._session.wire_configuration(target)
            self._call("change_membership", changes=changes, joint=step.joint, target=wire_target)

    def _is_removed_leader(self) -> bool:
        """Returns True if this node still leads although it has been removed.

        Some libraries allow that, and expect the application to stop using the node."""
        raft = self.raft
        return raft.role == LEADER and not (
            raft.applied_configuration.has_voter(raft.id) or raft.configuration.has_voter(raft.id)
        )

    def _restart_if_removed(self) -> list[Effect]:
        if not self._is_removed_leader():
            self._removed_ticks = 0
        elif self._syncing is None:
            self._removed_ticks += 1
            if self._removed_ticks == 1:  # the commit index that records the removal must survive the restart
                return self._begin_sync(_Batch())
            if self._removed_ticks > REMOVED_LEADER_TICKS:
                return [Restart("the leader was removed from the cluster")]
        return []

    # Outputs of the library

    def _settle(self, now: float) -> list[Effect]:
        self._drain(now)
        effects, self._effects = self._effects, []
        if self._next_batch is not None and self._syncing is None:
            effects += self._begin_sync(self._next_batch)
        return effects + self.replica.take_effects()

    def _begin_sync(self, batch: _Batch) -> list[Effect]:
        batch.ready = self.raft.number
        self._syncing, self._next_batch = batch, None
        self.raft.begin_sync()
        return self._wal.sync()

    def _drain(self, now: float) -> None:
        raft, applied = self.raft, False
        while self._outputs:
            output = self._outputs.popleft()
            before = raft.term, raft.role, raft.leader
            ready = raft.advance(output)
            self._observations.on_ready(raft, ready)
            self._send(ready, output.sync)
            if ready.committed or ready.snapshot:
                self._apply(ready, now)
                applied = True
            for read in ready.reads:
                self._finish_read(self._reads.pop(read.context, None), read.index)
            if before != (raft.term, raft.role, raft.leader):
                self._on_leadership_change(now)
            if applied and not self._outputs and "snapshots" in self._features:
                self._snapshot_if_due()

    def _send(self, ready: Ready, sync: int) -> None:
        if sync:
            self._next_batch = self._next_batch or _Batch()
            self._next_batch.sync = sync
        for peer, message in ready.messages:
            self._effects.append(Send(peer, message))
        batch = self._next_batch or self._syncing
        for peer, message in ready.messages_after_sync:
            (self._effects if batch is None else batch.messages).append(Send(peer, message))

    def _apply(self, ready: Ready, now: float) -> None:
        if ready.snapshot is not None:
            self.replica.install(ready.snapshot, now)
            self._snapshot_configuration = ready.snapshot.configuration
        self._observations.on_apply(self.raft, self.replica.applied, ready.committed)
        self._effects += self.replica.apply(ready.committed, now)
        if self._barriers:
            for entry in ready.committed:
                self._finish_read(self._barriers.pop((entry.term, entry.index), None), entry.index)

    def _finish_read(self, context: int | None, index: int | None) -> None:
        if context is not None:
            self.replica.finish_read(context, index)

    def _on_leadership_change(self, now: float) -> None:
        self._effects.append(self.replica.tracer.record("role", now))
        self._choose_election_timeout()
        self._leadership_tick = self._ticks
        self._change, self._transfer_deadline, self.transfer_overdue = None, None, False
        for context in (*self._reads.values(), *self._barriers.values()):  # libraries drop these silently
            self._finish_read(context, None)
        self._acknowledged.clear()
        self._reads.clear()
        self._barriers.clear()
        self.replica.leadership_changed()

    def _choose_election_timeout(self) -> None:
        self._election_timeout = self._rng.randrange(ELECTION_TICKS, 2 * ELECTION_TICKS)

    def _snapshot_if_due(self) -> None:
        raft, index = self.raft, self.replica.applied
        configuration = raft.applied_configuration
        # A new member rejects a snapshot whose configuration does not include it.
        outdated = self._wal.snapshot is not None and configuration != self._snapshot_configuration
        if index - self._wal.snapshot_index < self.config.snapshot_every_entries and not outdated:
            return
        data = self.replica.snapshot_data()
        metadata = Snapshot(index, raft.term_at(index) or 0, configuration, b"", raft.applied_configuration_index)
        self._session.snapshots[index] = (hash(data), metadata)
        snapshot = self._session.wire_snapshot(msgspec.structs.replace(metadata, data=data))
        self._snapshot_configuration = configuration
        self._wal.append(Record(snapshot=snapshot, keeps_log=True))
        compact_to = min(index - self.config.trailing_entries, raft.durable_index)
        self._call("snapshot", snapshot=snapshot, compact_to=compact_to if compact_to >= raft.first_index else 0)
        raft.first_index = max(raft.first_index, compact_to + 1)


# Breaks a membership change into the steps that an external library supports.


class MembershipChange(NamedTuple):
    """The (type, node) pairs of one `change_membership` request. An empty step leaves the joint configuration."""

    changes: list[tuple[str, str]]
    joint: bool = False


def next_step(
    current: Configuration, target: Set[str], caught_up: Set[str], leader: str, features: Set[str]
) -> MembershipChange | None:
    """Returns the next step towards the `target` voters, or None if they are reached or learners still lag."""
    if current.outgoing:
        return MembershipChange([])
    if unwanted := current.learners - target:
        return MembershipChange([("remove", min(unwanted))])
    joining = target - current.voters
    if "learners" in features:
        if absent := joining - current.learners:
            return MembershipChange([("add_learner", min(absent))])
        if not joining <= caught_up:
            return None
    leaving = sorted(current.voters - target, key=lambda name: (name == leader, name))
    changes = [("add_voter", name) for name in sorted(joining)] + [("remove", name) for name in leaving]
    if len(changes) > 1 and "joint_consensus" in features:
        return MembershipChange(changes, joint=True)
    return MembershipChange(changes[:1]) if changes else None
