"""Condition steps in transactions: `["at-least", key, number]`, `["is", key, value]` and `["none", prefix, null]`.

A false condition aborts the transaction. Conditions neither write nor return anything, so checkers skip them.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

CONDITIONS: Final = frozenset(("at-least", "is", "none"))
NEVER_SET: Final = "-never"
"""The suffix of the key on which a workload makes transactions abort. Any other key may have had a value all along."""


def is_condition(step: Any) -> bool:
    return isinstance(step, list | tuple) and len(step) == 3 and isinstance(step[0], str) and step[0] in CONDITIONS


def without_conditions(steps: Sequence[Any]) -> Sequence[Any]:
    return [step for step in steps if not is_condition(step)] if any(map(is_condition, steps)) else steps
