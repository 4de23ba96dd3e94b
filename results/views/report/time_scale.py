"""A time axis that preserves order but compresses long intervals.

The operations of an anomaly take milliseconds but may be seconds apart, so a linear axis would hide them. This axis is
piecewise linear between their start and end times. Each piece grows with the logarithm of its duration, and is at least
as wide as the labels of its operations.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import accumulate, pairwise
from typing import Final

MARGIN_BEFORE: Final = 48.0
MARGIN_AFTER: Final = 72.0
"""Pixels before the first and after the last moment; space for operations that never end."""
MIN_WIDTH: Final = 640.0
"""Narrower diagrams are stretched to this width, to leave space for neighbouring operations."""


@dataclass(frozen=True)
class Scale:
    """A piecewise linear time axis that maps increasing times (`moments`, in ns) to increasing `positions`
    (in pixels).
    """

    moments: Sequence[int]
    positions: Sequence[float]

    def at(self, time_ns: int) -> float:
        """Returns the position of a time, clamped to the ends of the axis."""
        moments, positions = self.moments, self.positions
        if time_ns <= moments[0]:
            return positions[0]
        if time_ns >= moments[-1]:
            return positions[-1]
        piece = bisect_right(moments, time_ns) - 1
        share = (time_ns - moments[piece]) / (moments[piece + 1] - moments[piece])
        return positions[piece] + share * (positions[piece + 1] - positions[piece])

    @property
    def begin_ns(self) -> int:
        return self.moments[0]

    @property
    def end_ns(self) -> int:
        return self.moments[-1]


def fit(moments: Sequence[int], needs: Sequence[tuple[int, int, float]], left: float) -> Scale:
    """Builds a scale that starts at `left` pixels. Each (start, end, pixels) in `needs` gets at least that width."""
    inner = sorted(set(moments))
    margin = max((inner[-1] - inner[0]) // 12, 2_000_000)
    ordered = [inner[0] - margin, *inner, inner[-1] + margin]
    index_of = {moment: number for number, moment in enumerate(ordered)}
    widths = [natural_width(after - before) for before, after in pairwise(ordered)]
    widths[0], widths[-1] = MARGIN_BEFORE, MARGIN_AFTER
    for begin, end, width in sorted(needs):
        _widen(widths, index_of[begin], index_of[end], width)
    _stretch(widths)
    return Scale(ordered, list(accumulate(widths, initial=left)))


def natural_width(duration_ns: int) -> float:
    """Returns the width in pixels of a time interval on a logarithmic scale: 34 for 0.1 ms, plus 60 for each factor of
    1,000.
    """
    return min(170.0, 14.0 + 20.0 * math.log10(1.0 + max(duration_ns, 0) / 10_000))


def _stretch(widths: list[float]) -> None:
    inner = sum(widths[1:-1])
    wanted = MIN_WIDTH - widths[0] - widths[-1]
    if 0 < inner < wanted:
        widths[1:-1] = [width * wanted / inner for width in widths[1:-1]]


def _widen(widths: list[float], first: int, after: int, width: float) -> None:
    shortfall = width - sum(widths[first:after])
    if shortfall > 0 and after > first:
        for piece in range(first, after):
            widths[piece] += shortfall / (after - first)
