"""Checks read indexes and leader leases (dissertation, 6.4).

A leader grants a read index only after it has committed in its term and a quorum has responded since the read arrived.
A lease ends one election timeout, minus the drift bound, after a quorum last responded, or at a leadership transfer.
Only the times at which responses are sent and arrive are used, so any sound confirmation scheme passes.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from typing import Any

from raftstorm.harness.simulation.interface import (
    Clocks,
    RaftState,
    Ready,
    Report,
)
from raftstorm.harness.simulation.rules.node_state import LastResponse, NodeState, Outgoing, has_quorum


class ReadChecker:
    def __init__(self, note: Report, now: Callable[[], int]) -> None:
        self._note = note
        self._now = now

    def on_response(self, node: NodeState, follower: str, clocks: Clocks, sent_at: int) -> None:
        """Records that the leader received a response of any kind."""
        node.responses += 1
        if (previous := node.last_responses.get(follower)) is not None:
            sent_at = max(sent_at, previous.sent_at)
        node.last_responses[follower] = LastResponse(node.responses, clocks.monotonic, clocks.wall, sent_at)

    def on_request(self, node: NodeState, read: Any) -> None:
        """Records that the leader received a read with this key."""
        node.read_arrivals.setdefault(read, (self._now(), node.responses))
        node.pending_reads.add(read)

    def on_leader_ready(self, node: NodeState, raft: RaftState, ready: Ready, outgoing: Outgoing) -> None:
        """Checks the read indexes that a leader grants to itself and to followers."""
        for state in ready.reads:
            self._check_grant(node, raft, state.context, state.index)
        for follower, message in outgoing:
            if message.kind == "read_index_response":
                self._check_grant(node, raft, (follower, message.context), None if message.reject else message.index)

    def check_freshness(self, node: NodeState, raft: RaftState, ready: Ready) -> None:
        """Checks that each read index covers everything committed before the read arrived."""
        for state in ready.reads:
            committed = node.read_floors.pop(state.context, 0)
            if state.index is not None and state.index < committed:
                what = (
                    f"{raft.id} serves a read at entry {state.index}, but entry {committed} was committed "
                    "before the read arrived"
                )
                details = {"term": raft.term, "index": state.index, "committed": committed}
                self._note("reads-see-what-is-committed", what, node=raft.id, **details)

    def _check_grant(self, node: NodeState, raft: RaftState, read: Any, index: int | None) -> None:
        if read not in node.pending_reads:
            return
        node.pending_reads.remove(read)
        if index is None:
            return
        arrived_at, before = node.read_arrivals[read]
        details = {"node": raft.id, "term": raft.term, "index": index}
        if index < node.term_start:
            self._report_early_read(node, raft, index)
        since = {name for name, response in node.last_responses.items() if response.number > before}
        fresh = sorted(name for name in since if node.last_responses[name].sent_at >= arrived_at)
        if node.is_quorum({raft.id, *fresh}):
            return
        who = f"only {' and '.join(fresh)}" if fresh else "nobody"
        what = (
            f"{raft.id}, leading term {raft.term}, serves a read at entry {index}, but {who} has responded since the "
            "read arrived"
        )
        if late := sorted(since.difference(fresh)):
            what += f" (what it has since received from {', '.join(late)} was sent earlier)"
        if not isinstance(read, tuple):  # a follower's read arrives as a message
            details["read_arrived_ns"] = arrived_at
        self._note("reads-are-confirmed", what, **details, heard=fresh)

    def _report_early_read(self, node: NodeState, raft: RaftState, index: int) -> None:
        what = (
            f"{raft.id} serves a read at entry {index}, but its own term {raft.term} begins with entry "
            f"{node.term_start}, which it has not committed yet"
        )
        self._note("reads-wait-for-a-commit", what, node=raft.id, term=raft.term, index=index, own=node.term_start)

    def on_lease_read(self, node: NodeState, raft: RaftState, index: int, monotonic: float, wall: float) -> None:
        """Checks a lease under which the leader would serve a read at `index`."""
        if node.leader_term != raft.term:
            return
        if index < node.term_start:
            self._report_early_read(node, raft, index)
        details = {"node": raft.id, "term": raft.term, "index": index}
        if node.transfer_target is not None:
            what = (
                f"{raft.id}, leading term {raft.term}, still has a lease after telling "
                f"{node.transfer_target} to campaign"
            )
            self._note("leases-end-with-a-transfer", what, **details, other=node.transfer_target)
        recent = {
            name for name, response in node.last_responses.items() if response.monotonic > monotonic - node.lease_s
        }
        recent.add(raft.id)
        if not node.is_quorum(recent) and not has_quorum(node.previous_configuration, recent):
            self._report_expired_lease(node, raft, monotonic, wall)

    def lease_ends(self, node: NodeState) -> float:
        """Returns the latest time, on the leader's monotonic clock, at which its lease may expire."""
        last = _last_of_a_quorum(node)
        return inf if last is None else last.monotonic + node.lease_s

    def _report_expired_lease(self, node: NodeState, raft: RaftState, monotonic: float, wall: float) -> None:
        last = _last_of_a_quorum(node) or LastResponse(0, monotonic, wall)
        age_s = monotonic - last.monotonic
        set_back_s = age_s - (wall - last.wall)
        what = (
            f"{raft.id}, leading term {raft.term}, still has a lease {age_s * 1000:.0f} ms after a majority last "
            f"answered it, and a lease lasts {node.lease_s * 1000:.0f} ms"
        )
        if set_back_s > 0.001:
            what += f"; its wall clock was set back by {set_back_s:.1f} s meanwhile"
        times = {"age_s": round(age_s, 6), "lease_s": node.lease_s, "set_back_s": round(set_back_s, 6)}
        self._note("leases-end-in-time", what, node=raft.id, term=raft.term, **times)


def _last_of_a_quorum(node: NodeState) -> LastResponse | None:
    """Returns the oldest response of the most recent quorum, or None if there is none or none is needed."""
    last, responders = None, {node.raft.id}
    for name, response in sorted(node.last_responses.items(), key=lambda one: -one[1].monotonic):
        if node.is_quorum(responders):
            break
        last = response
        responders.add(name)
    return last
