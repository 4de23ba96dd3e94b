"""Tracks the Raft state of an external node from its adapter's outputs, and turns each output into a `Ready`."""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence

import msgspec

from raftstorm.harness.simulation.external import protocol
from raftstorm.harness.simulation.external.session import AdapterSession, Configuration, Entry, Snapshot
from raftstorm.harness.simulation.external.storage import Record, WriteAheadLog
from raftstorm.harness.simulation.interface import COMMAND, CONFIGURATION, LEADER, Report
from raftstorm.harness.simulation.rules.node_state import LogTerms


class Ready(msgspec.Struct, frozen=True, gc=False):
    number: int
    hard_state: protocol.HardState | None
    entries: Sequence[Entry]
    snapshot: Snapshot | None
    messages: Sequence[tuple[str, protocol.Message]]
    messages_after_sync: Sequence[tuple[str, protocol.Message]]
    committed: Sequence[Entry]
    reads: Sequence[protocol.Read]


class RaftMirror:
    """The harness's copy of an external node's Raft state.

    The configuration is derived from the log, so that quorums are checked against the correct members."""

    def __init__(self, name: str, session: AdapterSession, wal: WriteAheadLog, fail: Report, note: Report) -> None:
        self.id = name
        self._session, self._wal, self._fail, self._note = session, wal, fail, note
        self._on_append = "membership_on_append" in session.features
        self._reports_configuration = self._on_append and "configuration_index" in session.features
        self.number = self.commit = 0
        self.reads: dict[str, int] = {}
        self.first_index = 1
        self.applied_configuration = session.initial_configuration
        self.applied_configuration_index = 0
        """The index of the entry that holds `applied_configuration`, or 0 if no entry does."""
        self.pending_changes: list[Entry] = []
        """The configuration entries in the log that are not applied yet."""
        self._terms = LogTerms.after_snapshot(0, 0)
        self._deferred: deque[tuple[int, list[Entry]]] = deque()
        """Commit indexes and entries of a sole voter that wait for its own sync."""
        self.durable_index = self._syncing_index = 0
        if wal.snapshot is not None:
            self._reset_to(session.snapshot(wal.snapshot))
        self.recovered = session.entries(wal.entries, with_configurations=self._on_append)
        if self.recovered:
            self._store(self.recovered)
        self.durable_index = self._terms.last
        self._update_configuration()

    def term_at(self, index: int) -> int | None:
        return self._terms.at(index) if self.first_index - 1 <= index <= self.last_index else None

    def lease_read(self, now: float, wall: float) -> None:
        """Returns None, because external nodes have no leases."""

    def set_state(self, state: protocol.State) -> None:
        self.state = state
        self.term: int = state.term
        self.role = state.role
        self.last_index: int = state.last_index
        self.vote = self._session.name(state.vote) if state.vote else None
        self.leader = self._session.name(state.leader) if state.leader else None

    def begin_sync(self) -> None:
        self._syncing_index = self._terms.last

    def end_sync(self) -> bool:
        """Records that a disk sync has completed. Returns True if deferred commits need another call of `advance`."""
        self.durable_index = self._syncing_index
        return bool(self._deferred)

    def advance(self, output: protocol.Output) -> Ready:
        """Applies one output to the mirror and the write-ahead log."""
        if output.state != self.state:
            self.set_state(output.state)
        snapshot = None if output.snapshot is None else self._install(output.snapshot)
        entries = self._append(output) if output.entries else ()
        if self.last_index > self._terms.last:
            self._report_unwritten()
        if snapshot or entries or output.hard_state:
            self._wal.append(Record(output.hard_state, output.entries, self._complete(output.snapshot)))
        committed = self._commit(output) if output.committed or output.state.commit != self.commit else ()
        if snapshot or entries or committed:
            self._update_configuration()
        if self._reports_configuration:
            self._check_configuration_index()
        self.number += 1
        name = self._session.name
        now = [(name(m.to), m) for m in output.messages] if output.messages else ()
        later = [(name(m.to), m) for m in output.messages_after_sync] if output.messages_after_sync else ()
        return Ready(self.number, output.hard_state, entries, snapshot, now, later, committed, output.reads)

    def _install(self, wire: protocol.Snapshot) -> Snapshot:
        snapshot = self._session.snapshot(wire)
        digest, taken = self._session.snapshots.get(snapshot.index, (None, snapshot))
        what = f"{self.id} installs a snapshot of entry {snapshot.index}"
        details = {"node": self.id, "index": snapshot.index}
        if digest != hash(snapshot.data):
            self._fail("snapshots-hold-the-state", f"{what} whose data is not the state at that entry", **details)
        if taken.configuration != snapshot.configuration:
            self._fail("snapshots-name-their-members", f"{what} with the wrong configuration", **details)
        reported, expected = snapshot.configuration_index, taken.configuration_index
        if "configuration_index" in self._session.features and reported != expected:
            what += f" whose configuration index is {reported} instead of {expected}"
            self._fail("snapshots-name-their-members", what, **details)
        self._reset_to(snapshot)
        return snapshot

    def _complete(self, wire: protocol.Snapshot | None) -> protocol.Snapshot | None:
        """Restores a configuration index of 0, which a response may omit and a later `start` must contain."""
        if wire is None or "configuration_index" not in self._session.features:
            return wire
        return msgspec.structs.replace(wire, configuration_index=wire.configuration_index or 0)

    def _reset_to(self, snapshot: Snapshot) -> None:
        self._terms = LogTerms.after_snapshot(snapshot.index, snapshot.term)
        self.first_index = snapshot.index + 1
        self.applied_configuration = snapshot.configuration
        self.applied_configuration_index = snapshot.configuration_index
        self.pending_changes = []
        self._limit_durable(self.commit)

    def _append(self, output: protocol.Output) -> list[Entry]:
        entries = self._session.entries(output.entries, with_configurations=self._on_append)
        first = entries[0].index
        for index, entry in enumerate(entries, first):
            if entry.index != index:
                self._session.process.reject("reported `entries` that are not consecutive")
            if entry.kind == COMMAND and entry.data not in self._session.proposals:
                self._session.process.reject(f"reported entry {index} as a command, but its data was never proposed")
        if first > self._terms.last + 1:
            self._report_unwritten()
        if first <= max(self._wal.snapshot_index, self._terms.first):
            what = f"{self.id} overwrites entry {first}, which is part of its snapshot"
            self._fail("committed-for-good", what, node=self.id, index=first)
        self._store(entries)
        return entries

    def _report_unwritten(self) -> None:
        index = self._terms.last + 1
        what = f"{self.id} has entry {index} in its log but never wrote it to storage"
        self._fail("entries-are-durable-first", what, node=self.id, term=self.term, index=index)

    def _store(self, entries: Sequence[Entry]) -> None:
        first = entries[0].index
        if first <= self._terms.last:
            self._limit_durable(first - 1)
            self.pending_changes = [change for change in self.pending_changes if change.index < first]
        self._terms.store(entries)
        self.pending_changes += [entry for entry in entries if entry.kind == CONFIGURATION]

    def _limit_durable(self, index: int) -> None:
        self.durable_index = min(self.durable_index, index)
        self._syncing_index = min(self._syncing_index, index)

    def _commit(self, output: protocol.Output) -> list[Entry]:
        """Returns the newly committed entries to apply.

        With a library that writes synchronously, they must be synced first."""
        self._deferred.append((output.state.commit, self._session.entries(output.committed, with_configurations=True)))
        sole_voter = self.role == LEADER and self.configuration.voters | self.configuration.outgoing == {self.id}
        committed: list[Entry] = []
        while self._deferred and not (sole_voter and self._deferred[0][0] > self.durable_index):
            self.commit, entries = self._deferred.popleft()
            committed += entries
        for entry in committed:
            if entry.configuration is not None:
                self.applied_configuration, self.applied_configuration_index = entry.configuration, entry.index
                self.pending_changes = [change for change in self.pending_changes if change.index > entry.index]
        return committed

    def _check_configuration_index(self) -> None:
        """Checks the library's record of its configuration. A wrong one harms clients only after further faults."""
        expected = self.pending_changes[-1].index if self.pending_changes else self.applied_configuration_index
        if (reported := self.state.configuration_index) != expected:
            what = f"{self.id} takes its configuration to be entry {reported}, but its newest one is entry {expected}"
            self._note("newest-configuration-counts", what, node=self.id, term=self.term, index=expected)

    def _update_configuration(self) -> None:
        appended = self.pending_changes[-1].configuration if self.pending_changes else None
        self.configuration: Configuration = appended or self.applied_configuration
