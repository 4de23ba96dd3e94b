"""What a leader commits by counting is of its own term (paper, 5.4.2), and a quorum of voters has told it in that term
that they hold the entry. It counts itself only once its own disk has it."""

from __future__ import annotations

from raftstorm.harness.simulation.interface import (
    Configuration,
    RaftState,
    Report,
)
from raftstorm.harness.simulation.rules.seen import Seen


class Commitment:
    def __init__(self, fail: Report) -> None:
        self._fail = fail
        self._matches: dict[int, dict[str, int]] = {}
        """term -> follower -> the index up to which its leader was told that it holds the log."""

    def on_replace(self, name: str) -> None:
        for held in self._matches.values():
            held.pop(name, None)

    def on_acknowledgement(self, follower: str, term: int, match: int) -> None:
        held = self._matches.setdefault(term, {})
        if match > held.get(follower, 0):
            held[follower] = match

    def on_commit(self, seen: Seen, raft: RaftState) -> None:
        """A leader's commit index has moved."""
        index, term = raft.commit, raft.term
        entry_term = seen.log.at(index)
        if entry_term not in (None, term):
            what = f"{raft.id}, leading term {term}, commits entry {index} of term {entry_term} by counting"
            self._fail("own-term-is-counted", what, node=raft.id, term=term, index=index, entry_term=entry_term)
        holders = {name for name, match in self._matches.get(term, {}).items() if match >= index}
        if seen.max_durable >= index:
            holders.add(raft.id)
        if not seen.is_quorum(holders):
            self._report_missing_quorum(seen, raft, holders)

    def _report_missing_quorum(self, seen: Seen, raft: RaftState, holders: set[str]) -> None:
        who = sorted(holders)
        details = {"node": raft.id, "term": raft.term, "index": raft.commit, "holders": who}
        what = f"{raft.id}, leading term {raft.term}, commits entry {raft.commit}"
        if raft.id not in holders and seen.is_quorum({*holders, raft.id}):
            what += f", held by {' and '.join(who) or 'nobody'}, which its own disk does not have yet"
            self._fail("leaders-count-what-is-durable", what, **details)
        others = _strangers(seen.configuration, holders)  # who counts now may be others already
        if others:
            learners = seen.configuration.learners
            kinds = [f"{name}, {'a learner' if name in learners else 'no member'}" for name in others]
            voters = " and ".join(name for name in who if name not in others)
            what += f", held by {voters or 'no voter'}, and by {'; '.join(kinds)}"
            self._fail("only-voters-count", what, **details, others=others)
        self._fail("committed-by-a-quorum", f"{what}, held only by {' and '.join(who) or 'nobody'}", **details)


def _strangers(configuration: Configuration, holders: set[str]) -> list[str]:
    """Those without a vote, where it takes them to make a majority."""
    for voters in filter(None, (configuration.voters, configuration.outgoing)):
        if len(holders & voters) <= len(voters) // 2 < len(holders):
            return sorted(holders - voters)
    return []
