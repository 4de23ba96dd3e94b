"""Detects critical situations in membership changes and quorum counting.

A node that miscounts a quorum often reaches the same decision slightly early. So only candidates and leaders that ended
without the decision are counted.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, NamedTuple

from benchmarks.situations.detector import ClusterView, Detector, StepState, first_overwritten_index
from raftstorm.harness.simulation.machine import Machine
from raftstorm.node_image.raft import Configuration, Raft, Role
from raftstorm.node_image.raft.campaign import Campaign
from raftstorm.node_image.raft.leader import Leadership
from raftstorm.node_image.raft.messages import AppendEntries, Heartbeat, InstallSnapshot, RequestPreVote, RequestVote
from raftstorm.node_image.raft.quorum import agreed_index, has_quorum


class _Candidacy(NamedTuple):
    campaign: Campaign
    configuration: Configuration


class _LeaderState(NamedTuple):
    """A leader's state when it last sent entries."""

    leadership: Leadership
    configuration: Configuration
    changed_at: int
    """The index of that configuration."""
    last_index: int


class MembershipDetector(Detector):
    def __init__(self, view: ClusterView) -> None:
        super().__init__(view)
        self._candidacies: dict[str, _Candidacy] = {}
        self._led: dict[str, _LeaderState] = {}
        self._awaited: dict[str, tuple[Leadership, Configuration]] = {}
        """Each leader's target configuration while new voters catch up."""
        self._snapshots: dict[str, int] = {}
        """The index of each node's latest snapshot."""
        self.delivery_hooks = {AppendEntries: self._append, InstallSnapshot: self._snapshot}
        self.send_hooks = {
            RequestPreVote: self._on_campaign,
            RequestVote: self._on_campaign,
            AppendEntries: self._leads,
            Heartbeat: self._waits_for_new_voters,
        }

    def on_start(self, machine: Machine, raft: Raft) -> Iterator[str]:
        assert machine.node is not None
        self._snapshots[raft.id] = machine.node._snapshot_index
        (_, stored), *_ = raft._state.configurations._history
        if stored != raft.configuration:
            yield "configuration-restart"

    def on_exit(self, raft: Raft, last: StepState) -> Iterator[str]:
        yield from self._on_lost_election(raft)
        yield from self._on_lost_leadership(raft, last.commit)

    def on_change(self, raft: Raft, last: StepState) -> Iterator[str]:
        yield from self._makes_snapshot(raft)
        if last[:2] == (raft.term, raft.role):
            return
        if raft.role is Role.LEADER:
            self._candidacies.pop(raft.id, None)
            if raft.is_changing:
                yield "joint-leader"
        elif raft.role is Role.FOLLOWER:
            yield from self._on_lost_election(raft)
        elif not raft._state.is_voter:
            yield "removed-needed"
        if last.role is Role.LEADER:
            yield from self._on_lost_leadership(raft, last.commit)
            if last.term == raft.term and not raft._state.is_voter:
                yield "removed-leader"

    # Majorities

    def _on_campaign(self, raft: Raft, message: RequestPreVote | RequestVote) -> Iterator[str]:
        known = self._candidacies.get(raft.id)
        if raft._campaign is not None and (known is None or known.campaign is not raft._campaign):
            yield from self._on_lost_election(raft)
            self._candidacies[raft.id] = _Candidacy(raft._campaign, raft.configuration)

    def _leads(self, raft: Raft, message: AppendEntries) -> Iterable[str]:
        if raft._leadership is not None:
            changed_at = raft._state.configurations.index
            self._led[raft.id] = _LeaderState(raft._leadership, raft.configuration, changed_at, raft.last_index)
        return ()

    def _on_lost_election(self, raft: Raft) -> Iterator[str]:
        """Called for a candidate that has lost, or has won only a pre-vote."""
        if (candidacy := self._candidacies.pop(raft.id, None)) is None:
            return
        granted = {voter for voter, grants in candidacy.campaign._votes.items() if grants}
        if has_quorum(candidacy.configuration, granted):
            return
        for rule, others, wrong in self._miscounted_configurations(candidacy.configuration):
            if has_quorum(wrong, granted | {name for name in others if self._would_vote(name, raft)}):
                yield "joint-elected" if rule == "joint" else rule

    def _would_vote(self, name: str, candidate: Raft) -> bool:
        if name == candidate.id or not self.view.can_exchange(name, candidate.id):
            return name == candidate.id
        raft, log = self.view.rafts[name], candidate._state.log
        return not self.view.withholds_votes(raft) and raft._state.log.is_up_to_date(log.last_index, log.last_term)

    def _on_lost_leadership(self, raft: Raft, commit: int) -> Iterator[str]:
        """Called when a leader with this commit index loses its leadership."""
        if (led := self._led.pop(raft.id, None)) is None:
            return
        if led.configuration.is_joint and led.changed_at > commit:
            yield "joint-first"
        matches = led.leadership.replication._matches
        for rule, others, wrong in self._miscounted_configurations(led.configuration):
            removed = others - led.configuration.learners - {raft.id}
            holding = {name: led.last_index for name in removed if self.view.can_exchange(name, raft.id)}
            index = agreed_index(wrong, {**matches, **holding})
            if index > commit and index >= led.leadership._noop_index:
                yield "joint-committed" if rule == "joint" else rule

    def _miscounted_configurations(self, right: Configuration) -> Iterator[tuple[str, frozenset[str], Configuration]]:
        """Yields wrong ways to count a quorum: the situation, the extra nodes counted, and the configuration."""
        no_nodes = frozenset[str]()
        if right.is_joint:
            for voters in (right.voters, right.outgoing, right.voters | right.outgoing):
                yield "joint", no_nodes, Configuration(voters)
        if right.learners:
            yield "learners", right.learners, Configuration(right.voters | right.learners, right.outgoing)
        if removed := frozenset(self.view.machines) - right.members:
            yield "removed", removed, Configuration(right.voters | removed, right.outgoing)

    # Changes

    def on_request(self, machine: Machine, raft: Raft, request: Mapping[str, Any]) -> Iterator[str]:
        if request.get("op") != "reconfigure" or raft._leadership is None:
            return
        if raft.is_changing or raft._leadership.membership._target is not None:
            yield "second-change"
        elif raft._leadership.has_committed_in_its_term:
            progress = raft._leadership.replication.progress
            incoming = {*request.get("voters", ())} - raft.configuration.voters
            if any(name not in progress or progress[name].match < raft.last_index for name in incoming):
                yield "catch-up"

    def _waits_for_new_voters(self, raft: Raft, message: Heartbeat) -> Iterator[str]:
        leadership = raft._leadership
        wanted = None if leadership is None else leadership.membership._target
        if leadership is not None and wanted is not None:
            self._awaited[raft.id] = (leadership, wanted)
            return
        before, awaited = self._awaited.pop(raft.id, (None, None))
        if before is leadership and awaited is not None and awaited.voters != raft.configuration.voters:
            yield "catch-up-vain"

    # The configuration in force

    def _append(self, sender: str, machine: Machine, raft: Raft, message: AppendEntries) -> Iterator[str]:
        cut = first_overwritten_index(raft, message)
        if cut is not None and cut <= raft._state.configurations.index:
            yield "configuration-cut"

    def _snapshot(self, sender: str, machine: Machine, raft: Raft, message: InstallSnapshot) -> Iterator[str]:
        if message.term < raft.term or not message.done or message.index <= raft.commit:
            return
        if raft._state.configurations.index > message.index and raft.term_at(message.index) != message.snapshot_term:
            yield "configuration-snapshot"

    def _makes_snapshot(self, raft: Raft) -> Iterator[str]:
        node = self.view.machines[raft.id].node
        if node is not None and node._snapshot_index != self._snapshots[raft.id]:
            self._snapshots[raft.id] = node._snapshot_index
            if raft._state.configurations.index > node._snapshot_index:
                yield "configuration-named"
