"""Delta debugging: find a minimal sublist that still fails.

This is `ddmin` from Zeller and Hildebrandt, "Simplifying and Isolating Failure-Inducing Input" (IEEE Transactions on
Software Engineering 28(2), 2002, section 3). It splits the list into n parts and tries each part, then each complement.
If none fails, it doubles n. The result is 1-minimal: removing any single item makes the failure disappear.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import pairwise
from typing import TypeVar

T = TypeVar("T")

FirstFailing = Callable[[Sequence[Sequence[T]]], int | None]


def ddmin(items: Sequence[T], first_failing: FirstFailing[T], *, empty: bool = True) -> list[T]:
    """Minimizes the failing list `items`.

    `first_failing` returns the index of the first candidate that fails, or None. `empty` allows the empty list.
    """
    remaining = list(items)
    if empty and remaining and first_failing([[]]) is not None:
        return []
    parts = 2
    while len(remaining) > 1:
        pieces = _split(remaining, min(parts, len(remaining)))
        complements = [[item for other in pieces if other is not piece for item in other] for piece in pieces]
        candidates = [*pieces, *(complements if len(pieces) > 2 else ())]  # two pieces complement each other
        failing = first_failing(candidates)
        if failing is None:
            if len(pieces) == len(remaining):
                return remaining
            parts = 2 * len(pieces)
        else:
            remaining = candidates[failing]
            parts = 2 if failing < len(pieces) else max(len(pieces) - 1, 2)
    return remaining


def _split(items: Sequence[T], count: int) -> list[list[T]]:
    """Splits the items into consecutive parts of nearly equal length."""
    bounds = [len(items) * index // count for index in range(count + 1)]
    return [list(items[begin:end]) for begin, end in pairwise(bounds)]
