"""Decides when learners have caught up enough to be promoted without an availability gap (dissertation 4.2.1).

Replication to a new node proceeds in rounds, each covering the entries that the leader had when the round began. A
learner has caught up once a round takes less than an election timeout. The change is abandoned after ten rounds, or
when a learner stalls: it is either down or slower than the clients.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from .replication import Replication
from .state import State
from .types import NodeId

MAX_ROUNDS: Final = 10
STALL_TIMEOUTS: Final = 10
"""The number of election timeouts without progress after which a learner counts as stalled."""


@dataclass(slots=True)
class _Round:
    target: int
    began: float
    number: int = 1
    done: bool = False
    position: tuple[int, int] = (0, 0)
    """The match index and snapshot offset when the learner last made progress."""
    progressed_at: float = 0.0


class CatchUp:
    __slots__ = ("_replication", "_rounds", "_state")

    def __init__(self, state: State, replication: Replication, learners: Iterable[NodeId]) -> None:
        self._state = state
        self._replication = replication
        target, now = state.log.last_index, state.now
        self._rounds = {learner: _Round(target, now, progressed_at=now) for learner in sorted(learners)}

    def is_done(self) -> bool:
        for learner, round_ in self._rounds.items():
            self._update(learner, round_)
        return all(round_.done for round_ in self._rounds.values())

    def _update(self, learner: NodeId, round_: _Round) -> None:
        now, timeout_s = self._state.now, self._state.config.election_timeout_s
        progress = self._replication.progress[learner]
        if (position := (progress.match, progress.offset)) != round_.position:
            round_.position, round_.progressed_at = position, now
        while not round_.done and progress.match >= round_.target:
            if now - round_.began < timeout_s:
                round_.done = True
            else:
                round_.target, round_.began = self._state.log.last_index, now
                round_.number += 1

    def has_failed(self) -> bool:
        now, stall_s = self._state.now, STALL_TIMEOUTS * self._state.config.election_timeout_s
        return any(
            not round_.done and (round_.number > MAX_ROUNDS or now - round_.progressed_at > stall_s)
            for round_ in self._rounds.values()
        )
