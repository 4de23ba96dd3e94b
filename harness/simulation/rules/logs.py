"""The receiver's rules for its log (paper, figures 2 and 13): what it accepts is its leader's log up to there, it cuts
only what conflicts, and it commits no further than it has accepted. The log of a term's leader is known from its own
Readys, so a follower is judged by that and not by what it was told."""

from __future__ import annotations

from raftstorm.harness.simulation.interface import (
    MessageSummary,
    RaftState,
    Ready,
    Report,
    Snapshot,
)
from raftstorm.harness.simulation.rules.seen import LeadersLog, Outgoing, Seen
from raftstorm.harness.simulation.rules.terms import Terms


class Logs:
    def __init__(self, fail: Report, *, may_rewrite: bool) -> None:
        self._may_rewrite = may_rewrite
        """True if a follower may write an entry again, as long as it loses nothing."""
        self._fail = fail
        self.leaders: dict[int, LeadersLog] = {}
        """By term."""
        self._agreed: dict[tuple[int, str], int] = {}
        """(term, follower) -> the last entry that it accepted, or had, from that term's leader."""

    def on_replace(self, name: str) -> None:
        self._agreed = {place: match for place, match in self._agreed.items() if place[1] != name}

    def on_leader_ready(self, seen: Seen, raft: RaftState, ready: Ready) -> None:
        """`ready`: of a leader."""
        if ready.entries:
            seen.log.store(ready.entries)
        if seen.leader_term != raft.term:
            self.leaders.setdefault(raft.term, LeadersLog(raft.id, seen.log.copy()))
            seen.term_start = seen.log.start_of(raft.term)
        elif ready.entries:
            known = self.leaders[raft.term]
            if known.leader == raft.id:
                known.terms.last = seen.log.last

    def on_follower_ready(
        self, seen: Seen, raft: RaftState, ready: Ready, message: MessageSummary, outgoing: Outgoing
    ) -> None:
        """`ready`: of a node that does not lead. `message`: what it has just received, if anything."""
        if ready.snapshot is not None:
            self._check_snapshot(seen, raft, ready.snapshot)
            seen.log = Terms.after_snapshot(ready.snapshot.index, ready.snapshot.term)
        self._check_stored(seen, raft, ready)
        if ready.entries:
            self._check_truncation(seen, raft, ready)
            seen.log.store(ready.entries)
        if raft.last_index < seen.log.last:
            what = f"{raft.id} removes entries {raft.last_index + 1} to {seen.log.last}, which nothing contradicts"
            self._fail("only-conflicts-are-cut", what, node=raft.id, term=raft.term, index=raft.last_index + 1)
        for leader, answer in outgoing:
            if answer.kind == "append_response" and not answer.reject:
                self._check_acknowledgement(seen, leader, answer, message)
        if raft.commit > seen.commit:
            self._check_commit(seen, raft)

    def _check_stored(self, seen: Seen, raft: RaftState, ready: Ready) -> None:
        """Its log is what its Readys have asked to store, up to what this one adds."""
        index = min(raft.last_index, seen.log.last)
        if ready.entries:
            index = min(index, ready.entries[0].index - 1)
        stored, own = seen.log.at(index), raft.term_at(index)
        if stored != own and None not in (stored, own):
            what = f"{raft.id} has entry {index} of term {own} in its log, and has stored one of term {stored} there"
            at = {"term": raft.term, "index": index, "entry_term": own, "stored_term": stored}
            self._fail("entries-are-durable-first", what, node=raft.id, **at)

    def _check_snapshot(self, seen: Seen, raft: RaftState, snapshot: Snapshot) -> None:
        """It replaces its log by the snapshot."""
        if seen.log.last > snapshot.index and seen.log.at(snapshot.index) == snapshot.term:
            what = (
                f"{raft.id} removes its entries {snapshot.index + 1} to {seen.log.last} for a snapshot, though it has "
                "the snapshot's last entry"
            )
            self._fail("logs-outlive-snapshots", what, node=raft.id, term=raft.term, index=snapshot.index)

    def _check_truncation(self, seen: Seen, raft: RaftState, ready: Ready) -> None:
        first, last = ready.entries[0], ready.entries[-1]
        if self._may_rewrite and (last.index >= seen.log.last or seen.log.at(last.index) != last.term):
            return
        if first.index <= seen.log.last and seen.log.at(first.index) == first.term:
            what = f"{raft.id} removes its entry {first.index} of term {first.term} for the same one"
            self._fail("only-conflicts-are-cut", what, node=raft.id, term=raft.term, index=first.index)

    def _check_acknowledgement(self, seen: Seen, leader: str, answer: MessageSummary, message: MessageSummary) -> None:
        name, match = seen.raft.id, answer.index
        place = (answer.term, name)
        self._agreed[place] = max(self._agreed.get(place, 0), match)
        if message.kind == "append" and message.term == answer.term and message.index <= match:
            own = seen.log.at(message.index)
            if own is not None and own != message.log_term:
                what = (
                    f"{name} accepts what {leader}, leading term {answer.term}, has behind entry "
                    f"{message.index} of term {message.log_term}, and has one of term {own} there"
                )
                at = {"term": answer.term, "index": message.index, "entry_term": own}
                self._fail("previous-entries-match", what, node=name, leader=leader, **at)
        own = seen.log.at(match)
        if message.kind == "snapshot" and message.index == match and own not in (None, message.log_term):
            what = (
                f"{name} keeps its log when it gets a snapshot that ends with entry {match} of term "
                f"{message.log_term}, and has one of term {own} there"
            )
            at = {"term": answer.term, "index": match, "entry_term": own, "snapshot_term": message.log_term}
            self._fail("snapshots-replace-other-logs", what, node=name, leader=leader, **at)
        known = self.leaders.get(answer.term)
        if known is not None and own is not None and match >= known.terms.first:
            self._check_match(name, match, own, known, answer.term)

    def _check_match(self, follower: str, match: int, own: int, known: LeadersLog, term: int) -> None:
        right = known.terms.at(match)
        if own != right:
            has = f"ends with entry {known.terms.last}" if right is None else f"has one of term {right} there"
            what = f"{follower} accepts its entry {match} of term {own} as that of {known.leader}, whose log {has}"
            at = {"term": term, "index": match, "entry_term": own, "leaders_entry_term": right}
            self._fail("matches-are-true", what, node=follower, leader=known.leader, **at)

    def _check_commit(self, seen: Seen, raft: RaftState) -> None:
        agreed = self._agreed.get((raft.term, raft.id), 0)
        if raft.commit > agreed:
            has = f"has accepted its log only up to entry {agreed}" if agreed else "has accepted nothing from it yet"
            what = (
                f"{raft.id} takes entry {raft.commit} for committed in term {raft.term}, whose leader is {raft.leader}"
            )
            at = {"term": raft.term, "index": raft.commit, "accepted": agreed}
            self._fail("commits-follow-the-match", f"{what}, and {has}", node=raft.id, leader=raft.leader, **at)
