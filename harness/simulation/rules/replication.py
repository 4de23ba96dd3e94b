"""Checks how followers append, truncate, acknowledge and commit entries (Raft paper, figures 2 and 13).

A follower is compared with its leader's actual log, known from the leader's Readys, and not with the messages it
received.
"""

from __future__ import annotations

from raftstorm.harness.simulation.interface import (
    MessageSummary,
    RaftState,
    Ready,
    Report,
    Snapshot,
)
from raftstorm.harness.simulation.rules.node_state import LeadersLog, LogTerms, NodeState, Outgoing


class ReplicationChecker:
    def __init__(self, fail: Report, *, may_rewrite: bool) -> None:
        self._may_rewrite = may_rewrite
        """True if a follower may write an entry again, as long as it loses nothing."""
        self._fail = fail
        self.leaders: dict[int, LeadersLog] = {}
        """The log of each term's leader."""
        self._agreed: dict[tuple[int, str], int] = {}
        """(term, follower) -> the last entry that it accepted, or had, from that term's leader."""

    def on_replace(self, name: str) -> None:
        self._agreed = {key: match for key, match in self._agreed.items() if key[1] != name}

    def on_leader_ready(self, node: NodeState, raft: RaftState, ready: Ready) -> None:
        if ready.entries:
            node.log.store(ready.entries)
        if node.leader_term != raft.term:
            self.leaders.setdefault(raft.term, LeadersLog(raft.id, node.log.copy()))
            node.term_start = node.log.start_of(raft.term)
        elif ready.entries:
            known = self.leaders[raft.term]
            if known.leader == raft.id:
                known.terms.store(ready.entries)

    def on_follower_ready(
        self, node: NodeState, raft: RaftState, ready: Ready, message: MessageSummary, outgoing: Outgoing
    ) -> None:
        """Checks a Ready (a batch of Raft output) from a node that is not the leader.

        `message` is the message that the node has just received."""
        if ready.snapshot is not None:
            self._check_snapshot(node, raft, ready.snapshot)
            node.log = LogTerms.after_snapshot(ready.snapshot.index, ready.snapshot.term)
        self._check_stored(node, raft, ready)
        if ready.entries:
            self._check_truncation(node, raft, ready)
            node.log.store(ready.entries)
        if raft.last_index < node.log.last:
            what = (
                f"{raft.id} removes entries {raft.last_index + 1} to {node.log.last}, which do not conflict "
                f"with the leader's"
            )
            self._fail("only-conflicts-are-cut", what, node=raft.id, term=raft.term, index=raft.last_index + 1)
        for leader, response in outgoing:
            if response.kind == "append_response" and not response.reject:
                self._check_acknowledgement(node, leader, response, message)
        if raft.commit > node.commit:
            self._check_commit(node, raft)

    def _check_stored(self, node: NodeState, raft: RaftState, ready: Ready) -> None:
        """Checks that the in-memory log equals the stored log, up to the new entries."""
        index = min(raft.last_index, node.log.last)
        if ready.entries:
            index = min(index, ready.entries[0].index - 1)
        stored, own = node.log.at(index), raft.term_at(index)
        if stored != own and None not in (stored, own):
            what = f"{raft.id} has entry {index} of term {own} in its log, and has stored one of term {stored} there"
            details = {"term": raft.term, "index": index, "entry_term": own, "stored_term": stored}
            self._fail("entries-are-durable-first", what, node=raft.id, **details)

    def _check_snapshot(self, node: NodeState, raft: RaftState, snapshot: Snapshot) -> None:
        if node.log.last > snapshot.index and node.log.at(snapshot.index) == snapshot.term:
            what = (
                f"{raft.id} removes its entries {snapshot.index + 1} to {node.log.last} for a snapshot, though it has "
                "the snapshot's last entry"
            )
            self._fail("logs-outlive-snapshots", what, node=raft.id, term=raft.term, index=snapshot.index)

    def _check_truncation(self, node: NodeState, raft: RaftState, ready: Ready) -> None:
        first, last = ready.entries[0], ready.entries[-1]
        if self._may_rewrite and (last.index >= node.log.last or node.log.at(last.index) != last.term):
            return
        if first.index <= node.log.last and node.log.at(first.index) == first.term:
            what = f"{raft.id} truncates its log at entry {first.index} of term {first.term}, which matches"
            self._fail("only-conflicts-are-cut", what, node=raft.id, term=raft.term, index=first.index)

    def _check_acknowledgement(
        self, node: NodeState, leader: str, response: MessageSummary, message: MessageSummary
    ) -> None:
        name, match = node.raft.id, response.index
        key = (response.term, name)
        self._agreed[key] = max(self._agreed.get(key, 0), match)
        if message.kind == "append" and message.term == response.term and message.index <= match:
            own = node.log.at(message.index)
            if own is not None and own != message.log_term:
                what = (
                    f"{name} accepts entries from {leader}, leading term {response.term}, that follow entry "
                    f"{message.index} of term {message.log_term}, but has one of term {own} there"
                )
                details = {"term": response.term, "index": message.index, "entry_term": own}
                self._fail("previous-entries-match", what, node=name, leader=leader, **details)
        own = node.log.at(match)
        if message.kind == "snapshot" and message.index == match and own not in (None, message.log_term):
            what = (
                f"{name} keeps its log when it gets a snapshot that ends with entry {match} of term "
                f"{message.log_term}, but has one of term {own} there"
            )
            details = {"term": response.term, "index": match, "entry_term": own, "snapshot_term": message.log_term}
            self._fail("snapshots-replace-other-logs", what, node=name, leader=leader, **details)
        known = self.leaders.get(response.term)
        if known is not None and own is not None and match >= known.terms.first:
            self._check_match(name, match, own, known, response.term)

    def _check_match(self, follower: str, match: int, own: int, known: LeadersLog, term: int) -> None:
        expected = known.terms.at(match)
        if own != expected:
            has = f"ends with entry {known.terms.last}" if expected is None else f"has one of term {expected} there"
            what = f"{follower} accepts its entry {match} of term {own} as that of {known.leader}, whose log {has}"
            details = {"term": term, "index": match, "entry_term": own, "leaders_entry_term": expected}
            self._fail("matches-are-true", what, node=follower, leader=known.leader, **details)

    def _check_commit(self, node: NodeState, raft: RaftState) -> None:
        agreed = self._agreed.get((raft.term, raft.id), 0)
        if raft.commit > agreed:
            has = f"has accepted its log only up to entry {agreed}" if agreed else "has accepted nothing from it yet"
            what = f"{raft.id} commits entry {raft.commit} in term {raft.term}, whose leader is {raft.leader}"
            details = {"term": raft.term, "index": raft.commit, "accepted": agreed}
            self._fail("commits-follow-the-match", f"{what}, but {has}", node=raft.id, leader=raft.leader, **details)
