"""Detects critical situations in reads, leases, leadership transfers and quorum loss."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from benchmarks.situations.detector import ClusterView, Detector, StepState
from raftstorm.harness.simulation.machine import Machine
from raftstorm.node_image.raft import Raft, Role
from raftstorm.node_image.raft.messages import Heartbeat, ReadIndexRequest, ReadIndexResponse
from raftstorm.node_image.replica.messages import ForwardWrites
from raftstorm.node_image.replica.requests import COMMANDS


class LeadershipDetector(Detector):
    def __init__(self, view: ClusterView) -> None:
        super().__init__(view)
        self._rounds: dict[tuple[str, int], dict[int, float]] = {}
        """The wall-clock send time of each heartbeat round, by leader and term."""
        self._abandoned_transfers: set[tuple[str, int, float]] = set()
        """Abandoned transfers that have been followed by a command."""
        self.delivery_hooks = {
            ReadIndexRequest: self._on_read_index_request,
            ReadIndexResponse: self._on_read_index_response,
            ForwardWrites: self._commands_forwarded,
        }
        self.send_hooks = {Heartbeat: self._heartbeat}

    def on_change(self, raft: Raft, last: StepState) -> Iterator[str]:
        if raft.role is Role.LEADER and last[:2] != (raft.term, raft.role):
            for other in self.view.leaders():
                if other.term < raft.term:
                    yield from self._replaces(other)
        if last.role is Role.LEADER is not raft.role and last.term == raft.term and raft._state.is_voter:
            yield "no-quorum"

    def _replaces(self, old: Raft) -> Iterator[str]:
        """Called for a leader that has not yet learned of its successor."""
        if self.view.has_lease(old):
            yield "lease-transfer"
            return
        assert old._leadership is not None
        rounds, config = old._leadership.rounds, old._state.config
        if not rounds._grants_leases:
            return
        if self.view.now(old) < rounds._lease_until + config.election_timeout_s - config.lease_s:
            yield "lease-drift"
        sent = self._rounds.get((old.id, old.term), {})
        confirmed = [wall for number, wall in sent.items() if number <= rounds.confirmed]
        if confirmed and self.view.machines[old.id].clocks().wall < max(confirmed) + config.lease_s:
            yield "lease-clock"

    # Reads

    def _heartbeat(self, raft: Raft, message: Heartbeat) -> Iterable[str]:
        if message.round:
            wall = self.view.machines[raft.id].clocks().wall
            self._rounds.setdefault((raft.id, message.term), {}).setdefault(message.round, wall)
        return self._with_reads(raft)

    def _on_read_index_request(
        self, sender: str, machine: Machine, raft: Raft, message: ReadIndexRequest
    ) -> Iterable[str]:
        return self._with_reads(raft)

    def _with_reads(self, raft: Raft) -> Iterator[str]:
        if raft._leadership is None:
            return
        reads = raft._leadership.reads
        if reads.waiting and not raft._leadership.has_committed_in_its_term:
            yield "early-read"
        if (reads.waiting or reads._registered) and any(other.term > raft.term for other in self.view.leaders()):
            yield "deposed-read"

    def _on_read_index_response(
        self, sender: str, machine: Machine, raft: Raft, message: ReadIndexResponse
    ) -> Iterator[str]:
        waiting = [*raft._forwarded._inflight]
        newer = waiting[-1:] != [message.request] if waiting else bool(raft._forwarded._queued)
        if message.index is not None and newer:
            yield "old-read-index"

    # Transfers

    def on_request(self, machine: Machine, raft: Raft, request: Mapping[str, Any]) -> Iterable[str]:
        if request.get("op") in COMMANDS:
            return self._on_command(raft)
        return self._on_transfer_request(raft, request.get("to", "")) if request.get("op") == "transfer" else ()

    def _commands_forwarded(self, sender: str, machine: Machine, raft: Raft, message: ForwardWrites) -> Iterable[str]:
        return self._on_command(raft)

    def _on_transfer_request(self, raft: Raft, to: str) -> Iterator[str]:
        if raft._leadership is None or raft._leadership.transfer is not None or to == raft.id:
            return
        progress = raft._leadership.replication.progress.get(to)
        if to in raft.configuration.voters and progress is not None and progress.match < raft.last_index:
            yield "transfer-behind"

    def _on_command(self, raft: Raft) -> Iterator[str]:
        if raft._leadership is None:
            return
        if raft._leadership.transfer is not None:
            yield "transfer-busy"
            return
        term, began = self.view.cluster.safety.transfers.get(raft.id, (0, 0.0))
        if term == raft.term and (raft.id, term, began) not in self._abandoned_transfers:
            self._abandoned_transfers.add((raft.id, term, began))
            yield "transfer-vain"
