"""Checks votes and elections (Raft paper, 5.2 and 5.4.1).

A leader must have received a quorum of votes for its term. Votes in flight or from earlier terms do not count.
"""

from __future__ import annotations

from math import inf

from raftstorm.harness.simulation.interface import (
    CANDIDATE,
    MessageSummary,
    RaftState,
    Report,
)
from raftstorm.harness.simulation.rules.node_state import NodeState, Outgoing, has_quorum


class ElectionChecker:
    def __init__(self, fail: Report, note: Report, hazard: Report) -> None:
        self._hazard = hazard
        self._fail = fail
        self._note = note
        self._heard: dict[str, float] = {}
        """The monotonic time of the last heartbeat that each node received."""
        self._confirmed: dict[str, float] = {}
        """The time of the last heartbeat that each node responded to. Like a lease, it outlasts restarts."""
        self._given: dict[tuple[int, str], set[str]] = {}
        """(term, candidate) -> the nodes whose vote has reached it."""
        self._refused: dict[tuple[int, str], set[str]] = {}

    def on_vote_received(self, voter: str, term: int, candidate: str, *, granted: bool) -> None:
        (self._given if granted else self._refused).setdefault((term, candidate), set()).add(voter)

    def check_victory(self, node: NodeState) -> None:
        """Checks that a candidate which has just handled a vote does not already have enough of them."""
        raft = node.raft
        election = (raft.term, raft.id)
        if node.durable_vote != election:  # a sole voter must wait for that, and may meanwhile get an old response
            return
        votes = {raft.id, *self._given.get(election, ())} - self._refused.get(election, set())
        if raft.role == CANDIDATE and has_quorum(raft.configuration, votes):
            what = (
                f"{raft.id} has the votes of {' and '.join(sorted(votes))} for term {raft.term}, but does not lead it"
            )
            self._note("a-majority-is-enough", what, node=raft.id, term=raft.term)

    def on_heartbeat(self, voter: str, monotonic: float) -> None:
        self._heard[voter] = monotonic

    def on_heartbeat_response(self, voter: str) -> None:
        """Records a response on which the leader may base a lease."""
        if voter in self._heard:
            self._confirmed[voter] = self._heard[voter]

    def on_replace(self, name: str) -> None:
        self._heard.pop(name, None)
        self._confirmed.pop(name, None)

    def on_vote_request(
        self, node: NodeState, outgoing: Outgoing, candidate: str, request: MessageSummary, now: float
    ) -> None:
        """Checks that no vote is granted during a confirmed lease, except for a leadership transfer."""
        voter = node.raft.id
        passed_s = now - self._confirmed.get(voter, -inf)
        if passed_s >= node.lease_s or request.transfer:
            return
        for to, response in outgoing:
            if to == candidate and response.kind in ("vote_response", "pre_vote_response") and not response.reject:
                would = "votes" if response.kind == "vote_response" else "would vote"
                what = (
                    f"{voter} {would} for {candidate} {passed_s * 1000:.0f} ms after a heartbeat that it has answered"
                )
                details = {"term": request.term, "candidate": candidate, "passed_s": round(passed_s, 6)}
                self._note("voters-keep-leases", what, node=voter, **details)

    def on_vote_change(self, node: NodeState, raft: RaftState, request: MessageSummary | None) -> None:
        """Checks a change of term or vote. `request` is the vote request that caused it, if any."""
        (term, vote), before = (raft.term, raft.vote), node.vote
        if term < before[0]:
            what = f"{raft.id} goes back from term {before[0]} to term {term}"
            self._fail("terms-only-grow", what, node=raft.id, term=term, before=before[0])
        if term == before[0] and before[1] is not None:
            does = f"votes for {vote}" if vote is not None else "clears its vote"
            what = f"{raft.id} {does} in term {term}, after it has voted for {before[1]} there"
            self._fail("one-vote-a-term", what, node=raft.id, term=term, candidate=vote, voted_for=before[1])
        if vote not in (None, raft.id) and request is not None and request.term == term:
            self._check_up_to_date(node, raft, request)
        node.vote = (term, vote)

    def _check_up_to_date(self, node: NodeState, raft: RaftState, request: MessageSummary) -> None:
        own = (node.log.last_term, node.log.last)
        candidate_log = (request.log_term, request.index)
        if own > candidate_log:
            what = (
                f"{raft.id}, whose log ends with entry {own[1]} of term {own[0]}, votes in term {raft.term} for "
                f"{raft.vote}, whose log ends with entry {candidate_log[1]} of term {candidate_log[0]}"
            )
            logs = {
                "last_index": own[1],
                "last_term": own[0],
                "other_last_index": candidate_log[1],
                "other_last_term": candidate_log[0],
            }
            self._hazard("voters-compare-logs", what, node=raft.id, term=raft.term, candidate=raft.vote, **logs)

    def on_elected(self, node: NodeState, raft: RaftState) -> None:
        voters = {*self._given.get((raft.term, raft.id), ()), raft.id}
        if node.is_quorum(voters):
            return
        who = sorted(voters)
        what = f"{raft.id} leads term {raft.term} with the votes of {' and '.join(who)} alone"
        old = {
            voter: term
            for (term, candidate), given in sorted(self._given.items())
            for voter in sorted(given - voters)
            if candidate == raft.id and term < raft.term
        }
        if old and node.is_quorum({*voters, *old}):
            terms = ", ".join(f"{voter}'s of term {term}" for voter, term in old.items())
            what = f"{raft.id} leads term {raft.term} with the votes of {' and '.join(who)}, and {terms}"
        self._fail("elected-by-a-quorum", what, node=raft.id, term=raft.term, votes=who, old_votes=old)
