"""What a node tells others is durable first, and is still there when the node starts again (paper, figure 2: persistent
state).

Whether a disk has something is judged by its syncs, whatever the node believes: what a Ready asked to store is durable
at the earliest when a sync that began after it is done.
"""

from __future__ import annotations

from collections.abc import Sequence

from raftstorm.harness.simulation.interface import (
    Entry,
    RaftState,
    Ready,
    Report,
)
from raftstorm.harness.simulation.rules.seen import Handed, Seen


class Storage:
    def __init__(self, fail: Report) -> None:
        self._fail = fail
        self._voted: dict[str, tuple[int, str]] = {}
        """For each node: the last term in which it told others its vote, and for whom it was."""
        self._accepted: dict[str, tuple[int, int]] = {}
        """For each node: index and term of the last entry that it told a leader it holds."""

    def on_replace(self, name: str) -> None:
        self._voted.pop(name, None)
        self._accepted.pop(name, None)

    def check_promises(self, raft: RaftState) -> None:
        """It knows what it has told others."""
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
            what = f"{raft.id} has told a leader that it holds entry {match} of term {entry_term}, and after a restart "
            promised = {"index": match, "term": entry_term, "found_term": raft.term_at(match)}
            self._fail("entries-are-kept", what + found, node=raft.id, **promised, **recovered)

    def check_recovered_log(self, before: Seen, raft: RaftState) -> None:
        """The log that was durable when the process before this one ended is there, as far as nothing was being written
        in its place, and what had been removed from it has not come back."""
        for index in range(max(raft.first_index, 1), raft.last_index + 1):
            earlier, own = raft.term_at(index - 1), raft.term_at(index)
            if earlier is not None and own is not None and own < earlier:
                what = (
                    f"{raft.id} starts again with entry {index} of term {own} behind one of term {earlier}, which had"
                )
                self._fail("what-is-durable-stays", f"{what} taken its place", node=raft.id, index=index, term=own)
        if before.synced is None or any(waiting.snapshot for waiting in before.pending_writes):
            return
        index = min([before.durable_index, *(waiting.first_index - 1 for waiting in before.pending_writes)])
        term = before.log.at(index)
        at = {"node": raft.id, "index": index, "term": term, "last_index": raft.last_index}
        if raft.last_index < index or (term is not None and raft.term_at(index) not in (None, term)):
            what = f"{raft.id} had entry {index} of term {term} on its disk, and starts again without it"
            self._fail("what-is-durable-stays", what, **at)
        most = max([before.durable_index, *(waiting.last_index for waiting in before.pending_writes)])
        if raft.last_index > most:
            what = f"{raft.id} had removed what came behind entry {most} from its log, and starts again with more"
            self._fail("what-is-durable-stays", what, **at)

    def on_ready(self, seen: Seen, raft: RaftState, ready: Ready) -> None:
        seen.number = ready.number
        if ready.entries or ready.hard_state is not None or ready.snapshot is not None:
            first, last = ready.entries[0].index if ready.entries else raft.last_index + 1, raft.last_index
            vote, replaced = (raft.term, raft.vote), ready.snapshot is not None
            seen.pending_writes.append(Handed(ready.number, first, last, vote, replaced))
        if ready.snapshot is None:
            return
        match, entry_term = self._accepted.get(raft.id, (0, 0))
        if raft.last_index < match or raft.term_at(match) not in (None, entry_term):
            # It takes the place of another log, which was longer or ended at the same index, and was never committed:
            # nothing of that need come back. Nor need the snapshot, which is not durable yet (found by the seeds
            # 766788830 and 3000607 of 60 s).
            self._accepted.pop(raft.id, None)

    def on_persisted(self, seen: Seen, number: int) -> None:
        """The node believes that what the Readys up to this one store is durable."""
        if not seen.pending_writes or seen.synced is None:
            return
        number = min(number, seen.synced)
        while seen.pending_writes and seen.pending_writes[0].number <= number:
            stored = seen.pending_writes.popleft()
            seen.durable_vote, seen.durable_index = stored.vote, stored.last_index
            seen.max_durable = max(seen.max_durable, stored.last_index)

    def on_vote(self, seen: Seen | None, voter: str, term: int, candidate: str) -> None:
        """It tells somebody its vote."""
        voted_term, voted_for = self._voted.get(voter, (0, candidate))
        if term < voted_term:
            what = f"{voter} votes in term {term} after one in term {voted_term}"
            self._fail("terms-only-grow", what, node=voter, term=term, voted_term=voted_term, candidate=candidate)
        if term == voted_term and candidate != voted_for:
            what = f"{voter} votes for {voted_for} and for {candidate} in term {term}"
            self._fail("one-vote-a-term", what, node=voter, term=term, candidate=candidate, voted_for=voted_for)
        self._voted[voter] = (term, candidate)
        if seen is None:
            return
        durable = seen.durable_vote
        if durable[0] <= term and durable != (term, candidate):
            what = f"{voter} votes for {candidate} in term {term} before its disk has the vote"
            self._fail("votes-are-durable-first", what, node=voter, term=term, candidate=candidate, durable=durable)

    def on_acknowledgement(self, seen: Seen, term: int, match: int) -> None:
        """It tells the leader of `term` that it holds the log up to `match`."""
        name = seen.raft.id
        if match > seen.max_durable:
            what = f"{name} says in term {term} that it holds entry {match}, before its disk has it"
            self._fail(
                "entries-are-durable-first", what, node=name, term=term, index=match, durable_index=seen.max_durable
            )
        if term < seen.raft.term and any(write.snapshot or write.first_index <= match for write in seen.pending_writes):
            return  # a newer leader overwrote the entry while the acknowledgement waited for its sync
        entry_term = seen.raft.term_at(match)
        if entry_term is not None and match >= self._accepted.get(name, (0, 0))[0]:
            self._accepted[name] = (match, entry_term)

    def on_overwrite(self, raft: RaftState, entries: Sequence[Entry]) -> None:
        """Another leader's entries take the place of those from there on: they were not committed."""
        first = entries[0].index
        match, _ = self._accepted.get(raft.id, (0, 0))
        if first <= match:
            self._accepted[raft.id] = (first - 1, raft.term_at(first - 1) or 0)
