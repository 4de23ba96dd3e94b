"""Checks the protocol rules on which Raft's five safety properties rest.

Breaking such a rule breaks a safety property only if a crash or an election follows at the right moment. Checking the
rules themselves reveals a bug much earlier, and names the node that has it. All checks read observations only
(`simulation.interface`). The invariants are stated in `checkers.raft_invariants`.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from math import inf
from typing import Final

from raftstorm.checkers.raft.catalog import APPLICATION, CONVENTIONS
from raftstorm.harness.simulation.interface import (
    LEADER,
    Clocks,
    Committed,
    Implementation,
    MessageSummary,
    RaftState,
    Ready,
    Report,
    Snapshot,
)
from raftstorm.harness.simulation.rules.commitment import CommitmentChecker
from raftstorm.harness.simulation.rules.durability import DurabilityChecker
from raftstorm.harness.simulation.rules.elections import ElectionChecker
from raftstorm.harness.simulation.rules.membership import MembershipChecker
from raftstorm.harness.simulation.rules.node_state import NodeState, Outgoing
from raftstorm.harness.simulation.rules.reads import ReadChecker
from raftstorm.harness.simulation.rules.replication import ReplicationChecker

_TO_A_LEADER: Final = frozenset({"append_response", "heartbeat_response", "snapshot_response"})
_NO_MESSAGE: Final = ("", MessageSummary("other"))


class Rules:
    """Routes observations to the checker for each part of the Raft protocol.

    Checkers call `fail` for a violation that ends the run, and `note` for one that does not. `hazard` is
    for one that has done no harm yet, and ends the run unless it is expected."""

    def __init__(
        self,
        implementation: Implementation,
        fail: Report,
        note: Report,
        now: Callable[[], int],
        committed: Sequence[Committed] = (),
        hazard: Report | None = None,
    ) -> None:
        hazard = hazard or fail
        self._fail = fail
        self._committed = committed
        self._summarize = implementation.codec.summarize
        self._is_application = APPLICATION in implementation.features
        self._follows_conventions = CONVENTIONS in implementation.features
        self._nodes: dict[str, NodeState] = {}
        self._candidates: dict[int, set[str]] = {}
        self._received = _NO_MESSAGE
        """The sender and summary of the message that is being handled."""
        self._received_at = 0.0
        self.snapshot_chunks: dict[tuple[str, str], int] = {}
        """The number of snapshot messages sent, by leader and follower."""
        self._elections = ElectionChecker(fail, note, hazard)
        self._durability = DurabilityChecker(fail, hazard)
        self._replication = ReplicationChecker(fail, may_rewrite=not self._follows_conventions)
        self._commitment = CommitmentChecker(fail, hazard)
        self._membership = MembershipChecker(fail, self._committed_term, implementation.configuration_of)
        self._reads = ReadChecker(note, now)

    def _committed_term(self, index: int) -> int | None:
        return self._committed[index - 1].entry.term if 0 < index <= len(self._committed) else None

    def on_start(self, raft: RaftState, lease_s: float = inf) -> None:
        self._durability.check_promises(raft)
        previous = self._nodes.get(raft.id)
        if previous is not None:
            self._durability.check_recovered_log(previous, raft)
        node = self._nodes[raft.id] = NodeState(raft, lease_s)
        self._membership.check_active(node, raft)

    def on_replace(self, name: str) -> None:
        """Forgets a node whose machine was replaced by an empty one."""
        self._nodes.pop(name, None)
        for checker in (self._elections, self._durability, self._replication, self._commitment):
            checker.on_replace(name)

    def forget_leader(self, term: int) -> None:
        self._replication.leaders.pop(term, None)

    def on_receive(self, raft: RaftState, sender: str, message: MessageSummary, clocks: Clocks, sent_at: int) -> None:
        """Records a received message. Called before the node handles it."""
        self._received, self._received_at = (sender, message), clocks.monotonic
        kind = message.kind
        node = self._nodes.get(raft.id)
        if kind in _TO_A_LEADER:
            if kind == "append_response" and not message.reject:
                self._commitment.on_acknowledgement(sender, message.term, message.index)
            if node is not None and node.leader_term == message.term:
                self._reads.on_response(node, sender, clocks, sent_at)
        elif kind == "heartbeat":
            if message.term >= raft.term:
                self._elections.on_heartbeat(raft.id, clocks.monotonic)
        elif kind == "vote_response":
            self._elections.on_vote_received(sender, message.term, raft.id, granted=not message.reject)
        elif kind == "read_index" and message.context is not None and node is not None and raft.role == LEADER:
            self._reads.on_request(node, (sender, message.context))

    def on_step(self, raft: RaftState) -> None:
        if self._received[1].kind == "vote_response" and self._follows_conventions and raft.id in self._nodes:
            self._elections.check_victory(self._nodes[raft.id])
        self._received = _NO_MESSAGE

    def on_synced(self, name: str, number: int) -> None:
        """Records that the disk completed a sync which began after the Ready with this number."""
        node = self._nodes.get(name)
        if node is not None:
            node.synced = max(node.synced or 0, number)

    def last_ready(self, name: str) -> int:
        node = self._nodes.get(name)
        return 0 if node is None else node.number

    def on_ready(self, raft: RaftState, ready: Ready) -> None:
        node = self._nodes.get(raft.id)
        if node is None:
            return
        sender, message = self._received
        if (raft.term, raft.vote) != node.vote:
            requested = message.kind == "vote" and raft.vote == sender
            self._elections.on_vote_change(node, raft, message if requested else None)
        if message.kind in ("vote", "pre_vote"):
            self._elections.on_vote_request(node, self._outgoing(ready), sender, message, self._received_at)
        self._durability.on_ready(node, raft, ready)
        if raft.role == LEADER:
            self._on_leader_ready(node, raft, ready)
        else:
            if ready.entries:
                self._durability.on_overwrite(raft, ready.entries)
                if self._follows_conventions:
                    self._durability.check_durable_index(raft, ready.entries)
            self._replication.on_follower_ready(node, raft, ready, message, self._outgoing(ready))
            node.leader_term = 0
        if ready.reads and node.read_floors:
            self._reads.check_freshness(node, raft, ready)
        if self._is_application and (ready.entries or ready.snapshot is not None):
            self._membership.on_ready(node, raft, ready)
        node.commit = commit = raft.commit
        if ready.committed and (index := ready.committed[-1].index) > commit:
            what = f"{raft.id} applies entry {index}, but its commit index is {commit}"
            self._fail("only-committed-is-applied", what, node=raft.id, index=index, commit=commit)
        if raft.configuration is not node.configuration:
            node.previous_configuration, node.configuration = node.configuration, raft.configuration

    def _outgoing(self, ready: Ready) -> Outgoing:
        if not ready.messages and not ready.messages_after_sync:
            return ()
        return [(to, self._summarize(message)) for to, message in (*ready.messages, *ready.messages_after_sync)]

    def _on_leader_ready(self, node: NodeState, raft: RaftState, ready: Ready) -> None:
        self._replication.on_leader_ready(node, raft, ready)
        if node.leader_term != raft.term:
            self._elections.on_elected(node, raft)
            node.leader_term = raft.term
            node.last_responses.clear()
            node.pending_reads.clear()
            node.read_arrivals.clear()
            node.transfer_target = None
        elif raft.commit > node.commit:
            self._commitment.on_commit(node, raft)
        if node.pending_reads:
            self._reads.on_leader_ready(node, raft, ready, self._outgoing(ready))

    def on_persisted(self, raft: RaftState, number: int) -> None:
        node = self._nodes.get(raft.id)
        if node is not None:
            self._durability.on_persisted(node, number)

    def on_snapshot(self, raft: RaftState, snapshot: Snapshot) -> None:
        node = self._nodes.get(raft.id)
        if node is not None:
            self._membership.on_snapshot(node, snapshot)

    def on_read(self, raft: RaftState, context: int) -> None:
        node = self._nodes.get(raft.id)
        if node is None:
            return
        if raft.role == LEADER:
            self._reads.on_request(node, context)
        # Stale reads at the bundled node's leader are reported under the more specific invariants alone.
        if raft.role != LEADER or not self._is_application:
            node.read_floors[context] = len(self._committed)

    def on_lease_read(self, raft: RaftState, index: int, monotonic: float, wall: float) -> None:
        node = self._nodes.get(raft.id)
        if node is not None:
            self._reads.on_lease_read(node, raft, index, monotonic, wall)

    def lease_ends(self, name: str) -> float:
        """Returns the latest time, on a leader's monotonic clock, at which its lease may expire."""
        node = self._nodes.get(name)
        return inf if node is None or not node.leader_term else self._reads.lease_ends(node)

    def is_split(self, term: int) -> bool:
        """Returns True if the term had several candidates."""
        return len(self._candidates.get(term, ())) > 1

    def on_send(self, sender: str, to: str, message: MessageSummary) -> None:
        kind = message.kind
        node = self._nodes.get(sender)
        if kind == "heartbeat_response":
            if message.context:
                self._elections.on_heartbeat_response(sender)
        elif kind == "append_response":
            if node is not None and not message.reject:
                self._durability.on_acknowledgement(node, message.term, message.index)
        elif kind == "vote":
            self._durability.on_vote(node, sender, message.term, sender)
            self._candidates.setdefault(message.term, set()).add(sender)
        elif kind == "vote_response" and not message.reject:
            self._durability.on_vote(node, sender, message.term, to)
        elif kind == "timeout_now" and node is not None:
            node.transfer_target = to
        elif kind == "snapshot":
            self.snapshot_chunks[sender, to] = self.snapshot_chunks.get((sender, to), 0) + 1
