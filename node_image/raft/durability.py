"""Tracks how much of the node's state is on disk. Readys are issued, and become durable, in order."""

from __future__ import annotations

from collections import deque


class Durability:
    """Tracks whether the term and vote are durable, and the highest durable log index.

    Responses wait for the term and vote, and a leader counts its own entries only up to that index (Raft paper, figure
    2).
    """

    __slots__ = ("_hard_state_is_issued", "_outstanding", "hard_state_is_durable", "index")

    def __init__(self, index: int) -> None:
        self.index = index
        self.hard_state_is_durable = True
        self._hard_state_is_issued = True
        self._outstanding: deque[tuple[int, int, bool]] = deque()

    @property
    def is_writing(self) -> bool:
        """True while a `Ready` batch has been issued but is not yet durable."""
        return bool(self._outstanding)

    def hard_state_changed(self) -> None:
        self.hard_state_is_durable = self._hard_state_is_issued = False

    def issued(self, number: int, last_index: int, has_hard_state: bool) -> None:
        self._outstanding.append((number, last_index, has_hard_state))
        self._hard_state_is_issued |= has_hard_state

    def persisted(self, number: int) -> None:
        """Marks all `Ready` batches up to and including `number` as durable."""
        while self._outstanding and self._outstanding[0][0] <= number:
            self.index = self._outstanding.popleft()[1]
        if self._hard_state_is_issued and not self.hard_state_is_durable:
            self.hard_state_is_durable = not any(has_hard_state for _, _, has_hard_state in self._outstanding)

    def truncate(self, index: int) -> None:
        """Records that the entries from `index` on were replaced.

        Writes of the old entries, finished or not, do not make the new ones durable.
        """
        last = index - 1
        self.index = min(self.index, last)
        self._outstanding = deque(
            (number, min(stored, last), hard_state) for number, stored, hard_state in self._outstanding
        )
