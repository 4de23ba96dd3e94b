"""Converts the result of `raftstorm pinpoint` to a timeline track. Times are microseconds since the run began."""

from __future__ import annotations

from typing import Any

from raftstorm.results.storage.failure_curve import Curve
from raftstorm.results.storage.untrusted_values import plain


def probability_track(curve: Curve | None) -> dict[str, Any] | None:
    """Returns the timeline track of the failure probability, or None if it was not measured."""
    if curve is None or not curve.points:
        return None
    step = curve.step
    return {
        "failure": plain(curve.failure, 200),
        "answer": plain(curve.answer, 400),
        "points": [[_us(point.at_s), point.came, point.tries] for point in curve.points],
        "step": None if step is None else [_us(step.before.at_s), _us(step.after.at_s)],
    }


def _us(seconds: float) -> int:
    return round(seconds * 1e6)
