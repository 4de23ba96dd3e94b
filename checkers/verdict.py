"""Verdicts, anomalies and checker results.

There are three values, everywhere. A checker that raises or runs out of time is unknown, with the reason; a time-out is
never a pass. Combined, invalid beats unknown beats valid.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import StrEnum
from typing import Any, Final

import msgspec

NOT_PROVEN: Final = "no anomaly found, not proven"
"""Qualifies a valid verdict if a checker's `details["proven"]` is false."""


class Verdict(StrEnum):
    VALID = "valid"
    INVALID = "invalid"
    UNKNOWN = "unknown"


class Anomaly(msgspec.Struct, kw_only=True):
    """A counterexample: a minimal set of operations that contradict each other."""

    kind: str
    """Kebab-case: stale-read, lost-write, two-leaders, ..."""
    text: str
    """A description with processes, values and times in seconds."""
    operations: list[int] = []
    """The event indexes of the invocations that take part."""
    key: str | None = None
    details: dict[str, Any] = {}


class Result(msgspec.Struct, kw_only=True):
    """The outcome of one checker."""

    checker: str
    verdict: Verdict
    anomalies: list[Anomaly] = []
    reason: str | None = None
    """The reason for an unknown verdict."""
    algorithm: str | None = None
    """Which algorithm decided, where there is a choice."""
    operations: int = 0
    """The number of operations checked."""
    details: dict[str, Any] = {}
    """Numbers for tables and plots, JSON values only."""
    seconds: float = 0.0


def merge(verdicts: Iterable[Verdict]) -> Verdict:
    """The combined verdict: invalid beats unknown beats valid; an empty list is valid."""
    seen = set(verdicts)
    for verdict in (Verdict.INVALID, Verdict.UNKNOWN):
        if verdict in seen:
            return verdict
    return Verdict.VALID
