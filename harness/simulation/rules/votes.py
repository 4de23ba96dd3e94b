"""Votes and elections (paper, 5.2 and 5.4.1). Whoever wins has heard from a quorum, in the same term, that it voted for
it: votes that are still on their way, or were for an earlier term, elect nobody."""

from __future__ import annotations

from math import inf

from raftstorm.harness.simulation.interface import (
    MessageSummary,
    RaftState,
    Report,
)
from raftstorm.harness.simulation.rules.seen import Outgoing, Seen


class Votes:
    def __init__(self, fail: Report, note: Report) -> None:
        self._fail = fail
        self._note = note
        self._heard: dict[str, float] = {}
        """When each node last heard a leader's heartbeat, by its own monotonic clock,"""
        self._confirmed: dict[str, float] = {}
        """and when it had last heard one as it answered. Both outlast a restart, as a lease does."""
        self._given: dict[tuple[int, str], set[str]] = {}
        """(term, candidate) -> the nodes whose vote has reached it."""

    def on_vote_received(self, voter: str, term: int, candidate: str) -> None:
        self._given.setdefault((term, candidate), set()).add(voter)

    def on_heartbeat(self, voter: str, monotonic: float) -> None:
        self._heard[voter] = monotonic

    def on_heartbeat_response(self, voter: str) -> None:
        """From now on that leader may have a lease."""
        if voter in self._heard:
            self._confirmed[voter] = self._heard[voter]

    def on_replace(self, name: str) -> None:
        self._heard.pop(name, None)
        self._confirmed.pop(name, None)

    def on_vote_request(
        self, seen: Seen, outgoing: Outgoing, candidate: str, request: MessageSummary, now: float
    ) -> None:
        """`ready`: what the node does about it. A candidate to which the leader itself hands over may have every
        vote."""
        voter = seen.raft.id
        passed_s = now - self._confirmed.get(voter, -inf)
        if passed_s >= seen.lease_s or request.transfer:
            return
        for to, answer in outgoing:
            if to == candidate and answer.kind in ("vote_response", "pre_vote_response") and not answer.reject:
                would = "votes" if answer.kind == "vote_response" else "would vote"
                what = (
                    f"{voter} {would} for {candidate} {passed_s * 1000:.0f} ms after a heartbeat that it has answered"
                )
                at = {"term": request.term, "candidate": candidate, "passed_s": round(passed_s, 6)}
                self._note("voters-keep-leases", what, node=voter, **at)

    def on_vote_change(self, seen: Seen, raft: RaftState, request: MessageSummary | None) -> None:
        """Its term or vote is another than at its last Ready. `request`: what it has just been asked."""
        (term, vote), before = (raft.term, raft.vote), seen.vote
        if term < before[0]:
            what = f"{raft.id} goes back from term {before[0]} to term {term}"
            self._fail("terms-only-grow", what, node=raft.id, term=term, before=before[0])
        if term == before[0] and before[1] is not None:
            does = f"votes for {vote}" if vote is not None else "has a vote to give again"
            what = f"{raft.id} {does} in term {term}, after it has voted for {before[1]} there"
            self._fail("one-vote-a-term", what, node=raft.id, term=term, candidate=vote, voted_for=before[1])
        if vote not in (None, raft.id) and request is not None and request.term == term:
            self._check_up_to_date(seen, raft, request)
        seen.vote = (term, vote)

    def _check_up_to_date(self, seen: Seen, raft: RaftState, request: MessageSummary) -> None:
        own = (seen.log.last_term, seen.log.last)
        asked = (request.log_term, request.index)
        if own > asked:
            what = (
                f"{raft.id}, whose log ends with entry {own[1]} of term {own[0]}, votes in term {raft.term} for "
                f"{raft.vote}, whose log ends with entry {asked[1]} of term {asked[0]}"
            )
            logs = {
                "last_index": own[1],
                "last_term": own[0],
                "other_last_index": asked[1],
                "other_last_term": asked[0],
            }
            self._fail("voters-compare-logs", what, node=raft.id, term=raft.term, candidate=raft.vote, **logs)

    def on_elected(self, seen: Seen, raft: RaftState) -> None:
        """It leads its term now."""
        voters = {*self._given.get((raft.term, raft.id), ()), raft.id}
        if seen.is_quorum(voters):
            return
        who = sorted(voters)
        what = f"{raft.id} leads term {raft.term} with the votes of {' and '.join(who)} alone"
        old = {
            voter: term
            for (term, candidate), given in sorted(self._given.items())
            for voter in sorted(given - voters)
            if candidate == raft.id and term < raft.term
        }
        if old and seen.is_quorum({*voters, *old}):
            terms = ", ".join(f"{voter}'s of term {term}" for voter, term in old.items())
            what = f"{raft.id} leads term {raft.term} with the votes of {' and '.join(who)}, and {terms}"
        self._fail("elected-by-a-quorum", what, node=raft.id, term=raft.term, votes=who, old_votes=old)
