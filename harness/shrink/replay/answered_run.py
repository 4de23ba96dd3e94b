"""Gives `raftstorm.run` the answer that `raftstorm run` prints for a reproducer."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import msgspec

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.shrink.replay.confirmation import (
    Answer,
)
from raftstorm.results.storage.store import RunFolder


@dataclass(frozen=True)
class AnsweredRun(RunFolder):
    """A run of a reproducer. Its `verdict` is that of the whole call, and has the `answer`; verdict.json is its own."""

    answer: Answer
    overall: Verdict

    def verdict(self) -> dict[str, Any] | None:
        if (own := super().verdict()) is None:
            return None
        return own | {"verdict": self.overall.value, "answer": msgspec.to_builtins(self.answer)}
