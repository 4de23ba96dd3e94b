"""Converts and formats values from a run directory, which cannot be trusted to have the expected type.

Values reach the page as text, since JavaScript numbers cannot represent 2**53 + 1.
"""

from __future__ import annotations

import math
import sys
from collections.abc import Mapping
from typing import Any, Final

import msgspec

from raftstorm.results.storage.sanitize import printable

MAX_CHARACTERS: Final = 200
MAX_INLINE: Final = 150
"""The longest list or mapping, in characters, that is shown on one line."""
LARGEST_INTEGER: Final = 2**53 - 1
"""The largest integer that a browser represents exactly."""


def mapping(value: Any) -> dict[str, Any]:
    return value if isinstance(value, dict) else {}


def listing(value: Any) -> list[Any]:
    return list(value) if isinstance(value, list | tuple) else []


def mappings(value: Any) -> list[dict[str, Any]]:
    return [item for item in listing(value) if isinstance(item, dict)]


def whole(value: Any) -> int | None:
    """Converts a finite number to an integer by truncation. Returns None for anything else, including booleans."""
    if type(value) is int:
        return value
    if isinstance(value, bool) or not isinstance(value, int | float) or not math.isfinite(value):
        return None
    return int(value)


def number(value: Any) -> float | None:
    """Returns a finite number as a float, and None for anything else."""
    if isinstance(value, bool) or not isinstance(value, int | float) or not math.isfinite(value):
        return None
    return float(value)


def microseconds(nanoseconds: int) -> int:
    """Converts to whole microseconds, clamped to the range that JavaScript represents exactly."""
    return max(-LARGEST_INTEGER, min(LARGEST_INTEGER, nanoseconds // 1000))


def shorten(text: str, limit: int = MAX_CHARACTERS) -> str:
    return text if len(text) <= limit else text[: limit - 1] + "…"


def plain(value: Any, limit: int = MAX_CHARACTERS) -> str:
    """Formats a string as it is and any other value as JSON, on one line of at most `limit` characters."""
    return shorten(printable(value), limit) if isinstance(value, str) else show(value, limit)


def show(value: Any, limit: int = MAX_CHARACTERS) -> str:
    """Formats a value as JSON, so that 5 and "5" differ."""
    if type(value) is int and abs(value) <= LARGEST_INTEGER:  # most values of a history
        return shorten(str(value), limit)
    if value is msgspec.UNSET or _is_undefined(value):
        return ""
    try:
        text = msgspec.json.encode(value).decode()
    except (TypeError, ValueError, RecursionError):
        text = repr(value)
    return shorten(printable(text), limit)


def option(value: Any) -> str:
    """Formats an option's value, with commas between list items and a dash for an empty value."""
    if value is None or value == [] or value == "":
        return "–"
    if isinstance(value, list | tuple) and not any(isinstance(item, list | dict) for item in value):
        return shorten(", ".join(plain(item) for item in value), 400)
    return {True: "yes", False: "no"}[value] if isinstance(value, bool) else plain(value, 400)


def pretty(value: Any) -> str:
    """Formats a value as indented JSON."""
    return "\n".join(printable(line) for line in msgspec.json.format(msgspec.json.encode(value)).decode().split("\n"))


def is_flat(value: Any) -> bool:
    """Returns True if a value fits on one line: a scalar, or a short list or mapping of scalars."""
    if isinstance(value, Mapping):
        return all(_is_scalar(item) for item in value.values()) and len(inline(value)) <= MAX_INLINE
    if isinstance(value, list | tuple):
        return all(is_flat(item) for item in value) and len(inline(value)) <= MAX_INLINE
    return _is_scalar(value)


def _is_scalar(value: Any) -> bool:
    return not isinstance(value, dict | list | tuple) and "\n" not in (text := str(value)) and len(text) <= 160


def inline(value: Any) -> str:
    """Formats a flat value on one line, as in "n1: 5, n2: 6" or "n1 n2 | n3"."""
    if isinstance(value, Mapping):
        return ", ".join(f"{plain(name, 60)}: {inline(item)}" for name, item in value.items()) or "none"
    if isinstance(value, list | tuple):
        nested = any(isinstance(item, list | tuple | dict) for item in value)
        return (" | " if nested else ", ").join(inline(item) for item in value) or "none"
    return plain(value, 400)


def _is_undefined(value: Any) -> bool:
    """Detects Jinja's placeholder for a missing value, without importing Jinja."""
    jinja2 = sys.modules.get("jinja2")
    return jinja2 is not None and isinstance(value, jinja2.Undefined)
