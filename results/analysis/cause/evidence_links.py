"""Builds the URL fragment that shows a claim's evidence in the report, such as t=61.70-61.82&op=9947&q=key:r8."""

from __future__ import annotations

from typing import Final
from urllib.parse import quote

from raftstorm.results.storage.claims import Claim

AROUND_NS: Final = 50_000_000
"""The margin shown before and after the claim."""


def stretch(claim: Claim) -> tuple[int, int] | None:
    """Returns the time range to show in nanoseconds, or None if the claim has no time."""
    if claim.time is None:
        return None
    until = claim.time if claim.until is None else claim.until
    return max(0, claim.time - AROUND_NS), max(until, claim.time) + AROUND_NS


def address(claim: Claim) -> str:
    """Returns the URL fragment for a claim's evidence, without "#". It is empty if the claim has no evidence."""
    shown = stretch(claim)
    parts = [] if shown is None else [f"t={shown[0] / 1e9:.3f}-{shown[1] / 1e9:.3f}"]
    parts += [] if claim.operation is None else [f"op={claim.operation}"]
    parts += [] if claim.key is None else [f"q=key:{quote(claim.key, safe='')}"]
    parts += [] if claim.log_line is None else [f"log={quote(claim.node or '')}:{claim.log_line}"]
    return "&".join(parts)
