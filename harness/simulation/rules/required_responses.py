"""Checks the bundled node's convention of responding to stale leaders and to candidates in the same step.

A stale leader must learn the newer term, or the two nodes ignore each other for as long as it leads. A vote request
needs a response even from a node that believes it is not a voter (dissertation, 4.1), unless that node leads, or has
started or heard a leader within the last election timeout (4.2.3, 6.4.1).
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


class RequiredResponseChecker:
    def __init__(self, note: Report) -> None:
        self._note = note
        self._heard: dict[str, tuple[RaftState, float]] = {}
        """Each node's process, and the monotonic time when it last heard a leader or first heard a candidate."""
        self._open: tuple[RaftState, str, MessageSummary] | None = None
        """The recipient, sender and message of the request that needs a response in this step."""

    def on_receive(self, node: Node, sender: str, message: MessageSummary, clocks: Clocks) -> None:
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
        """Reports a violation if the node did not respond to the request that it just handled."""
        if self._open is None:
            return
        (raft, sender, message), self._open = self._open, None
        if raft is not node.raft:  # the recipient crashed while handling it
            return
        name, term = raft.id, raft.term
        details = {"node": name, "other": sender, "term": term}
        if message.kind in _FROM_A_LEADER:
            old = message.term
            what = (
                f"{name}, in term {term}, ignores {sender}, which leads term {old}, instead of sending it "
                f"the newer term"
            )
            self._note("newer-terms-are-told", what, **details, other_term=old)
        else:
            what = f"{name} ignores {sender}, which asks for its vote, though it hears no leader"
            self._note("candidates-are-answered", what, **details)
