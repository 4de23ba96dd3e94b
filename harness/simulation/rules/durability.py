"""Checks that votes and entries are durable before they are announced, and survive restarts (Raft paper, figure 2).

Whatever the node believes, a write counts as durable only after a sync that began later has completed.
"""

from __future__ import annotations

from collections.abc import Sequence

from raftstorm.harness.simulation.interface import (
    Entry,
    RaftState,
    Ready,
    Report,
)
from raftstorm.harness.simulation.rules.node_state import NodeState, PendingWrite


class DurabilityChecker:
    def __init__(self, fail: Report, hazard: Report) -> None:
        self._fail = fail
        self._hazard = hazard
        self._voted: dict[str, tuple[int, str]] = {}
        """The term and candidate of each node's last announced vote."""
        self._accepted: dict[str, tuple[int, int]] = {}
        """The index and term of each node's last acknowledged entry."""

    def on_replace(self, name: str) -> None:
        self._voted.pop(name, None)
        self._accepted.pop(name, None)

    def check_promises(self, raft: RaftState) -> None:
        """Checks that a restarted node still has the vote and entries that it announced."""
        term, candidate = self._voted.get(raft.id, (0, ""))
        recovered = {"recovered_term": raft.term, "recovered_vote": raft.vote, "last_index": raft.last_index}
        recovered["last_term"] = raft.term_at(raft.last_index)
        if raft.term < term:
            what = f"{raft.id} starts again in term {raft.term}, though it has voted for {candidate} in term {term}"
            self._fail("terms-are-kept", what, node=raft.id, term=term, candidate=candidate, **recovered)
        if term and raft.term == term and raft.vote != candidate:
            vote = "no vote" if raft.vote is None else f"a vote for {raft.vote}"
            what = f"{raft.id} starts again in term {term} with {vote}, though it has voted for {candidate} there"
            self._fail("votes-are-kept", what, node=raft.id, term=term, candidate=candidate, **recovered)
        match, entry_term = self._accepted.get(raft.id, (0, 0))
        if match and (raft.last_index < match or raft.term_at(match) not in (None, entry_term)):
            found = f"its log ends with entry {raft.last_index}"
            if raft.last_index >= match:
                found = f"has one of term {raft.term_at(match)} there"
            what = f"{raft.id} acknowledged entry {match} of term {entry_term}, but after a restart "
            promised = {"index": match, "term": entry_term, "found_term": raft.term_at(match)}
            self._fail("entries-are-kept", what + found, node=raft.id, **promised, **recovered)

    def check_recovered_log(self, previous: NodeState, raft: RaftState) -> None:
        """Checks a restarted node's log: durable entries must survive unless they were being overwritten, and
        truncated entries must not reappear."""
        for index in range(max(raft.first_index, 1), raft.last_index + 1):
            earlier, own = raft.term_at(index - 1), raft.term_at(index)
            if earlier is not None and own is not None and own < earlier:
                what = f"{raft.id} restarts with entry {index} of term {own} after one of term {earlier}, which had"
                self._fail("what-is-durable-stays", f"{what} replaced it", node=raft.id, index=index, term=own)
        if previous.synced is None or any(write.snapshot for write in previous.pending_writes):
            return
        index = min([previous.durable_index, *(write.first_index - 1 for write in previous.pending_writes)])
        term = previous.log.at(index)
        details = {"node": raft.id, "index": index, "term": term, "last_index": raft.last_index}
        if raft.last_index < index or (term is not None and raft.term_at(index) not in (None, term)):
            what = f"{raft.id} had entry {index} of term {term} on its disk, and restarts without it"
            self._fail("what-is-durable-stays", what, **details)
        longest = max([previous.durable_index, *(write.last_index for write in previous.pending_writes)])
        if raft.last_index > longest:
            what = f"{raft.id} truncated its log after entry {longest}, but restarts with later entries"
            self._fail("what-is-durable-stays", what, **details)

    def on_ready(self, node: NodeState, raft: RaftState, ready: Ready) -> None:
        node.number = ready.number
        if ready.entries or ready.hard_state is not None or ready.snapshot is not None:
            first, last = ready.entries[0].index if ready.entries else raft.last_index + 1, raft.last_index
            vote, replaced = (raft.term, raft.vote), ready.snapshot is not None
            node.pending_writes.append(PendingWrite(ready.number, first, last, vote, replaced))
        if ready.snapshot is None:
            return
        match, entry_term = self._accepted.get(raft.id, (0, 0))
        if raft.last_index < match or raft.term_at(match) not in (None, entry_term):
            # The snapshot replaces an uncommitted log and is not durable yet,
            # so neither has to survive a restart.
            self._accepted.pop(raft.id, None)

    def on_persisted(self, node: NodeState, number: int) -> None:
        """Records that the node considers all Readys up to `number` durable."""
        if not node.pending_writes or node.synced is None:
            return
        number = min(number, node.synced)
        while node.pending_writes and node.pending_writes[0].number <= number:
            stored = node.pending_writes.popleft()
            node.durable_vote, node.durable_index = stored.vote, stored.last_index
            node.max_durable = max(node.max_durable, stored.last_index)

    def on_vote(self, node: NodeState | None, voter: str, term: int, candidate: str) -> None:
        """Checks a vote that is being sent."""
        voted_term, voted_for = self._voted.get(voter, (0, candidate))
        if term < voted_term:
            what = f"{voter} votes in term {term} after one in term {voted_term}"
            self._fail("terms-only-grow", what, node=voter, term=term, voted_term=voted_term, candidate=candidate)
        if term == voted_term and candidate != voted_for:
            what = f"{voter} votes for {voted_for} and for {candidate} in term {term}"
            self._fail("one-vote-a-term", what, node=voter, term=term, candidate=candidate, voted_for=voted_for)
        self._voted[voter] = (term, candidate)
        if node is None:
            return
        durable = node.durable_vote
        if durable[0] <= term and durable != (term, candidate):
            what = f"{voter} votes for {candidate} in term {term} before its disk has the vote"
            self._hazard("votes-are-durable-first", what, node=voter, term=term, candidate=candidate, durable=durable)

    def on_acknowledgement(self, node: NodeState, term: int, match: int) -> None:
        """Checks an acknowledgement of the log up to `match` that is being sent."""
        name = node.raft.id
        if match > node.max_durable:
            what = f"{name} acknowledges entry {match} in term {term} before its disk has it"
            self._hazard(
                "entries-are-durable-first", what, node=name, term=term, index=match, durable_index=node.max_durable
            )
        if term < node.raft.term and any(write.snapshot or write.first_index <= match for write in node.pending_writes):
            return  # a newer leader overwrote the entry while the acknowledgement waited for its sync
        entry_term = node.raft.term_at(match)
        if entry_term is not None and match >= self._accepted.get(name, (0, 0))[0]:
            self._accepted[name] = (match, entry_term)

    def check_durable_index(self, raft: RaftState, entries: Sequence[Entry]) -> None:
        """Checks that a follower does not count entries as durable that it is only about to write."""
        index = entries[0].index
        if raft.durable_index >= index:
            what = f"{raft.id} counts its new entry {index} as durable before it has written it"
            self._hazard("entries-are-durable-first", what, node=raft.id, term=raft.term, index=index)

    def on_overwrite(self, raft: RaftState, entries: Sequence[Entry]) -> None:
        """Withdraws the acknowledgement of entries that a newer leader overwrites."""
        first = entries[0].index
        match, _ = self._accepted.get(raft.id, (0, 0))
        if first <= match:
            self._accepted[raft.id] = (first - 1, raft.term_at(first - 1) or 0)
