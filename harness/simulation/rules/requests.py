"""Requests of other nodes get an answer (paper, figure 2: every RPC has results).

- Whoever refuses a leader because that one's term is over tells it the newer term. Otherwise the leader goes on, and
  the two exclude each other for as long as it leads.
- Whoever is asked for its vote answers, whether it takes itself for a voter or not: the candidate's configuration
  counts (dissertation, 4.1). It may ignore candidates only while it may hear a leader: if it leads itself, or for an
  election timeout after a leader's last message, or after its start (4.2.3, 6.4.1).

An answer is ready at the same step, though it may have to wait for the disk.
"""

from __future__ import annotations

from typing import Final

from raftstorm.harness.simulation.interface import (
    LEADER,
    Clocks,
    MessageSummary,
    Node,
    RaftState,
    Ready,
    Report,
)

_FROM_A_LEADER: Final = frozenset({"append", "heartbeat", "snapshot"})
_FROM_A_CANDIDATE: Final = frozenset({"pre_vote", "vote"})
MARGIN_S: Final = 0.001


class Requests:
    def __init__(self, note: Report) -> None:
        self._note = note
        self._heard: dict[str, tuple[RaftState, float]] = {}
        """Each node's process, and when it last heard a leader, or anybody for the first time: by its own clock."""
        self._open: tuple[RaftState, str, MessageSummary] | None = None
        """The node that acts just now, and whom it owes an answer to what."""

    def on_receive(self, node: Node, sender: str, message: MessageSummary, clocks: Clocks) -> None:
        """Before the node deals with the message."""
        raft, kind = node.raft, message.kind
        if kind in _FROM_A_LEADER:
            if message.term < raft.term:
                self._open = (raft, sender, message) if node.started else None
            else:
                self._heard[raft.id] = (raft, clocks.monotonic)
        elif kind in _FROM_A_CANDIDATE:
            process, heard = self._heard.get(raft.id, (None, 0.0))
            if process is not raft:
                self._heard[raft.id] = (raft, clocks.monotonic)
            elif raft.role != LEADER and node.started:
                silent_s = clocks.monotonic - heard
                if silent_s > node.config.election_timeout_s + MARGIN_S:
                    self._open = (raft, sender, message)

    def on_ready(self, ready: Ready) -> None:
        if self._open is not None:
            _, sender, _ = self._open
            if any(to == sender for to, _ in (*ready.messages, *ready.messages_after_sync)):
                self._open = None

    def on_step(self, node: Node) -> None:
        """The node has dealt with the message."""
        if self._open is None:
            return
        (raft, sender, message), self._open = self._open, None
        if raft is not node.raft:  # that one has failed meanwhile
            return
        name, term = raft.id, raft.term
        details = {"node": name, "other": sender, "term": term}
        if message.kind in _FROM_A_LEADER:
            old = message.term
            what = f"{name}, in term {term}, ignores {sender}, which leads term {old}, and does not tell it"
            self._note("newer-terms-are-told", what, **details, other_term=old)
        else:
            what = f"{name} ignores {sender}, which asks for its vote, though it hears no leader"
            self._note("candidates-are-answered", what, **details)
