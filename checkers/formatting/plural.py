"""Formats a count together with its noun."""

from __future__ import annotations


def plural(count: int, noun: str) -> str:
    """Formats a count with its singular or plural noun, such as "1 fault", "1,200 faults" or "2 anomalies"."""
    if count != 1:
        noun = f"{noun[:-1]}ies" if noun.endswith("y") and noun[-2] not in "aeiou" else f"{noun}s"
    return f"{count:,} {noun}"
