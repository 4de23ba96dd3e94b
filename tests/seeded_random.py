"""Seeded random number generators, as a Hypothesis strategy and as a plain loop.

Letting Hypothesis make and shrink every choice takes ten times as long as the checks themselves, for no gain.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Final

from hypothesis import strategies as st

randoms: Final = st.integers(0, 2**64 - 1).map(Random)


def check_seeds(count: int, check: Callable[[Random], object]) -> None:
    """Calls `check` with a generator for each of the first `count` seeds, and names the seed that fails."""
    for seed in range(count):
        try:
            check(Random(seed))
        except Exception as error:
            error.add_note(f"with seed {seed}")
            raise
