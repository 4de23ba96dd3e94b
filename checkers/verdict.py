"""Verdicts, anomalies and checker results.

A checker that raises or times out is unknown, never valid.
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
    promise: str = ""
    """The promise that it violates, if that is not the first of its result's `promises`."""


class Result(msgspec.Struct, kw_only=True):
    """The outcome of one checker."""

    checker: str
    verdict: Verdict
    anomalies: list[Anomaly] = []
    reason: str | None = None
    """The reason for an unknown verdict."""
    algorithm: str | None = None
    """The algorithm that decided, if the checker has several."""
    operations: int = 0
    """The number of operations checked."""
    details: dict[str, Any] = {}
    """Numbers for tables and plots, JSON values only. The sentences in "warnings" are shown with the verdict."""
    seconds: float = 0.0
    promises: tuple[str, ...] | None = None
    """The promises that it judges: none if it checks the test itself. By default, a check is its own promise."""


class Gap(msgspec.Struct, frozen=True):
    """Something that a run did not test. Unless it is harmless, the verdict is unknown."""

    kind: str
    text: str
    """Complete sentences: what is missing, and the remedy."""
    harmless: bool = True
    count: int | None = None
    """The number of writes or nodes concerned, where that applies."""


def merge(verdicts: Iterable[Verdict]) -> Verdict:
    """Combines verdicts: invalid outranks unknown, which outranks valid. No verdicts give valid."""
    seen = set(verdicts)
    for verdict in (Verdict.INVALID, Verdict.UNKNOWN):
        if verdict in seen:
            return verdict
    return Verdict.VALID
