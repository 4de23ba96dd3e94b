"""A virtual world with a hook before every event."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from raftstorm.harness.world.random_streams import Fork
from raftstorm.harness.world.virtual import VirtualWorld


class SteppingWorld(VirtualWorld):
    """A virtual world that calls the hook `before` ahead of each event.

    The hook may block, and may change the simulation."""

    def __init__(self, seed: int, forks: Sequence[Fork], before: Callable[[], object]) -> None:
        super().__init__(seed, forks=forks)
        self._before: Callable[[], object] | None = before
        self.events = 0
        """The number of events processed so far."""

    @property
    def due_ns(self) -> int:
        """The time of the next event."""
        return self._now if self._queue or not self._heap else self._heap[0][0]

    def pass_to(self, time_ns: int) -> None:
        """Moves the clock forward. No event may be due before `time_ns`."""
        self._now = max(self._now, time_ns)

    def _step(self) -> bool:
        if self._before is not None:
            self._before()
            self.events += 1
        return super()._step()

    def _cancel_all(self) -> None:
        self._before = None
        super()._cancel_all()
