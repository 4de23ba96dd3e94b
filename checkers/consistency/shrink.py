"""Shrinks a counterexample by removing chunks of decreasing size."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from raftstorm.checkers.checker import OutOfTime


def shrink(counterexample: Sequence[int], violates: Callable[[Sequence[int]], bool]) -> list[int]:
    """Returns a minimal subset for which the monotonic test `violates` holds, or the best one found in time."""
    kept = list(counterexample)
    size = len(kept)
    try:
        while size > 1:
            size = (size + 1) // 2
            at = 0
            while at < len(kept) and len(kept) > 1:
                fewer = kept[:at] + kept[at + size :]
                if fewer and violates(fewer):
                    kept = fewer
                else:
                    at += size
        return kept
    except OutOfTime:
        return kept
