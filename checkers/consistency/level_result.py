"""The result of checking one consistency level."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from raftstorm.checkers.verdict import Anomaly


@dataclass(frozen=True)
class LevelResult:
    """A level's result. `holds` is None if undecided; `how` gives the method, or the reason for no decision."""

    holds: bool | None
    how: str
    anomalies: Sequence[Anomaly] = ()
