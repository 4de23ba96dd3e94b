"""Checks membership changes that take effect on append (Raft paper, section 6; dissertation, chapter 4).

Changes happen one at a time and pass through a joint configuration.
"""

from __future__ import annotations

from bisect import insort
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from raftstorm.harness.simulation.interface import (
    CONFIGURATION,
    LEADER,
    Configuration,
    Entry,
    RaftState,
    Ready,
    Report,
    Snapshot,
)
from raftstorm.harness.simulation.rules.node_state import NodeState


@dataclass(frozen=True, slots=True)
class Change:
    """A log entry that changes the cluster configuration."""

    index: int
    term: int
    configuration: Configuration


class MembershipChecker:
    """Tracks all configuration entries. `committed_term` returns the term of the entry committed at an index."""

    def __init__(
        self, fail: Report, committed_term: Callable[[int], int | None], decode: Callable[[Entry], Configuration]
    ) -> None:
        self._decode = decode
        self._fail = fail
        self._committed_term = committed_term
        self._changes: list[Change] = []
        """All known configuration entries, sorted by index and term."""
        self._known: set[tuple[int, int]] = set()

    def on_ready(self, node: NodeState, raft: RaftState, ready: Ready) -> None:
        self._on_append(node, raft, ready.entries)
        if ready.snapshot is not None:
            self._on_install(raft, ready.snapshot, ready.entries)
        self.check_active(node, raft)

    def _on_append(self, node: NodeState, raft: RaftState, entries: Sequence[Entry]) -> None:
        for entry in entries:
            if entry.kind == CONFIGURATION and (entry.index, entry.term) not in self._known:
                change = Change(entry.index, entry.term, self._decode(entry))
                if raft.role == LEADER and entry.term == raft.term:
                    self._check_transition(node, raft, change)
                self._known.add((entry.index, entry.term))
                insort(self._changes, change, key=lambda one: (one.index, one.term))

    def _on_install(self, raft: RaftState, snapshot: Snapshot, entries: Sequence[Entry]) -> None:
        """Checks that the node adopts the snapshot's configuration, unless `entries` supersede it."""
        changes = any(entry.kind == CONFIGURATION for entry in entries)
        if not changes and raft.configuration != snapshot.configuration:
            what = (
                f"{raft.id} uses {_describe(raft.configuration)} after it has installed a snapshot up to entry "
                f"{snapshot.index} that names {_describe(snapshot.configuration)}"
            )
            self._fail("snapshots-bring-their-members", what, node=raft.id, term=raft.term, index=snapshot.index)

    def check_active(self, node: NodeState, raft: RaftState) -> None:
        """Checks that the node uses the newest configuration in its log."""
        if not self._changes:
            return
        newest = self._newest(node, raft.last_index + 1)
        if newest is not None and newest.configuration != raft.configuration:
            what = (
                f"{raft.id} uses {_describe(raft.configuration)}, though entry {newest.index} of its log says "
                f"{_describe(newest.configuration)}"
            )
            self._fail("newest-configuration-counts", what, node=raft.id, term=raft.term, index=newest.index)

    def on_snapshot(self, node: NodeState, snapshot: Snapshot) -> None:
        """Checks the configuration in a snapshot that the node has created."""
        newest = self._newest(node, snapshot.index + 1)
        if newest is not None and newest.configuration != snapshot.configuration:
            what = (
                f"{node.raft.id}'s snapshot of entry {snapshot.index} names "
                f"{_describe(snapshot.configuration)}, and the "
                f"newest members by then are those of entry {newest.index}, {_describe(newest.configuration)}"
            )
            self._fail("snapshots-name-their-members", what, node=node.raft.id, index=snapshot.index)

    def _newest(self, node: NodeState, before: int) -> Change | None:
        """Returns the newest configuration entry in the node's log below an index."""
        for change in reversed(self._changes):
            if change.index < before:
                term = node.log.at(change.index)
                if term is None and change.index < node.log.first:
                    term = self._committed_term(change.index)
                if term == change.term:
                    return change
        return None

    def _check_transition(self, node: NodeState, raft: RaftState, change: Change) -> None:
        before = self._newest(node, change.index)
        old = node.configuration if before is None else before.configuration
        new = change.configuration
        leaves = old.outgoing and not new.outgoing and (new.voters, new.learners) == (old.voters, old.learners)
        details = {"node": raft.id, "term": raft.term, "index": change.index}
        what = f"{raft.id}, leading term {raft.term}, appends {_describe(new)} as entry {change.index}"
        if before is not None and before.index > raft.commit:
            what += f", while {_describe(old)} of entry {before.index} are not committed"
            self._fail("joint-is-committed-first" if leaves else "one-change-at-a-time", what, **details)
        if old.outgoing and not leaves:
            what += f", while the members are still {_describe(old)}"
            self._fail("one-change-at-a-time", what, **details)
        if not old.outgoing and new.voters != old.voters and new.outgoing != old.voters:
            self._fail("voters-change-jointly", f"{what} directly after {_describe(old)}", **details)


def _describe(configuration: Configuration) -> str:
    """Returns a label such as 'voters n1, n2 (joint with n1, n3) and learners n4'."""
    text = "voters " + ", ".join(sorted(configuration.voters))
    if configuration.outgoing:
        text += f" (joint with {', '.join(sorted(configuration.outgoing))})"
    return text + (f" and learners {', '.join(sorted(configuration.learners))}" if configuration.learners else "")
