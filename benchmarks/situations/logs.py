"""Detects critical situations in replication, commitment and snapshots."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from benchmarks.situations.detector import ClusterView, Detector, StepState, accepts_append, first_overwritten_index
from raftstorm.harness.simulation.machine import Machine
from raftstorm.node_image.injected_bugs.recovery import recover_truncated_entries
from raftstorm.node_image.raft import Raft
from raftstorm.node_image.raft.messages import AppendAccepted, AppendEntries, Heartbeat, InstallSnapshot
from raftstorm.node_image.raft.quorum import agreed_index
from raftstorm.node_image.storage import recover


class LogDetector(Detector):
    def __init__(self, view: ClusterView) -> None:
        super().__init__(view)
        self.delivery_hooks = {
            AppendEntries: self._append,
            AppendAccepted: self._accepted,
            Heartbeat: self._heartbeat,
            InstallSnapshot: self._snapshot,
        }

    def on_start(self, machine: Machine, raft: Raft) -> Iterable[str]:
        files = machine.disk.read()
        return ["cut-revived"] if recover_truncated_entries(files).entries != recover(files).entries else []

    def on_exit(self, raft: Raft, last: StepState) -> Iterable[str]:
        return ["lost-tail"] if raft.last_index > raft.durable_index else []

    def _append(self, sender: str, machine: Machine, raft: Raft, message: AppendEntries) -> Iterator[str]:
        if not accepts_append(raft, message):
            if message.term >= raft.term and raft.term_at(message.previous_index) is not None:
                yield "previous"
        elif first_overwritten_index(raft, message) is not None:
            yield "cut"
            if raft.last_index > raft.durable_index:
                yield "cut-syncing"
        elif message.entries and message.entries[-1].index < raft.last_index:
            yield "late-append"

    def _heartbeat(self, sender: str, machine: Machine, raft: Raft, message: Heartbeat) -> Iterator[str]:
        leader = self.view.rafts[sender]
        if not message.term == leader.term >= raft.term:
            return
        if leader.term_at(raft.last_index) not in (None, raft.term_at(raft.last_index)):
            yield "other-tail"
        end = min(leader.commit, raft.last_index)
        if end > raft.commit and leader.term_at(end) not in (None, raft.term_at(end)):
            yield "other-commit"

    def _accepted(self, sender: str, machine: Machine, raft: Raft, message: AppendAccepted) -> Iterator[str]:
        if raft._leadership is None or message.term != raft.term:
            return
        matches = raft._leadership.replication._matches
        before = agreed_index(raft.configuration, matches)
        index = agreed_index(raft.configuration, {**matches, sender: max(message.match, matches.get(sender, 0))})
        if index > max(raft.commit, before) and raft.term_at(index) != raft.term:
            yield "old-majority"

    def _snapshot(self, sender: str, machine: Machine, raft: Raft, message: InstallSnapshot) -> Iterator[str]:
        if message.term < raft.term:
            return
        assembly = raft._follower._assembly
        if assembly is not None and (assembly.term, assembly.index) != (message.term, message.index):
            yield "snapshot-pieces"
        if message.offset == 0 and message.index > raft.last_index:
            yield "snapshot-needed"
        if not message.done:
            return
        if message.index <= raft.commit:
            yield "snapshot-old"
        elif (term := raft.term_at(message.index)) is not None:
            if term != message.snapshot_term:
                yield "snapshot-conflict"
            elif raft.last_index > message.index:
                yield "snapshot-kept"
