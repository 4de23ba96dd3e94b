"""A Hypothesis strategy for seeded random number generators.

Letting Hypothesis make and shrink every choice takes ten times as long as the checks themselves, for no gain.
"""

from __future__ import annotations

from random import Random
from typing import Final

from hypothesis import strategies as st

randoms: Final = st.integers(0, 2**64 - 1).map(Random)
