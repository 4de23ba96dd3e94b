"""Detects critical situations in terms, votes and elections."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

from benchmarks.situations.detector import ClusterView, Detector, StepState
from raftstorm.harness.simulation.machine import Machine
from raftstorm.node_image.raft import Raft, Role
from raftstorm.node_image.raft.messages import (
    AppendEntries,
    Heartbeat,
    RequestPreVote,
    RequestVote,
    VoteResponse,
)


class ElectionDetector(Detector):
    def __init__(self, view: ClusterView) -> None:
        super().__init__(view)
        self._candidacies: dict[int, set[str]] = {}
        """The candidates of each term."""
        self.delivery_hooks = {
            RequestVote: self._on_vote_request,
            RequestPreVote: self._on_pre_vote_request,
            VoteResponse: self._on_vote_response,
            AppendEntries: self._led,
            Heartbeat: self._led,
        }

    def on_change(self, raft: Raft, last: StepState) -> Iterator[str]:
        if raft.role is not Role.CANDIDATE or last[:2] == (raft.term, raft.role):
            return
        known = self.view.recovered[raft.id][0]
        if raft._state.log.last_term < known == raft.term - 1:
            yield "term-restart"
        self._candidacies.setdefault(raft.term, set()).add(raft.id)
        before = raft.term - 1
        if len(self._candidacies.get(before, ())) > 1 and before not in self.view.cluster.safety.leaders:
            yield "split"

    def _on_vote_request(self, sender: str, machine: Machine, raft: Raft, message: RequestVote) -> Iterator[str]:
        yield from self._stale_term(raft, message.term)
        is_newer = message.term > raft.term
        has_vote = is_newer or (message.term == raft.term and raft.vote in (None, sender))
        if message.term == raft.term and raft.vote not in (None, sender):
            yield "vote-twice"
            if self.view.recovered[raft.id] == (raft.term, raft.vote):
                yield "vote-restart"
            elif raft.vote == raft.id and raft.role is Role.FOLLOWER and raft.leader is None:
                yield "vote-stood"
        up_to_date = raft._state.log.is_up_to_date(message.last_index, message.last_term)
        hears = self.view.withholds_votes(raft)
        if has_vote and not up_to_date and (message.transfer or not hears):
            yield "newer-log"
        if has_vote and up_to_date and hears and message.transfer:
            yield "transfer-vote"
        if raft.is_changing:
            yield "configuration-uncommitted"
        would_vote = has_vote and up_to_date
        yield from self._withheld_vote(raft, would_vote and hears and not message.transfer)
        yield from self._unknown(raft, sender, would_vote and (message.transfer or not hears))

    def _on_pre_vote_request(self, sender: str, machine: Machine, raft: Raft, message: RequestPreVote) -> Iterator[str]:
        up_to_date = raft._state.log.is_up_to_date(message.last_index, message.last_term)
        would_vote, hears = message.term > raft.term and up_to_date, self.view.withholds_votes(raft)
        yield from self._withheld_vote(raft, would_vote and hears)
        yield from self._unknown(raft, sender, would_vote and not hears)
        if any(sender not in leader.configuration.members for leader in self.view.leaders()):
            yield "removed-candidate"

    def _withheld_vote(self, raft: Raft, withheld: bool) -> Iterator[str]:
        """`withheld` is True if only a recent message from a leader prevents the vote."""
        view = self.view
        leaders = [leader for leader in view.leaders() if leader.id != raft.id]
        if not withheld or not leaders:
            return
        yield "barred"
        if any(map(view.has_lease, leaders)):
            yield "lease"
            recently = view.now(raft) - view.started_s[raft.id] < raft._state.config.election_timeout_s
            if recently and raft.term and raft.leader is None:
                yield "lease-restart"

    def _unknown(self, raft: Raft, candidate: str, votes: bool) -> Iterable[str]:
        candidate_configuration = self.view.rafts[candidate].configuration
        return (
            ["unknown-vote"]
            if votes and candidate_configuration.has_voter(raft.id) and not raft._state.is_voter
            else []
        )

    def _on_vote_response(self, sender: str, machine: Machine, raft: Raft, message: VoteResponse) -> Iterator[str]:
        if not message.granted or raft.role is not Role.CANDIDATE:
            return
        if message.term < raft.term:
            yield "old-vote"
            return
        half = len(raft.configuration.voters) // 2
        others = [other for other in self.view.rafts.values() if other.term == raft.term and other is not raft]
        campaigns = [other._campaign for other in others if other._campaign is not None]
        leads = any(other.role is Role.LEADER for other in others)
        if leads or any(sum(campaign._votes.values()) >= half for campaign in campaigns):
            yield "half"

    def _led(self, sender: str, machine: Machine, raft: Raft, message: Any) -> Iterator[str]:
        yield from self._stale_term(raft, message.term)
        still_leads = any((leader.id, leader.term) == (sender, message.term) for leader in self.view.leaders())
        if message.term < raft.term and still_leads:
            yield "old-leader"

    def _stale_term(self, raft: Raft, term: int) -> Iterator[str]:
        if raft._state.log.last_term <= term < raft.term == self.view.recovered[raft.id][0]:
            yield "term-restart"
