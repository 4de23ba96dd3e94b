"""Parses and formats durations such as 100ms, 90s, 30m, 1h30m and 90d."""

from __future__ import annotations

import re
from typing import Final

UNITS: Final = {"d": 86_400, "h": 3_600, "m": 60, "s": 1}
_ALL_UNITS: Final = {**UNITS, "ms": 1e-3, "us": 1e-6, "µs": 1e-6, "ns": 1e-9}
_NUMBER: Final = r"(?:\d+(?:\.\d+)?|\.\d+)"
_DURATION: Final = re.compile(r"(?P<sign>[+-]?)" + "".join(rf"(?:(?P<{u}>{_NUMBER}){u})?" for u in _ALL_UNITS))


def to_seconds(text: str, unit_s: float = 1.0) -> float:
    """Converts "10s", "1h30m", "-100ms" or a number of `unit_s` to seconds. Raises ValueError."""
    try:
        return float(text) * unit_s
    except ValueError:
        if (seconds := _with_units(text)) is None:
            raise ValueError(f"{text!r} is not a duration such as 5s, 100ms or 2m") from None
        return seconds


def parse_duration(text: str) -> float:
    """Converts a positive duration, whose unit is required, to seconds. Raises ValueError."""
    seconds = _with_units(text)
    if seconds is None or seconds <= 0:
        raise ValueError(f"{text!r} is not a duration such as 90s, 30m, 6h, 1h30m or 90d")
    return seconds


def _with_units(text: str) -> float | None:
    match = _DURATION.fullmatch(text.replace(" ", ""))
    if match is None or not (parts := [float(match[unit]) * size for unit, size in _ALL_UNITS.items() if match[unit]]):
        return None
    return -sum(parts) if match["sign"] == "-" else sum(parts)


def format_duration(length_s: float) -> str:
    """Formats a duration with its two largest units, as in "1h30m"."""
    left, parts = round(length_s), []
    for unit, size in UNITS.items():
        count, left = divmod(left, size)
        parts += [f"{count}{unit}"] if count else []
    return "".join(parts[:2]) or "0s"
