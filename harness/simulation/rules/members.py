"""Changes of the membership (paper, section 6; dissertation, chapter 4): one at a time, by way of a joint
configuration, and the newest one in a node's log counts for that node from the moment when it is there."""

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
from raftstorm.harness.simulation.rules.seen import Seen


@dataclass(frozen=True, slots=True)
class Change:
    """An entry with a configuration."""

    index: int
    term: int
    configuration: Configuration


class Members:
    """`committed_term`: of the entry that is committed at an index."""

    def __init__(
        self, fail: Report, committed_term: Callable[[int], int | None], decode: Callable[[Entry], Configuration]
    ) -> None:
        self._decode = decode
        self._fail = fail
        self._committed_term = committed_term
        self._changes: list[Change] = []
        """By index, and those of one index by term."""
        self._known: set[tuple[int, int]] = set()

    def on_ready(self, seen: Seen, raft: RaftState, ready: Ready) -> None:
        self._on_append(seen, raft, ready.entries)
        if ready.snapshot is not None:
            self._on_install(raft, ready.snapshot, ready.entries)
        self.check_active(seen, raft)

    def _on_append(self, seen: Seen, raft: RaftState, entries: Sequence[Entry]) -> None:
        for entry in entries:
            if entry.kind == CONFIGURATION and (entry.index, entry.term) not in self._known:
                change = Change(entry.index, entry.term, self._decode(entry))
                if raft.role == LEADER and entry.term == raft.term:
                    self._check_transition(seen, raft, change)
                self._known.add((entry.index, entry.term))
                insort(self._changes, change, key=lambda one: (one.index, one.term))

    def _on_install(self, raft: RaftState, snapshot: Snapshot, entries: Sequence[Entry]) -> None:
        """`entries`: what it stores behind the snapshot in the same step."""
        changes = any(entry.kind == CONFIGURATION for entry in entries)
        if not changes and raft.configuration != snapshot.configuration:
            what = (
                f"{raft.id} goes by {_words(raft.configuration)} after it has installed a snapshot up to entry "
                f"{snapshot.index} that names {_words(snapshot.configuration)}"
            )
            self._fail("snapshots-bring-their-members", what, node=raft.id, term=raft.term, index=snapshot.index)

    def check_active(self, seen: Seen, raft: RaftState) -> None:
        """The newest one in its log."""
        if not self._changes:
            return
        newest = self._newest(seen, raft.last_index + 1)
        if newest is not None and newest.configuration != raft.configuration:
            what = (
                f"{raft.id} goes by {_words(raft.configuration)}, though entry {newest.index} of its log says "
                f"{_words(newest.configuration)}"
            )
            self._fail("newest-configuration-counts", what, node=raft.id, term=raft.term, index=newest.index)

    def on_snapshot(self, seen: Seen, snapshot: Snapshot) -> None:
        """By a snapshot that the node has made."""
        newest = self._newest(seen, snapshot.index + 1)
        if newest is not None and newest.configuration != snapshot.configuration:
            what = (
                f"{seen.raft.id}'s snapshot of entry {snapshot.index} names {_words(snapshot.configuration)}, and the "
                f"newest members by then are those of entry {newest.index}, {_words(newest.configuration)}"
            )
            self._fail("snapshots-name-their-members", what, node=seen.raft.id, index=snapshot.index)

    def _newest(self, seen: Seen, before: int) -> Change | None:
        """In the node's log, at an index before this one."""
        for change in reversed(self._changes):
            if change.index < before:
                term = seen.log.at(change.index)
                if term is None and change.index < seen.log.first:
                    term = self._committed_term(change.index)
                if term == change.term:
                    return change
        return None

    def _check_transition(self, seen: Seen, raft: RaftState, change: Change) -> None:
        before = self._newest(seen, change.index)
        old = seen.configuration if before is None else before.configuration
        new = change.configuration
        leaves = old.outgoing and not new.outgoing and (new.voters, new.learners) == (old.voters, old.learners)
        details = {"node": raft.id, "term": raft.term, "index": change.index}
        what = f"{raft.id}, leading term {raft.term}, appends {_words(new)} as entry {change.index}"
        if before is not None and before.index > raft.commit:
            what += f", while {_words(old)} of entry {before.index} are not committed"
            self._fail("joint-is-committed-first" if leaves else "one-change-at-a-time", what, **details)
        if old.outgoing and not leaves:
            what += f", while the members are still {_words(old)}"
            self._fail("one-change-at-a-time", what, **details)
        if not old.outgoing and new.voters != old.voters and new.outgoing != old.voters:
            self._fail("voters-change-jointly", f"{what} behind {_words(old)}", **details)


def _words(configuration: Configuration) -> str:
    """'voters n1, n2 (joint with n1, n3), learner n4'"""
    words = "voters " + ", ".join(sorted(configuration.voters))
    if configuration.outgoing:
        words += f" (joint with {', '.join(sorted(configuration.outgoing))})"
    return words + (f" and learners {', '.join(sorted(configuration.learners))}" if configuration.learners else "")
