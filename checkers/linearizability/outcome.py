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
    """A set of actions that is not linearizable even if all other actions are made optional.

    It is the starting point for shrinking.
    """

    actions: Sequence[Action]


Outcome: TypeAlias = Linearizable | Violation
