"""Applies the steps from a stored format to today's."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TypeVar

T = TypeVar("T")


def apply_steps(steps: Sequence[Callable[[T], T]], content: T, stored_format: object) -> T:
    """`steps[n]` converts format n to n + 1, so today's format is `len(steps)`. A file without a number has format 0.

    The caller has refused a newer format (format_versions.py)."""
    first = stored_format if isinstance(stored_format, int) else 0
    for step in steps[max(first, 0) :]:
        content = step(content)
    return content
