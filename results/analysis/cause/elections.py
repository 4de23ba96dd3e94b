"""Explains anomalies by leaders that should not have been elected (Raft paper, 5.2 and 5.4.1).

This needs traces, which record each vote together with the voter's log. The trace checkers report only the harm that
such an election may do later, and polls prove it only in a scenario.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import combinations
from typing import Final, NamedTuple

from raftstorm.checkers.cluster.node_timelines import Leadership, NodeState, NodeTimeline
from raftstorm.checkers.counterexample import join_and
from raftstorm.results.analysis.cause.evidence import Evidence
from raftstorm.results.analysis.cause.formatting import trace_claim
from raftstorm.results.storage.claims import Cause, cause
from raftstorm.results.storage.stored_verdict import StoredAnomaly

COMPLETE: Final = "voters-compare-logs"
KEPT: Final = "votes-are-kept"
QUORUM: Final = "elected-by-a-quorum"


class WrongElection(NamedTuple):
    """An election that should have failed."""

    time: int
    why: Cause


class Elections:
    """Finds all invalid elections of a run."""

    def __init__(self, evidence: Evidence) -> None:
        self._evidence = evidence
        self._timelines = {name: timeline for name, timeline in evidence.timelines.items() if timeline.is_traced}
        found = [*self._outdated_winners(), *self._lost_votes(), *self._minority_winners()] if self._timelines else []
        self.found = sorted(found, key=lambda election: election.time)

    def explain(self, anomaly: StoredAnomaly) -> Cause | None:
        """Returns the cause for the first invalid election before the anomaly's operations ended, if any."""
        operations = self._evidence.operations_at(anomaly.operations)
        end = max((operation.done_ns for operation in operations), default=self._evidence.end_ns)
        return next((election.why for election in self.found if election.time <= end), None)

    def _outdated_winners(self) -> Iterator[WrongElection]:
        """Yields elections in which a voter's log was more up to date than the winner's."""
        for leadership in self._evidence.leaderships:
            candidate = _candidate_state(self._timelines[leadership.node], leadership)
            if candidate is None:
                continue
            for name, timeline in self._timelines.items():
                vote = _vote(timeline, leadership) if name != leadership.node else None
                # A voter that knows the leader may already have its entries.
                if vote is not None and vote.leader is None and _is_better(vote, candidate):
                    yield WrongElection(leadership.begin, _outdated_winner_cause(leadership, candidate, vote))

    def _lost_votes(self) -> Iterator[WrongElection]:
        """Yields terms with two leaders and a node that voted for one before a restart, and for the other after it."""
        terms = Counter(leadership.term for leadership in self._evidence.leaderships)
        for one, other in combinations((each for each in self._evidence.leaderships if terms[each.term] > 1), 2):
            if one.term != other.term or one.node == other.node:
                continue
            for timeline in self._timelines.values():
                first, second = _vote(timeline, one), _vote(timeline, other)
                if first is not None and second is not None and first.pid != second.pid:
                    yield WrongElection(max(one.begin, other.begin), _lost_vote_cause(first, second))

    def _minority_winners(self) -> Iterator[WrongElection]:
        """Yields leaders for which a majority cannot have voted."""
        for leadership in self._evidence.leaderships:
            voters = leadership.elected.voters
            if voters is None or leadership.node not in voters or not voters <= self._timelines.keys():
                continue
            possible_voters = [
                name
                for name in sorted(voters)
                if name == leadership.node or _may_have_voted(self._timelines[name], leadership)
            ]
            if len(possible_voters) <= len(voters) // 2:
                yield WrongElection(leadership.begin, _minority_cause(leadership, possible_voters, len(voters)))


def _vote(timeline: NodeTimeline, leadership: Leadership) -> NodeState | None:
    """Returns the first trace record that shows the node's vote for the given leader."""
    return next((state for state in timeline.by_term.get(leadership.term, ()) if state.vote == leadership.node), None)


def _candidate_state(timeline: NodeTimeline, leadership: Leadership) -> NodeState | None:
    """Returns the leader's state as a candidate, before it appended its first entry."""
    candidacies = (state for state in timeline.by_term.get(leadership.term, ()) if state.role == "candidate")
    return next(candidacies, None)


def _is_better(voter: NodeState, candidate: NodeState) -> bool:
    """Compares logs by last term, then by length (Raft paper, 5.4.1)."""
    if voter.last_term is None or candidate.last_term is None:
        return False
    return (voter.last_term, voter.last_index) > (candidate.last_term, candidate.last_index)


def _may_have_voted(timeline: NodeTimeline, leadership: Leadership) -> bool:
    """Returns False only if the node's trace proves that it did not vote for this leader."""
    later = timeline.after(leadership.begin)
    if later is None or later.term > leadership.term:
        return True
    return later.term == leadership.term and later.vote == leadership.node


def _outdated_winner_cause(leadership: Leadership, candidate: NodeState, vote: NodeState) -> Cause:
    winner = leadership.node
    voted = f"{vote.node} voted for {winner} in term {leadership.term}"
    voter_log = f"{voted}, though its own log went up to entry {vote.last_index:,} of term {vote.last_term}"
    winner_log = f" and {winner}'s only up to entry {candidate.last_index:,} of term {candidate.last_term}"
    elected = trace_claim(f", and {winner} was elected", leadership.elected)
    return cause(COMPLETE, [trace_claim(voter_log, vote), trace_claim(winner_log, candidate), elected])


def _lost_vote_cause(first: NodeState, second: NodeState) -> Cause:
    first, second = sorted((first, second), key=lambda vote: vote.time)
    voted = trace_claim(f"{first.node} voted for {first.vote} in term {first.term}", first)
    again = trace_claim(f", and when it had started again for {second.vote} too, so both became leader", second)
    return cause(KEPT, [voted, again])


def _minority_cause(leadership: Leadership, possible_voters: Sequence[str], voters: int) -> Cause:
    who = f"only {join_and(possible_voters)}"
    text = f"{leadership.node} led term {leadership.term}, though of {voters} voters {who} voted for it"
    return cause(QUORUM, [trace_claim(text, leadership.elected)])
