"""Reads without log entries (dissertation, 6.4): a leader gives an index only if a quorum has answered it since the
read came, and if it has committed an entry of its own term. Its lease ends an election timeout after a quorum last
answered it, less the bound on clock drift, or when it tells another node to stand for election (6.4.1).

The rules use what every way of confirming has in common: that answers came, and when. So a node may do it in its own
way.
"""

from __future__ import annotations

from math import inf
from typing import Any

from raftstorm.harness.simulation.interface import (
    Clocks,
    RaftState,
    Ready,
    Report,
)
from raftstorm.harness.simulation.rules.seen import Heard, Outgoing, Seen, has_quorum


class Reads:
    def __init__(self, note: Report) -> None:
        self._note = note

    def on_response(self, seen: Seen, follower: str, clocks: Clocks) -> None:
        """A follower has answered something to the leader."""
        seen.responses += 1
        seen.last_responses[follower] = Heard(seen.responses, clocks.monotonic, clocks.wall)

    def on_request(self, seen: Seen, read: Any) -> None:
        """The leader is asked for an index: `read` names it."""
        seen.pending_reads[read] = seen.responses

    def on_leader_ready(self, seen: Seen, raft: RaftState, ready: Ready, outgoing: Outgoing) -> None:
        """Of a leader that was asked for something."""
        for state in ready.reads:
            self._check_grant(seen, raft, state.context, state.index)
        for follower, message in outgoing:
            if message.kind == "read_index_response":
                self._check_grant(seen, raft, (follower, message.context), None if message.reject else message.index)

    def check_freshness(self, seen: Seen, raft: RaftState, ready: Ready) -> None:
        """`ready`: of a node that does not lead, with outcomes of its reads."""
        for state in ready.reads:
            committed = seen.read_floors.pop(state.context, 0)
            if state.index is not None and state.index < committed:
                what = (
                    f"{raft.id} lets a read be answered at entry {state.index}, and entry {committed} was committed "
                    "before it came"
                )
                at = {"term": raft.term, "index": state.index, "committed": committed}
                self._note("reads-see-what-is-committed", what, node=raft.id, **at)

    def _check_grant(self, seen: Seen, raft: RaftState, read: Any, index: int | None) -> None:
        before = seen.pending_reads.pop(read, None)
        if before is None or index is None:
            return
        at = {"node": raft.id, "term": raft.term, "index": index}
        if index < seen.term_start:
            self._report_early_read(seen, raft, index)
        since = {name for name, heard in seen.last_responses.items() if heard.number > before}
        if not seen.is_quorum({raft.id, *since}):
            who = f"only {' and '.join(sorted(since))}" if since else "nobody"
            what = f"{raft.id}, leading term {raft.term}, lets a read be answered at entry {index}, and {who} has "
            self._note("reads-are-confirmed", f"{what}answered it since the read came", **at, heard=sorted(since))

    def _report_early_read(self, seen: Seen, raft: RaftState, index: int) -> None:
        what = (
            f"{raft.id} lets a read be answered at entry {index}, and its own term {raft.term} begins with entry "
            f"{seen.term_start}, which it has not committed yet"
        )
        self._note("reads-wait-for-a-commit", what, node=raft.id, term=raft.term, index=index, own=seen.term_start)

    def on_lease_read(self, seen: Seen, raft: RaftState, index: int, monotonic: float, wall: float) -> None:
        """It would answer a read at `index` by its lease."""
        if seen.leader_term != raft.term:
            return
        if index < seen.term_start:
            self._report_early_read(seen, raft, index)
        at = {"node": raft.id, "term": raft.term, "index": index}
        if seen.transfer_target is not None:
            what = (
                f"{raft.id}, leading term {raft.term}, still has a lease after telling {seen.transfer_target} to stand"
            )
            self._note("leases-end-with-a-transfer", what, **at, other=seen.transfer_target)
        recent = {name for name, heard in seen.last_responses.items() if heard.monotonic > monotonic - seen.lease_s}
        recent.add(raft.id)
        if not seen.is_quorum(recent) and not has_quorum(seen.previous_configuration, recent):
            self._report_expired_lease(seen, raft, monotonic, wall)

    def lease_ends(self, seen: Seen) -> float:
        """The time, by the leader's monotonic clock, at which any lease that it may have is over."""
        last = _last_of_a_quorum(seen)
        return inf if last is None else last.monotonic + seen.lease_s

    def _report_expired_lease(self, seen: Seen, raft: RaftState, monotonic: float, wall: float) -> None:
        last = _last_of_a_quorum(seen) or Heard(0, monotonic, wall)
        age_s = monotonic - last.monotonic
        set_back_s = age_s - (wall - last.wall)
        what = (
            f"{raft.id}, leading term {raft.term}, still has a lease {age_s * 1000:.0f} ms after a majority last "
            f"answered it, and a lease lasts {seen.lease_s * 1000:.0f} ms"
        )
        if set_back_s > 0.001:
            what += f"; its wall clock was set back by {set_back_s:.1f} s meanwhile"
        times = {"age_s": round(age_s, 6), "lease_s": seen.lease_s, "set_back_s": round(set_back_s, 6)}
        self._note("leases-end-in-time", what, node=raft.id, term=raft.term, **times)


def _last_of_a_quorum(seen: Seen) -> Heard | None:
    """The latest moment since which a quorum has answered the leader. None: it needs nobody, or nobody has answered."""
    last, answers = None, {seen.raft.id}
    for name, heard in sorted(seen.last_responses.items(), key=lambda one: -one[1].monotonic):
        if seen.is_quorum(answers):
            break
        last = heard
        answers.add(name)
    return last
