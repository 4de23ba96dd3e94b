"""Tracks the open actions of the general search, and assigns each a bit for use in bit sets."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from raftstorm.checkers.models import Action, Call, Model


class OpenActions:
    """The actions that are invoked and have not returned. Indeterminate ones stay open forever."""

    def __init__(self, model: Model) -> None:
        self.slot: dict[int, int] = {}
        """The bit of each open action, by invocation index."""
        self.twins: dict[Call, list[Action]] = {}
        """The state-changing actions, grouped by call and sorted by return."""
        self.observers: dict[int, Action] = {}
        """The read-only actions, by bit."""
        self.all_observers = 0
        self._model = model
        self._unused: list[int] = []
        self._next = 1

    def add(self, action: Action) -> int:
        bit = self._unused.pop() if self._unused else self._new_bit()
        self.slot[action.invoked] = bit
        if self._model.observes(action.call):
            self.observers[bit] = action
            self.all_observers |= bit
        else:
            twins = self.twins.setdefault(action.call, [])
            twins.append(action)
            twins.sort(key=lambda twin: (twin.returned, twin.invoked))
        return bit

    def remove(self, action: Action) -> None:
        bit = self.slot.pop(action.invoked)
        self._unused.append(bit)
        if bit in self.observers:
            del self.observers[bit]
            self.all_observers &= ~bit
            return
        twins = self.twins[action.call]
        twins.remove(action)
        if not twins:
            del self.twins[action.call]

    def first(self, twins: Sequence[Action], taken: int) -> Action | None:
        for twin in twins:
            if not taken & self.slot[twin.invoked]:
                return twin
        return None

    def waiting(self, done: int) -> Iterator[tuple[int, Action]]:
        """Yields the open read-only actions that have not been linearized, each with its slot in the bit set."""
        for bit, action in self.observers.items():
            if not done & bit:
                yield bit, action

    def _new_bit(self) -> int:
        bit = self._next
        self._next <<= 1
        return bit
