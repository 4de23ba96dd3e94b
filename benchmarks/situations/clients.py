"""Detects overwritten client commands and retried requests."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Any

from benchmarks.situations.detector import ClusterView, Detector, first_overwritten_index
from raftstorm.checkers.units import NS
from raftstorm.harness.simulation.machine import Machine
from raftstorm.node_image.injected_bugs.replica import SESSION_TTL_S
from raftstorm.node_image.raft import Raft, Role
from raftstorm.node_image.raft.messages import AppendEntries
from raftstorm.node_image.replica.command import Command, decode
from raftstorm.node_image.replica.messages import ForwardWrites
from raftstorm.node_image.replica.requests import COMMANDS, BadRequest, parse_command


class ClientDetector(Detector):
    def __init__(self, view: ClusterView) -> None:
        super().__init__(view)
        self.delivery_hooks = {ForwardWrites: self._forwarded, AppendEntries: self._append}

    def on_request(self, machine: Machine, raft: Raft, request: Mapping[str, Any]) -> Iterable[str]:
        with suppress(BadRequest):
            if request.get("op") in COMMANDS:
                return self._on_command(machine, raft, parse_command({**request}))
        return ()

    def _forwarded(self, sender: str, machine: Machine, raft: Raft, message: ForwardWrites) -> Iterator[str]:
        for _, data in message.writes:
            yield from self._on_command(machine, raft, decode(data))

    def _on_command(self, machine: Machine, raft: Raft, command: Command) -> Iterator[str]:
        assert machine.node is not None
        if raft.role is not Role.LEADER or not command.session:
            return
        replica = machine.node.replica
        last = replica._machine.sessions.last(command.session)
        if last is None or command.seq > last.seq:
            return
        yield "retry"
        index = last.result.log_index
        if index <= replica.snapshot_index and index < raft.first_index:
            yield "retry-snapshot"
        committed = self.view.cluster.safety.committed
        if committed[last.used - 1].time < self.view.cluster.world.now() - SESSION_TTL_S * NS:
            yield "retry-late"

    def _append(self, sender: str, machine: Machine, raft: Raft, message: AppendEntries) -> Iterator[str]:
        """Detects an append that overwrites a pending proposal."""
        assert machine.node is not None
        cut = first_overwritten_index(raft, message)
        if cut is None:
            return
        proposals = machine.node.replica._pending._proposals
        if any(index >= cut and raft.term_at(index) == one.term for index, all in proposals.items() for one in all):
            yield "answered-cut"
