"""The result of an algorithm for one register."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TypeAlias

from raftstorm.checkers.linearizability.actions import Action


@dataclass(frozen=True)
class Linearizable:
    """A successful result. `witness` orders all certain actions and the indeterminate ones that took effect."""

    witness: Sequence[Action]


@dataclass(frozen=True)
class Violation:
    """Actions that are not linearizable even if all others are weakened. Shrinking starts from these."""

    actions: Sequence[Action]


Outcome: TypeAlias = Linearizable | Violation
