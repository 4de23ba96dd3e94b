"""The result of checking one consistency level."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from raftstorm.checkers.verdict import Anomaly


@dataclass(frozen=True)
class LevelResult:
    """The result for one consistency level.

    `holds` is None if undecided. `how` names the method used, or explains why there was no decision.
    """

    holds: bool | None
    how: str
    anomalies: Sequence[Anomaly] = ()
