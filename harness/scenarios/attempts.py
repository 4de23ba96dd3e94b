"""Decides whether a scenario gets another attempt, and what its attempts add up to. Each variant has its own.

after an attempt that           the scenario
had a witness                   passes, unless a race may have hidden a mistake: then it takes a second witness
missed its situation            gets up to `ATTEMPTS`, or twice as many if it keeps losing races
timed out                       gets one more, in which each step may take the whole recovery limit
looked wrong                    goes on to provoke the harm, but can no longer pass
was spoilt by overload          repeats that attempt, up to `REPETITIONS` times in all
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from raftstorm.checkers.overload import Overload
from raftstorm.harness.scenarios.not_reached import LostRace, NotReached, Suspicious, TimedOut
from raftstorm.harness.scenarios.scenario import Witness

ATTEMPTS: Final = 3
REPETITIONS: Final = 4


@dataclass
class Attempts:
    number: int = 0
    """That of the next attempt, from 0. It chooses among a scenario's `tries`."""
    is_patient: bool = False
    is_over: bool = False
    witness: Witness | None = None
    """It is set once the scenario has passed."""
    miss: NotReached | None = None
    """Why the latest attempt without a witness had none."""
    suspicion: Suspicious | None = None
    overload: Overload | None = None
    """It is set if the last repetition was spoilt too."""
    was_lucky: bool = False
    _allowed: int = ATTEMPTS
    _repetitions: int = 0
    _has_missed_by_chance: bool = False

    @property
    def gravity(self) -> tuple[bool, bool, bool]:
        """Orders misses. Overload leaves a verdict unknown, a bug may cause a timeout, and a lost race says least."""
        is_final = self.miss is not None and self.miss.is_final
        return self.overload is not None, isinstance(self.miss, TimedOut), is_final

    def add_witness(self, witness: Witness) -> None:
        if self.suspicion:
            self.is_over = True
        elif witness.may_be_luck and not self.was_lucky:
            self.was_lucky = True
        else:
            self.witness = witness
            self.is_over = True

    def add_miss(self, reason: NotReached) -> None:
        if isinstance(reason, Suspicious):
            self.suspicion = reason
        if isinstance(reason, LostRace):
            self._allowed = min(self._allowed + 1, 2 * ATTEMPTS)
        has_timed_out = isinstance(reason, TimedOut)
        is_final = reason.is_final and (self._has_missed_by_chance or not reason.may_be_chance)
        self._has_missed_by_chance |= reason.may_be_chance
        self.number += 1
        is_hopeless = is_final or (has_timed_out and self.is_patient)
        self.is_over = is_hopeless or self.number >= self._allowed + self.was_lucky
        self.is_patient |= has_timed_out

    def add_spoilt(self, overload: Overload) -> None:
        self._repetitions += 1
        if self._repetitions > REPETITIONS:
            self.overload = overload
            self.is_over = True
