"""The verbs that repeat a situation for each step of a procedure."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final

from raftstorm.harness.scenarios.not_reached import NotReached, Suspicious, Unsupported
from raftstorm.harness.scenarios.stage.base import verb
from raftstorm.harness.scenarios.stage.snapshots import SnapshotVerbs
from raftstorm.harness.scenarios.sweep import MAX_STEPS

LOST_STEPS: Final = 3
"""A sweep ends its attempt once so many of its rounds have missed their situation."""


class StepVerbs(SnapshotVerbs):
    @verb
    async def sweep(self, play_step: Callable[[int], Awaitable[bool]]) -> int:
        """Calls `play_step` with 0, 1, 2 and so on, until it returns False because there is no such step.

        Other clusters of the command may take some of the numbers. Returns how many steps all have played."""
        repeated: set[int] = set()
        lost = 0
        while (number := self._take_step(repeated)) is not None:
            try:
                is_step = await play_step(number)
            except NotReached as reason:
                lost += 1
                if reason.is_final or isinstance(reason, Suspicious) or lost == LOST_STEPS:
                    raise
                self._cluster.snapshot_span = 0  # a wrong prediction may have been the reason
                self.say(f"leave step {number + 1} for later, because {reason}")
                await self.settle()
                continue
            await self.settle()  # a step counts only once its node has recovered
            with self._cluster.edit_sweep() as sweep:
                (sweep.played if is_step else sweep.missed).add(number)

        if self._cluster.is_helping:
            raise NotReached("another cluster completes the steps", is_final=True)
        with self._cluster.edit_sweep() as sweep:
            if not sweep.played or len(sweep.played) < sweep.length:
                raise NotReached(f"only {len(sweep.played)} of at least {max(1, sweep.length)} steps came about")
            self.require(sweep.length < MAX_STEPS, Unsupported(f"a procedure of fewer than {MAX_STEPS} steps"))
            return sweep.length

    def _take_step(self, repeated: set[int]) -> int | None:
        """In the end, the scenario's own cluster repeats what is missing, rather than wait for one that may fail."""
        with self._cluster.edit_sweep() as sweep:
            number = sweep.take()
            gaps = [gap for gap in sweep.gaps() if gap not in repeated]
        if number is None and gaps and not self._cluster.is_helping:
            number = gaps[0]
            repeated.add(number)
        return number
