"""The time spans from which fault schedules are built."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class Slot:
    """One scheduled fault."""

    begin_s: float
    end_s: float
    kind: str
    variant: str


@dataclass(frozen=True)
class Window:
    """The part of a run in which faults may be active."""

    begin_s: float
    end_s: float

    @property
    def seconds(self) -> float:
        return self.end_s - self.begin_s

    def clamp(self, at_s: float) -> float:
        return min(max(at_s, self.begin_s), self.end_s)
