"""Gives `raftstorm.run` the answer that `raftstorm run` prints for a reproducer."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import msgspec

from raftstorm.checkers.verdict import Verdict
from raftstorm.harness.shrink.replay.attempts import remember
from raftstorm.harness.shrink.replay.confirmation import (
    MAX_RUNS,
    Answer,
    Attempt,
    Baseline,
    answer,
    attempt_of,
    runs_wanted,
    verdict_with,
)
from raftstorm.results.storage.store import RunFolder


@dataclass(frozen=True)
class AnsweredRun(RunFolder):
    """A run of a reproducer. Its `verdict` is that of the whole call, and has the `answer`; verdict.json is its own."""

    answer: Answer

    def verdict(self) -> dict[str, Any] | None:
        if (own := super().verdict()) is None:
            return None
        overall = verdict_with([self.answer], Verdict(own["verdict"]))
        return own | {"verdict": overall.value, "answer": msgspec.to_builtins(self.answer)}


class Attempts:
    """The runs with which one call tries to show a reproducer's failure."""

    def __init__(self, baseline: Baseline, results: Path) -> None:
        self._baseline = baseline
        self._results = results
        self._earlier = remember([], [baseline], results)
        self._attempts: list[Attempt] = []

    def add(self, verdict: Mapping[str, Any]) -> None:
        self._attempts.append(attempt_of(verdict))
        remember(self._attempts[-1:], [self._baseline], self._results)

    def answer(self) -> Answer:
        return answer(self._baseline, self._attempts, self._earlier)

    def needs_another(self, min_runs: int) -> bool:
        if len(self._attempts) < min_runs:
            return True
        return len(self._attempts) < MAX_RUNS and runs_wanted(self._baseline, self._attempts, self.answer()) > 0
