"""How likely the failure was from each moment on, for the timeline. Times are whole microseconds of run time."""

from __future__ import annotations

from typing import Any

from raftstorm.results.failure_curve import Curve
from raftstorm.results.report.untrusted_values import plain


def likely(curve: Curve | None) -> dict[str, Any] | None:
    """None where nobody has asked for it, or there is too little to draw."""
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
