"""The steps of a scenario that repeats its situation for each step of a procedure. Several clusters share them.

Nobody knows the number of steps beforehand, and it varies a little from round to round. So the numbers are tried in
order, until two beyond the last step have turned out to be none.
"""

from __future__ import annotations

from typing import Final

import msgspec

MAX_STEPS: Final = 100
MISSES_AT_END: Final = 2


class Sweep(msgspec.Struct):
    begun: int = 0
    """Some cluster has taken each number below this."""
    played: set[int] = set()
    missed: set[int] = set()
    """The numbers at which the procedure had ended already."""

    @property
    def length(self) -> int:
        """How many steps the procedure is known to have."""
        return max(self.played, default=-1) + 1

    @property
    def has_new_steps(self) -> bool:
        misses_at_end = [number for number in self.missed if number >= self.length]
        return self.begun < MAX_STEPS and len(misses_at_end) < MISSES_AT_END

    def take(self) -> int | None:
        if not self.has_new_steps:
            return None
        self.begun += 1
        return self.begun - 1

    def gaps(self) -> list[int]:
        """Returns the numbers that were taken, and may be steps that nobody has played to the end."""
        unplayed = [number for number in range(self.begun) if number not in self.played]
        return [number for number in unplayed if number < self.length or number not in self.missed]
